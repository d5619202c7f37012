//! Where the tasks and the data are, for the reader of a transcript.

use quorate_model::Task;
use quorate_state::{State, pb::VolumeRecord};

/// Each node with its tasks and its volumes, and then the tasks without a node.
pub(super) fn describe(view: &State) -> String {
    let mut lines = vec!["layout:".to_owned()];
    for node in view.nodes() {
        let used = view.usage(node.id).cpu_millis;
        let all = node.facts.allocatable().cpu_millis;
        lines.push(format!("| {} {:?}, {used} of {all} millicores", node.name, node.status));
        lines.extend(view.tasks_on(node.id).filter(|task| task.is_live()).filter_map(|one| task(view, one)));
        let volumes = view.list::<VolumeRecord>("").filter(|one| one.home() == Some(node.name.as_str()));
        lines.extend(volumes.map(|one| format!("|   data {} {}", one.spec().name, one.spec().location)));
    }
    lines.push("| no node".to_owned());
    lines.extend(view.unplaced().filter_map(|one| task(view, one)));
    lines.join("\n")
}

fn task(view: &State, task: &Task) -> Option<String> {
    let spec = view.spec_of(task)?;
    Some(format!(
        "|   {} {}.{} {:?}, {} millicores, priority {}, survive {:?}",
        task.id,
        spec.name,
        task.slot,
        task.status.state,
        spec.reserve().cpu_millis,
        spec.priority,
        spec.job_options.survive
    ))
}
