//! Tries a zone's settings at its provider before they are stored.

use std::time::Duration;

use futures::future::{join, join_all};
use quorate_dns::Zone;
use quorate_model::Invalid;
use quorate_state::{State, dns, pb::DnsZone};
use quorate_wire::status::{ApiError, Reason};
use tokio::time::timeout;

use crate::{core::outbound::one_line, request::invalid};

const CONCURRENT_READS: usize = 4;
const MAX_LISTED_CONFLICTS: usize = 5;

/// Fails if the credentials do not work, or if someone else has records of a host that the cluster would begin to
/// manage. A host that cannot be read within `limit` is left to the leader, which checks again before any write.
pub(super) async fn check(
    view: &State,
    zone: &DnsZone,
    take_over: &[String],
    client: &Zone,
    limit: Duration,
) -> Result<(), ApiError> {
    let hosts = new_hosts(view, zone, take_over).map_err(invalid)?;
    let cluster = view.cluster().map(|id| id.to_string()).unwrap_or_default();
    let mut conflicts = Vec::new();
    let find_conflicts = async {
        for some in hosts.chunks(CONCURRENT_READS) {
            let reads = Vec::from_iter(some.iter().map(|host| client.read(host)));
            let results = join_all(reads).await;
            for (host, found) in some.iter().zip(results) {
                let Ok(found) = found else { return };
                let conflict = found.conflict(&cluster, take_over.contains(host));
                conflicts.extend(conflict.map(|conflict| one_line(&conflict.explain(host, &zone.name))));
            }
        }
    };
    let (probed, _complete_or_not) =
        join(timeout(limit, client.check(&zone.name)), timeout(limit, find_conflicts)).await;
    let refuse = |why: &str| {
        ApiError::new(
            Reason::ArgumentInvalid,
            format!("cannot update the zone {}: {}", zone.origin, one_line(why)),
        )
    };
    let probed = probed.map_err(|_| refuse("the provider did not respond in time"))?;
    probed.map_err(|error| refuse(&error.to_string()))?;
    if conflicts.is_empty() {
        return Ok(());
    }
    conflicts.truncate(MAX_LISTED_CONFLICTS);
    Err(ApiError::new(Reason::ArgumentInvalid, conflicts.join("; ")))
}

/// The routed hosts that the new settings bring under management, or take over.
fn new_hosts(view: &State, zone: &DnsZone, take_over: &[String]) -> Result<Vec<String>, Invalid> {
    let mut hosts = Vec::new();
    for (host, route) in view.routed_hosts() {
        let has_closer_zone = view.zone_of(host).is_some_and(|other| other.name.len() > zone.name.len());
        let is_in_zone = dns::is_within(host, &zone.name) && !has_closer_zone;
        let is_new =
            view.dns_status(route.namespace, host).is_none() || take_over.iter().any(|one| one == host);
        if is_in_zone && is_new && dns::manages(zone, route.namespace, host) {
            hosts.push(host.to_owned());
        }
    }
    if let Some(host) = take_over.iter().find(|host| !hosts.contains(host)) {
        let reason =
            format!("{host} would get no records: deploy its route first, in a namespace that has the zone");
        return Err(Invalid::new("take_over", reason));
    }
    Ok(hosts)
}
