//! Which zone a host is in, and whether the cluster manages its records.

use std::collections::BTreeMap;

use crate::{
    State,
    pb::{DnsHost, DnsZone, ServiceRecord},
};

/// A host that a route names.
#[derive(Debug, Clone, Copy)]
pub struct RoutedHost<'a> {
    /// The namespace that it belongs to.
    pub namespace: &'a str,
    /// Whether any of its routes has TLS.
    pub has_tls: bool,
}

/// The state of the records of a host that the cluster manages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DnsStatus {
    /// They are as they should be.
    Published,
    /// They are being created.
    Pending,
    /// Someone else has records of that name. The text says what to do.
    Conflict(String),
    /// They cannot be updated, for this reason. Earlier records stay.
    Failed(String),
}

/// Whether `host` is `domain` or a name below it.
#[must_use]
pub fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Whether the cluster writes the address records of a host in `zone` that `namespace` routes.
#[must_use]
pub fn manages(zone: &DnsZone, namespace: &str, host: &str) -> bool {
    is_granted(zone, namespace) && !is_left_alone(zone, host)
}

/// Whether the zone's settings keep the cluster from the address records of `host`.
#[must_use]
pub fn is_left_alone(zone: &DnsZone, host: &str) -> bool {
    zone.certificates_only || zone.excluded_hosts.iter().any(|excluded| excluded == host)
}

fn is_granted(zone: &DnsZone, namespace: &str) -> bool {
    zone.namespaces.iter().any(|granted| granted == namespace)
}

impl State {
    /// The most specific zone that contains `host`.
    #[must_use]
    pub fn zone_of(&self, host: &str) -> Option<&DnsZone> {
        let mut domains = std::iter::successors(Some(host), |name| Some(name.split_once('.')?.1));
        domains.find_map(|domain| self.get(domain))
    }

    /// The zone of `host`, if `namespace` may use it.
    #[must_use]
    pub fn granted_zone(&self, namespace: &str, host: &str) -> Option<&DnsZone> {
        self.zone_of(host).filter(|zone| is_granted(zone, namespace))
    }

    /// Whether the cluster was restored since the zone was set. It may be a copy, which must not take the visitors of
    /// the original.
    #[must_use]
    pub fn is_zone_paused(&self, zone: &DnsZone) -> bool {
        zone.epoch != self.epoch().0
    }

    /// The hosts of all routes, including those that a rollback would bring back.
    #[must_use]
    pub fn routed_hosts(&self) -> BTreeMap<&str, RoutedHost<'_>> {
        let mut hosts = BTreeMap::new();
        for service in self.list::<ServiceRecord>("") {
            for route in service.routes.iter().chain(&service.reserved_routes) {
                let new = RoutedHost { namespace: &service.namespace, has_tls: false };
                hosts.entry(route.host.as_str()).or_insert(new).has_tls |= route.has_tls();
            }
        }
        hosts
    }

    /// `None` if the cluster does not manage the records of this routed host.
    #[must_use]
    pub fn dns_status(&self, namespace: &str, host: &str) -> Option<DnsStatus> {
        let zone = self.zone_of(host).filter(|zone| manages(zone, namespace, host))?;
        if self.is_zone_paused(zone) {
            return Some(DnsStatus::Failed(format!(
                "updates are paused since the cluster was restored: unless it is a copy, run quorate gateway dns set {}",
                zone.name
            )));
        }
        Some(match self.get::<DnsHost>(host) {
            Some(stored) if stored.conflict => DnsStatus::Conflict(stored.error.clone()),
            Some(stored) if !stored.error.is_empty() => DnsStatus::Failed(stored.error.clone()),
            Some(stored) if !stored.addresses.is_empty() => DnsStatus::Published,
            _ => DnsStatus::Pending,
        })
    }
}
