//! Tries the address from a node that does not hold it. A network can pass VRRP and still deliver only the addresses that
//! it has assigned.
//!
//! The result is only reported. It takes no part in the election, because the next holder would fare no better.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_base::Mono;
use tokio::net::TcpStream;

use crate::plan::floating::{API_PROXY_PORT, api_ports};
use crate::{Desired, FloatingCheck};

/// Allows for one repeated SYN, and outlasts the pause of a planned move.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_800);
/// The pause after a result that stands.
const INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Finding {
    /// The holder is silent at its own address too, so the silence says nothing about the floating one.
    #[default]
    Unknown,
    Reached,
    Unreachable,
}

/// The checks of one address.
#[derive(Default)]
pub(super) struct Reach {
    /// The holder's own address.
    holder: Option<IpAddr>,
    reported: Finding,
    last: Finding,
    due: Option<Mono>,
    running: Option<BoxFuture<'static, Finding>>,
}

impl Reach {
    /// Advances the checks of `holder`, which is `None` unless another node has the address. Never blocks.
    pub(super) fn step(&mut self, address: IpAddr, holder: Option<IpAddr>, desired: &Desired, now: Mono) {
        if self.holder != holder {
            *self = Self { holder, ..Self::default() };
        }
        let Some(holder) = holder.filter(|_| self.due.is_none_or(|due| due <= now)) else { return };
        let running =
            self.running.get_or_insert_with(|| check(address, holder, served_ports(desired)).boxed());
        if let Some(finding) = running.now_or_never() {
            self.running = None;
            self.record(finding, now);
        }
    }

    /// Silence counts only when it is repeated, because the address may have been moving.
    fn record(&mut self, finding: Finding, now: Mono) {
        let stands = finding == Finding::Reached || finding == self.last;
        self.last = finding;
        self.due = stands.then(|| now.saturating_add(INTERVAL));
        if stands {
            self.reported = finding;
        }
    }

    pub(super) fn result(&self) -> Option<FloatingCheck> {
        let holder = self.holder.filter(|_| self.reported != Finding::Unknown)?;
        Some(FloatingCheck { holder, unreachable: self.reported == Finding::Unreachable })
    }
}

/// The ports that a firewall is most likely to pass.
fn served_ports(desired: &Desired) -> Vec<u16> {
    let settings = desired.map.settings();
    let gateway =
        [settings.http_port, settings.https_port].into_iter().filter_map(|port| port.try_into().ok());
    gateway.chain(api_ports(desired)).collect()
}

async fn check(address: IpAddr, holder: IpAddr, ports: Vec<u16>) -> Finding {
    if responds(address, &ports).await {
        Finding::Reached
    } else if responds(holder, &ports).await {
        Finding::Unreachable
    } else {
        Finding::Unknown
    }
}

/// The proxy's port comes first: it is closed on a floating address, so no server sees the attempt.
async fn responds(address: IpAddr, ports: &[u16]) -> bool {
    if responds_at(address, API_PROXY_PORT).await {
        return true;
    }
    let attempts = FuturesUnordered::new();
    for port in ports {
        attempts.push(responds_at(address, *port));
    }
    attempts.any(std::future::ready).await
}

/// A refusal proves the way there and back as well as a connection does.
async fn responds_at(address: IpAddr, port: u16) -> bool {
    match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((address, port))).await {
        Ok(Ok(_)) => true,
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Err(_elapsed) => false,
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;

    use super::*;

    #[test]
    fn a_response_counts_at_once_and_silence_only_when_it_is_repeated() {
        let now = Clock::system().monotonic();
        let mut reach = Reach { holder: Some([192, 0, 2, 1].into()), ..Reach::default() };
        for (finding, unreachable, rests) in [
            (Finding::Unreachable, None, false),
            (Finding::Reached, Some(false), true),
            (Finding::Unreachable, Some(false), false),
            (Finding::Unreachable, Some(true), true),
            (Finding::Unknown, Some(true), false),
            (Finding::Unknown, None, true),
        ] {
            reach.record(finding, now);
            assert_eq!(reach.result().map(|check| check.unreachable), unreachable, "{finding:?}");
            assert_eq!(reach.due.is_some(), rests, "{finding:?}");
        }
    }
}
