//! When the leader's response is overdue, so that the agent must look for another path to it.
//!
//! The leader responds to every second heartbeat, and marks a node down after five are missing. A response is overdue at
//! the third, which leaves two intervals for the search. Counting heartbeats keeps that true while their interval changes.

use std::time::Duration;

use quorate_base::Mono;
use quorate_model::Settings;
use tokio::sync::watch;

use super::PARALLEL_DIAL_DELAY;

/// Heartbeats per response.
const BEATS_PER_RESPONSE: u32 = 2;

/// The agent's contact with the leader, across sessions.
#[derive(Debug, Clone)]
pub(super) struct Contact {
    /// When a response is overdue.
    pub(super) due: Mono,
    /// The lease of the last session, or the default before the first.
    pub(super) lease: Duration,
    /// The leader's address, while the session runs through a proxy.
    pub(super) proxied_leader: Option<String>,
    /// Hellos that a manager has accepted and not yet responded to.
    pending_hellos: usize,
    /// Whether no heartbeat was acknowledged since a search opened a session.
    pub(super) is_unconfirmed: bool,
    interval: Duration,
    next_beat: Mono,
    unacknowledged: u32,
}

impl Contact {
    /// The contact of an agent that starts at `now`, whose lease may be running.
    pub(super) fn new(now: Mono) -> Self {
        Self {
            due: now.saturating_add(PARALLEL_DIAL_DELAY),
            lease: Settings::default().node_lease,
            proxied_leader: None,
            pending_hellos: 0,
            is_unconfirmed: false,
            interval: Duration::ZERO,
            next_beat: now,
            unacknowledged: 0,
        }
    }

    /// Whether to search. A leader that is slow to welcome is reachable, and a second hello would make it start over.
    pub(super) fn is_overdue(&self, now: Mono) -> bool {
        now >= self.due && self.pending_hellos == 0
    }

    pub(super) fn session_started(&mut self, now: Mono, interval: Duration, lease: Duration) {
        self.unacknowledged = 0;
        self.due = now;
        self.schedule(now, interval, lease);
        self.received(now);
    }

    /// A session that needed a proxy is unlikely to be followed by a direct one.
    pub(super) fn session_ended(&mut self, now: Mono) {
        if self.proxied_leader.take().is_some() {
            self.due = now;
        }
    }

    /// Records a heartbeat, after which the next one follows in `interval`.
    pub(super) fn sent_heartbeat(&mut self, now: Mono, interval: Duration, lease: Duration) {
        self.unacknowledged = self.unacknowledged.saturating_add(1);
        self.schedule(now, interval, lease);
    }

    /// Records a response to heartbeats.
    pub(super) fn acknowledged(&mut self) {
        self.unacknowledged = 0;
        self.is_unconfirmed = false;
        self.due = self.next_beat.saturating_add(self.interval.saturating_mul(BEATS_PER_RESPONSE));
    }

    /// Records any message. It does not prove that heartbeats arrive, but their response may be queued behind it. If a new
    /// session has not helped, the link may only be slow, and another would restart the transfer of the assignments.
    pub(super) fn received(&mut self, now: Mono) {
        self.postpone(now.saturating_add(if self.is_unconfirmed { self.lease } else { self.interval }));
    }

    /// Allows no search before `until`.
    pub(super) fn postpone(&mut self, until: Mono) {
        self.due = self.due.max(until);
    }

    fn schedule(&mut self, now: Mono, interval: Duration, lease: Duration) {
        self.lease = lease;
        self.interval = interval;
        self.next_beat = now.saturating_add(interval);
        if let Some(beats_left) = BEATS_PER_RESPONSE.checked_sub(self.unacknowledged) {
            self.postpone(self.next_beat.saturating_add(interval.saturating_mul(beats_left)));
        }
    }
}

/// Counts a hello as pending for as long as it lives.
pub(super) struct PendingHello<'a>(&'a watch::Sender<Contact>);

impl<'a> PendingHello<'a> {
    pub(super) fn new(contact: &'a watch::Sender<Contact>) -> Self {
        // Nobody is woken, because a follower's prompt redirect must not restart the search.
        contact.send_if_modified(|contact| {
            contact.pending_hellos += 1;
            false
        });
        Self(contact)
    }
}

impl Drop for PendingHello<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|contact| contact.pending_hellos -= 1);
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::*;

    const BEAT: Duration = Duration::from_secs(1);
    const LEASE: Duration = Duration::from_secs(5);

    /// A session that starts at second 0, and the time of any second.
    fn started() -> (Contact, impl Fn(u32) -> Mono) {
        let start = Clock::manual(Timestamp::EPOCH).monotonic();
        let mut contact = Contact::new(start);
        contact.session_started(start, BEAT, LEASE);
        (contact, move |second: u32| start.saturating_add(BEAT * second))
    }

    #[test]
    fn a_response_is_overdue_at_the_third_heartbeat() {
        let (mut contact, at) = started();
        for second in 1..=4 {
            contact.sent_heartbeat(at(second), BEAT, LEASE);
            assert_eq!(contact.due, at(3));
        }
        contact.acknowledged();
        assert_eq!(contact.due, at(7));
        assert!(contact.is_overdue(at(7)));
        contact.pending_hellos = 1;
        assert!(!contact.is_overdue(at(7)));
    }

    #[test]
    fn rarer_heartbeats_start_no_search() {
        let (mut contact, at) = started();
        contact.sent_heartbeat(at(1), BEAT * 4, LEASE * 4);
        assert_eq!(contact.due, at(9));
    }

    #[test]
    fn other_messages_delay_the_search_briefly_unless_it_has_not_helped() {
        let (mut contact, at) = started();
        contact.received(at(3));
        assert_eq!(contact.due, at(4));
        contact.is_unconfirmed = true;
        contact.session_started(at(4), BEAT, LEASE);
        assert_eq!(contact.due, at(9));
        contact.acknowledged();
        assert_eq!(contact.due, at(7));
    }

    #[test]
    fn only_the_end_of_a_proxied_session_starts_a_search_at_once() {
        let (mut contact, at) = started();
        contact.session_ended(at(1));
        assert_eq!(contact.due, at(3));
        contact.proxied_leader = Some("leader".to_owned());
        contact.session_ended(at(1));
        assert_eq!(contact.due, at(1));
    }
}
