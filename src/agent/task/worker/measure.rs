//! Resource usage, pull progress and image collection.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use futures::future::join_all;
use quorate_base::{Clock, Rng};
use quorate_model::task::{MAX_REASON, cut};
use quorate_model::{ContainerSpec, Name, RuntimeKind, TaskId, TaskState};
use quorate_runtime::{Counters, Unit};
use quorate_wire::common::TaskProgress;

use super::{Worker, containers_of};
use crate::task::ledger::TaskEntry;

/// Maximum progress entries per heartbeat.
const MAX_STARTS: usize = 100;

/// The task attributes that metrics need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskInfo {
    /// Namespace and name of its job.
    pub(crate) job: (Name, Name),
    /// Its restarts in place so far.
    pub(crate) restarts: u32,
}

impl Worker {
    /// The agent's clock.
    pub(crate) fn clock(&self) -> &Clock {
        &self.core.clock
    }

    /// An independent stream of the agent's randomness.
    pub(crate) fn fork(&self, purpose: &str) -> Rng {
        self.core.fork(purpose)
    }

    /// Where the runtimes keep their containers.
    pub(crate) fn data_roots(&self) -> Vec<PathBuf> {
        self.core.runtimes.all().flat_map(|runtime| runtime.data_roots()).collect()
    }

    /// The resource usage of running tasks, skipping unavailable runtimes.
    pub(crate) async fn counters(&self) -> BTreeMap<TaskId, Counters> {
        // Runtimes report by task, so one query takes at most one container of each.
        let mut running: BTreeMap<(RuntimeKind, usize), Vec<Unit>> = BTreeMap::new();
        {
            let contents = self.core.ledger.read();
            for entry in contents.tasks.values().filter(|entry| entry.record.status.is_up()) {
                let Some(main) = self.unit(entry, &contents.cluster) else { continue };
                let up = containers_of(entry).filter(|(name, _)| entry.record_of(name).status.is_up());
                for (index, (name, spec)) in up.enumerate() {
                    running.entry((spec.runtime, index)).or_default().push(main.sibling(name));
                }
            }
        }
        let counted = running.iter().filter_map(|((kind, _), units)| {
            let runtime = self.core.runtimes.get(*kind).filter(|_| !self.core.runtimes.is_down(*kind))?;
            Some(async move { runtime.usage(units).await })
        });
        let mut sums: BTreeMap<TaskId, Counters> = BTreeMap::new();
        for (task, used) in join_all(counted.collect::<Vec<_>>()).await.into_iter().flatten() {
            let sum = sums.entry(task).or_default();
            sum.cpu = sum.cpu.saturating_add(used.cpu);
            sum.memory_bytes = sum.memory_bytes.saturating_add(used.memory_bytes);
            sum.pids = sum.pids.saturating_add(used.pids);
        }
        sums
    }

    /// Whether a task in the ledger uses this runtime.
    pub(crate) fn uses(&self, runtime: RuntimeKind) -> bool {
        self.core.ledger.read().tasks.values().flat_map(specs_of).any(|spec| spec.runtime == runtime)
    }

    /// The containers whose images unfinished or prepared tasks need.
    pub(crate) fn needed_images(&self) -> Vec<ContainerSpec> {
        let contents = self.core.ledger.read();
        let live = contents.tasks.values().filter(|entry| !entry.record.status.state.is_terminal());
        let mut seen = BTreeSet::new();
        let own = live.flat_map(specs_of).filter(|spec| seen.insert(std::ptr::from_ref(*spec))).cloned();
        own.chain(self.core.prepared.containers(self.core.clock.monotonic())).collect()
    }

    /// The containers of the finished tasks whose job has a newer version on this node.
    fn superseded(&self) -> Vec<Unit> {
        let contents = self.core.ledger.read();
        let mut newest = BTreeMap::new();
        for task in contents.tasks.values().map(|entry| &entry.assigned) {
            let version = newest.entry((&task.namespace, &task.job)).or_insert(task.version);
            *version = task.version.max(*version);
        }
        let is_superseded = |entry: &&TaskEntry| {
            let task = &entry.assigned;
            entry.record.status.state.is_terminal()
                && newest.get(&(&task.namespace, &task.job)) > Some(&task.version)
        };
        let entries = contents.tasks.values().filter(is_superseded);
        let mains = entries.filter_map(|entry| Some((entry, self.unit(entry, &contents.cluster)?)));
        mains
            .flat_map(|(entry, main)| containers_of(entry).map(move |(name, _)| main.sibling(name)))
            .collect()
    }

    /// Removes the pulled images that no task needs, with the old containers that hold them.
    pub(crate) async fn collect_images(&self) {
        self.core.prepared.note_shortage(self.core.clock.monotonic());
        let needed = self.needed_images();
        let superseded = self.superseded();
        for runtime in self.core.runtimes.all() {
            if self.core.runtimes.is_down(runtime.kind()) {
                continue;
            }
            for unit in &superseded {
                runtime.collect_container(unit, &needed).await;
            }
            runtime.collect_images(&needed).await;
        }
    }

    /// The metric attributes of all tasks.
    pub(crate) fn task_infos(&self) -> BTreeMap<TaskId, TaskInfo> {
        let contents = self.core.ledger.read();
        let part = |entry: &TaskEntry| TaskInfo {
            // Runs are short and many, so those of a job share one series.
            job: (
                entry.assigned.namespace.clone(),
                quorate_model::batch::run_stem(&entry.assigned.job)
                    .unwrap_or_else(|| entry.assigned.job.clone()),
            ),
            restarts: entry.record.status.restarts,
        };
        contents.tasks.iter().map(|(id, entry)| (*id, part(entry))).collect()
    }

    /// The pulls that tasks wait for.
    pub(crate) fn progress(&self) -> Vec<TaskProgress> {
        let contents = self.core.ledger.read();
        let preparing = |entry: &&TaskEntry| entry.record.status.state == TaskState::Preparing;
        let pulls = contents.tasks.iter().filter(|(_, entry)| preparing(entry)).filter_map(|(id, entry)| {
            let (spec, pull) = specs_of(entry)
                .find_map(|spec| Some((spec, self.core.runtimes.get(spec.runtime)?.pulling(spec)?)))?;
            Some(TaskProgress {
                task_id: id.0,
                activity: pull.activity(cut(spec.image.as_deref().unwrap_or_default(), MAX_REASON)),
                done_bytes: pull.done_bytes,
                total_bytes: pull.total_bytes,
            })
        });
        pulls.take(MAX_STARTS).collect()
    }
}

fn specs_of(entry: &TaskEntry) -> impl Iterator<Item = &ContainerSpec> {
    containers_of(entry).map(|(_, spec)| spec)
}
