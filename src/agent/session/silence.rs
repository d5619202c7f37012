//! Distinguishes a slow leader from a failed one.
//!
//! A leader responds to every second heartbeat. If it goes silent, the agent asks another manager who leads. After
//! a full lease the connection itself may be dead, so the agent dials a second one. It keeps the first open,
//! because a slow leader that stopped receiving heartbeats would reschedule the node's tasks.

use std::time::Duration;

use futures::future::BoxFuture;
use quorate_base::{Clock, Mono};
use quorate_wire::agent::session_response;

use super::exchange::pending_or;
use super::{End, Handover, MAX_PARALLEL_DIAL_DELAY, Opened, Session};

/// A timer that is late by a lease divided by this means that the agent itself is starved of CPU.
const LATE: u32 = 50;

/// Leases of silence after which the agent abandons a leader that accepts no second session.
const MAX_LEASES: u32 = 2;
/// The redial interval is a lease divided by this.
const PAUSE: u32 = 5;

/// Tracks the leader's last message and the probes made since.
pub(super) struct Silence<'a> {
    lease: Duration,
    last_message: Mono,
    /// When another manager is asked next.
    ask: Mono,
    asking: Option<BoxFuture<'a, Option<String>>>,
    /// When the leader is dialled next.
    dial: Mono,
    /// A second connection attempt. It completes even if the leader responds meanwhile, because accepting it
    /// closes the first session.
    second: Option<BoxFuture<'a, Result<Opened, End>>>,
}

impl<'a> Silence<'a> {
    /// Starts with a message received at `now`.
    pub(super) fn since(now: Mono, lease: Duration) -> Self {
        let ask = now.saturating_add(probe_delay(lease));
        let dial = now.saturating_add(lease);
        Self { lease, last_message: now, ask, asking: None, dial, second: None }
    }

    /// Records a message from the leader.
    pub(super) fn reset(&mut self, now: Mono) {
        *self = Self { second: self.second.take(), ..Self::since(now, self.lease) };
    }

    /// Changes how long the leader may be silent, counted from its last message.
    pub(super) fn set_lease(&mut self, lease: Duration) {
        if std::mem::replace(&mut self.lease, lease) != lease {
            self.reset(self.last_message);
        }
    }

    /// Waits until silence ends the session or a second session replaces it. Cancel safe.
    pub(super) async fn ends(&mut self, session: &'a Session, address: &'a str) -> Result<Handover, End> {
        let clock = &session.core.clock;
        loop {
            let ask = self.asking.is_none().then_some(self.ask);
            let due = ask.into_iter().chain(self.second.is_none().then_some(self.dial)).min();
            tokio::select! {
                opened = pending_or(self.second.as_mut()) => {
                    self.second = None;
                    let now = clock.monotonic();
                    match opened {
                        Ok(opened) if session.is_valid_welcome(&opened) => return Ok((address.to_owned(), opened)),
                        Ok((_, first)) if let Some(leader) = other_leader(&first, address) => {
                            return Err(End::Redirected(Some(leader)));
                        }
                        _ if now.since(self.last_message) >= self.lease * MAX_LEASES => {
                            return Err(End::Broken(format!("no response for {MAX_LEASES} leases")));
                        }
                        // An overloaded leader may refuse new sessions while still receiving heartbeats.
                        _ => self.dial = now.saturating_add(self.lease / PAUSE),
                    }
                }
                found = pending_or(self.asking.as_mut()) => {
                    self.asking = None;
                    self.ask = clock.monotonic().saturating_add(probe_delay(self.lease));
                    if let Some(leader) = found {
                        return Err(End::Redirected(Some(leader)));
                    }
                }
                late = pending_or(due.map(|due| Box::pin(lateness(clock, due)))) => {
                    let now = clock.monotonic();
                    if late >= self.lease / LATE {
                        // The agent was stalled, so messages may be waiting unread.
                        self.reset(now);
                    } else if now >= self.dial && self.second.is_none() {
                        tracing::info!(address, "no response from the leader for a full lease; opening a second connection");
                        self.second = Some(Box::pin(session.open(address)));
                    } else {
                        self.asking = Some(Box::pin(session.leader_elsewhere(address)));
                    }
                }
            }
        }
    }

    /// After the session ends, briefly waits for a pending second session.
    pub(super) async fn after(
        &mut self,
        session: &Session,
        address: &str,
        end: End,
    ) -> Result<Handover, End> {
        let Some(second) = self.second.take() else { return Err(end) };
        tokio::select! {
            opened = second => opened.map(|opened| (address.to_owned(), opened)).map_err(|_| end),
            () = session.core.clock.sleep(MAX_PARALLEL_DIAL_DELAY) => Err(end),
        }
    }
}

/// Sleeps until `due` and returns how late the wakeup was.
async fn lateness(clock: &Clock, due: Mono) -> Duration {
    clock.sleep_until(due).await;
    clock.monotonic().since(due)
}

/// The time of two missed responses. Asking sooner would add thousands of connections per second to an overloaded
/// cluster, and a new leader uses its standby streams first anyway.
fn probe_delay(lease: Duration) -> Duration {
    lease * 4 / 5
}

impl Session {
    /// Asks another manager for the leader. Returns its address if it differs from `address`.
    async fn leader_elsewhere(&self, address: &str) -> Option<String> {
        let other = self.next_target_but(address)?;
        tracing::debug!(address, other, "the leader is silent; asking another manager");
        match self.open(&other).await.ok()?.1 {
            session_response::Body::Welcome(_) => Some(other),
            first => other_leader(&first, address),
        }
    }
}

/// The target of a redirect, unless it is `address`.
fn other_leader(first: &session_response::Body, address: &str) -> Option<String> {
    let session_response::Body::Redirect(redirect) = first else { return None };
    Some(redirect.leader_address.clone()).filter(|leader| !leader.is_empty() && leader != address)
}
