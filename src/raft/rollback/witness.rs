//! What a manager knows about its own disk and about those of the others, and how calls carry it.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use prost::Message;
use quorate_base::sync::lock;
use quorate_storage::{LogStore, RollbackStore, SnapshotStore, Storage, blocking};
use quorate_wire::raft::{self as pb, Evidence, Promise};
use tokio::sync::{Notify, watch};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use super::promises::{Promises, is_kept};
use crate::types::{LogId, log_id, term_of};

/// Metadata of a call, a response and a rejection; see `promise.proto`.
pub(crate) const EVIDENCE: &str = "quorate-evidence-bin";
const PROMISE: &str = "quorate-promise-bin";
const BROKEN: &str = "quorate-broken-bin";

/// Why a manager has stopped serving. A later variant overrides an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Finding {
    /// These nodes have seen a newer state. That is no proof against this disk alone, so it stays a member.
    BehindNodes(String),
    /// The leader lacks this revision, which this manager has applied.
    LeaderLacks(u64),
    /// It has broken a promise, for this reason.
    RolledBack(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BehindNodes(nodes) => write!(
                f,
                "it has stopped serving, because its state was rolled back: a newer one was seen by {nodes}. Start \
                 the other managers, if there are any. If they run and this machine is no longer one of them, join it \
                 again with an empty data directory. To continue from this older state instead, stop all managers \
                 and run quorate cluster recover"
            ),
            Self::LeaderLacks(revision) => write!(
                f,
                "it has stopped following the leader, which lacks the acknowledged revision {revision} because other \
                 managers were rolled back. Stop the managers, and run quorate cluster recover on the one whose \
                 writes you want to keep"
            ),
            Self::RolledBack(reason) => write!(f, "its disk was rolled back: {reason}"),
        }
    }
}

/// Shared by the log, the connections and the service of one node.
#[derive(Debug)]
pub(crate) struct Witness {
    pub(super) store: RollbackStore,
    me: u64,
    log: LogStore,
    snapshots: SnapshotStore,
    at_start: Promise,
    /// The term and end of the greatest entry that this process has flushed.
    flushed: Arc<Mutex<(u64, u64)>>,
    /// Appends that are not yet durable.
    unflushed: Arc<AtomicU64>,
    received: Mutex<Promises>,
    saved: tokio::sync::Mutex<Promises>,
    membership_index: AtomicU64,
    listening: AtomicBool,
    finding: watch::Sender<Option<Finding>>,
    /// Notified when [`Witness::may_serve`] changes.
    pub(crate) changed: Arc<Notify>,
}

impl Witness {
    /// Must be called before Raft writes to `storage`. Blocks to read a small file.
    pub(crate) fn new(storage: &Storage, run: u64) -> Witness {
        let stored =
            storage.rollback.promises().and_then(|bytes| pb::Promises::decode(bytes.as_slice()).ok());
        let received = Promises::from(stored.unwrap_or_default());
        let at_start = held(&storage.log, &storage.snapshots, run);
        Witness {
            store: storage.rollback.clone(),
            me: storage.header.get().raft_id,
            log: storage.log.clone(),
            snapshots: storage.snapshots.clone(),
            at_start,
            flushed: Arc::default(),
            unflushed: Arc::default(),
            saved: tokio::sync::Mutex::new(received.clone()),
            received: Mutex::new(received),
            membership_index: AtomicU64::new(0),
            listening: AtomicBool::new(at_start.log_end > 0),
            finding: watch::Sender::new(None),
            changed: Arc::default(),
        }
    }

    /// Registers an append up to `last`, and returns what to call once it is durable. That holds no store, because
    /// the store's own thread runs it.
    pub(crate) fn on_flush(&self, last: LogId) -> impl FnOnce() + Send + use<> {
        let flushed = self.flushed.clone();
        let unflushed = self.unflushed.clone();
        unflushed.fetch_add(1, Relaxed);
        move || {
            let mut flushed = lock(&flushed);
            *flushed = (*flushed).max((term_of(&last), last.index + 1));
            unflushed.fetch_sub(1, Relaxed);
        }
    }

    /// Whether all appended entries are durable.
    pub(crate) fn is_log_flushed(&self) -> bool {
        self.unflushed.load(Relaxed) == 0
    }

    fn now(&self) -> Promise {
        held(&self.log, &self.snapshots, self.at_start.run)
    }

    /// A response that carries this member's promise.
    pub(crate) fn respond<T>(&self, message: T) -> Response<T> {
        let flushed = *lock(&self.flushed);
        let (term, log_end) = flushed.max((stored_term(&self.log), 0));
        let mut response = Response::new(message);
        put(response.metadata_mut(), PROMISE, &Promise { term, log_end, ..self.at_start });
        response
    }

    /// Records the promise in a response from `member`, and returns it. Calls from a member promise nothing, so that a
    /// clone cannot make promises that its original would then break.
    pub(crate) fn record_response<T>(&self, member: u64, response: &Response<T>) -> Option<Promise> {
        let promise = get(response.metadata(), PROMISE)?;
        lock(&self.received).record(member, promise);
        Some(promise)
    }

    /// Records that the process `run` of `member` has acknowledged the log up to `last` to the leader of `term`.
    pub(crate) fn record_acknowledgement(&self, member: u64, run: u64, term: u64, last: LogId) {
        lock(&self.received).record(member, Promise { run, term, log_end: last.index + 1 });
    }

    pub(super) fn promise_of(&self, member: u64) -> Option<Promise> {
        lock(&self.received).of(member).filter(|_| member != self.me)
    }

    /// The last entry that this store is known to have applied, also before a restart.
    pub(super) fn saved_applied(&self) -> Option<LogId> {
        let own = lock(&self.received).of(self.me)?;
        Some(log_id(own.term, own.log_end.checked_sub(1)?))
    }

    /// Saves the promises if there are new ones. After a failure, the next call tries again.
    ///
    /// The last `applied` entry is saved under this manager's own id, because the log stores a commit only with a later entry.
    pub(crate) async fn save(&self, applied: Option<LogId>) {
        let has_had_peers = !lock(&self.received).is_empty();
        if let Some(applied) = applied.filter(|_| has_had_peers) {
            self.record_acknowledgement(self.me, self.at_start.run, term_of(&applied), applied);
        }
        let mut saved = self.saved.lock().await;
        let received = lock(&self.received).clone();
        if *saved == received {
            return;
        }
        let store = self.store.clone();
        let bytes = pb::Promises::from(&received).encode_to_vec();
        match blocking("quorate-rollback", move || store.save_promises(&bytes)).await {
            Ok(()) => *saved = received,
            // The log reports a full or failing disk.
            Err(error) => tracing::debug!(%error, "cannot save the promises of the other managers"),
        }
    }

    pub(super) fn set_membership_index(&self, index: u64) {
        self.membership_index.store(index, Relaxed);
    }

    /// The evidence for a call to `member`, if its Raft id is known.
    pub(crate) fn evidence(&self, member: Option<u64>) -> Evidence {
        Evidence {
            caller_at_start: Some(self.at_start),
            caller_now: Some(self.now()),
            callee: member.and_then(|member| self.promise_of(member)),
            membership_index: self.membership_index.load(Relaxed),
        }
    }

    /// Whether this manager keeps a promise that another has from it.
    pub(super) fn keeps(&self, promise: &Promise) -> bool {
        is_kept(promise, &self.at_start, &self.now())
    }

    /// Stops this manager if a rejection shows a promise that it has broken.
    pub(crate) fn check_rejection(&self, status: &Status) {
        if get(status.metadata(), BROKEN).is_some_and(|promise| !self.keeps(&promise)) {
            self.find(Finding::RolledBack(status.message().to_owned()));
        }
    }

    pub(crate) fn find(&self, finding: Finding) {
        let is_new = self.finding.send_if_modified(|known| {
            let is_graver = known.as_ref().is_none_or(|known| {
                std::mem::discriminant(known) != std::mem::discriminant(&finding) && *known < finding
            });
            if is_graver {
                tracing::error!("this manager takes no requests: {finding}");
                *known = Some(finding);
            }
            is_graver
        });
        if is_new {
            self.changed.notify_one();
        }
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        self.finding.borrow().clone()
    }

    pub(crate) fn is_rolled_back(&self) -> bool {
        matches!(*self.finding.borrow(), Some(Finding::RolledBack(_)))
    }

    /// Resolves with the reason once this manager is found to be rolled back.
    pub(super) async fn rolled_back(&self) -> String {
        let mut finding = self.finding.subscribe();
        loop {
            if let Some(Finding::RolledBack(reason)) = finding.borrow_and_update().clone() {
                return reason;
            }
            // The sender lives in `self`: this can't end early.
            let _ = finding.changed().await;
        }
    }

    pub(super) fn is_listening(&self) -> bool {
        self.listening.load(Relaxed)
    }

    pub(super) fn stop_listening(&self) {
        self.listening.store(false, Relaxed);
        self.changed.notify_one();
    }

    /// Whether this manager may act as a leader, and give its state out as current.
    pub(crate) fn may_serve(&self) -> bool {
        !self.is_listening() && self.finding.borrow().is_none()
    }
}

/// What a store holds, including entries that are not flushed yet.
fn held(log: &LogStore, snapshots: &SnapshotStore, run: u64) -> Promise {
    // The term is read last, because the log is cut only after a later term is stored.
    let log_end = log.bounds().end.max(snapshots.newest().map_or(0, |snapshot| snapshot.id().index + 1));
    Promise { run, term: stored_term(log), log_end }
}

pub(crate) fn stored_term(log: &LogStore) -> u64 {
    log.vote().and_then(|bytes| pb::Vote::decode(bytes).ok()).map_or(0, |vote| vote.term)
}

/// The rejection of a caller that seems to have broken `promise`. The caller checks that itself.
pub(crate) fn broken(reason: String, promise: &Promise) -> Status {
    let mut status = Status::unavailable(reason);
    put(status.metadata_mut(), BROKEN, promise);
    status
}

pub(crate) fn put(metadata: &mut MetadataMap, key: &'static str, message: &impl Message) {
    metadata.insert_bin(key, MetadataValue::from_bytes(&message.encode_to_vec()));
}

/// `None` from managers before 0.4.0.
pub(super) fn get<M: Message + Default>(metadata: &MetadataMap, key: &'static str) -> Option<M> {
    M::decode(metadata.get_bin(key)?.to_bytes().ok()?).ok()
}
