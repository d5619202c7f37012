//! Samples node and task resource usage and detects pressure.

mod capacity;
mod jobs;
mod pressure;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Mono, Timestamp};
use quorate_model::{NodeCondition, Resources, TaskId};
use quorate_runtime::{Counters, proc, systemd};
use quorate_wire::common::{NodeUsage, TaskUsage, timestamp};
use tokio::sync::watch;

use crate::config::{AgentConfig, Pressure, Storage};
use crate::task::worker::Worker;
use jobs::Jobs;
use pressure::{Disk, Sample, evaluate, is_filling_up};

/// The sampling interval.
const PERIOD: Duration = Duration::from_secs(10);
/// A sample lists at most this many of the busiest tasks.
const MAX_TASKS: usize = 100;

/// A measurement.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Measured {
    /// When it was made.
    pub(crate) at: Timestamp,
    /// The usage to send in a heartbeat.
    pub(crate) usage: NodeUsage,
}

/// The node facts that can change while the agent runs.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct MachineState {
    /// CPU and memory.
    pub(crate) capacity: Resources,
    /// See [`quorate_model::NodeFacts::task_memory_limit`]. A configured capacity overrides it.
    pub(crate) task_memory_limit: u64,
    /// Active pressure conditions.
    pub(crate) conditions: BTreeMap<NodeCondition, String>,
}

/// The periodic sampler.
#[derive(Debug)]
pub(crate) struct Machine {
    /// The data directory. `None` for a simulated machine, whose usage is the sum of its tasks.
    dir: Option<PathBuf>,
    limits: Option<Pressure>,
    /// Whether the capacity is configured rather than detected.
    configured: bool,
    shape: watch::Sender<MachineState>,
    usage: Mutex<Option<Measured>>,
    /// The directories that have accepted writes. Others are meant to be read-only for the agent.
    writable: Mutex<BTreeSet<PathBuf>>,
}

/// Cumulative counters at one point in time.
struct Totals {
    at: Mono,
    busy: Duration,
    tasks: BTreeMap<TaskId, Counters>,
}

impl Machine {
    /// Detects the initial capacity and conditions.
    pub(crate) fn new(config: &AgentConfig) -> Self {
        let dir = match &config.storage {
            Storage::Directory(path) => Some(path.clone()),
            Storage::Memory => None,
        };
        let capacity = config.capacity.unwrap_or_else(capacity::detect);
        let machine = Self {
            dir,
            limits: config.pressure,
            configured: config.capacity.is_some(),
            shape: watch::Sender::new(MachineState { capacity, ..MachineState::default() }),
            usage: Mutex::default(),
            writable: Mutex::default(),
        };
        machine.limit_tasks(systemd::task_memory_limit());
        machine.evaluate(&[]);
        machine
    }

    /// Subscribes to changes in capacity and conditions.
    pub(crate) fn shape(&self) -> watch::Receiver<MachineState> {
        self.shape.subscribe()
    }

    /// The newest measurement.
    pub(crate) fn usage(&self) -> Option<Measured> {
        lock(&self.usage).clone()
    }

    /// Samples until cancelled.
    pub(crate) async fn measure(&self, worker: &Worker) {
        let clock = worker.clock();
        let mut before = Totals { at: clock.monotonic(), busy: self.busy(), tasks: BTreeMap::new() };
        let mut jobs = Jobs::default();
        jobs.sample(&worker.task_infos(), &worker.counters().await);
        // Add jitter, so that agents started together do not all report at once.
        let mut pause = worker.fork("measure").duration_between(PERIOD / 10, PERIOD);
        loop {
            clock.sleep(std::mem::replace(&mut pause, PERIOD)).await;
            if !self.configured {
                self.resize(capacity::detect());
            }
            self.limit_tasks(systemd::task_memory_limit());
            let roots = worker.data_roots();
            self.evaluate(&roots);
            if self.needs_space(&roots) {
                worker.collect_images().await;
            }
            let tasks = worker.counters().await;
            jobs.sample(&worker.task_infos(), &tasks);
            jobs.export();
            let now = Totals { at: clock.monotonic(), busy: self.busy(), tasks };
            let at = clock.now();
            *lock(&self.usage) = Some(Measured { at, usage: self.usage_between(&before, &now, at) });
            before = now;
        }
    }

    /// The host's CPU time, which a simulated machine does not report.
    fn busy(&self) -> Duration {
        if self.dir.is_some() { proc::busy().unwrap_or_default() } else { Duration::ZERO }
    }

    fn usage_between(&self, before: &Totals, now: &Totals, at: Timestamp) -> NodeUsage {
        let span = now.at.since(before.at);
        let tasks = busiest(&before.tasks, &now.tasks, span);
        let mut usage = NodeUsage { time: Some(timestamp(at)), ..NodeUsage::default() };
        match &self.dir {
            None => {
                usage.cpu_millis = tasks.iter().map(|task| task.cpu_millis).sum();
                usage.memory_bytes = now.tasks.values().map(|task| task.memory_bytes).sum();
            }
            Some(dir) => {
                usage.cpu_millis = millis(now.busy.saturating_sub(before.busy), span);
                usage.memory_bytes =
                    proc::memory().map_or(0, |memory| memory.total.saturating_sub(memory.available));
                if let Some(disk) = proc::disk(dir) {
                    usage.disk_bytes = disk.used;
                    usage.disk_capacity_bytes = disk.capacity;
                }
            }
        }
        usage.tasks = tasks;
        usage
    }

    /// Updates the capacity, which can change in a container or virtual machine.
    fn resize(&self, capacity: Resources) {
        let changed =
            self.shape.send_if_modified(|shape| std::mem::replace(&mut shape.capacity, capacity) != capacity);
        if changed {
            tracing::info!(%capacity, "node capacity changed");
        }
    }

    /// Updates the memory limit of all tasks, which an operator can change at any time.
    fn limit_tasks(&self, limit: Option<u64>) {
        let bytes = limit.filter(|_| !self.configured).unwrap_or(0);
        self.shape.send_if_modified(|shape| std::mem::replace(&mut shape.task_memory_limit, bytes) != bytes);
    }

    /// Whether a disk that holds images is close to pressure, or under it.
    fn needs_space(&self, roots: &[PathBuf]) -> bool {
        let Some(limits) = &self.limits else { return false };
        roots.iter().filter_map(|root| proc::disk(root)).any(|space| is_filling_up(space, limits))
    }

    fn has_become_read_only(&self, path: &PathBuf) -> bool {
        let accepts_writes = proc::accepts_writes(path);
        let mut writable = lock(&self.writable);
        if accepts_writes == Some(true) {
            writable.insert(path.clone());
        }
        accepts_writes == Some(false) && writable.contains(path)
    }

    /// Checks disk and memory pressure and notifies subscribers of changes.
    fn evaluate(&self, roots: &[PathBuf]) {
        let (Some(limits), Some(dir)) = (&self.limits, &self.dir) else { return };
        let named = std::iter::once(dir).chain(roots);
        let failed_disk = named.clone().find(|path| self.has_become_read_only(path)).cloned();
        let disks = named.filter_map(|path| Some(Disk { path: path.clone(), space: proc::disk(path)? }));
        let sample = Sample { disks: disks.collect(), failed_disk, memory: proc::memory() };
        self.shape.send_if_modified(|shape| {
            let known = &mut shape.conditions;
            let now = evaluate(known, &sample, limits);
            for (condition, text) in now.iter().filter(|(condition, _)| !known.contains_key(condition)) {
                tracing::warn!(
                    condition = condition.as_str(),
                    text,
                    "node is under pressure and accepts no new tasks; running tasks continue"
                );
            }
            for condition in known.keys().filter(|condition| !now.contains_key(condition)) {
                tracing::info!(condition = condition.as_str(), "node pressure cleared");
            }
            let changed = *known != now;
            *known = now;
            changed
        });
    }
}

/// Usage per task between two samples, busiest first.
fn busiest(
    before: &BTreeMap<TaskId, Counters>,
    now: &BTreeMap<TaskId, Counters>,
    span: Duration,
) -> Vec<TaskUsage> {
    let used = |(id, counters): (&TaskId, &Counters)| {
        // A counter that decreased was reset by a restart.
        let earlier = before.get(id).map(|old| old.cpu).filter(|cpu| *cpu <= counters.cpu);
        let spent = earlier.map_or(Duration::ZERO, |earlier| counters.cpu.saturating_sub(earlier));
        TaskUsage {
            task_id: id.0,
            cpu_millis: millis(spent, span),
            memory_bytes: counters.memory_bytes,
            pids: counters.pids,
        }
    };
    let mut all: Vec<TaskUsage> = now.iter().map(used).collect();
    all.sort_by_key(|task| std::cmp::Reverse((task.cpu_millis, task.memory_bytes)));
    all.truncate(MAX_TASKS);
    all
}

/// Converts CPU time `spent` during `span` to millicores.
fn millis(spent: Duration, span: Duration) -> u64 {
    let share = spent.as_micros().saturating_mul(1_000).checked_div(span.as_micros()).unwrap_or(0);
    u64::try_from(share).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(millis: u64, memory_bytes: u64) -> Counters {
        Counters { cpu: Duration::from_millis(millis), memory_bytes, pids: 1 }
    }

    fn machine(configured: bool) -> Machine {
        Machine {
            dir: None,
            limits: None,
            configured,
            shape: watch::Sender::default(),
            usage: Mutex::default(),
            writable: Mutex::default(),
        }
    }

    #[test]
    fn a_changed_memory_limit_is_reported_unless_the_capacity_is_configured() {
        let detected = machine(false);
        let mut shape = detected.shape();
        for (limit, is_new, reported) in [(Some(600), true, 600), (Some(600), false, 600), (None, true, 0)] {
            detected.limit_tasks(limit);
            assert_eq!(shape.has_changed().unwrap(), is_new);
            assert_eq!(shape.borrow_and_update().task_memory_limit, reported);
        }
        let configured = machine(true);
        configured.limit_tasks(Some(600));
        assert_eq!(configured.shape().borrow().task_memory_limit, 0);
    }

    #[test]
    fn only_a_changed_capacity_is_reported() {
        let machine = machine(false);
        let mut shape = machine.shape();
        for (cpu_millis, news) in [(2_000, true), (2_000, false), (4_000, true)] {
            machine.resize(Resources { cpu_millis, memory_bytes: 1 << 30 });
            assert_eq!(shape.has_changed().unwrap(), news);
            assert_eq!(shape.borrow_and_update().capacity.cpu_millis, cpu_millis);
        }
    }

    #[test]
    fn the_busiest_tasks_come_first_and_only_so_many() {
        let before = BTreeMap::from([(TaskId(1), counters(1_000, 5)), (TaskId(2), counters(9_000, 5))]);
        let now = BTreeMap::from([
            (TaskId(1), counters(6_000, 7)),
            (TaskId(2), counters(10, 5)),
            (TaskId(3), counters(4_000, 9)),
        ]);
        let usage = busiest(&before, &now, Duration::from_secs(10));
        let seen: Vec<_> =
            usage.iter().map(|task| (task.task_id, task.cpu_millis, task.memory_bytes)).collect();
        assert_eq!(
            seen,
            [(1, 500, 7), (3, 0, 9), (2, 0, 5)],
            "a first count and one that went back tell nothing"
        );
        let many = (0..500).map(|id| (TaskId(id), counters(id, 1))).collect();
        let usage = busiest(&BTreeMap::new(), &many, Duration::from_secs(10));
        assert_eq!(usage.len(), MAX_TASKS);
        assert_eq!(millis(Duration::from_secs(1), Duration::ZERO), 0);
    }
}
