//! Chooses which of a machine's agents serves the ingress ports and the gateway in bridge mode.
//!
//! Only one process can listen on a port. If every agent tried, the others could not tell it from an unrelated program,
//! and would report the port as taken. So the owner is the agent that holds an abstract Unix socket. Like a port, that
//! belongs to the network namespace, and the kernel frees it when its process dies.
//!
//! An owner that is frozen, or has lost the managers, would open no new port and report nothing. The others therefore
//! keep asking it, and choose a deputy in the same way while it fails. An owner without managers then gives way.
//! A frozen one keeps its ports, and the deputy reports them.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The interval between checks of another agent, and the timeout of each.
const INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive failed checks after which a deputy is chosen. They outlast an election, after which agents reconnect one by one.
const MAX_FAILED_CHECKS: u32 = 10;
/// How long an owner that has given way leaves the socket to its deputy.
const HANDOVER: Duration = INTERVAL.saturating_mul(4);
const MAX_RESPONSE_BYTES: u64 = 4096;

/// The managers that are sending an agent the map, if any. They tell a cluster from a restored copy, which has the same ID.
pub(super) type MapSource<'a> = &'a (dyn Fn() -> Option<String> + Sync);

/// One agent's part in the choice.
pub(super) struct Candidate<'a> {
    /// Agents compete if they have the same.
    scope: String,
    map_source: MapSource<'a>,
    serves: watch::Sender<bool>,
}

impl<'a> Candidate<'a> {
    /// Agents that listen on different addresses do not compete.
    pub(super) fn new(cluster_id: &str, listen: Option<IpAddr>, map_source: MapSource<'a>) -> Self {
        let address = listen.map(|ip| ip.to_string()).unwrap_or_default();
        Self { scope: format!("{cluster_id}/{address}"), map_source, serves: watch::Sender::default() }
    }

    /// Whether this agent is to serve the ports.
    pub(super) fn serves(&self) -> watch::Receiver<bool> {
        self.serves.subscribe()
    }

    /// Takes part until it is dropped.
    pub(super) async fn run(&self) -> Infallible {
        self.compete(0).await
    }

    /// Rank 0 is the owner, rank 1 its deputy, and so on.
    fn compete(&self, rank: u32) -> BoxFuture<'_, Infallible> {
        Box::pin(async move {
            loop {
                let holder_fails = watch::Sender::new(false);
                let acquired = tokio::select! {
                    biased;
                    acquired = self.acquire(rank, &holder_fails) => acquired,
                    never = self.deputize(rank, holder_fails.subscribe()) => match never {},
                };
                self.set_serves(true);
                let listener = match acquired {
                    Ok(listener) => listener,
                    Err(error) => {
                        tracing::warn!(%error, "cannot look for other agents on this machine; serving its ports");
                        return std::future::pending().await;
                    }
                };
                tokio::select! {
                    never = self.respond(listener) => match never {},
                    () = self.until_deputy_is_better(rank) => self.set_serves(false),
                }
                sleep(HANDOVER).await;
            }
        })
    }

    fn socket(&self, rank: u32) -> String {
        format!("\0quorate/ports/{}/{rank}", self.scope)
    }

    /// Waits until the rank's socket is free, and checks its holder meanwhile.
    async fn acquire(&self, rank: u32, holder_fails: &watch::Sender<bool>) -> io::Result<UnixListener> {
        let mut failed_checks = 0_u32;
        loop {
            match UnixListener::bind(self.socket(rank)) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                result => return result,
            }
            let pause = sleep(INTERVAL);
            failed_checks = if self.holder_works(rank).await { 0 } else { failed_checks.saturating_add(1) };
            holder_fails.send_replace(failed_checks >= MAX_FAILED_CHECKS);
            pause.await;
        }
    }

    /// Competes for the next rank whenever the holder of this one fails.
    async fn deputize(&self, rank: u32, mut holder_fails: watch::Receiver<bool>) -> Infallible {
        while holder_fails.wait_for(|fails| *fails).await.is_ok() {
            tracing::warn!("the agent that serves this machine's ports is frozen or has lost the managers");
            tokio::select! {
                never = self.compete(rank + 1) => match never {},
                _ = async { holder_fails.wait_for(|fails| !*fails).await.is_ok() } => self.set_serves(false),
            }
        }
        std::future::pending().await
    }

    async fn holder_works(&self, rank: u32) -> bool {
        let Some(response) = self.ask(rank).await else { return false };
        // Without managers of its own, this agent could do no better.
        !self.has_managers() || response == self.response()
    }

    async fn until_deputy_is_better(&self, rank: u32) {
        loop {
            sleep(INTERVAL).await;
            if !self.has_managers() && self.ask(rank + 1).await.is_some_and(|response| !response.is_empty()) {
                return;
            }
        }
    }

    /// The [`Self::response`] of the rank's holder.
    async fn ask(&self, rank: u32) -> Option<String> {
        let exchange = async {
            let mut response = String::new();
            let holder = UnixStream::connect(self.socket(rank)).await?;
            holder.take(MAX_RESPONSE_BYTES).read_to_string(&mut response).await?;
            io::Result::Ok(response)
        };
        timeout(INTERVAL, exchange).await.ok()?.ok()
    }

    async fn respond(&self, listener: UnixListener) -> Infallible {
        loop {
            match listener.accept().await {
                // It fits in the socket's buffer, so a caller that does not read cannot hold up the others.
                Ok((mut caller, _)) => drop(caller.write_all(self.response().as_bytes()).await),
                Err(_) => sleep(INTERVAL).await,
            }
        }
    }

    fn has_managers(&self) -> bool {
        (self.map_source)().is_some()
    }

    /// Empty without managers.
    fn response(&self) -> String {
        (self.map_source)().map_or_else(String::new, |managers| format!("follows {managers}"))
    }

    fn set_serves(&self, serves: bool) {
        self.serves.send_if_modified(|current| std::mem::replace(current, serves) != serves);
    }
}

#[cfg(test)]
mod tests;
