//! Derives from the state what should become of each host's records.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use quorate_base::Timestamp;
use quorate_dns::{Limits, Provider, ownership::Goal};
use quorate_state::{
    State, dns,
    pb::{DnsHost, DnsZone},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Point the host at the wanted addresses.
    Publish,
    /// No gateway works. Resolvers would cache an empty set for longer than the outage, so the records stay.
    Keep,
    /// Its route is gone: delete the records.
    Remove,
    /// An admin took it from the cluster, perhaps with visitors on it: leave the records.
    Forget,
}

#[derive(Debug, Clone)]
pub(super) struct Work {
    pub(super) step: Step,
    /// Empty unless the step is to publish.
    pub(super) wanted: BTreeSet<IpAddr>,
    /// For a new host, only its name and zone.
    pub(super) stored: DnsHost,
    pub(super) zone_revision: u64,
    pub(super) provider: String,
    pub(super) limits: Limits,
    pub(super) ttl_seconds: u32,
    pub(super) node_addresses: Arc<BTreeSet<IpAddr>>,
}

impl Work {
    fn published(&self) -> BTreeSet<IpAddr> {
        self.stored.addresses.iter().filter_map(|address| address.parse().ok()).collect()
    }

    /// Whether the state says that there is nothing to do.
    pub(super) fn is_done(&self) -> bool {
        self.step == Step::Publish
            && self.stored.error.is_empty()
            && !self.stored.take_over
            && self.stored.ttl_seconds == self.ttl_seconds
            && self.published() == self.wanted
    }

    pub(super) fn goal(&self, view: &State) -> Goal {
        let is_publishing = self.step == Step::Publish;
        Goal {
            host: self.stored.host.clone(),
            cluster: view.cluster().map(|id| id.to_string()).unwrap_or_default(),
            addresses: self.wanted.clone(),
            // An earlier leader may have written any node's address without getting to report it.
            earlier: self.published().union(&self.node_addresses).copied().collect(),
            take_over: is_publishing && self.stored.take_over,
            rewrite: self.stored.take_over || self.stored.ttl_seconds != self.ttl_seconds,
        }
    }
}

/// One entry for each host that the cluster manages, or did until now.
pub(super) fn plan(view: &State, now: Timestamp) -> Vec<Work> {
    if view.count::<DnsZone>() == 0 {
        return Vec::new();
    }
    let targets = view.dns_targets(now);
    let node_addresses = Arc::new(targets.all.clone());
    let routed = view.routed_hosts();
    let mut hosts: BTreeSet<&str> = routed.keys().copied().collect();
    hosts.extend(view.list::<DnsHost>("").map(|stored| stored.host.as_str()));
    let mut all = Vec::new();
    for host in hosts {
        let Some(zone) = view.zone_of(host).filter(|zone| !view.is_zone_paused(zone)) else { continue };
        let stored = view.get::<DnsHost>(host);
        let mut wanted = BTreeSet::new();
        let step = match routed.get(host) {
            Some(route) if dns::manages(zone, route.namespace, host) => {
                wanted = targets.of(zone, route.has_tls);
                if wanted.is_empty() { Step::Keep } else { Step::Publish }
            }
            None if !dns::is_left_alone(zone, host) => Step::Remove,
            _ if stored.is_some() => Step::Forget,
            _ => continue,
        };
        all.push(Work {
            step,
            wanted,
            stored: DnsHost {
                host: host.to_owned(),
                zone: zone.name.clone(),
                ..stored.cloned().unwrap_or_default()
            },
            zone_revision: dns::zone_revision(view, &zone.name),
            provider: zone.provider.clone(),
            limits: Provider::named(&zone.provider).map_or(Limits::HOSTED, |provider| provider.limits),
            ttl_seconds: zone.ttl_seconds,
            node_addresses: node_addresses.clone(),
        });
    }
    all
}
