//! Decides which sessions may send assignments next.
//!
//! A session takes a turn for each message, and its changes accumulate while it waits. Turns are handed out by a timer on
//! the sessions' own runtime, so a leader that is short of CPU hands out fewer. Bulk work also waits while many of the
//! tasks already sent have not been reported on, whether the agents or the log are the cause.

use std::{cmp::Reverse, collections::BTreeMap, convert::Infallible, sync::Mutex, time::Duration};

use quorate_base::{
    sync::lock,
    time::{Clock, Mono},
};
use quorate_model::NodeId;
use tokio::sync::{Notify, oneshot};

use super::urgency::Urgency;

/// The interval at which turns are handed out.
const TICK: Duration = Duration::from_millis(10);
/// The turns of one tick. A message costs far more than a task in it, so bulk work gets few.
const PER_TICK: Turns = Turns { prompt: 100, bulk: 20 };
/// Bulk work waits while this many tasks are unreported.
const MAX_UNREPORTED: usize = 16_384;
/// How long a node's tasks count as unreported, so that dead nodes do not hold up the others.
const UNREPORTED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Turns {
    prompt: usize,
    bulk: usize,
}

impl Turns {
    /// Takes a turn of that kind, if one is left.
    fn take(&mut self, urgency: Urgency) -> bool {
        let left = if urgency.is_prompt() { &mut self.prompt } else { &mut self.bulk };
        let is_available = *left > 0;
        *left = left.saturating_sub(1);
        is_available
    }
}

/// The most urgent first, and then in order of arrival.
type Place = (Reverse<Urgency>, u64);

/// The turns of all sessions.
#[derive(Debug)]
pub(super) struct Pace {
    queue: Mutex<Queue>,
    /// Signals that a turn was asked for.
    asked: Notify,
}

#[derive(Debug)]
struct Queue {
    /// What is left of this tick. Nobody waits for a kind of which some are left.
    left: Turns,
    arrivals: u64,
    waiting: BTreeMap<Place, oneshot::Sender<()>>,
    /// For each node, how many new tasks it was sent since its last acknowledged report, and when the first of them.
    unreported: BTreeMap<NodeId, (usize, Mono)>,
}

/// Leaves the queue when dropped.
struct Waiting<'a> {
    pace: &'a Pace,
    place: Place,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(&self.pace.queue).waiting.remove(&self.place);
    }
}

impl Default for Pace {
    fn default() -> Self {
        let queue =
            Queue { left: PER_TICK, arrivals: 0, waiting: BTreeMap::new(), unreported: BTreeMap::new() };
        Self { queue: Mutex::new(queue), asked: Notify::new() }
    }
}

impl Pace {
    /// Waits for a turn. Cancel safe.
    pub(super) async fn turn(&self, urgency: Urgency) {
        let queued = lock(&self.queue).join(urgency);
        self.asked.notify_one();
        if let Some((place, granted)) = queued {
            let _waiting = Waiting { pace: self, place };
            // The sender is only dropped by sending.
            let _granted = granted.await;
        }
    }

    /// Records that a node was sent tasks on which it has to report.
    pub(super) fn sent(&self, node: NodeId, tasks: usize, now: Mono) {
        if tasks > 0 {
            lock(&self.queue).unreported.entry(node).or_insert((0, now)).0 += tasks;
        }
    }

    /// Records that a report of the node has been committed.
    pub(super) fn reported(&self, node: NodeId) {
        lock(&self.queue).unreported.remove(&node);
    }

    /// Hands out turns for as long as it is polled.
    pub(super) async fn run(&self, clock: &Clock) -> Result<(), Infallible> {
        loop {
            clock.sleep(TICK).await;
            let is_idle = lock(&self.queue).tick(clock.monotonic()) == PER_TICK;
            if is_idle {
                self.asked.notified().await;
            }
        }
    }
}

impl Queue {
    /// Takes a turn, or else a place in the queue.
    fn join(&mut self, urgency: Urgency) -> Option<(Place, oneshot::Receiver<()>)> {
        if self.left.take(urgency) {
            return None;
        }
        self.arrivals += 1;
        let place = (Reverse(urgency), self.arrivals);
        let (grant, granted) = oneshot::channel();
        self.waiting.insert(place, grant);
        Some((place, granted))
    }

    /// Hands out the turns of a new tick, and returns those that are left.
    fn tick(&mut self, now: Mono) -> Turns {
        self.unreported.retain(|_, (_, since)| now.since(*since) < UNREPORTED_FOR);
        let unreported: usize = self.unreported.values().map(|(tasks, _)| tasks).sum();
        self.left = if unreported < MAX_UNREPORTED { PER_TICK } else { Turns { bulk: 0, ..PER_TICK } };
        while let Some(first) = self.waiting.first_entry() {
            let (Reverse(urgency), _) = *first.key();
            if !self.left.take(urgency) {
                // Bulk work must not pass what waits before it.
                self.left.bulk = 0;
                break;
            }
            let _gone = first.remove().send(());
        }
        self.left
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future::BoxFuture};
    use quorate_base::Timestamp;

    use super::*;

    /// Asks for turns until one has to wait, and returns that one.
    fn exhaust(pace: &Pace, urgency: Urgency) -> BoxFuture<'_, ()> {
        loop {
            let mut turn = pace.turn(urgency).boxed();
            if !is_granted(&mut turn) {
                return turn;
            }
        }
    }

    fn is_granted(turn: &mut BoxFuture<'_, ()>) -> bool {
        turn.now_or_never().is_some()
    }

    fn now() -> Mono {
        Clock::manual(Timestamp::EPOCH).monotonic()
    }

    #[test]
    fn a_repair_does_not_wait_for_thousands_of_bulk_changes() {
        let pace = Pace::default();
        let mut low: Vec<_> = (0..5_000).map(|_| exhaust(&pace, Urgency::bulk(1))).collect();
        let mut high = exhaust(&pace, Urgency::bulk(100));
        assert!(is_granted(&mut pace.turn(Urgency::HIGHEST).boxed()));
        lock(&pace.queue).tick(now());
        assert!(is_granted(&mut high));
        let granted = low.iter_mut().map(is_granted).take_while(|granted| *granted).count();
        assert_eq!(granted, PER_TICK.bulk - 1, "in order of arrival");
        drop(low);
        assert_eq!(lock(&pace.queue).tick(now()), PER_TICK, "ended sessions take no turns");
    }

    #[test]
    fn a_repair_passes_a_mass_reconnect() {
        let pace = Pace::default();
        let mut sessions: Vec<_> = (0..5_000).map(|_| exhaust(&pace, Urgency::SESSION)).collect();
        let mut repair = exhaust(&pace, Urgency::HIGHEST);
        lock(&pace.queue).tick(now());
        assert!(is_granted(&mut repair));
        assert_eq!(
            sessions.iter_mut().map(is_granted).filter(|granted| *granted).count(),
            PER_TICK.prompt - 1
        );
    }

    #[test]
    fn bulk_work_waits_for_reports_but_not_for_those_of_a_dead_node() {
        let pace = Pace::default();
        let start = now();
        let tick = |after| lock(&pace.queue).tick(start.saturating_add(after));
        pace.sent(NodeId(1), MAX_UNREPORTED - 1, start);
        pace.sent(NodeId(2), 1, start);
        assert_eq!(tick(TICK), Turns { bulk: 0, ..PER_TICK });
        pace.reported(NodeId(2));
        assert_eq!(tick(TICK), PER_TICK);
        pace.sent(NodeId(1), 1, start);
        assert_eq!(tick(TICK).bulk, 0);
        assert_eq!(tick(UNREPORTED_FOR), PER_TICK);
    }
}
