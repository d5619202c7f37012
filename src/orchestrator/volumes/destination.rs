//! Chooses the node for a copy of volumes.

use std::{cmp::Reverse, collections::BTreeMap};

use quorate_model::{Explanation, Node, Task, TaskId, explain::abbreviate};
use quorate_scheduler::Relocation;
use quorate_state::{
    State,
    device_paths::DeviceNeeds,
    volume::{NodeVolume, Trial, copies, disks, groups::Group, replicated},
};

/// A trial placement looks at every node, so only the most promising ones get one.
const MAX_TRIALS: usize = 8;

/// Why the constraints of the group's jobs exclude a node.
#[must_use]
pub fn excluded(group: &Group<'_>, node: &Node) -> Option<String> {
    group.jobs.iter().filter(|job| job.status.wants_tasks()).find_map(|job| {
        let constraint = job.spec()?.placement.violated_by(node)?;
        Some(format!("does not satisfy {constraint} of job {}", job.name))
    })
}

/// Why the group's tasks could not run on a node, if its volumes were there.
#[must_use]
pub fn obstacle(view: &State, group: &Group<'_>, node: &Node) -> Option<String> {
    if !node.facts.meets_floor() {
        return Some("needs a newer agent".to_owned());
    }
    if let Some(why) = excluded(group, node) {
        return Some(why);
    }
    if replicated::has_peer_on(view, group, node.name.as_str()) {
        return Some("has another replica of the data".to_owned());
    }
    // A restore may come before the first task, which leaves nothing for a trial placement.
    if !group.tasks(view).iter().any(|task| task.is_live()) {
        return unsuitable_hardware(view, group, node);
    }
    misfit(view, group, node).map(describe_misfit)
}

/// Like [`obstacle`], and without the room that is kept for preemptors. While their victims stop, the room of both counts as
/// used, so this suits only a decision that can be put off.
pub(crate) fn obstacle_for_now(view: &State, group: &Group<'_>, node: &Node) -> Option<String> {
    obstacle(view, group, node).or_else(|| {
        view.nominees().find(|task| task.tracking.nominated() == Some(node.id))?;
        let moved = with_volumes_on(view, group, node);
        let tasks = group.tasks(view);
        first_misfit(Relocation::beside_nominees(&moved, &tasks), &tasks, node).map(describe_misfit)
    })
}

fn describe_misfit((task, why): (TaskId, Explanation)) -> String {
    format!("cannot run task {task}: {why}")
}

/// Why the node's processor or devices do not suit one of the group's jobs.
fn unsuitable_hardware(view: &State, group: &Group<'_>, node: &Node) -> Option<String> {
    group.jobs.iter().filter(|job| job.status.wants_tasks()).find_map(|job| {
        let spec = job.spec()?;
        if let Some(need) = view.platform_needs(spec, true).iter().find(|need| !need.admits(node)) {
            return Some(format!("cannot run job {}: {need}", job.name));
        }
        let device = DeviceNeeds::of(view, spec).missing_on(node)?;
        Some(format!("lacks the device {device} of job {}", job.name))
    })
}

/// The first of the group's tasks that the scheduler would not place on a node with its volumes, and why.
pub(crate) fn misfit(view: &State, group: &Group<'_>, node: &Node) -> Option<(TaskId, Explanation)> {
    let moved = with_volumes_on(view, group, node);
    first_misfit(Relocation::new(&moved), &group.tasks(view), node)
}

fn with_volumes_on(view: &State, group: &Group<'_>, node: &Node) -> State {
    let mut trial = Trial(view.clone());
    trial.relocate(&group.volumes, node);
    if let Some(job) = group.jobs.first() {
        trial.end_holds(job.namespace.as_str(), group.names());
    }
    trial.0
}

fn first_misfit(
    mut relocation: Relocation<'_>,
    tasks: &[&Task],
    node: &Node,
) -> Option<(TaskId, Explanation)> {
    let mut leaving = tasks.iter().filter(|task| task.is_live() && task.node != Some(node.id));
    leaving.find_map(|task| {
        let why = relocation.reserve_on(task, node.id).err()?;
        Some((task.id, why))
    })
}

/// The best node for copies of `volumes`, among those that `rank` gives a rank. The lowest rank wins, and then the most room.
///
/// # Errors
/// Why no node will do.
pub fn choose<'a, R: Ord + Copy>(
    view: &'a State,
    group: &Group<'_>,
    volumes: &[&NodeVolume],
    rank: impl Fn(&Node) -> Option<R>,
) -> Result<&'a Node, String> {
    let mut obstacles = BTreeMap::<String, Vec<String>>::new();
    let mut refuse = |node: &Node, why: String| obstacles.entry(why).or_default().push(node.name.to_string());
    let mut candidates = Vec::new();
    let needs_disk = volumes.first().is_some_and(|volume| disks::is_wanted(view, &volume.namespace, group));
    for node in view.nodes().map(AsRef::as_ref) {
        let Some(rank) = rank(node) else { continue };
        let unfit =
            excluded(group, node).or_else(|| needs_disk.then(|| disks::obstacle(view, node)).flatten());
        match unfit.map_or_else(|| copies::room(view, volumes, node), Err) {
            Ok(room) => candidates.push(((rank, Reverse(room), view.active_task_count(node.id)), node)),
            Err(why) => refuse(node, why),
        }
    }
    candidates.sort_by_key(|(order, _)| *order);
    for (_, node) in candidates.into_iter().take(MAX_TRIALS) {
        match obstacle(view, group, node) {
            None => return Ok(node),
            Some(why) => refuse(node, why),
        }
    }
    let each = obstacles.iter().take(3).map(|(why, nodes)| format!("{} {why}", abbreviate(nodes)));
    Err(each
        .reduce(|all, one| format!("{all}; {one}"))
        .unwrap_or_else(|| "there is no other node".to_owned()))
}

/// The definitions of a group's volumes.
#[must_use]
pub fn specs<'a>(group: &Group<'a>) -> Vec<&'a NodeVolume> {
    group.volumes.iter().map(|record| record.spec()).collect()
}
