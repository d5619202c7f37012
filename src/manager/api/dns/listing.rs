//! Describes zones and records to a caller.

use quorate_state::{
    State,
    dns::{self, DnsStatus},
    pb::{DnsHost, DnsZone},
};
use quorate_wire::api as pb;

/// Keeps the response within its size limit.
const MAX_RECORDS: usize = 2_000;

pub(super) fn zone(zone: &DnsZone) -> pb::DnsZone {
    let records = if zone.certificates_only {
        "none".to_owned()
    } else if zone.fixed_addresses.is_empty() {
        "gateways".to_owned()
    } else {
        zone.fixed_addresses.join(",")
    };
    pb::DnsZone {
        name: zone.name.clone(),
        parent_zone: if zone.origin == zone.name { String::new() } else { zone.origin.clone() },
        provider: zone.provider.clone(),
        namespaces: zone.namespaces.clone(),
        ttl_seconds: zone.ttl_seconds,
        records,
        excluded_hosts: zone.excluded_hosts.clone(),
    }
}

/// What concerns `namespace`, or everything if that is empty.
pub(super) fn list(view: &State, namespace: &str) -> pb::GetDnsResponse {
    let routed = view.routed_hosts();
    let mut zones = Vec::from_iter(view.list::<DnsZone>("").map(zone));
    let own_hosts = routed.iter().filter(|(_, route)| namespace.is_empty() || route.namespace == namespace);
    let mut records =
        Vec::from_iter(own_hosts.filter_map(|(host, route)| record(view, route.namespace, host)));
    if namespace.is_empty() {
        let unrouted = view.list::<DnsHost>("").filter(|stored| !routed.contains_key(stored.host.as_str()));
        records.extend(unrouted.map(removed));
        records.sort_by(|a, b| a.host.cmp(&b.host));
    } else {
        zones.retain_mut(|zone| {
            zone.excluded_hosts.retain(|host| records.iter().any(|record| record.host == *host));
            zone.namespaces.retain(|granted| granted == namespace);
            !zone.namespaces.is_empty()
        });
    }
    let follows_gateways = zones.iter().any(|zone| zone.records == "gateways");
    let mut warnings = if follows_gateways { view.dns_targets(view.now()).warnings } else { Vec::new() };
    if records.len() > MAX_RECORDS {
        warnings.push(format!(
            "showing {MAX_RECORDS} of {} hosts; narrow the list to a namespace",
            records.len()
        ));
        records.truncate(MAX_RECORDS);
    }
    pb::GetDnsResponse { meta: None, zones, records, warnings }
}

fn record(view: &State, namespace: &str, host: &str) -> Option<pb::DnsRecord> {
    let zone = view.zone_of(host)?;
    let (state, message) = match view.dns_status(namespace, host) {
        Some(DnsStatus::Published) => ("published", String::new()),
        Some(DnsStatus::Pending) => ("pending", String::new()),
        Some(DnsStatus::Conflict(why)) => ("conflict", why),
        Some(DnsStatus::Failed(why)) => ("failed", why),
        None if dns::is_left_alone(zone, host) => ("unmanaged", String::new()),
        None => {
            let command = format!("quorate gateway dns set {} --grant {namespace}", zone.name);
            ("unmanaged", format!("its namespace does not have the zone: an admin can run {command}"))
        }
    };
    Some(pb::DnsRecord {
        host: host.to_owned(),
        namespace: namespace.to_owned(),
        zone: zone.name.clone(),
        addresses: view.get::<DnsHost>(host).map(|stored| stored.addresses.clone()).unwrap_or_default(),
        state: state.to_owned(),
        message,
    })
}

fn removed(stored: &DnsHost) -> pb::DnsRecord {
    pb::DnsRecord {
        host: stored.host.clone(),
        namespace: String::new(),
        zone: stored.zone.clone(),
        addresses: stored.addresses.clone(),
        state: "removing".to_owned(),
        message: stored.error.clone(),
    }
}
