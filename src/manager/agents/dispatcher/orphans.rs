//! Finds orphaned containers whose slot has another task, as after a restore from an old backup.

use quorate_model::{Name, Slot};
use quorate_state::State;
use quorate_wire::agent as pb;

/// The names of the orphans that must not use their grace period, because their slot would run twice.
pub(super) fn replaced(view: &State, orphans: &[pb::Orphan]) -> Vec<String> {
    let name_if_replaced = |orphan: &pb::Orphan| {
        let job =
            view.job_named(&Name::parse("", &orphan.namespace).ok()?, &Name::parse("", &orphan.job).ok()?)?;
        let mut others =
            view.tasks_of_slot(job.id, Slot(orphan.slot)).filter(|task| task.id.0 != orphan.task_id);
        others.any(|task| task.is_live() && task.node.is_some()).then(|| orphan.name.clone())
    };
    orphans.iter().filter_map(name_if_replaced).collect()
}
