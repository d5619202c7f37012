//! Finds a working path to the leader when its response is overdue, and the way back from a proxy to the direct path.
//!
//! The search runs beside the session, the standby streams and ordinary dialling, and delays none of them. A hello ends the
//! node's previous session, so it is sent only on a connection over which the leader has just responded.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream, FuturesUnordered};
use prost::bytes::Bytes;
use quorate_pki::LeaderPath;
use quorate_wire::agent::proxy_service_client::ProxyServiceClient;
use quorate_wire::agent::{FindLeaderRequest, FindLeaderResponse, session_response};
use tonic::Status;
use tonic::transport::Channel;

use super::{HANDSHAKE_TIMEOUT, Handover, Opened, Session};

/// Larger than a jumbo frame, so that a path that drops large packets fails the test.
static PADDING: [u8; 10_000] = [0; 10_000];
/// The direct path's head start over the first proxy, and each proxy's over the next, is a lease divided by this.
const HEAD_START: u32 = 25;
/// The least time between two attempts at one manager, or two hellos, is a lease divided by this.
const PAUSE: u32 = 4;

/// The sessions that the search opens. It never ends.
pub(super) type Search<'a> = BoxStream<'a, Handover>;

/// A connection that may carry the next session.
struct Candidate {
    address: String,
    path: LeaderPath,
    channel: Channel,
}

impl Session {
    pub(super) fn search(&self) -> Search<'_> {
        Box::pin(stream::unfold(Duration::ZERO, move |pause| async move {
            self.core.clock.sleep(pause).await;
            let handover = self.next_found_session().await;
            Some((handover, self.lease() / PAUSE))
        }))
    }

    fn lease(&self) -> Duration {
        self.contact.borrow().lease
    }

    async fn next_found_session(&self) -> Handover {
        // A stale leader that responds first must not hide the real one.
        let mut stale = BTreeSet::new();
        loop {
            let (found, was_overdue) = tokio::select! {
                found = self.any_path(&stale) => (found, true),
                found = self.direct_path() => (Some(found), false),
            };
            let Some(Candidate { address, path, channel }) = found else {
                stale.clear();
                continue;
            };
            let opening = Box::pin(self.open_over(channel, path));
            match tokio::time::timeout(HANDSHAKE_TIMEOUT, opening).await.ok().flatten() {
                Some(opened) if self.is_valid_welcome(&opened) => {
                    self.contact.send_modify(|contact| contact.is_unconfirmed = was_overdue);
                    return (address, opened);
                }
                Some(opened @ (_, session_response::Body::Refusal(_))) => return (address, opened),
                Some((_, session_response::Body::Welcome(_))) => {
                    stale.insert(address);
                    continue;
                }
                _ => {}
            }
            self.core.clock.sleep(self.lease() / PAUSE).await;
        }
    }

    async fn open_over(&self, channel: Channel, path: LeaderPath) -> Option<Opened> {
        let mut link = self.link(channel, path, self.hello()).await.ok()?;
        let first = link.next().await.ok()?;
        Some((link, first))
    }

    /// Waits until a response is overdue, and then tries every manager. Gives up when the leader is heard after all, and
    /// after a while, because the list of managers may have changed.
    async fn any_path(&self, stale: &BTreeSet<String>) -> Option<Candidate> {
        self.until_overdue_is(true).await;
        let mut managers = Vec::from_iter(self.managers());
        self.core.fork("search").shuffle(&mut managers);
        let mut attempts = FuturesUnordered::new();
        for (manager, rank) in managers.into_iter().zip(1..) {
            attempts.push(self.keep_asking(manager, self.lease() / HEAD_START * rank, stale));
        }
        tokio::select! {
            biased;
            () = self.until_overdue_is(false) => None,
            Some(found) = attempts.next() => {
                self.contact.borrow().is_overdue(self.core.clock.monotonic()).then_some(found)
            }
            () = self.core.clock.sleep(HANDSHAKE_TIMEOUT.max(self.lease())) => None,
        }
    }

    async fn until_overdue_is(&self, wanted: bool) {
        let mut changes = self.contact.subscribe();
        loop {
            let contact = changes.borrow_and_update().clone();
            let now = self.core.clock.monotonic();
            if contact.is_overdue(now) == wanted {
                return;
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = self.core.clock.sleep_until(contact.due), if now < contact.due => {}
            }
        }
    }

    async fn keep_asking(
        &self,
        manager: String,
        proxy_delay: Duration,
        stale: &BTreeSet<String>,
    ) -> Candidate {
        loop {
            let next = self.core.clock.monotonic().saturating_add(self.lease() / PAUSE);
            let found = self.ask(&manager, proxy_delay).await;
            if let Some(found) = found.filter(|found| !stale.contains(&found.address)) {
                return found;
            }
            self.core.clock.sleep_until(next).await;
        }
    }

    /// Connects to `manager` if it leads, and else through it to its leader.
    async fn ask(&self, manager: &str, proxy_delay: Duration) -> Option<Candidate> {
        let direct = self.connection(manager, LeaderPath::Direct)?;
        let response = find_leader(&direct).await.ok()?;
        if response.is_leader {
            return Some(direct);
        }
        if response.leader_address.is_empty() {
            return None;
        }
        self.core.clock.sleep(proxy_delay).await;
        self.test_path(&response.leader_address, LeaderPath::Proxy(manager.to_owned())).await
    }

    /// Tests the direct path once per lease while the session runs through a proxy.
    async fn direct_path(&self) -> Candidate {
        loop {
            self.core.clock.sleep(self.lease()).await;
            let leader = self.contact.borrow().proxied_leader.clone();
            let Some(leader) = leader else { continue };
            let found = Box::pin(self.test_path(&leader, LeaderPath::Direct)).await;
            let is_still_proxied = self.contact.borrow().proxied_leader.is_some();
            if let Some(found) = found.filter(|_| is_still_proxied) {
                return found;
            }
        }
    }

    async fn test_path(&self, leader: &str, path: LeaderPath) -> Option<Candidate> {
        let found = self.connection(leader, path)?;
        find_leader(&found).await.ok()?.is_leader.then_some(found)
    }

    fn connection(&self, address: &str, path: LeaderPath) -> Option<Candidate> {
        let dialer = self.config.security.leader_dialer(address, std::slice::from_ref(&path)).ok()?;
        Some(Candidate { address: address.to_owned(), path, channel: dialer.connect_lazy() })
    }
}

async fn find_leader(over: &Candidate) -> Result<FindLeaderResponse, Status> {
    let mut client = ProxyServiceClient::new(over.channel.clone());
    let call = client.find_leader(FindLeaderRequest { padding: Bytes::from_static(&PADDING) });
    let response = tokio::time::timeout(HANDSHAKE_TIMEOUT, call).await;
    let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("request timed out")));
    if let Err(status) = &response {
        tracing::debug!(address = over.address, path = ?over.path, error = status.message(), "path test failed");
    }
    response.map(tonic::Response::into_inner)
}
