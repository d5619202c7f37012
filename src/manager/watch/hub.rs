//! The watch hub, which converts state machine updates into changes for watchers.
//!
//! One task keeps recent changes in a [`ring`], starting with the entries replayed at startup. Each watcher is a
//! cursor into the ring, so a slow one does not affect others: it gets an error once its revision is evicted.
//! Changes depend only on the states before and after a revision, so every manager produces the same ones and a
//! watch can resume anywhere.

mod changes;
pub(crate) mod filter;
mod lazy_object;
pub(crate) mod object_view;
pub(crate) mod registry;
mod resources;
pub(crate) mod ring;
mod tallies;
mod throttle;

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
};

use quorate_base::{
    sync::lock,
    tasks::{TaskGroup, TaskKind},
    time::Clock,
};
use quorate_model::Revision;
use quorate_raft::{Baseline, Update};
use quorate_state::State;
use tokio::sync::{broadcast, watch};

use changes::Lookup;
use registry::{Registration, Registry};
use ring::{Bounds, Entry, Missing, Ring};
use tallies::Tallies;
use throttle::Throttle;

use crate::{config::WatchLimits, core::scans};

/// Updates processed between yields to the runtime.
const BATCH_SIZE: usize = 64;
/// A batch also ends after this many events, because one update may have thousands.
const BATCH_EVENTS: usize = 1024;

/// Recent changes, shared by all watchers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Hub {
    ring: Arc<Mutex<Ring>>,
    head: watch::Sender<Revision>,
    registry: Registry,
}

impl Hub {
    /// Spawns the task that feeds the hub. Must be called within a Tokio runtime.
    pub(crate) fn start(baseline: Baseline, limits: &WatchLimits, group: &TaskGroup) -> Self {
        let Baseline { state, updates, applied } = baseline;
        let base = state.applied().index;
        let bounds = Bounds { entries: limits.revisions, bytes: limits.bytes };
        let ring = Arc::new(Mutex::new(Ring::new(base, bounds)));
        let head = watch::Sender::new(base);
        let registry = Registry::default();
        let throttle = Throttle::new(Clock::system(), base, registry.clone());
        let hub = Self { ring, head, registry };
        let tallies = Tallies::default();
        let lost = false;
        let feed = Feed { hub: hub.clone(), updates, applied, before: state, tallies, lost, throttle };
        group.spawn(TaskKind::critical("watch hub"), feed.run());
        hub
    }

    /// At most `limit` entries after `cursor`.
    ///
    /// # Errors
    /// [`Missing`]
    pub(crate) fn after(&self, cursor: Revision, limit: usize) -> Result<Vec<Arc<Entry>>, Missing> {
        lock(&self.ring).after(cursor, limit)
    }

    /// The latest revision available to watchers.
    pub(crate) fn head(&self) -> watch::Receiver<Revision> {
        self.head.subscribe()
    }

    /// The oldest revision that a watch can resume from.
    pub(crate) fn oldest(&self) -> Revision {
        lock(&self.ring).oldest()
    }

    /// Registers a watch at revision `at` for change notifications.
    pub(crate) fn register(&self, at: Revision) -> Registration {
        self.registry.register(at)
    }

    /// How many revisions the slowest watch lags behind the latest change announced to all watches.
    pub(crate) fn lag(&self) -> u64 {
        self.registry.lag()
    }
}

/// Feeds a hub.
struct Feed {
    hub: Hub,
    updates: broadcast::Receiver<Update>,
    applied: watch::Receiver<Revision>,
    /// The state before the next update.
    before: State,
    /// The job counts in that state.
    tallies: Tallies,
    /// Whether updates were dropped because the channel overflowed.
    lost: bool,
    throttle: Throttle,
}

impl Feed {
    async fn run(mut self) -> Result<(), Infallible> {
        loop {
            // Entries without changes also advance the head. Updates are published before their entry counts as
            // applied, so all of them up to this revision are already queued.
            let reached = *self.applied.borrow_and_update();
            let (updated, drained) = self.take_some();
            let head = {
                let mut ring = lock(&self.hub.ring);
                if drained.is_some() {
                    ring.reach(reached);
                }
                ring.head()
            };
            if updated {
                self.throttle.advance(head);
            }
            let next = self.throttle.wake();
            self.hub.head.send_if_modified(|known| std::mem::replace(known, head) != head);
            match drained {
                None => tokio::task::yield_now().await,
                Some(Queue::Open) => tokio::select! {
                    changed = self.applied.changed() => if changed.is_err() { return Ok(()) },
                    () = self.throttle.wait_until(next) => {}
                },
                Some(Queue::Closed) => return Ok(()),
            }
        }
    }

    /// Processes a batch of updates. Returns whether there were any, and the queue's state if it was drained.
    fn take_some(&mut self) -> (bool, Option<Queue>) {
        let mut seen_events = 0;
        for taken in 0..BATCH_SIZE {
            if seen_events >= BATCH_EVENTS {
                break;
            }
            match self.updates.try_recv() {
                Ok(update) => {
                    if let Update::Changed { events, .. } = &update {
                        seen_events += events.len();
                    }
                    self.take(update);
                }
                Err(broadcast::error::TryRecvError::Lagged(_)) => self.lost = true,
                Err(broadcast::error::TryRecvError::Empty) => return (taken > 0, Some(Queue::Open)),
                Err(broadcast::error::TryRecvError::Closed) => return (taken > 0, Some(Queue::Closed)),
            }
        }
        (true, None)
    }

    fn take(&mut self, update: Update) {
        if update.revision() <= self.before.applied().index {
            // The baseline already includes this update and any dropped before it.
            self.lost = false;
            return;
        }
        match update {
            Update::Replaced { state, .. } => self.restart(state),
            // The previous state is unknown, so history restarts here.
            Update::Changed { state, .. } if self.lost => self.restart(state),
            Update::Changed { revision, events, state } => {
                let lookup = Lookup { now: &state, before: &self.before, events: &events };
                let changes = changes::of_revision(&lookup, &mut self.tallies);
                lock(&self.hub.ring).push(Entry::new(revision, state.now(), changes));
                self.before = state;
            }
        }
    }

    /// Discards the history and continues from `state`.
    fn restart(&mut self, state: State) {
        lock(&self.hub.ring).restart(state.applied().index);
        scans::release(std::mem::replace(&mut self.before, state));
        self.tallies = Tallies::default();
        self.lost = false;
    }
}

/// The state of a drained queue.
enum Queue {
    /// More updates may arrive.
    Open,
    /// The sender is gone.
    Closed,
}

#[cfg(test)]
mod tests {
    use quorate_model::JobKind;
    use quorate_state::{Command, lab};

    use super::*;

    /// The update of the next revision, which creates a job.
    fn next(lab: &mut lab::Lab) -> Update {
        let spec = lab::spec(&format!("job-{}", lab.at.index), JobKind::Service { replicas: 0 }).unwrap();
        let applied = lab.apply(Command::ApplyJob { spec: Arc::new(spec), expect: None });
        Update::Changed {
            revision: applied.revision,
            events: applied.events.into(),
            state: lab.state.clone(),
        }
    }

    fn revisions(hub: &Hub, cursor: u64) -> Result<Vec<u64>, Missing> {
        let entries = hub.after(Revision(cursor), 99)?;
        Ok(entries.iter().map(|entry| entry.revision.0).collect())
    }

    #[tokio::test]
    async fn history_restarts_after_dropped_updates() {
        let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
        let mut lab = lab::Lab::new();
        let (tell, updates) = broadcast::channel(4);
        let (reach, applied) = watch::channel(Revision(0));
        let hub = Hub::start(
            Baseline { state: lab.state.clone(), updates, applied },
            &WatchLimits::DEFAULT,
            &group,
        );
        let say = |update: Update| {
            let revision = update.revision();
            tell.send(update).unwrap();
            reach.send_replace(revision);
        };
        // The runtime is single-threaded, so the hub cannot consume these yet.
        (0..20).for_each(|_| say(next(&mut lab)));
        let mut head = hub.head();
        head.wait_for(|head| *head == Revision(20)).await.unwrap();
        assert_eq!(revisions(&hub, 17), Ok(vec![18, 19, 20]));
        assert_eq!(revisions(&hub, 16), Err(Missing::Replaced { oldest: Revision(17) }));

        lab.at.index = Revision(29);
        next(&mut lab);
        say(Update::Replaced { revision: Revision(30), state: lab.state.clone() });
        say(next(&mut lab));
        head.wait_for(|head| *head == Revision(31)).await.unwrap();
        assert_eq!(revisions(&hub, 30), Ok(vec![31]));
        assert_eq!(revisions(&hub, 20), Err(Missing::Replaced { oldest: Revision(30) }));
    }
}
