//! The leases under which fenced tasks run (ADR 0066).
//!
//! An agent with a [`Store`] publishes them there. The network daemon then extends them without a leader, and the kernel and
//! a watchdog enforce them without the agent. All moments are uptimes.

mod file;
mod watchdog;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Clock, Mono};
use quorate_model::fencing::{InstanceLease, extension, instance_lease, prompt_grace};
use quorate_model::{TaskId, TaskState};
pub(crate) use quorate_network::fencing::boot_id;
use quorate_network::fencing::{Filter, Instance, Leases, Promises, Store, uptime};
use quorate_runtime::{Sandbox, Unit};
use quorate_wire::agent::Heard;
use tokio::sync::watch;

use self::watchdog::Watchdog;
use crate::task::ledger::{Ledger, TaskEntry};

const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The leases of the node's tasks.
#[derive(Debug)]
pub(crate) struct Lease {
    file: Option<PathBuf>,
    store: Option<Store>,
    clock: Clock,
    /// A reading of `clock`, and the uptime at it.
    origin: (Mono, Duration),
    state: watch::Sender<State>,
    /// The first process of each running container, by task and container, with its watchdog.
    processes: Mutex<BTreeMap<(u64, String), Process>>,
    /// When the daemon's promises were last read, and their ages then. The session must not wait for the disk.
    promise_ages: Mutex<Option<(Mono, BTreeMap<u32, Duration>)>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct State {
    leases: Leases,
    /// The end of the node's last grant, with which a new task begins.
    granted: Duration,
    /// When that grant was requested.
    requested: Option<Mono>,
    /// The tasks that have ended for the managers, but may still run.
    ending: BTreeSet<u64>,
    /// Whether `leases` has the node lease, which the daemon needs. It comes from a leader, or from published leases.
    may_publish: bool,
    has_publish_failed: bool,
}

#[derive(Debug)]
struct Process {
    pid: u32,
    watchdog: Option<Watchdog>,
}

impl Lease {
    /// Resumes the leases of an earlier agent. What is missing or damaged has lapsed.
    pub(crate) fn open(file: Option<PathBuf>, store: Option<Store>, clock: Clock) -> Self {
        let leases = store.as_ref().and_then(|store| store.leases().ok()).unwrap_or_default();
        let state = State {
            granted: file.as_deref().and_then(file::read).unwrap_or_default(),
            may_publish: !leases.tasks.is_empty(),
            leases,
            ..State::default()
        };
        Self {
            file,
            store,
            origin: (clock.monotonic(), uptime().unwrap_or_default()),
            clock,
            state: watch::Sender::new(state),
            processes: Mutex::default(),
            promise_ages: Mutex::default(),
        }
    }

    fn now(&self) -> Duration {
        let counted = self.origin.1.saturating_add(self.clock.monotonic().since(self.origin.0));
        // Only the uptime includes the time for which the machine was suspended.
        self.file.as_ref().and_then(|_| uptime()).map_or(counted, |uptime| uptime.max(counted))
    }

    /// Changes the state, and publishes it before anything can act on it.
    fn change(&self, edit: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            let before = state.clone();
            if let Some(store) = &self.store {
                store.add_confirmations(&mut state.leases);
            }
            edit(state);
            let is_changed = *state != before;
            let has_tasks = !state.leases.tasks.is_empty() || !before.leases.tasks.is_empty();
            if let Some(store) = self.store.as_ref().filter(|_| is_changed && has_tasks && state.may_publish)
            {
                publish(store, state, &before);
            }
            is_changed
        });
    }

    /// Where the leases are published, if they are.
    pub(crate) fn store(&self) -> Option<Store> {
        self.store.clone()
    }

    /// Notes that a leader was just heard. `stretch` is that of its wait for heartbeats.
    pub(crate) fn follow_leader(&self, node_lease: Duration, stretch: u32) {
        self.change(|state| {
            state.leases.node_lease = node_lease;
            state.may_publish = true;
        });
        if let Some(store) = &self.store {
            store.set_leader_until(self.now().saturating_add(node_lease.saturating_mul(stretch)));
        }
    }

    /// Passes on to the daemon which down nodes it keeps confirming.
    pub(crate) fn follow_copies(&self, heard: &Heard) {
        if let Some(store) = &self.store {
            store.set_incomplete_sources(&heard.incomplete_sources);
        }
    }

    /// Gives each fenced task of the ledger a lease, and drops the others. `is_from_leader` if a set has just been merged.
    pub(crate) fn follow_ledger(&self, ledger: &Ledger, is_from_leader: bool) {
        let contents = ledger.read();
        self.change(|state| {
            let mut known = std::mem::take(&mut state.leases.tasks);
            state.ending.clear();
            for (id, entry) in contents.tasks.iter().filter(|(_, entry)| entry.assigned.is_fenced()) {
                let instance = known.remove(&id.0).unwrap_or_else(|| {
                    // A fence around a running task must not stop it. The leader relies on the fence only once this
                    // agent reports it, so the node is marked down later than now, and an extension is safe.
                    let is_new_fence = is_from_leader && is_being_fenced(entry);
                    let provisional = is_new_fence.then(|| self.now() + extension(state.leases.node_lease));
                    new_instance(entry, state.granted.max(provisional.unwrap_or_default()))
                });
                if entry.record.status.state.is_terminal() {
                    if instance.running.is_empty() {
                        continue;
                    }
                    state.ending.insert(id.0);
                }
                state.leases.tasks.insert(id.0, Instance { grace: grace_of(entry), ..instance });
            }
        });
    }

    /// Takes a grant. It counts from its request, however long the response took.
    pub(crate) fn renew(&self, requested: Mono, heard: &Heard) {
        let asked_at = self.now().saturating_sub(self.clock.monotonic().since(requested));
        let granted = asked_at.saturating_add(instance_lease(self.state.borrow().leases.node_lease));
        self.change(|state| {
            state.granted = granted;
            state.requested = Some(requested);
            let now = self.now();
            for (task, instance) in &mut state.leases.tasks {
                let successors = heard.successors.get(task).map(|list| list.nodes.iter().copied().collect());
                instance.lease.grant(granted, successors, !instance.running.is_empty(), now);
            }
        });
        if let (Some(path), Some(uptime)) = (&self.file, uptime()) {
            // The next agent counts from the kernel's uptime, of which this one's clock may be ahead.
            file::write(path, uptime.saturating_add(granted.saturating_sub(self.now())));
        }
    }

    /// Ends all leases, as a reboot does.
    pub(crate) fn end(&self) {
        self.change(|state| state.leases.tasks.clear());
        if let Some(path) = &self.file {
            file::write(path, Duration::ZERO);
        }
    }

    /// Records whether a container of a fenced task runs.
    pub(crate) fn observe(&self, unit: &Unit, is_running: bool) {
        if self.grace(unit.task).is_none() {
            return;
        }
        self.change(|state| {
            let Some(instance) = state.leases.tasks.get_mut(&unit.task.0) else { return };
            if is_running {
                instance.running.insert(unit.container.to_string());
            } else {
                instance.running.remove(unit.container.as_str());
            }
        });
    }

    /// Puts the first process of a fenced task's container under a watchdog.
    pub(crate) fn guard(&self, unit: &Unit, pid: Option<u32>) {
        let Some(pid) = pid.filter(|_| self.store.is_some() && self.grace(unit.task).is_some()) else {
            return;
        };
        let key = (unit.task.0, unit.container.to_string());
        let mut processes = lock(&self.processes);
        if processes.get(&key).is_none_or(|known| known.pid != pid) {
            processes.insert(key, Process { pid, watchdog: None });
        }
        drop(processes);
        self.start_watchdogs();
    }

    fn start_watchdogs(&self) {
        let Some(store) = &self.store else { return };
        let mut processes = lock(&self.processes);
        let state = self.state.borrow().clone();
        processes.retain(|(task, container), process| {
            let is_running = state.leases.tasks.get(task).is_some_and(|one| one.running.contains(container));
            // Once the process is gone, its ID can pass to another.
            is_running && std::path::Path::new(&format!("/proc/{}", process.pid)).exists()
        });
        for ((task, _), process) in processes.iter_mut().filter(|_| state.may_publish) {
            if !process.watchdog.as_mut().is_some_and(Watchdog::is_running) {
                let started = Watchdog::start(&store.stem(*task), process.pid);
                process.watchdog = started
                    .inspect_err(|error| tracing::warn!(%error, task, "cannot start the lease's watchdog"))
                    .ok();
            }
        }
    }

    /// Whether any task is fenced.
    pub(crate) fn is_needed(&self) -> bool {
        !self.state.borrow().leases.tasks.is_empty()
    }

    /// Whether the node's last grant has ended.
    pub(crate) fn lacks_grant(&self) -> bool {
        self.now() >= self.state.borrow().granted
    }

    /// The time from a lapse to SIGKILL. `None` unless the task is fenced.
    pub(crate) fn grace(&self, task: TaskId) -> Option<Duration> {
        self.state.borrow().leases.tasks.get(&task.0).map(|instance| instance.grace)
    }

    /// Whether the task must not run. `None` unless it is fenced.
    pub(crate) fn is_lapsed(&self, task: TaskId) -> Option<bool> {
        let judge = || Some(self.state.borrow().leases.tasks.get(&task.0)?.lease.is_lapsed(self.now()));
        if judge()? {
            // The daemon may have had it confirmed.
            self.change(|_| {});
        }
        judge()
    }

    /// Waits until [`Self::is_lapsed`] differs from `lapsed`. A task that becomes fenced learns that from its intent.
    pub(crate) async fn changed_from(&self, task: TaskId, lapsed: Option<bool>) {
        if lapsed.is_none() {
            return std::future::pending().await;
        }
        // Boxed, because every runner holds this future and few get here.
        Box::pin(self.wait_until(task, |now| now != lapsed)).await;
    }

    /// Waits until `is_wanted` accepts the result of [`Self::is_lapsed`].
    pub(crate) async fn wait_until(&self, task: TaskId, is_wanted: impl Fn(Option<bool>) -> bool) {
        let mut changes = self.state.subscribe();
        loop {
            let lapsed = self.is_lapsed(task);
            if is_wanted(lapsed) {
                return;
            }
            let deadline = changes.borrow().leases.tasks.get(&task.0).and_then(|one| one.lease.deadline());
            let left = deadline.filter(|_| lapsed == Some(false)).map(|at| at.saturating_sub(self.now()));
            tokio::select! {
                _ = changes.changed() => {}
                () = self.clock.sleep(left.unwrap_or_default()), if left.is_some() => {}
            }
        }
    }

    /// Waits for a grant that was requested after this call, unless no task is fenced.
    pub(crate) async fn next_grant(&self) {
        let called = Some(self.clock.monotonic());
        let is_current = |state: &State| state.leases.tasks.is_empty() || state.requested > called;
        let _never_closed = self.state.subscribe().wait_for(is_current).await.is_ok();
    }

    /// Whether an earlier task of a fenced task's slot may still run: here, or elsewhere on this node's confirmation.
    pub(crate) fn has_predecessor(&self, task: TaskId) -> bool {
        let state = self.state.borrow();
        let Some(slot) = state.leases.tasks.get(&task.0).map(|own| own.slot.clone()) else { return false };
        let mut ending = state.ending.range(..task.0).filter_map(|other| state.leases.tasks.get(other));
        let runs_here = ending.any(|other| other.slot == slot && !other.running.is_empty());
        drop(state);
        let is_free = |store: &Store| Promises::load(store).is_ok_and(|made| made.remaining(&slot).is_zero());
        runs_here || !self.store.as_ref().is_none_or(is_free)
    }

    /// For `Heartbeat.confirmed_ago_ms`.
    pub(crate) fn confirmed_ago_ms(&self) -> Vec<(u32, u64)> {
        let Some((read_at, ages)) = lock(&self.promise_ages).clone() else { return Vec::new() };
        let since = self.clock.monotonic().since(read_at);
        ages.into_iter().map(|(node, age)| (node, age.saturating_add(since).as_millis() as u64)).collect()
    }

    /// Updates [`Self::confirmed_ago_ms`]. A session must not begin with what was read before the agent was frozen.
    pub(crate) async fn read_promises(&self) {
        let Some(store) = self.store.clone() else { return };
        if let Ok(Ok(promises)) = tokio::task::spawn_blocking(move || Promises::load(&store)).await {
            *lock(&self.promise_ages) = Some((self.clock.monotonic(), promises.ages()));
        }
    }

    /// Drops the leases of ended tasks, and looks after what enforces the others.
    pub(crate) async fn maintain(&self, ledger: &Ledger) {
        let mut filter = self.store.clone().map(Filter::fallback);
        loop {
            if let Some(filter) = &mut filter {
                self.start_watchdogs();
                filter.update().await;
                self.read_promises().await;
            } else {
                let has_tasks = |state: &State| !state.leases.tasks.is_empty();
                let _never_closed = self.state.subscribe().wait_for(has_tasks).await.is_ok();
            }
            self.clock.sleep(UPKEEP_INTERVAL).await;
            if self.is_needed() {
                self.drop_ended(ledger);
            }
        }
    }

    fn drop_ended(&self, ledger: &Ledger) {
        let contents = ledger.read();
        self.change(|state| {
            state.leases.tasks.retain(|task, instance| {
                let entry = contents.tasks.get(&TaskId(*task));
                entry.is_some_and(|entry| {
                    !entry.record.status.state.is_terminal() || !instance.running.is_empty()
                })
            });
        });
    }
}

fn publish(store: &Store, state: &mut State, before: &State) {
    let result = store.publish(&state.leases);
    state.has_publish_failed = result.is_err();
    if let Some(error) = result.err().filter(|_| !before.has_publish_failed) {
        tracing::error!(%error, "cannot write to /run, so only this agent enforces the leases of fenced tasks");
    }
    for task in before.leases.tasks.keys().filter(|task| !state.leases.tasks.contains_key(task)) {
        store.forget(*task);
    }
}

fn new_instance(entry: &TaskEntry, granted: Duration) -> Instance {
    let task = &entry.assigned;
    Instance {
        slot: format!("{}/{}/{}", task.namespace, task.job, task.slot.0),
        address: task.workload.as_ref().and_then(|workload| Sandbox::of(workload).address()),
        lease: InstanceLease {
            granted,
            is_brief: entry.assigned.control.has_brief_fence(),
            ..InstanceLease::default()
        },
        ..Instance::default()
    }
}

/// Whether a task that has started is given a fence that it has yet to report.
fn is_being_fenced(entry: &TaskEntry) -> bool {
    let status = &entry.record.status;
    status.state >= TaskState::Starting && status.control_done != entry.assigned.control.generation()
}

fn grace_of(entry: &TaskEntry) -> Duration {
    let containers = entry.assigned.workload.iter().flat_map(|workload| workload.spec.containers.values());
    prompt_grace(containers.map(|container| container.stop.grace), entry.assigned.control.is_fenced())
}
