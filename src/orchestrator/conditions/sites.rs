//! What keeps visitors from reaching a route, although its tasks are ready. It is the same for a job that is in no stack.

use std::{cmp::Reverse, collections::BTreeSet};

use quorate_base::time::Timestamp;
use quorate_state::{State, pb::ServiceRecord};
use quorate_wire::common::HttpRoute;

use super::{
    Condition, ReadCertificate, Severity, Stack, backend_tls, certificates, dns, floating, gateways,
    traffic::Traffic,
};

/// Judges routes. It reads all nodes once.
pub struct Sites<'a> {
    view: &'a State,
    now: Timestamp,
    http: Option<Condition>,
    https: Option<Condition>,
    addresses: Vec<Condition>,
    traffic: Traffic<'a>,
}

impl<'a> Sites<'a> {
    /// `now` is the manager's clock.
    #[must_use]
    pub fn new(view: &'a State, now: Timestamp) -> Self {
        let all = view.gateways();
        let settings = view.network_settings();
        let http = gateways::of_port(&all, settings.http_port);
        let https = gateways::of_port(&all, settings.https_port);
        let addresses = view.floating_statuses().iter().filter_map(floating::of_address).collect();
        let traffic = Traffic::new(view, &all);
        Self { view, now, http, https, addresses, traffic }
    }

    /// Like [`Self::of_routes`] for some routes of a job that runs, with what its visitors get.
    #[must_use]
    pub fn of_service(
        &self,
        service: &ServiceRecord,
        routes: &[HttpRoute],
        read: &ReadCertificate<'_>,
    ) -> Vec<Condition> {
        let mut all = self.of_routes(&service.namespace, routes, read);
        all.extend(self.traffic.of_service(service));
        all.sort_by_key(|one| Reverse(one.severity));
        all
    }

    /// The conditions of routes of one namespace, each once and the worst first.
    #[must_use]
    pub fn of_routes(
        &self,
        namespace: &str,
        routes: &[HttpRoute],
        read: &ReadCertificate<'_>,
    ) -> Vec<Condition> {
        let mut all = Vec::new();
        // A retired route is on its way out, and must not fail the deployment that drops it.
        for route in routes.iter().filter(|route| !route.retired) {
            all.extend(self.of_gateways(route));
            all.extend(self.addresses.iter().filter_map(floating::for_routes));
            all.extend(dns::of_host(self.view, namespace, &route.host));
            all.extend(certificates::of_route(self.view, self.now, namespace, route, read));
            all.extend(backend_tls::of_route(self.view, route));
        }
        all.sort_by_key(|one| Reverse(one.severity));
        let mut seen = BTreeSet::new();
        all.retain(|one| seen.insert((one.kind, one.subject.clone())));
        all
    }

    /// The conditions of the ways into the cluster, whichever routes use them.
    #[must_use]
    pub fn of_cluster(&self) -> Vec<Condition> {
        let nodes = self.view.gateways();
        self.addresses.iter().cloned().chain(nodes.iter().filter_map(gateways::of_node)).collect()
    }

    fn of_gateways(&self, route: &HttpRoute) -> Option<Condition> {
        if !route.has_tls() {
            return self.http.clone();
        }
        // Without the HTTP port, a site with TLS loses only its redirects and renewals.
        let lesser = |http| Condition { severity: Severity::Degraded, is_blocking: false, ..http };
        self.https.clone().or_else(|| self.http.clone().map(lesser))
    }
}

pub(super) fn check(stack: &Stack<'_>) -> Vec<Condition> {
    let mut sites = None;
    let mut seen = BTreeSet::new();
    let mut all = Vec::new();
    for service in stack.active() {
        let Some(record) = stack.view.service(service.job).filter(|record| !record.routes.is_empty()) else {
            continue;
        };
        let sites = sites.get_or_insert_with(|| Sites::new(stack.view, stack.inputs.now));
        for one in sites.of_service(record, &record.routes, stack.inputs.read_certificate) {
            let is_new = seen.insert((one.kind, one.subject.clone(), one.severity));
            // A deployment of only this service must fail too.
            if is_new || one.is_blocking {
                all.push(one.of(service));
            }
        }
    }
    all
}
