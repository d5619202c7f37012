//! Moves a group onto a synchronous disk or off one, when its settings ask for the other kind of standby copy.
//!
//! The move stays within the group's node. Like any other, it stops the tasks once, and can fail at any step without harm.

use std::{sync::Arc, time::Duration};

use quorate_model::{JobSpec, Node, Task, proto::moment};
use quorate_state::{
    State,
    pb::{Conversion, MoveStart, volume_operation::Action},
    stack::has_been_healthy,
    volume::{
        self, VolumeTransfer, VolumeTransferPhase, copies, disks,
        groups::Group,
        standby::{self, Set},
        transfers,
    },
};

use super::{Blocker, Next, Protected};
use crate::volumes::{Moment, destination, first_name};

/// The pause after a conversion has failed without stopping a task.
const RETRY: Duration = Duration::from_secs(30);
/// The same if it has stopped them.
const RETRY_AFTER_STOP: Duration = Duration::from_secs(600);
/// How long tasks run without their copy for the sake of a takeover. By default, a deployment has failed before.
pub(super) const TRIAL: Duration = Duration::from_secs(11 * 60);

/// Whether a group has to be converted.
pub(super) fn is_due<'a>(view: &'a State, namespace: &str, group: &Group<'a>) -> bool {
    if disks::is_wanted(view, namespace, group) {
        !group.volumes.is_empty() && disks::of_group(view, group).is_none()
    } else {
        disks::is_used_by(group)
    }
}

/// The step that takes an available group off its disk.
pub(super) fn off<'a>(view: &'a State, namespace: &str, group: &Group<'a>, at: Moment) -> Next<'a> {
    start(view, namespace, group, at, || Ok(String::new()))
}

/// The group's node, unless a transfer or a drain must end before a conversion begins.
fn idle_home<'a>(view: &'a State, namespace: &str, group: &Group<'_>) -> Option<&'a Node> {
    let is_busy = group.names().any(|name| transfers::active(view, namespace, name).is_some());
    volume::node(view, group.node()?).filter(|home| home.drain.is_none() && !is_busy)
}

/// The node has the data twice until the switch.
fn lack_of_room(view: &State, group: &Group<'_>, home: &Node) -> Option<String> {
    let why = copies::room(view, &destination::specs(group), home).err()?;
    Some(format!("node {} {why}", home.name))
}

fn start<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    at: Moment,
    standby_node: impl FnOnce() -> Result<String, String>,
) -> Next<'a> {
    let Some(home) = idle_home(view, namespace, group) else { return Next::Rest };
    let obstacle = group.immovable(view).or_else(|| recent_failure(view, namespace, group, at));
    match obstacle.or_else(|| lack_of_room(view, group, home)).map_or_else(standby_node, Err) {
        Err(why) => Next::Blocked(Blocker::NotConverted(why)),
        Ok(standby_node) => Next::Propose(Box::new(Action::StartMove(MoveStart {
            namespace: namespace.to_owned(),
            name: first_name(group).to_owned(),
            node: home.name.to_string(),
            limit_rate: 0,
            conversion: Some(Conversion { standby_node }),
        }))),
    }
}

fn recent_failure(view: &State, namespace: &str, group: &Group<'_>, at: Moment) -> Option<String> {
    let is_own =
        |one: &&VolumeTransfer| one.is_conversion() && one.names().any(|name| name == first_name(group));
    let last =
        transfers::of_namespace(view, namespace).filter(is_own).max_by_key(|one| one.phase_revision)?;
    let pause = if last.interruptions > 0 { RETRY_AFTER_STOP } else { RETRY };
    let is_recent = at.now.since(moment(last.phase_time.as_ref()?)) < pause;
    // The failure may be about another job of that name, or the edit may have removed its cause.
    let is_edited = group.jobs.iter().any(|job| job.changed.0 > last.phase_revision);
    let has_failed = last.phase() == VolumeTransferPhase::Failed;
    (has_failed && is_recent && !is_edited).then(|| format!("{}; retrying", last.message))
}

impl<'a> Protected<'a, '_> {
    /// The step for a group that [`is_due`]. The asynchronous copy that it may have is kept up to date until the switch.
    pub(super) fn convert(&self, at: Moment) -> Next<'a> {
        let (view, group) = (self.view, self.group);
        let step = self.conversion(at);
        let older = self.fallback(&standby::sets(view, group)).filter(|set| !set.is_synchronous());
        match older.map(|set| self.update(set, at)) {
            Some(update @ Next::Update(_)) if !matches!(step, Next::Propose(_)) => update,
            _ => step,
        }
    }

    pub(super) fn conversion(&self, at: Moment) -> Next<'a> {
        if !self.options.sync {
            return off(self.view, self.namespace, self.group, at);
        }
        match start(self.view, self.namespace, self.group, at, || self.first_standby_node()) {
            Next::Propose(_) if self.stack_on_trial(at).is_some() => Next::Rest,
            step => step,
        }
    }

    /// A new stack of the group that has not been healthy yet. If it has taken over a Docker Compose project, it may still have
    /// to give the data back, which needs that where it is.
    pub(super) fn stack_on_trial(&self, at: Moment) -> Option<&str> {
        let has_run_long =
            |task: &&Task| task.is_up() && at.now.since(task.tracking.running_changed) >= TRIAL;
        if self.group.placed_tasks(self.view).iter().any(has_run_long) {
            return None;
        }
        let is_unproven = |spec: &&Arc<JobSpec>| {
            let stack = &spec.job_options.stack;
            let has_revision = self.view.stack_revision(&spec.namespace, stack).is_some();
            has_revision && !has_been_healthy(self.view, &spec.namespace, stack)
        };
        let unproven = self.group.jobs.iter().filter_map(|job| job.spec()).find(is_unproven)?;
        Some(&unproven.job_options.stack)
    }

    /// Why the group cannot be put on a disk.
    pub(super) fn conversion_obstacle(&self) -> Option<String> {
        let home = idle_home(self.view, self.namespace, self.group).filter(|home| home.takes_tasks());
        self.first_standby_node().err().or_else(|| lack_of_room(self.view, self.group, home?))
    }

    /// The node of the present copy has the images and the room already.
    fn first_standby_node(&self) -> Result<String, String> {
        let (view, group) = (self.view, self.group);
        let home = group.node().and_then(|home| volume::node(view, home));
        if let Some((home, why)) = home.and_then(|home| Some((home, disks::obstacle(view, home)?))) {
            return Err(format!("node {} {why}", home.name));
        }
        let sets = standby::sets(view, group);
        let can_stay = |name: &&str| {
            let node = volume::node(view, name).filter(|node| node.takes_tasks() && self.is_candidate(name));
            node.is_some_and(|node| {
                disks::obstacle(view, node).or_else(|| destination::obstacle(view, group, node)).is_none()
            })
        };
        let present = sets.iter().filter(|set| set.fault().is_none()).map(Set::node).find(can_stay);
        present.map_or_else(|| self.choose(&sets).map(|node| node.name.as_str()), Ok).map(str::to_owned)
    }
}
