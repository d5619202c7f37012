//! The containers that may be changing each volume, as far as the agent itself knows.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use quorate_base::sync::lock;
use quorate_model::{TaskId, Volume};
use quorate_runtime::Work;
use quorate_runtime::docker::{ContainerProcess, Writer};
use tokio::sync::Notify;

use super::Volumes;
use super::inventory::Held;
use super::location::mounts_location;

/// The volumes on which a container runs, or has run since the last look.
#[derive(Debug, Default)]
pub(super) struct Runs {
    by_volume: Mutex<BTreeMap<String, Vec<Weak<Container>>>>,
    pub(super) look_now: Arc<Notify>,
}

#[derive(Debug)]
struct Container {
    task: TaskId,
    /// `None` until the agent has seen it run.
    process: Mutex<Option<ContainerProcess>>,
}

/// Lives for as long as a container may change its volumes.
#[derive(Debug)]
pub(crate) struct Run {
    /// Taken when the run ends.
    container: Option<Arc<Container>>,
    look_now: Arc<Notify>,
}

impl Run {
    /// The engine creates a missing path when it starts the container. It cannot be copied until the node has reported it.
    pub(crate) fn note_start(&self) {
        self.look_now.notify_one();
    }

    pub(crate) fn set_process(&self, process: Option<ContainerProcess>) {
        if let Some(container) = &self.container {
            *lock(&container.process) = process;
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.container = None;
        // What vanishes after the next look was not the container's doing.
        self.look_now.notify_one();
    }
}

fn is_over(runs: &[Weak<Container>]) -> bool {
    runs.iter().all(|run| run.strong_count() == 0)
}

impl Runs {
    pub(super) fn includes(&self, name: &str) -> bool {
        lock(&self.by_volume).contains_key(name)
    }

    /// The tasks that have a container on the volume.
    pub(super) fn tasks_on(&self, name: &str) -> Vec<TaskId> {
        let all = lock(&self.by_volume);
        all.get(name)
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
            .map(|container| container.task)
            .collect()
    }

    pub(super) fn has_ended(&self, name: &str) -> bool {
        lock(&self.by_volume).get(name).is_some_and(|runs| is_over(runs))
    }

    pub(super) fn forget_ended(&self, name: &str) {
        lock(&self.by_volume).retain(|volume, runs| volume != name || !is_over(runs));
    }

    /// The tasks' containers that the kernel shows as running on some volumes, ordered by ID. `None` if it cannot tell.
    pub(super) fn writers(&self, names: &[String]) -> Option<Vec<Writer>> {
        let containers: Vec<Arc<Container>> = {
            let all = lock(&self.by_volume);
            names.iter().filter_map(|name| all.get(name)).flatten().filter_map(Weak::upgrade).collect()
        };
        let mut writers = BTreeMap::new();
        for container in containers {
            let process = lock(&container.process).clone()?;
            if let Some(pid) = process.any_process().ok()? {
                let container_id = process.container_id.to_string();
                let writer = Writer { container_id, pid: pid.into(), task: Some(container.task) };
                writers.insert(process.container_id, writer);
            }
        }
        Some(writers.into_values().collect())
    }
}

impl Volumes {
    /// `None` if the container mounts no volume of this node.
    pub(crate) fn begin_run(&self, work: &Work) -> Option<Box<Run>> {
        let is_named = |name: &String| {
            work.volumes.values().any(|one| matches!(one, Volume::Named { source, .. } if source == name))
        };
        let is_of_image = |name: &String, held: &Held| {
            let is_inherited =
                work.sandbox.image_volumes.as_ref().is_some_and(|all| all.names.contains(name));
            is_inherited || held.volume.image.as_ref().is_some_and(|image| image.task_id == work.unit.task.0)
        };
        let container = Arc::new(Container { task: work.unit.task, process: Mutex::default() });
        let all = self.held.borrow();
        let mounted = all
            .iter()
            .filter(|(name, held)| is_named(name) || is_of_image(name, held) || mounts_location(work, held));
        let mut by_volume = lock(&self.runs.by_volume);
        for (name, _) in mounted {
            let runs = by_volume.entry(name.clone()).or_default();
            runs.retain(|run| run.strong_count() > 0);
            runs.push(Arc::downgrade(&container));
        }
        let mounts_any = Arc::weak_count(&container) > 0;
        mounts_any
            .then(|| Box::new(Run { container: Some(container), look_now: Arc::clone(&self.runs.look_now) }))
    }
}
