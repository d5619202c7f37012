//! The registry of open watches, used to wake them and to measure their lag.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{
            AtomicU8, AtomicU64, AtomicUsize,
            Ordering::{AcqRel, Acquire, Relaxed},
        },
    },
    task::Waker,
};

use futures::task::AtomicWaker;
use quorate_base::sync::lock;
use quorate_model::Revision;

/// Number of groups. The watches in a group wake together.
pub(super) const GROUPS: usize = 16;

/// A reason to wake a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Signal {
    /// There are new changes.
    Changes = 1,
    /// A bookmark is due.
    Bookmark = 2,
    /// The watch is over.
    End = 4,
}

/// A set of signals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Signals(u8);

impl Signals {
    /// Whether the set contains `signal`.
    pub(crate) const fn contains(self, signal: Signal) -> bool {
        self.0 & signal as u8 != 0
    }
}

/// All open watches. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registry(Arc<Open>);

#[derive(Debug, Default)]
struct Open {
    /// Total registrations, used to assign groups round-robin.
    watches: AtomicUsize,
    /// Watches that are open.
    open: AtomicUsize,
    groups: [Group; GROUPS],
}

#[derive(Debug, Default)]
struct Group {
    /// The latest revision announced to this group.
    notified: Arc<AtomicU64>,
    handles: Mutex<BTreeMap<usize, Arc<WatchHandle>>>,
}

impl Registry {
    /// Registers a watch at revision `at`.
    pub(crate) fn register(&self, at: Revision) -> Registration {
        let number = self.0.watches.fetch_add(1, Relaxed);
        let group = self.group(number);
        let handle = WatchHandle {
            at: AtomicU64::new(at.0),
            notified: group.notified.clone(),
            ..WatchHandle::default()
        };
        let handle = Arc::new(handle);
        lock(&group.handles).insert(number, handle.clone());
        self.0.open.fetch_add(1, Relaxed);
        Registration { number, handle, all: self.clone() }
    }

    /// The group for a watch number or group index.
    fn group(&self, number: usize) -> &Group {
        &self.0.groups[number % GROUPS]
    }

    /// The number of open watches.
    pub(super) fn open(&self) -> usize {
        self.0.open.load(Relaxed)
    }

    /// The latest revision announced to a group.
    pub(super) fn notified(&self, group: usize) -> Revision {
        Revision(self.group(group).notified.load(Relaxed))
    }

    /// Notifies a group of changes up to `newest`.
    pub(crate) fn notify(&self, group: usize, newest: Revision) {
        let group = self.group(group);
        group.notified.store(newest.0, Relaxed);
        lock(&group.handles).values().for_each(|handle| handle.signal(Signal::Changes));
    }

    /// How many revisions the slowest watch lags behind the latest change announced to all groups. Zero without
    /// watches.
    pub(super) fn lag(&self) -> u64 {
        let newest = (0..GROUPS).map(|group| self.notified(group).0).min().unwrap_or_default();
        let last = |group: &Group| lock(&group.handles).values().map(|handle| handle.reached().0).min();
        self.0.groups.iter().filter_map(last).min().map_or(0, |last| newest.saturating_sub(last))
    }
}

/// Unregisters a watch when dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    number: usize,
    handle: Arc<WatchHandle>,
    all: Registry,
}

impl Registration {
    /// The watch's shared state.
    pub(crate) fn handle(&self) -> Arc<WatchHandle> {
        self.handle.clone()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.all.group(self.number).handles).remove(&self.number);
        self.all.0.open.fetch_sub(1, Relaxed);
    }
}

/// State shared between a watch, its guard and the hub.
///
/// Cache misses dominate the cost of waking a thousand watches, so everything that a watch checks on wake-up is
/// stored together.
#[derive(Debug, Default)]
pub(crate) struct WatchHandle {
    waker: AtomicWaker,
    signals: AtomicU8,
    /// The revision up to which everything was sent.
    at: AtomicU64,
    /// The number of messages sent.
    sent: AtomicU64,
    /// The latest revision announced to its group.
    notified: Arc<AtomicU64>,
}

impl WatchHandle {
    /// Sets a signal, and wakes the watch unless one was already pending.
    pub(crate) fn signal(&self, signal: Signal) {
        if self.signals.fetch_or(signal as u8, AcqRel) == 0 {
            self.waker.wake();
        }
    }

    /// Returns and clears the pending signals.
    pub(crate) fn take_signals(&self) -> Signals {
        // Usually there are none, and a load is cheaper than a swap.
        if self.signals.load(Relaxed) == 0 { Signals(0) } else { Signals(self.signals.swap(0, AcqRel)) }
    }

    /// Registers `waker` for the next signal. Returns `false` if one is already pending.
    pub(crate) fn park(&self, waker: &Waker) -> bool {
        self.waker.register(waker);
        self.signals.load(Acquire) == 0
    }

    /// The revision up to which everything was sent.
    pub(crate) fn reached(&self) -> Revision {
        Revision(self.at.load(Relaxed))
    }

    /// Advances the position.
    pub(crate) fn reach(&self, at: Revision) {
        self.at.store(at.0, Relaxed);
    }

    /// Counts a message consumed by the client.
    pub(crate) fn record_sent(&self) {
        self.sent.fetch_add(1, Relaxed);
    }

    /// The number of messages consumed. This shows progress within a revision that takes longer than the stall
    /// timeout to read.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }

    /// Whether announced changes remain unsent.
    pub(crate) fn is_behind(&self) -> bool {
        self.reached().0 < self.notified.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notify_all(registry: &Registry, newest: u64) {
        (0..GROUPS).for_each(|group| registry.notify(group, Revision(newest)));
    }

    #[test]
    fn the_slowest_open_watch_counts() {
        let registry = Registry::default();
        notify_all(&registry, 9);
        assert_eq!(registry.lag(), 0, "nobody watches");
        let slow = registry.register(Revision(3));
        let fast = registry.register(Revision(3));
        fast.handle().reach(Revision(9));
        assert_eq!((registry.lag(), registry.open()), (6, 2));
        assert!(slow.handle().is_behind() && !fast.handle().is_behind());
        slow.handle().reach(Revision(7));
        assert_eq!(registry.lag(), 2);
        drop(slow);
        assert_eq!((registry.lag(), registry.open()), (0, 1));
        fast.handle().reach(Revision(10));
        assert_eq!(registry.lag(), 0, "it may be ahead of what it was told");
    }

    #[test]
    fn no_call_is_lost_whenever_it_comes() {
        let registry = Registry::default();
        let wakes = futures::task::noop_waker();
        let handle = registry.register(Revision(1)).handle();
        assert!(handle.park(&wakes), "nobody called");
        handle.signal(Signal::Bookmark);
        assert!(!handle.park(&wakes), "it has to listen first");
        handle.signal(Signal::Changes);
        let signals = handle.take_signals();
        assert!(
            signals.contains(Signal::Bookmark)
                && signals.contains(Signal::Changes)
                && !signals.contains(Signal::End)
        );
        assert!(handle.park(&wakes) && handle.take_signals() == Signals(0));
    }
}
