//! Waits until a zone's name servers have a TXT record, since an authority may ask any of them and asks only once.
//!
//! The wait never fails: the servers that a manager can see need not be those that the authority sees.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
use hickory_proto::rr::RecordType;
use quorate_base::{Backoff, Clock};

use crate::{
    exchange::{self, DNS_PORT, question},
    providers::Backend,
    rfc2136::Primary,
};

const POLLS: Backoff = Backoff::doubling(Duration::from_millis(500), Duration::from_secs(4));
/// The time for a server that responds without the record, unless its provider is known to be slower.
pub(crate) const USUAL_WAIT: Duration = Duration::from_secs(180);
/// The time for a server that cannot be asked.
const BLIND_WAIT: Duration = Duration::from_secs(30);
/// A provider's address stands for many machines, of which only the nearest was asked.
const ANYCAST_WAIT: Duration = Duration::from_secs(10);
const MAX_SERVERS: usize = 16;

/// Returns within `limit`.
pub(crate) async fn wait(backend: &Backend, origin: &str, name: &str, value: &str, limit: Duration) {
    let wait = async {
        let is_confirmed = wait_for_all(backend, origin, name, value).await;
        // Nothing tells when a slow provider is done, so it gets all of its time.
        if !is_confirmed && limit > USUAL_WAIT {
            std::future::pending::<()>().await;
        }
    };
    let _seen_or_not = tokio::time::timeout(limit, wait).await;
}

/// Returns whether any server was seen with the record.
async fn wait_for_all(backend: &Backend, origin: &str, name: &str, value: &str) -> bool {
    let (servers, margin) = match backend {
        Backend::Rfc2136(primary) => (secondaries(primary, origin).await, Duration::ZERO),
        #[cfg(feature = "hosted")]
        Backend::Hosted(_) => match delegation(origin).await {
            Some(servers) => (servers, ANYCAST_WAIT),
            None => (Vec::new(), BLIND_WAIT),
        },
    };
    let waits = Vec::from_iter(servers.iter().map(|server| wait_for(server, name, value)));
    let seen = join_all(waits).await;
    Clock::system().sleep(margin).await;
    seen.contains(&true)
}

async fn wait_for(server: &str, name: &str, value: &str) -> bool {
    let Ok(request) = question(name, RecordType::TXT) else { return false };
    let clock = Clock::system();
    let mut last_heard = clock.monotonic();
    let mut polls = 0;
    while clock.monotonic().since(last_heard) < BLIND_WAIT {
        if let Ok((response, _)) = exchange::send(server, &request).await
            && response.metadata.authoritative
        {
            if exchange::values(&response).iter().any(|found| found == value) {
                return true;
            }
            last_heard = clock.monotonic();
        }
        clock.sleep(POLLS.nominal(polls)).await;
        polls += 1;
    }
    false
}

/// The zone's other name servers, as HOST:PORT. The primary knows the addresses of those within its zones.
async fn secondaries(primary: &Primary, origin: &str) -> Vec<String> {
    let own = primary.address.parse::<SocketAddr>().ok().map(|address| address.ip());
    let names = primary.query(origin, RecordType::NS).await.unwrap_or_default();
    let mut servers = Vec::new();
    for name in names.into_iter().take(MAX_SERVERS) {
        let known = primary.query(&name, RecordType::A).await.unwrap_or_default();
        match known.first().and_then(|address| address.parse::<IpAddr>().ok()) {
            Some(address) if Some(address) == own => {}
            Some(address) => servers.push(format!("{address}:{DNS_PORT}")),
            None => servers.push(format!("{name}:{DNS_PORT}")),
        }
    }
    servers
}

/// The zone's name servers according to this machine's resolvers, as HOST:PORT.
async fn delegation(origin: &str) -> Option<Vec<String>> {
    let (config, _unknown_lines) =
        resolv_conf::Config::parse_with_errors(&std::fs::read("/etc/resolv.conf").ok()?);
    let mut request = question(origin, RecordType::NS).ok()?;
    request.metadata.recursion_desired = true;
    for resolver in config.nameservers {
        let resolver = SocketAddr::new(resolver.into(), DNS_PORT).to_string();
        let Ok((response, _)) = exchange::send(&resolver, &request).await else { continue };
        let names = exchange::values(&response);
        if !names.is_empty() {
            return Some(names.iter().take(MAX_SERVERS).map(|name| format!("{name}:{DNS_PORT}")).collect());
        }
    }
    None
}
