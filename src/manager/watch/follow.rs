//! The phase of a watch that streams changes.
//!
//! The connection pulls changes directly from the hub, with no task or queue in between, so a stalled client holds
//! little more than a cursor.

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use quorate_base::{tasks::TaskGroup, time::Clock};
use quorate_raft::Impairment;
use quorate_telemetry::metrics;
use tokio::sync::{oneshot, watch};

use super::{End, Watch, message};
use crate::watch::hub::{
    registry::{Signal, WatchHandle},
    ring::{Entry, Missing},
};

/// Revisions fetched from the hub per read.
const BATCH_SIZE: usize = 64;

/// Yields the changes after the watch's cursor on demand.
pub(crate) struct ChangeStream {
    watch: Watch,
    /// Buffered revisions. `messages` holds the unsent parts of the first.
    entries: VecDeque<Arc<Entry>>,
    messages: VecDeque<Bytes>,
    /// Whether the hub may have more revisions.
    full: bool,
    /// Whether a bookmark is due.
    bookmark_due: bool,
    /// Whether the watch started behind the head, in which case it sends a bookmark as soon as it catches up.
    behind: bool,
    cut: oneshot::Receiver<End>,
    /// Dropping this stops the guard.
    _here: oneshot::Sender<Infallible>,
}

/// Schedules bookmarks, and ends the watch if its client stalls, or the manager stops or is impaired.
pub(super) struct Guard {
    handle: Arc<WatchHandle>,
    /// `None` once the watch has been ended.
    cut: Option<oneshot::Sender<End>>,
    left: oneshot::Receiver<Infallible>,
    clock: Clock,
    stall_timeout: Duration,
    /// The bookmark interval.
    interval: Duration,
    impairment: watch::Receiver<Option<Impairment>>,
    is_stale: bool,
}

impl ChangeStream {
    /// Starts after the watch's cursor.
    pub(super) fn new(watch: Watch) -> (Self, Guard) {
        let (cut, ended) = oneshot::channel();
        let (here, left) = oneshot::channel();
        let guard = Guard {
            handle: watch.handle.clone(),
            cut: Some(cut),
            left,
            clock: watch.core.clock.clone(),
            stall_timeout: watch.limits.stall_timeout,
            interval: watch.limits.bookmark,
            impairment: watch.core.node.impairment(),
            is_stale: watch.is_stale,
        };
        let behind = watch.cursor < *watch.head.borrow();
        let entries = VecDeque::new();
        let messages = VecDeque::new();
        let change_stream = Self {
            watch,
            entries,
            messages,
            full: true,
            bookmark_due: false,
            behind,
            cut: ended,
            _here: here,
        };
        (change_stream, guard)
    }

    /// The next message, or why there will be none.
    pub(super) fn poll(&mut self, context: &Context<'_>) -> Poll<Result<Bytes, End>> {
        loop {
            let signals = self.watch.handle.take_signals();
            if signals.contains(Signal::End) {
                // A guard dropped without a reason means shutdown.
                return Poll::Ready(Err(self.cut.try_recv().unwrap_or(End::Stopping)));
            }
            self.full |= signals.contains(Signal::Changes);
            self.bookmark_due |= signals.contains(Signal::Bookmark);
            if let Some(message) = self.next_buffered() {
                return Poll::Ready(Ok(message));
            }
            if std::mem::take(&mut self.bookmark_due) {
                return Poll::Ready(self.bookmark());
            }
            if self.full {
                self.read()?;
            } else if std::mem::take(&mut self.behind) {
                return Poll::Ready(self.bookmark());
            } else if self.watch.handle.park(context.waker()) {
                return Poll::Pending;
            }
        }
    }

    /// A bookmark. Revisions without changes wake no watch, so it first advances past those.
    fn bookmark(&mut self) -> Result<Bytes, End> {
        self.read()?;
        Ok(self.watch.bookmark())
    }

    /// The next buffered message.
    pub(super) fn next_buffered(&mut self) -> Option<Bytes> {
        while self.messages.is_empty() {
            let entry = self.entries.front()?;
            if let Some(message) = message::whole(entry, &self.watch.filter, &self.watch.grants) {
                self.passed();
                self.watch.handle.record_sent();
                return Some(message);
            }
            self.messages = message::of(entry, &self.watch.filter, &self.watch.grants).into();
            if self.messages.is_empty() {
                self.passed();
            }
        }
        let message = self.messages.pop_front();
        if self.messages.is_empty() {
            self.passed();
        }
        self.watch.handle.record_sent();
        message
    }

    /// Advances past the first buffered revision.
    fn passed(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.watch.reach(entry.revision);
        }
    }

    /// Fetches the revisions after the cursor.
    fn read(&mut self) -> Result<(), End> {
        let head = *self.watch.head.borrow();
        let entries = self.watch.hub.after(self.watch.cursor, BATCH_SIZE).map_err(|missing| {
            let end = match missing {
                Missing::Replaced { oldest } => End::Compacted(oldest),
                Missing::Dropped { .. } => End::TooSlow,
            };
            metrics::api_watches_cut(end.label(), 1);
            end
        })?;
        self.full = entries.len() == BATCH_SIZE;
        if entries.is_empty() {
            // Nothing of interest up to the head.
            self.watch.reach(self.watch.cursor.max(head));
        }
        self.entries = entries.into();
        Ok(())
    }

    /// The error that ends the stream.
    pub(super) fn error(&self, end: End) -> tonic::Status {
        self.watch.error(end).into()
    }
}

impl Guard {
    /// Runs until the watch ends.
    pub(super) async fn run(mut self, group: &TaskGroup) {
        let moved = |handle: &WatchHandle| (handle.reached(), handle.sent());
        let mut before = moved(&self.handle);
        let clock = self.clock.clone();
        let interval = self.interval;
        let due = || clock.sleep_until(clock.monotonic().saturating_add(interval));
        // It may have changed since the watch was admitted.
        self.impairment.mark_changed();
        let bookmark = due();
        let stall_timeout = tokio::time::sleep(self.stall_timeout);
        tokio::pin!(bookmark, stall_timeout);
        let end = loop {
            tokio::select! {
                _ = &mut self.left => return,
                () = group.cancelled() => break End::Stopping,
                Ok(()) = self.impairment.changed() => {
                    if let Some(end) = End::of(*self.impairment.borrow(), self.is_stale) {
                        break end;
                    }
                }
                () = &mut bookmark => {
                    self.handle.signal(Signal::Bookmark);
                    bookmark.set(due());
                }
                () = &mut stall_timeout => {
                    let now = moved(&self.handle);
                    if now == before && self.handle.is_behind() {
                        break End::TooSlow;
                    }
                    before = now;
                    stall_timeout.set(tokio::time::sleep(self.stall_timeout));
                }
            }
        };
        metrics::api_watches_cut(end.label(), 1);
        if let Some(cut) = self.cut.take() {
            let _left = cut.send(end);
        }
    }
}

impl Drop for Guard {
    /// Ends the watch even if the guard's task was aborted.
    fn drop(&mut self) {
        self.cut = None;
        self.handle.signal(Signal::End);
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use quorate_base::time::Timestamp;
    use quorate_model::Revision;

    use super::*;
    use crate::watch::hub::registry::Registry;

    const PATIENCE: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn progress_within_a_revision_is_not_a_stall() {
        let registry = Registry::default();
        let open = registry.register(Revision(1));
        let (cut, mut ended) = oneshot::channel();
        let (_here, left) = oneshot::channel();
        registry.notify(0, Revision(2));
        let handle = open.handle();
        let clock = Clock::manual(Timestamp::EPOCH);
        let guard = Guard {
            impairment: watch::Sender::new(None).subscribe(),
            is_stale: false,
            cut: Some(cut),
            handle: handle.clone(),
            left,
            clock,
            stall_timeout: PATIENCE,
            interval: PATIENCE,
        };
        let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
        let mut guarding = Box::pin(guard.run(&group));
        // The messages belong to one revision, so the cursor does not move.
        for _ in 0..20 {
            assert!(poll!(&mut guarding).is_pending());
            handle.record_sent();
            tokio::time::advance(PATIENCE).await;
        }
        assert!(poll!(&mut guarding).is_pending() && ended.try_recv().is_err());
        guarding.await;
        assert!(matches!(ended.await, Ok(End::TooSlow)), "then it took nothing more");
        assert!(handle.take_signals().contains(Signal::End));
    }
}
