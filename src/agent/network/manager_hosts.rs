//! Resolves the host names that managers advertise, because the rules that keep tasks from them need addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use quorate_network::Desired;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(30);

/// Keeps `manager_hosts` current. A name that stops resolving keeps its last addresses.
pub(super) async fn follow(desired: &watch::Sender<Desired>) {
    let mut changes = desired.subscribe();
    loop {
        let hosts = names(&desired.borrow());
        let mut resolved = BTreeMap::new();
        for host in &hosts {
            let known = desired.borrow().node.manager_hosts.get(host).cloned();
            resolved.extend(resolve(host).await.or(known).map(|addresses| (host.clone(), addresses)));
        }
        desired.send_if_modified(|desired| {
            std::mem::replace(&mut desired.node.manager_hosts, resolved) != desired.node.manager_hosts
        });
        let _changed =
            tokio::time::timeout(INTERVAL, changes.wait_for(|now| names(now) != hosts)).await.is_ok();
    }
}

fn names(desired: &Desired) -> BTreeSet<String> {
    let named = desired.map.head.manager_addresses.iter().filter(|text| text.parse::<SocketAddr>().is_err());
    named.filter_map(|text| Some(text.rsplit_once(':')?.0.to_owned())).collect()
}

async fn resolve(host: &str) -> Option<Vec<Ipv4Addr>> {
    let found = tokio::net::lookup_host((host, 0)).await.ok()?;
    let ipv4 = found.filter_map(|address| if let IpAddr::V4(ip) = address.ip() { Some(ip) } else { None });
    Some(Vec::from_iter(ipv4.collect::<BTreeSet<_>>()))
}
