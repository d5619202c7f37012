//! What one service's labels mean for the other services of the project.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::network::AuthTarget;

use super::{
    labels,
    rule::{self, Key, Match},
};
use crate::{load::Model, tree::Node};

/// It covers unselected services too, so that a job does not depend on the selection.
#[derive(Default)]
pub(in crate::convert) struct Definitions {
    middlewares: BTreeMap<String, Middleware>,
    /// The services whose routers name each host and path.
    routed: BTreeMap<Key, BTreeSet<String>>,
    /// The wildcards in `tls.domains`. Traefik serves their certificates for every router.
    wildcards: BTreeSet<String>,
    /// The name and port in the address of each `forwardAuth`.
    authenticators: BTreeSet<(String, u16)>,
    /// The names by which the services are reached, in lower case.
    names: BTreeSet<String>,
}

pub(super) struct Middleware {
    /// The first service that defines it.
    pub(super) owner: String,
    pub(super) settings: Node,
    /// Whether another service defines it differently.
    pub(super) is_ambiguous: bool,
}

impl Definitions {
    pub(in crate::convert) fn of(model: &Model) -> Self {
        let mut all = Self::default();
        for (name, service) in model.root.at("services").entries() {
            all.names.extend(names(name, service));
            let labels = labels::tree(service);
            if !labels::is_disabled(&labels) {
                all.add(name, &labels);
            }
        }
        all
    }

    fn add(&mut self, service: &str, labels: &Node) {
        for (name, settings) in labels.at("http.middlewares").entries() {
            let new =
                || Middleware { owner: service.to_owned(), settings: settings.clone(), is_ambiguous: false };
            let known = self.middlewares.entry(name.to_owned()).or_insert_with(new);
            known.is_ambiguous |= known.settings.to_json() != settings.to_json();
            let target = AuthTarget::parse(settings.at("forwardauth.address").text());
            self.authenticators.extend(target.map(|target| (target.name, target.port)));
        }
        let rules =
            labels.at("http.routers").children().filter_map(|router| rule::parse(router.at("rule").text()));
        for target in rules.flatten() {
            self.routed.entry(target.key()).or_default().insert(service.to_owned());
        }
        self.wildcards.extend(labels.at("http.routers").children().flat_map(wildcards).map(|(_, name)| name));
    }

    /// Whether a router asks for a wildcard certificate that covers `host`.
    pub(super) fn has_wildcard_for(&self, host: &str) -> bool {
        self.wildcards.contains(&wildcard_of(host))
    }

    /// The host and path of a router that the gateway prefers to a pattern, of whichever service.
    pub(super) fn preferred_to_pattern(&self, target: &Match) -> Option<String> {
        let domain = target.host.trim_start_matches('*');
        self.routed.keys().find_map(|([host, path, ..], _)| {
            let is_preferred = if *host == target.host {
                !target.path_pattern.is_empty() && *path != target.path && path.starts_with(&target.path)
            } else {
                !target.host_pattern.is_empty() && host.ends_with(domain)
            };
            is_preferred.then(|| format!("{host}{path}"))
        })
    }

    /// Whether a router has a host that the wildcard covers.
    pub(super) fn has_host_in(&self, wildcard: &str) -> bool {
        self.routed.keys().any(|([host, ..], _)| wildcard_of(host) == wildcard)
    }

    pub(super) fn middleware(&self, name: &str) -> Option<&Middleware> {
        self.middlewares.get(name)
    }

    pub(super) fn is_routed_by_another(&self, service: &str, target: &Match) -> bool {
        self.routed.get(&target.key()).is_some_and(|services| services.iter().any(|other| other != service))
    }

    pub(super) fn has_service(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// The ports at which a service authenticates routes. In bridge mode the gateway reaches only declared ones.
    pub(super) fn authentication_ports(&self, name: &str, service: &Node) -> Vec<i64> {
        let names = names(name, service);
        let own = self.authenticators.iter().filter(|(asked, _)| names.contains(asked));
        own.map(|(_, port)| i64::from(*port)).collect()
    }
}

fn wildcard_of(host: &str) -> String {
    host.split_once('.').map(|(_, parent)| format!("*.{parent}")).unwrap_or_default()
}

/// The wildcards in a router's `tls.domains`, each after its label.
pub(super) fn wildcards(router: &Node) -> Vec<(&Node, String)> {
    let domains = router.at("tls").entries().filter(|(key, _)| key.starts_with("domains"));
    let mut found = Vec::new();
    for label in domains.flat_map(|(_, domain)| domain.children()) {
        let names = labels::list(label).into_iter().filter(|name| name.starts_with("*."));
        found.extend(names.map(|name| (label, name.trim_end_matches('.').to_ascii_lowercase())));
    }
    found
}

fn names(name: &str, service: &Node) -> BTreeSet<String> {
    let aliases = service.at("networks").children().flat_map(|network| network.at("aliases").items());
    let others = aliases.chain(service.get("container_name")).map(Node::text);
    others.chain([name]).map(str::to_ascii_lowercase).collect()
}
