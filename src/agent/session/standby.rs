//! Standby streams to followers.
//!
//! A new leader welcomes agents on these streams immediately. Otherwise thousands of agents would need seconds to
//! reconnect, and most would dial a follower first.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_base::{Backoff, Mono, Rng};
use quorate_wire::agent::{Hello, NodeFacts, session_response};

use super::{End, HANDSHAKE_TIMEOUT, Handover, Opened, Session};

/// Maximum standby streams. A cluster of seven has six followers.
const MAX_STREAMS: usize = 6;
/// How often the streams are reconciled with the manager list.
const REVIEW: Duration = Duration::from_secs(10);
/// Reconnect backoff.
const RETRY: Backoff = Backoff::doubling(Duration::from_secs(1), Duration::from_secs(30));
/// How long to wait for a welcome before dialling. An election is faster than a mass reconnect.
const WELCOME_WAIT: [Duration; 2] = [Duration::from_millis(1_500), Duration::from_millis(2_500)];

/// The open and opening standby streams.
pub(super) struct Standbys<'a> {
    session: &'a Session,
    rng: Rng,
    standby: Vec<Standby<'a>>,
    /// The manager that the agent has a session with.
    current: String,
    /// The time of the next reconciliation. `None` without a session.
    review: Option<Mono>,
}

struct Standby<'a> {
    address: String,
    /// Whether the manager has accepted the stream.
    is_open: Arc<AtomicBool>,
    /// Completes when the manager becomes leader and sends a welcome.
    call: BoxFuture<'a, Opened>,
}

impl<'a> Standbys<'a> {
    pub(super) fn new(session: &'a Session) -> Self {
        let rng = session.core.fork("standbys");
        Self { session, rng, standby: Vec::new(), current: String::new(), review: None }
    }

    /// Records that a session with `address` is starting.
    pub(super) fn session_started(&mut self, address: &str) {
        self.current = address.to_owned();
        let [min, max] = self.session.config.standby_after;
        let first = self.rng.duration_between(min, max);
        self.review = Some(self.session.core.clock.monotonic().saturating_add(first));
    }

    /// Records that the session has ended.
    pub(super) fn session_ended(&mut self) {
        self.review = None;
    }

    /// How long to wait for a welcome from `leader`, or from any manager if it is unknown, before dialling.
    pub(super) fn welcome_wait(&mut self, leader: Option<&str>) -> Duration {
        let is_open = |address: &str| {
            self.standby.iter().any(|standby| standby.address == address && standby.is_open.load(Relaxed))
        };
        let sure = match leader {
            Some(leader) => is_open(leader),
            None => {
                let others = self.others();
                !others.is_empty() && others.iter().all(|other| is_open(other))
            }
        };
        if sure { self.rng.duration_between(WELCOME_WAIT[0], WELCOME_WAIT[1]) } else { Duration::ZERO }
    }

    /// Waits for a welcome on any standby stream. Cancel safe.
    pub(super) async fn handover(&mut self) -> Handover {
        let clock = &self.session.core.clock;
        loop {
            let standby = &mut self.standby;
            let call = std::future::poll_fn(|context| first_of(standby, context));
            let review = async {
                match self.review {
                    Some(at) => clock.sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                handover = call => return handover,
                () = review => {}
            }
            self.review = Some(clock.monotonic().saturating_add(REVIEW));
            self.reconcile();
        }
    }

    /// The managers that should hold a stream.
    fn others(&self) -> BTreeSet<String> {
        let learned = self.session.core.ledger.read().managers.clone();
        learned.into_iter().filter(|other| *other != self.current).take(MAX_STREAMS).collect()
    }

    fn reconcile(&mut self) {
        let others = self.others();
        self.standby.retain(|standby| others.contains(&standby.address));
        for address in others {
            if self.standby.iter().any(|standby| standby.address == address) {
                continue;
            }
            let is_open = Arc::new(AtomicBool::new(false));
            let call = Box::pin(self.session.run_standby(address.clone(), is_open.clone()));
            self.standby.push(Standby { address, is_open, call });
        }
    }
}

/// Removes and returns the first stream that has received a welcome.
fn first_of(standby: &mut Vec<Standby<'_>>, context: &mut Context<'_>) -> Poll<Handover> {
    for at in 0..standby.len() {
        if let Some(one) = standby.get_mut(at)
            && let Poll::Ready(opened) = one.call.as_mut().poll(context)
        {
            return Poll::Ready((standby.swap_remove(at).address, opened));
        }
    }
    Poll::Pending
}

impl Session {
    /// Maintains a standby stream to `address` until it receives a welcome.
    async fn run_standby(&self, address: String, is_open: Arc<AtomicBool>) -> Opened {
        let mut retry = RETRY.delays(self.core.fork("standby"));
        loop {
            // Standby streams are opened during a session, so the agent has a set.
            let hello = Hello { standby: true, holds_set: true, ..self.hello() };
            let dialled = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.dial(&address, hello)).await;
            let ended = match dialled {
                Ok(Ok(mut link)) => {
                    is_open.store(true, Relaxed);
                    let said = link.facts.clone();
                    let next = tokio::select! {
                        biased;
                        next = link.next() => next,
                        // A new leader records the hello's facts, and would take back a condition such as a shutdown.
                        () = self.facts_differ_from(said) => {
                            is_open.store(false, Relaxed);
                            continue;
                        }
                    };
                    match next {
                        Ok(first @ session_response::Body::Welcome(_)) => return (link, first),
                        // A redirect or a refusal.
                        Ok(_) => End::Redirected(None),
                        Err(end) => end,
                    }
                }
                Ok(Err(end)) => end,
                Err(_) => End::Broken("timed out waiting for a response".to_owned()),
            };
            is_open.store(false, Relaxed);
            tracing::debug!(address, reason = ended.reason(), "standby stream closed");
            self.core.clock.sleep(retry.next_delay()).await;
        }
    }

    /// Waits until the node's facts are no longer those that it has `said`.
    async fn facts_differ_from(&self, said: Option<NodeFacts>) {
        let mut offer = self.core.runtimes.offer();
        let mut halting = self.worker.halting();
        let mut shape = self.machine.shape();
        while said == Some((&self.facts()).into()) {
            tokio::select! {
                Ok(()) = offer.changed() => {}
                Ok(()) = halting.changed() => {}
                Ok(()) = shape.changed() => {}
                // These fail only while the agent shuts down.
                else => std::future::pending().await,
            }
        }
    }
}
