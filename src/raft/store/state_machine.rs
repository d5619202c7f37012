//! The state machine adapter: applies entries, publishes changes, and builds and installs snapshots. None of that
//! work runs on the thread that carries heartbeats.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::entry::{EntryPayload, RaftEntry};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use quorate_base::sync::lock;
use quorate_base::tasks::spawn_thread;
use quorate_model::{Revision, Term};
use quorate_snapshot::{read_state, write_state};
use quorate_state::{Command, Event, Halt, Position, State, apply};
use quorate_storage::{SnapshotFile, SnapshotId, SnapshotStore, StorageError};
use quorate_wire::store::decode_batch;
use tokio::sync::{broadcast, watch};

use crate::codec::{get_meta, put_meta};
use crate::monitor::digests::PendingChecks;
use crate::store::apply_thread::ApplyThread;
use crate::store::log::{Log, is_deferred};
use crate::store::retention::Work;
use crate::types::{
    Commands, Entry, LogId, Replies, Snapshot, SnapshotMeta, StoredMembership, TypeConfig, term_of,
};

/// Entries that the apply thread gets at once. Log replay pauses between batches, which lets watchers keep up.
const BATCH_ENTRIES: usize = 64;

/// A state change, delivered to watchers in order.
#[derive(Debug, Clone)]
pub enum Update {
    /// One log entry changed these objects.
    Changed {
        /// The entry's index.
        revision: Revision,
        /// Its changes, in order.
        events: Arc<[Event]>,
        /// The state as it is after them.
        state: State,
    },
    /// A snapshot replaced the state; the individual changes are unknown.
    Replaced {
        /// The revision of the new state.
        revision: Revision,
        /// The new state.
        state: State,
    },
}

impl Update {
    /// The revision that the state has after it.
    pub fn revision(&self) -> Revision {
        match self {
            Update::Changed { revision, .. } | Update::Replaced { revision, .. } => *revision,
        }
    }
}

/// The state loaded from the newest snapshot, and all later updates, including log replay.
#[derive(Debug)]
pub struct Baseline {
    /// The state.
    pub state: State,
    /// Every change after it, as [`crate::Node::updates`]; those up to its revision may be among them.
    pub updates: broadcast::Receiver<Update>,
    /// The applied revision, as [`crate::Node::applied`]. An update is sent before its revision.
    pub applied: watch::Receiver<Revision>,
}

/// The state with its log position and membership.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inner {
    pub(crate) state: State,
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// Changes since the newest snapshot, which a restart would replay.
    pub(crate) unsaved: u64,
}

impl Inner {
    /// The contents of a snapshot.
    pub(crate) fn restored(state: State, meta: SnapshotMeta) -> Self {
        Self { state, applied: meta.last_log_id, membership: meta.last_membership, unsaved: 0 }
    }

    /// The snapshot metadata.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }

    /// The last applied position; zero before the first entry.
    pub(crate) fn snapshot_id(&self) -> SnapshotId {
        let (index, term) = self.applied.map_or((0, 0), |last| (last.index, term_of(&last)));
        SnapshotId { index, term }
    }
}

/// What the rest of the crate sees of the state machine.
#[derive(Debug)]
pub(crate) struct Published {
    /// Locked only to copy or replace it, never while an entry is applied.
    inner: Mutex<Inner>,
    applied: watch::Sender<Revision>,
    updates: broadcast::Sender<Update>,
    halt: watch::Sender<Option<Halt>>,
    /// Views queued for a consistency check.
    pub(crate) pending_checks: PendingChecks,
    /// The term in which each voter was removed without a joint configuration, by name. Not part of a snapshot.
    single_step_removals: Mutex<BTreeMap<String, u64>>,
}

impl Published {
    fn new(inner: Inner, update_queue: usize) -> Published {
        let revision = Revision(inner.applied.map_or(0, |id| id.index));
        Published {
            inner: Mutex::new(inner),
            applied: watch::Sender::new(revision),
            updates: broadcast::Sender::new(update_queue.max(1)),
            halt: watch::Sender::new(None),
            pending_checks: PendingChecks::default(),
            single_step_removals: Mutex::default(),
        }
    }

    /// A view of the state; O(1).
    pub(crate) fn view(&self) -> State {
        lock(&self.inner).state.clone()
    }

    /// A view with its log position and membership.
    pub(crate) fn inner(&self) -> Inner {
        lock(&self.inner).clone()
    }

    pub(crate) fn last_applied(&self) -> Option<LogId> {
        lock(&self.inner).applied
    }

    /// What a restart would have to do.
    pub(crate) fn work(&self) -> Work {
        let inner = lock(&self.inner);
        let objects = inner.state.task_count() + inner.state.request_count();
        Work { objects: objects as u64, unsaved: inner.unsaved }
    }

    pub(crate) fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    pub(crate) fn updates(&self) -> broadcast::Receiver<Update> {
        self.updates.subscribe()
    }

    /// Subscribes before taking the view, so updates may be duplicated but are never missed.
    pub(crate) fn baseline(&self) -> Baseline {
        Baseline { updates: self.updates(), applied: self.applied(), state: self.view() }
    }

    /// Resolves when an entry could not be applied.
    pub(crate) async fn halted(&self) -> Halt {
        let mut halt = self.halt.subscribe();
        loop {
            if let Some(halt) = halt.borrow_and_update().clone() {
                return halt;
            }
            // The sender lives in `self`: this can't end early.
            let _ = halt.changed().await;
        }
    }

    /// Applies an entry to a copy of the state, and then publishes that. Blocks. Calls must not overlap.
    pub(crate) fn apply_entry(&self, entry: &Entry) -> io::Result<Replies> {
        let id = entry.log_id();
        let at = Position { term: Term(term_of(&id)), index: Revision(id.index) };
        let envelopes = match &entry.payload {
            EntryPayload::Normal(Commands(bytes)) => {
                decode_batch(bytes, at.index).map_err(|halt| self.fail(halt))?
            }
            EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
        };
        let mut state = self.view();
        let mut replies = Vec::with_capacity(envelopes.len());
        let mut events = Vec::new();
        state.advance(at);
        for envelope in &envelopes {
            let applied = apply(&mut state, at, envelope);
            replies.push((applied.revision, applied.outcome));
            events.extend(applied.events);
        }
        let previous = {
            let inner = &mut *lock(&self.inner);
            inner.applied = Some(id);
            inner.unsaved += events.len() as u64;
            if let EntryPayload::Membership(m) = &entry.payload {
                let membership = StoredMembership::new(Some(id), m.clone());
                self.record_removals(&inner.membership, &membership, term_of(&id));
                inner.membership = membership;
            }
            std::mem::replace(&mut inner.state, state.clone())
        };
        // Outside the lock: this may free everything that the entry replaced.
        drop(previous);
        if envelopes.iter().any(|envelope| envelope.command == Command::MarkState) {
            self.pending_checks.add(&state);
        }
        if !events.is_empty() {
            // There may be no subscribers.
            let _ = self.updates.send(Update::Changed { revision: at.index, events: events.into(), state });
        }
        self.applied.send_replace(at.index);
        Ok(Replies(replies))
    }

    fn record_removals(&self, before: &StoredMembership, after: &StoredMembership, term: u64) {
        let mut removals = lock(&self.single_step_removals);
        if let [voters] = before.get_joint_config().as_slice() {
            let peers = voters.iter().filter_map(|id| before.get_node(id));
            removals.extend(peers.map(|peer| (peer.name.clone(), term)));
        }
        removals.retain(|name, _| after.nodes().all(|(_, peer)| peer.name != *name));
    }

    /// Whether a leader before `term` removed the voter `name` in a single step. It may have died before it responded.
    pub(crate) fn was_removed_before(&self, name: &str, term: u64) -> bool {
        lock(&self.single_step_removals).get(name).is_some_and(|removed_in| *removed_in < term)
    }

    fn fail(&self, halt: Halt) -> io::Error {
        let error = io::Error::new(io::ErrorKind::InvalidData, halt.clone());
        self.halt.send_if_modified(|h| h.replace(halt).is_none());
        error
    }
}

/// The state machine. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct StateMachine {
    published: Arc<Published>,
    snapshots: SnapshotStore,
    /// Started by the first entry.
    thread: Option<ApplyThread>,
    /// The source of deferred commands.
    log: Option<Log>,
}

impl StateMachine {
    /// Starts from the newest snapshot. Blocks while it is read.
    pub(crate) fn open(snapshots: SnapshotStore, update_queue: usize) -> Result<StateMachine, StorageError> {
        let inner = match snapshots.newest() {
            None => Inner::default(),
            Some(snapshot) => load(&snapshot)?,
        };
        let published = Arc::new(Published::new(inner, update_queue));
        Ok(StateMachine { published, snapshots, thread: None, log: None })
    }

    /// Reloads deferred commands from `log`.
    pub(crate) fn reading_from(self, log: Log) -> StateMachine {
        StateMachine { log: Some(log), ..self }
    }

    pub(crate) fn published(&self) -> Arc<Published> {
        self.published.clone()
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let inner = lock(&self.published.inner);
        Ok((inner.applied, inner.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let thread = match &mut self.thread {
            Some(thread) => thread,
            None => self.thread.insert(ApplyThread::start(self.published.clone())?),
        };
        let mut batches = entries.ready_chunks(BATCH_ENTRIES);
        while let Some(batch) = batches.next().await {
            let mut loaded = Vec::with_capacity(batch.len());
            for item in batch {
                let (entry, responder) = item?;
                if is_deferred(&entry) {
                    let log = self.log.as_ref().ok_or_else(|| io::Error::other("no log to reload from"))?;
                    loaded.push((log.reload(entry.log_id).await?, responder));
                    thread.apply(std::mem::take(&mut loaded)).await?;
                } else {
                    loaded.push((entry, responder));
                }
            }
            if !loaded.is_empty() {
                thread.apply(loaded).await?;
            }
            // The batch may have been done before it was awaited.
            if self.published.updates.len() >= BATCH_ENTRIES {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let published = self.published();
        SnapshotBuilder { inner: published.inner(), snapshots: self.snapshots.clone(), published }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        let snapshots = self.snapshots.clone();
        let install = move |snapshot: &SnapshotFile| snapshots.adopt(snapshot).and_then(|()| load(snapshot));
        let new = self.snapshots.load_with(snapshot, install).await?;
        let revision = Revision(new.applied.map_or(0, |id| id.index));
        let state = new.state.clone();
        let old = std::mem::replace(&mut *lock(&self.published.inner), new);
        // Dropping a large state is slow, so use another thread.
        spawn_thread("quorate-drop", move || drop(old))?;
        let _ = self.published.updates.send(Update::Replaced { revision, state });
        self.published.applied.send_replace(revision);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let Some(snapshot) = self.snapshots.newest() else { return Ok(None) };
        Ok(Some(Snapshot { meta: get_meta(snapshot.meta())?, snapshot }))
    }
}

/// Writes a frozen state as a snapshot.
pub(crate) struct SnapshotBuilder {
    inner: Inner,
    snapshots: SnapshotStore,
    published: Arc<Published>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let id = self.inner.snapshot_id();
        let meta = self.inner.meta();
        let state = std::mem::take(&mut self.inner.state);
        let write = move |out: &mut dyn Write| write_state(&state, out);
        let snapshot = self.snapshots.write(id, put_meta(&meta), write).await?;
        let inner = &mut *lock(&self.published.inner);
        // A snapshot may have been installed in the meantime.
        inner.unsaved = inner.unsaved.saturating_sub(self.inner.unsaved);
        Ok(Snapshot { meta, snapshot })
    }
}

/// Rebuilds the state and the membership from a snapshot.
pub(crate) fn load(snapshot: &SnapshotFile) -> Result<Inner, StorageError> {
    let damaged = |reason: String| StorageError::damaged(format!("snapshot {:?}", snapshot.id()), reason);
    let meta = get_meta(snapshot.meta()).map_err(|e| damaged(e.to_string()))?;
    Ok(Inner::restored(read_state(snapshot)?, meta))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Wake, Waker};

    use futures::stream;
    use quorate_base::{Rng, time::Timestamp};
    use quorate_model::{ClusterVersion, Manager, Name, RaftId};
    use quorate_state::{Actor, Command, Envelope};
    use quorate_storage::{LogOptions, MemoryDisk, Storage};
    use quorate_wire::store::encode_batch;

    use super::*;
    use crate::{RaftConfig, types::log_id};

    fn entry(index: u64) -> Entry {
        let manager = Manager {
            id: RaftId(index),
            name: Name::parse("name", &format!("m{index}")).unwrap(),
            api_addr: String::new(),
            agent_addr: String::new(),
            raft_addr: String::new(),
            binary_version: String::new(),
            can_follow: ClusterVersion::V1,
            voter: false,
            gave_up: None,
            changed: Revision(0),
        };
        let envelope = Envelope {
            proposed_at: Timestamp::from_millis(index),
            fence: None,
            actor: Actor::User(Arc::from("test")),
            request: None,
            trace: None,
            audit: None,
            command: Command::UpsertManager { manager },
        };
        Entry::new(
            log_id(1, index),
            EntryPayload::Normal(Commands(encode_batch(&[envelope], ClusterVersion::V1))),
        )
    }

    fn machine() -> StateMachine {
        let opened =
            Storage::open_memory(&MemoryDisk::new(), "m1", LogOptions::default(), &mut Rng::seeded(1));
        StateMachine::open(opened.unwrap().storage.snapshots, RaftConfig::default().update_queue).unwrap()
    }

    /// Records the thread that wakes it.
    #[derive(Default)]
    struct WokenBy(Mutex<Option<std::thread::ThreadId>>);

    impl Wake for WokenBy {
        fn wake(self: Arc<Self>) {
            *lock(&self.0) = Some(std::thread::current().id());
        }
    }

    #[tokio::test]
    async fn entries_are_not_applied_on_the_thread_of_raft() {
        let mut machine = machine();
        let mut updates = machine.published().updates();
        let woken_by = Arc::new(WokenBy::default());
        let waker = Waker::from(woken_by.clone());
        let mut update = pin!(updates.recv());
        assert!(update.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        machine.apply(stream::iter([Ok((entry(1), None))])).await.unwrap();
        let thread = lock(&woken_by.0).expect("the update was published");
        assert_ne!(thread, std::thread::current().id());
        assert_eq!(machine.published().view().managers().count(), 1);
    }

    #[tokio::test]
    async fn deferred_commands_are_applied_in_order() {
        let disk = MemoryDisk::new();
        let opened = Storage::open_memory(&disk, "m1", LogOptions::default(), &mut Rng::seeded(1)).unwrap();
        let stored = (0..4).map(|index| crate::codec::encode_entry(&entry(index))).collect();
        opened.storage.log.append(0, stored, Box::new(drop)).await.unwrap();
        let log = Log::new(opened.storage.log.clone(), &opened.recovered, usize::MAX).unwrap();
        let mut machine = machine().reading_from(log);
        let mut updates = machine.published().updates();
        let deferred = Entry::new(log_id(1, 2), EntryPayload::Normal(Commands(bytes::Bytes::new())));
        let entries = [entry(1), deferred, entry(3)].map(|entry| Ok((entry, None)));
        machine.apply(stream::iter(entries)).await.unwrap();
        for index in 1..=3 {
            assert_eq!(updates.try_recv().unwrap().revision(), Revision(index));
        }
    }

    #[tokio::test]
    async fn a_watcher_keeps_up_with_a_log_that_is_read_back() {
        let queue = RaftConfig::default().update_queue;
        let mut machine = machine();
        let mut updates = machine.published().updates();
        let last = 8 * queue as u64;
        let watch = async {
            for index in 1..=last {
                assert_eq!(updates.recv().await.expect("none is dropped").revision(), Revision(index));
            }
        };
        let entries = stream::iter((1..=last).map(|index| Ok((entry(index), None))));
        let (applied, ()) = tokio::join!(machine.apply(entries), watch);
        applied.unwrap();
    }
}
