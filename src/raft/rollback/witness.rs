//! What a manager knows about its own disk and about those of the others, and how calls carry it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use prost::Message;
use quorate_base::sync::lock;
use quorate_storage::{LogStore, RollbackStore, SnapshotStore, Storage, blocking};
use quorate_wire::raft::{self as pb, Evidence, Promise};
use tokio::sync::{Notify, watch};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Response, Status};

use super::findings::{Finding, Findings};
use super::promises::{Promises, is_kept, rank};
use crate::types::{LogId, log_id, term_of};

/// Metadata of a call, a response and a rejection; see `promise.proto`.
pub(crate) const EVIDENCE: &str = "quorate-evidence-bin";
const PROMISE: &str = "quorate-promise-bin";
pub(super) const BROKEN: &str = "quorate-broken-bin";

/// Shared by the log, the connections and the service of one node.
#[derive(Debug)]
pub(crate) struct Witness {
    pub(super) store: RollbackStore,
    me: u64,
    pub(crate) log: LogStore,
    snapshots: SnapshotStore,
    pub(crate) run: u64,
    /// What the disk held when this process started, or the greatest promise that it has made good since.
    at_start: Mutex<Promise>,
    /// The term and end of the greatest entry that this process has flushed.
    flushed: Arc<Mutex<(u64, u64)>>,
    /// Appends that are not yet durable.
    unflushed: Arc<AtomicU64>,
    received: Mutex<Promises>,
    saved: tokio::sync::Mutex<Promises>,
    membership_index: AtomicU64,
    /// See [`Evidence::unanimous_term`].
    unanimous_term: AtomicU64,
    listening: AtomicBool,
    pub(super) findings: watch::Sender<Findings>,
    /// The metadata of the last rejection that named a broken promise.
    pub(super) rejection: watch::Sender<MetadataMap>,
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
            run,
            at_start: Mutex::new(at_start),
            flushed: Arc::default(),
            unflushed: Arc::default(),
            saved: tokio::sync::Mutex::new(received.clone()),
            received: Mutex::new(received),
            membership_index: AtomicU64::new(0),
            listening: AtomicBool::new(at_start.log_end > 0),
            unanimous_term: AtomicU64::new(0),
            findings: watch::Sender::default(),
            rejection: watch::Sender::default(),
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
        held(&self.log, &self.snapshots, self.run)
    }

    /// What this member promises with a response now.
    pub(crate) fn promise(&self) -> Promise {
        let flushed = *lock(&self.flushed);
        let (term, log_end) = flushed.max((stored_term(&self.log), 0));
        Promise { run: self.run, term, log_end }
    }

    /// A response that carries this member's promise.
    pub(crate) fn respond<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        put(response.metadata_mut(), PROMISE, &self.promise());
        response
    }

    /// Records the promise in a response from `member`, and returns it.
    pub(crate) fn record_response<T>(&self, member: u64, response: &Response<T>) -> Option<Promise> {
        let promise = promise_in(response)?;
        self.record_promise(member, promise);
        Some(promise)
    }

    /// Only for responses. Calls from a member promise nothing, so that a clone cannot make promises that its original
    /// would then break.
    pub(crate) fn record_promise(&self, member: u64, promise: Promise) {
        lock(&self.received).record(member, promise);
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
            self.record_acknowledgement(self.me, self.run, term_of(&applied), applied);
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

    pub(crate) fn set_unanimous_term(&self, term: u64) {
        self.unanimous_term.store(term, Relaxed);
    }

    /// Whether this log is as long as any that one of `members` is known to have had.
    pub(crate) fn has_longest_log(&self, members: impl Iterator<Item = u64>) -> bool {
        self.now().log_end >= lock(&self.received).longest_log(members)
    }

    /// The evidence for a call to `member`, if its Raft id is known.
    pub(crate) fn evidence(&self, member: Option<u64>) -> Evidence {
        Evidence {
            caller_at_start: Some(self.at_start()),
            caller_now: Some(self.now()),
            callee: member.and_then(|member| self.promise_of(member)),
            callee_id: member.unwrap_or(0),
            membership_index: self.membership_index.load(Relaxed),
            confirmed_log_end: 0,
            unanimous_term: self.unanimous_term.load(Relaxed),
        }
    }

    fn at_start(&self) -> Promise {
        *lock(&self.at_start)
    }

    /// Whether this manager keeps a promise that another has from it.
    pub(crate) fn keeps(&self, promise: &Promise) -> bool {
        is_kept(promise, &self.at_start(), &self.now())
    }

    /// Counts a broken promise as kept, because a leader has replaced what was lost.
    pub(super) fn make_good(&self, promise: &Promise) {
        let mut at_start = lock(&self.at_start);
        if rank(promise) > rank(&at_start) {
            *at_start = Promise { run: self.run, ..*promise };
        }
    }

    /// Passes on a rejection that shows a promise which this manager has broken.
    pub(crate) fn check_rejection(&self, status: &Status) {
        if get(status.metadata(), BROKEN).is_some_and(|promise| !self.keeps(&promise)) {
            self.rejection.send_replace(status.metadata().clone());
        }
    }

    /// Changes the findings, and reports what that means for serving.
    pub(super) fn update(&self, change: impl FnOnce(&mut Findings)) {
        let mut transition = None;
        self.findings.send_modify(|findings| {
            let kind = |finding: &Option<Finding>| finding.as_ref().map(std::mem::discriminant);
            let before = findings.gravest();
            change(findings);
            let after = findings.gravest();
            transition = (kind(&before) != kind(&after)).then_some(after);
        });
        match transition {
            None => return,
            Some(Some(finding)) => tracing::error!("this manager takes no requests: {finding}"),
            Some(None) => tracing::info!("this manager takes requests again"),
        }
        self.changed.notify_one();
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        self.findings.borrow().gravest()
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.findings.borrow().is_suspended()
    }

    /// Whether this manager may call others as a member. The callee may not know of a rollback, and would count its vote.
    pub(crate) fn may_call(&self) -> bool {
        let findings = self.findings.borrow();
        findings.rolled_back().is_none() && !findings.is_suspended()
    }

    /// Resolves with what `find` returns for the findings, once that is something.
    pub(super) async fn until<T>(&self, find: impl Fn(&Findings) -> Option<T>) -> T {
        let mut findings = self.findings.subscribe();
        loop {
            if let Some(found) = find(&findings.borrow_and_update()) {
                return found;
            }
            // The sender lives in `self`: this can't end early.
            let _ = findings.changed().await;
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
        !self.is_listening() && self.finding().is_none()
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

pub(crate) fn promise_in<T>(response: &Response<T>) -> Option<Promise> {
    get(response.metadata(), PROMISE)
}

pub(crate) fn put(metadata: &mut MetadataMap, key: &'static str, message: &impl Message) {
    metadata.insert_bin(key, MetadataValue::from_bytes(&message.encode_to_vec()));
}

pub(crate) fn get<M: Message + Default>(metadata: &MetadataMap, key: &'static str) -> Option<M> {
    M::decode(metadata.get_bin(key)?.to_bytes().ok()?).ok()
}
