//! Which certificate serves a route. Each certificate has one name: a host, or a wildcard.

use quorate_proto::common::HttpRoute;

use crate::{
    State,
    apply::Transaction,
    pb::{AcmeCertificate, ServiceRecord},
};

/// Lets each host keep the wildcard certificate that served it `before` a change of zones. Its own has yet to be ordered.
pub(crate) fn keep_wildcards(tx: &mut Transaction<'_>, before: &State) {
    for service in before.list::<ServiceRecord>("") {
        for route in service.routes.iter().filter(|route| route.acme) {
            let is_served = |state: &State| state.served_certificate(&service.namespace, route).is_some();
            if is_served(before) && !is_served(tx.state) {
                let own = super::certificate(tx.state, &route.host);
                tx.put(AcmeCertificate { wildcard_kept_by: service.namespace.clone(), ..own });
            }
        }
    }
}

impl State {
    /// The name of the certificate that is ordered for an ACME route. A route that asks for a wildcard gets a
    /// certificate of its own while its namespace lacks the zone.
    #[must_use]
    pub fn certificate_name(&self, namespace: &str, route: &HttpRoute) -> String {
        match route.host.split_once('.') {
            Some((_, parent)) if route.acme_wildcard && self.granted_zone(namespace, parent).is_some() => {
                format!("*.{parent}")
            }
            _ => route.host.clone(),
        }
    }

    /// The issued certificate of an ACME route. A host that changes between its own and the wildcard keeps the old one
    /// until the new one is issued.
    #[must_use]
    pub fn served_certificate(&self, namespace: &str, route: &HttpRoute) -> Option<&AcmeCertificate> {
        let issued = |name: &str| self.get::<AcmeCertificate>(name).filter(|one| one.issued.is_some());
        issued(&self.certificate_name(namespace, route))
            .or_else(|| issued(&route.host))
            .or_else(|| issued(&self.permitted_wildcard(namespace, &route.host)?))
    }

    /// The name of the wildcard certificate that covers `host`, if `namespace` may serve the host with it.
    fn permitted_wildcard(&self, namespace: &str, host: &str) -> Option<String> {
        let (_, parent) = host.split_once('.')?;
        let is_granted = self.granted_zone(namespace, parent).is_some();
        let is_kept = self.get::<AcmeCertificate>(host).is_some_and(|own| own.wildcard_kept_by == namespace);
        (is_granted || is_kept).then(|| format!("*.{parent}"))
    }

    /// Why `namespace` cannot order a certificate of this name.
    #[must_use]
    pub fn wildcard_problem(&self, namespace: &str, name: &str) -> Option<String> {
        let domain =
            name.strip_prefix("*.").filter(|domain| self.granted_zone(namespace, domain).is_none())?;
        let zone = self.zone_of(domain).map_or(domain, |zone| zone.name.as_str());
        Some(format!(
            "a wildcard certificate needs a DNS zone: have an admin run quorate gateway dns set {zone} --grant {namespace}"
        ))
    }
}
