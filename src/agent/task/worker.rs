//! Applies assignments to the ledger and manages one runner per task.

mod disown;
mod halt;
mod kept;
mod measure;
mod merge;
mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use futures::FutureExt as _;
use quorate_base::sync::lock;
use quorate_base::{TaskGroup, TaskKind, Timestamp};
use quorate_model::{ContainerSpec, Name, TaskEvent, TaskEventKind, TaskId, TaskState, TaskStatus, group};
use quorate_runtime::{Owner, Runtime, Unit, Work};
use quorate_wire::agent::{AssignedTask, Fence};
use tokio::sync::watch;
use tracing::Instrument as _;

use crate::config::MAX_TASKS;
use crate::task::core::Core;
use crate::task::ledger::{Contents, TaskEntry};
use crate::task::runner::{GroupRunner, Intent, Runner};
use crate::task::step::group::Members;
use crate::task::step::{Halt, Record, append_event};
pub(crate) use measure::TaskInfo;

/// Maximum terminal tasks kept for their logs, in addition to live tasks.
const MAX_ENDED: usize = MAX_TASKS;

/// An assignment that could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unreadable {
    pub(crate) task: TaskId,
    pub(crate) observed_seq: u64,
    pub(crate) reason: String,
}

/// A complete or incremental assignment set.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Changes {
    pub(crate) fence: Fence,
    /// Whether tasks that are not in it are to be removed.
    pub(crate) complete: bool,
    pub(crate) assigned: Vec<AssignedTask>,
    pub(crate) removals: Vec<TaskId>,
    pub(crate) unreadable: Vec<Unreadable>,
    /// The tasks of the set whose specs have yet to arrive.
    pub(crate) awaited: BTreeSet<TaskId>,
}

/// A task's container and runtime, or the reason it cannot run here.
pub(crate) type Found = Result<(Work, Arc<dyn Runtime>), String>;

/// Manages the node's tasks.
#[derive(Debug)]
pub(crate) struct Worker {
    core: Arc<Core>,
    node: Name,
    tasks: TaskGroup,
    intents: Mutex<BTreeMap<TaskId, watch::Sender<Intent>>>,
    /// When this agent started.
    started: Timestamp,
    /// See [`Worker::verify_next_set`].
    verifies_next_set: AtomicBool,
    /// The epoch of the last complete set. Until there is one, no container counts as an orphan.
    synced_epoch: watch::Sender<Option<u64>>,
    /// See [`Changes::awaited`]. Their containers are no orphans.
    awaited: Mutex<BTreeSet<TaskId>>,
    /// Set when the machine shuts down. It changes only under the lock of `intents`.
    halt: watch::Sender<Option<Halt>>,
}

impl Worker {
    pub(crate) fn new(core: Arc<Core>, node: Name, tasks: TaskGroup) -> Self {
        let synced_epoch = watch::Sender::new(None);
        Self {
            started: core.clock.now(),
            verifies_next_set: AtomicBool::new(false),
            core,
            node,
            tasks,
            intents: Mutex::default(),
            synced_epoch,
            awaited: Mutex::default(),
            halt: watch::Sender::default(),
        }
    }

    /// Resumes the tasks in the ledger. Needs no manager.
    pub(crate) fn resume(self: &Arc<Self>) {
        self.core.lease.follow_ledger(&self.core.ledger, false);
        let entry: Vec<TaskEntry> = self.core.ledger.read().tasks.values().cloned().collect();
        for entry in entry {
            if entry.record.status.state.may_be_reported() {
                self.core.reporter.report(entry.assigned.id, entry.record.status.clone());
            }
            let unconfirmed =
                entry.members.records.values().chain([&entry.record]).any(Record::is_interrupted);
            self.drive(&entry, Intent { unconfirmed, ..intent_of(&entry) });
        }
    }

    /// The number of tasks in the ledger.
    pub(crate) fn count(&self) -> usize {
        self.core.ledger.read().tasks.len()
    }

    /// Records and reports an event without changing the task's state.
    pub(crate) fn record_event(&self, task: TaskId, kind: TaskEventKind, code: Option<i32>, detail: &str) {
        let detail = Some(detail).filter(|text| !text.is_empty()).map(Into::into);
        let event = TaskEvent { kind, at: self.core.clock.now(), code, detail };
        self.core.amend(task, |status| append_event(status, event));
    }

    /// Persists the changes and notifies the runners.
    pub(crate) async fn apply(self: &Arc<Self>, changes: Changes) {
        for unreadable in &changes.unreadable {
            self.reject(unreadable.task, unreadable.observed_seq, &unreadable.reason);
        }
        self.disown_reused_ids(&changes).await;
        let adopted = self.adoptable(&changes).await;
        let complete_epoch = changes.complete.then_some(changes.fence.epoch);
        // A task stays awaited until it is in the ledger, so that no sweep sees it in neither.
        let awaited = changes.awaited.clone();
        lock(&self.awaited).extend(&awaited);
        let (touched, change) = self.core.ledger.change(|contents| self.merge(contents, changes, &adopted));
        *lock(&self.awaited) = awaited;
        self.core.lease.follow_ledger(&self.core.ledger, true);
        self.core.ledger.durable(change).await;
        if complete_epoch.is_some() && complete_epoch != *self.synced_epoch.borrow() {
            // Runners must know the orphans in their slots before they start anything.
            self.sweep().await;
        }
        for (id, removed) in touched {
            let entry = self.core.ledger.read().tasks.get(&id).cloned();
            match entry {
                Some(entry) => self.notify_runner(&entry, removed),
                // Dropping the sender stops the runner.
                None => drop(lock(&self.intents).remove(&id)),
            }
        }
        if complete_epoch.is_some() {
            self.synced_epoch.send_replace(complete_epoch);
        }
    }

    fn owner(&self) -> Owner {
        Owner { cluster: Arc::clone(&self.core.ledger.read().cluster), node: self.node.clone() }
    }

    /// Existing containers that new assignments may adopt, after a lost ledger or during an orphan's grace period.
    async fn adoptable(&self, changes: &Changes) -> Vec<Unit> {
        let is_new = |task: &AssignedTask| !self.core.ledger.read().tasks.contains_key(&task.id);
        if !changes.assigned.iter().any(is_new) {
            return Vec::new();
        }
        let was_awaited = |task: &AssignedTask| lock(&self.awaited).contains(&task.id);
        if !changes.complete && !changes.assigned.iter().any(was_awaited) {
            return self.core.orphans.units();
        }
        let found = self.core.runtimes.list(&self.owner()).await;
        found.into_iter().map(|(_, unit)| unit).collect()
    }

    /// Merges the changes into the ledger. Returns the affected tasks and whether each was removed.
    fn merge(&self, contents: &mut Contents, changes: Changes, adopted: &[Unit]) -> Vec<(TaskId, bool)> {
        contents.fence = contents.fence.max(changes.fence);
        let mut touched = BTreeMap::new();
        let mut removals: BTreeSet<TaskId> = changes.removals.into_iter().collect();
        if changes.complete {
            let wanted: BTreeSet<TaskId> = changes.assigned.iter().map(|task| task.id).collect();
            if *self.synced_epoch.borrow() != Some(contents.fence.epoch) {
                for id in abandon(contents, |id| !wanted.contains(id) && !removals.contains(id)) {
                    self.core.reporter.acknowledge(id, u64::MAX);
                    touched.insert(id, true);
                }
            }
            removals.extend(contents.tasks.keys().filter(|id| !wanted.contains(id)));
        }
        for assigned in changes.assigned {
            let id = assigned.id;
            let must_wait = changes.awaited.contains(&id) && !contents.tasks.contains_key(&id);
            if !must_wait && self.merge_one(contents, assigned, changes.complete, adopted) {
                touched.insert(id, false);
            }
        }
        for id in removals {
            if let Some(entry) = contents.tasks.get_mut(&id) {
                // Persist the removal, so that an agent restart does not revive the task.
                entry.assigned.desired = TaskState::Remove;
                touched.insert(id, true);
            }
        }
        touched.into_iter().collect()
    }

    /// Returns false if the task is not accepted.
    fn merge_one(
        &self,
        contents: &mut Contents,
        new: AssignedTask,
        complete: bool,
        adopted: &[Unit],
    ) -> bool {
        if let Some(entry) = contents.tasks.get_mut(&new.id) {
            entry.assigned.desired = entry.assigned.desired.max(new.desired);
            entry.assigned.restarts_asked = entry.assigned.restarts_asked.max(new.restarts_asked);
            entry.assigned.control = new.control;
            self.reconcile(entry, new.observed, new.observed_seq, complete);
            return true;
        }
        if new.workload.is_none() {
            self.reject(new.id, new.observed_seq, "the assignment has no task spec");
            return false;
        }
        let has_ended = new.observed.is_terminal();
        let ended = |entry: &&TaskEntry| entry.record.status.state.is_terminal();
        let max = if has_ended { MAX_ENDED } else { MAX_TASKS };
        if contents.tasks.len() >= max
            && contents.tasks.values().filter(|entry| ended(entry) == has_ended).count() >= max
        {
            if !has_ended {
                self.reject(
                    new.id,
                    new.observed_seq,
                    &format!("this agent is at its limit of {MAX_TASKS} tasks"),
                );
            }
            return false;
        }
        let mut record = Record::accepted(self.core.clock.now());
        // Restarts requested before the task entered this ledger count as done.
        record.restarts_done = new.restarts_asked;
        let mut entry = TaskEntry {
            epoch: quorate_model::Epoch(contents.fence.epoch),
            assigned: new,
            record,
            members: Members::default(),
        };
        if let Some(unit) = self.unit(&entry, &contents.cluster)
            && let Some(found) =
                adopted.iter().find(|found| found.is_same_task(&unit.sibling(&found.container)))
        {
            entry.epoch = found.epoch;
        }
        let status = &mut entry.record.status;
        status.seq = self.core.next_seq(entry.assigned.observed_seq);
        if entry.assigned.observed > TaskState::Assigned {
            // The task ran here before. Its runner reports after inspecting the container.
            status.state = status.state.max(entry.assigned.observed);
            status.events = Arc::default();
        } else {
            self.core.reporter.report(entry.assigned.id, status.clone());
        }
        if let Some(workload) = entry.assigned.workload.clone() {
            entry.members = Members::new(&workload.spec.containers, &entry.record);
            for name in workload.spec.containers.keys() {
                entry.record_mut(name).restart_generation = entry.control_of(name).restart_generation;
            }
        }
        contents.tasks.insert(entry.assigned.id, entry);
        true
    }

    /// Reconciles the local status with the managers': the state is the greater of the two, and the next report is
    /// numbered above theirs.
    fn reconcile(&self, entry: &mut TaskEntry, observed: TaskState, observed_seq: u64, complete: bool) {
        let id = entry.assigned.id;
        let status = &mut entry.record.status;
        if observed.may_be_reported() || observed == TaskState::Orphaned {
            status.state = status.state.max(observed);
        }
        let same = status.state == observed;
        if observed_seq > status.seq || (observed_seq == status.seq && !same) {
            status.seq = self.core.next_seq(observed_seq);
        } else if observed_seq == status.seq {
            self.core.reporter.acknowledge(id, observed_seq);
            return;
        } else if !complete || self.core.reporter.has_sent(id, status.seq) {
            // An echo of an older report; the newer one is on its way.
            return;
        }
        if status.state != TaskState::Orphaned {
            self.core.reporter.report(id, status.clone());
        }
    }

    /// Reports a task as rejected without storing it. A repeated assignment is rejected again.
    fn reject(&self, task: TaskId, observed_seq: u64, reason: &str) {
        let status = TaskStatus::by_manager(TaskState::Rejected, self.core.clock.now()).with_reason(reason);
        tracing::error!(%task, reason, "task rejected");
        self.core.reporter.report(task, TaskStatus { seq: self.core.next_seq(observed_seq), ..status });
    }

    fn notify_runner(self: &Arc<Self>, entry: &TaskEntry, removed: bool) {
        let intent = Intent { removed, ..intent_of(entry) };
        if let Some(sender) = lock(&self.intents).get(&entry.assigned.id) {
            let intent = Intent { halt: *self.halt.borrow(), ..intent };
            sender.send_if_modified(|old| std::mem::replace(old, intent) != intent);
            return;
        }
        self.drive(entry, intent);
    }

    /// Starts a task's runner, or rejects the task if it cannot run here.
    fn drive(self: &Arc<Self>, entry: &TaskEntry, intent: Intent) {
        let id = entry.assigned.id;
        let (work, runtime) = match self.work(entry, "") {
            Ok(found) => found,
            Err(reason) => return self.cannot_drive(id, &reason),
        };
        let Some(workload) = entry.assigned.workload.clone() else { return };
        // An error-level span is enabled under every filter, so warnings also name the task.
        let job = format!("{}/{}", work.unit.namespace, work.unit.job);
        let trace = entry.assigned.trace;
        let trace_id = trace.map(|trace| trace.trace_id_text());
        let span = tracing::error_span!("drive", task = %id, job, trace_id);
        let mut intents = lock(&self.intents);
        let (sender, intent) = watch::channel(Intent { halt: *self.halt.borrow(), ..intent });
        let own = intent.clone();
        intents.insert(id, sender);
        drop(intents);
        let core = Arc::clone(&self.core);
        let unit = work.unit;
        let run = if workload.spec.containers.len() > 1 {
            GroupRunner { core, unit, workload, runtime, intent }.run(trace).boxed()
        } else {
            let mut runner = Runner::new(core, unit, workload, trace, runtime, intent);
            async move { runner.run().await }.boxed()
        };
        let worker = Arc::clone(self);
        self.tasks.spawn(TaskKind::best_effort("task"), async move {
            run.instrument(span).await;
            let mut intents = lock(&worker.intents);
            // An abandoned task's entry is already removed or belongs to another runner.
            if own.has_changed().is_ok() {
                intents.remove(&id);
            }
            Ok::<_, Infallible>(())
        });
    }

    /// Removes a task that cannot run here from the ledger and reports it as rejected.
    fn cannot_drive(&self, id: TaskId, reason: &str) {
        let reject = |contents: &mut Contents| {
            let entry = contents.tasks.remove(&id)?;
            (!entry.record.status.state.is_terminal()).then_some(entry.record.status.seq)
        };
        if let (Some(seq), _) = self.core.ledger.change(reject) {
            self.reject(id, seq, reason);
        }
    }

    /// Looks up a container, or the main one for an empty name. `None` if the task is not in the ledger.
    pub(crate) fn find(&self, id: TaskId, container: &str) -> Option<Found> {
        let entry = self.core.ledger.read().tasks.get(&id).cloned()?;
        Some(self.work(&entry, container))
    }

    fn work(&self, entry: &TaskEntry, container: &str) -> Found {
        let cluster = Arc::clone(&self.core.ledger.read().cluster);
        let (Some(unit), Some(workload)) = (self.unit(entry, &cluster), &entry.assigned.workload) else {
            return Err("the task needs exactly one container without a hook".to_owned());
        };
        let work = Work::new(unit.sibling(group::select(&workload.spec.containers, container)?), workload);
        let runtime = self.core.runtimes.get(work.spec.runtime);
        let Some(runtime) = runtime else {
            return Err(format!("this node offers no {} runtime", work.spec.runtime.as_str()));
        };
        Ok((work, Arc::clone(runtime)))
    }

    /// A task's main container; `None` unless there is exactly one.
    fn unit(&self, entry: &TaskEntry, cluster: &Arc<str>) -> Option<Unit> {
        let assigned = &entry.assigned;
        let mut mains = containers_of(entry).filter(|(_, spec)| spec.options.hook.is_empty());
        let (Some((container, _)), None) = (mains.next(), mains.next()) else { return None };
        Some(Unit {
            owner: Owner { cluster: Arc::clone(cluster), node: self.node.clone() },
            epoch: entry.epoch,
            task: assigned.id,
            container: container.clone(),
            namespace: assigned.namespace.clone(),
            job: assigned.job.clone(),
            version: assigned.version,
            slot: assigned.slot,
        })
    }
}

/// The containers of a task.
fn containers_of(entry: &TaskEntry) -> impl Iterator<Item = (&Name, &ContainerSpec)> {
    entry
        .assigned
        .workload
        .iter()
        .flat_map(|workload| &workload.spec.containers)
        .map(|(name, spec)| (name, &**spec))
}

/// Drops `unwanted` tasks of earlier epochs from the ledger. The cluster may have been restored from an old
/// backup, so their containers get the orphan grace period instead of being stopped immediately.
fn abandon(contents: &mut Contents, unwanted: impl Fn(&TaskId) -> bool) -> Vec<TaskId> {
    let epoch = quorate_model::Epoch(contents.fence.epoch);
    let old = contents.tasks.iter().filter(|(id, entry)| entry.epoch < epoch && unwanted(id));
    let old: Vec<TaskId> = old.map(|(id, _)| *id).collect();
    for id in &old {
        contents.tasks.remove(id);
    }
    old
}

/// A task's desired state according to the ledger.
fn intent_of(entry: &TaskEntry) -> Intent {
    let assigned = &entry.assigned;
    Intent {
        desired: assigned.desired,
        removed: false,
        restarts_asked: assigned.restarts_asked,
        control: assigned.control.generation(),
        disowned: None,
        halt: None,
        unconfirmed: false,
    }
}
