//! The images that the node has fetched for tasks that are yet to come.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::Mono;
use quorate_base::sync::lock;
use quorate_model::{ContainerSpec, Name, Slot};
use quorate_runtime::Unit;
use quorate_wire::agent::SharedSpec;

/// Long enough for the old task to stop, and short enough for an abandoned update to free its space.
const KEPT_FOR: Duration = Duration::from_secs(15 * 60);

/// Removing a spare may end the shortage that it has caused. The node must not fetch it again at once.
const NO_SPARES_FOR: Duration = Duration::from_secs(3600);

/// A slot by its namespace and job.
type SlotName = (Name, Name, Slot);

/// Keeps those images from being collected.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    latest: Mutex<BTreeMap<SlotName, (Mono, Arc<SharedSpec>)>>,
    /// When the node last had to free disk space.
    was_short_at: Mutex<Option<Mono>>,
}

impl Prepared {
    /// Protects the images of a slot's next task, instead of any earlier one.
    pub(crate) fn protect(&self, unit: &Unit, spec: &Arc<SharedSpec>, now: Mono) {
        let mut latest = lock(&self.latest);
        latest.retain(|_, (since, _)| now.since(*since) < KEPT_FOR);
        latest.insert((unit.namespace.clone(), unit.job.clone(), unit.slot), (now, Arc::clone(spec)));
    }

    /// The containers whose images are protected.
    pub(crate) fn containers(&self, now: Mono) -> Vec<ContainerSpec> {
        let latest = lock(&self.latest);
        let recent = latest.values().filter(|(since, _)| now.since(*since) < KEPT_FOR);
        recent.flat_map(|(_, spec)| spec.containers.values().map(|one| ContainerSpec::clone(one))).collect()
    }

    /// Whether the node has had to collect images lately, and so has no room for spare ones.
    pub(crate) fn is_short_of_space(&self, now: Mono) -> bool {
        lock(&self.was_short_at).is_some_and(|at| now.since(at) < NO_SPARES_FOR)
    }

    pub(crate) fn note_shortage(&self, now: Mono) {
        *lock(&self.was_short_at) = Some(now);
    }
}
