//! Moves the volumes of a node that is being drained.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Job, Node, protection::standby_interval, proto::moment};
use quorate_state::{
    State,
    pb::MoveStart,
    volume::{
        self, VolumeTransfer, VolumeTransferKind as Kind, VolumeTransferPhase as Phase, groups::Group, moves,
        policies, standby, transfers,
    },
};

use super::{destination, first_name};

/// How many groups leave a node at a time, not counting those that are stuck.
const PARALLELISM: usize = 2;
/// The pause after a move has failed without stopping a task.
const RETRY: Duration = Duration::from_secs(60);

/// What a drain does about a group of volumes.
#[derive(Debug, Clone, PartialEq)]
pub enum Progress<'a> {
    /// A transfer is working on it.
    Busy(&'a VolumeTransfer),
    /// It can move when its turn comes.
    Ready(MoveStart),
    /// It cannot move at present.
    Blocked(String),
}

/// The groups that a drain takes off a node: all with `move_volumes`, and otherwise those that could also fail over.
fn to_move<'a>(view: &'a State, node: &Node, move_volumes: bool) -> Vec<Group<'a>> {
    if move_volumes {
        return moves::to_drain(view, node.name.as_str());
    }
    let follows_standby = |group: &Group<'a>| {
        let has_standby = standby_interval(&policies::standby(view, namespace_of(group), group)).is_some();
        let is_service =
            |job: &&Job| job.status.wants_tasks() && job.spec().is_some_and(|spec| !spec.kind.is_batch());
        has_standby && group.jobs.iter().any(is_service) && group.immovable(view).is_none()
    };
    let mut groups = moves::to_drain(view, node.name.as_str());
    groups.retain(follows_standby);
    groups
}

/// The groups that have yet to leave a node.
#[must_use]
pub fn report<'a>(
    view: &'a State,
    node: &Node,
    move_volumes: bool,
    now: Timestamp,
) -> Vec<(Group<'a>, Progress<'a>)> {
    let with_progress = |group: Group<'a>| {
        let progress = progress(view, node, &group, now);
        (group, progress)
    };
    to_move(view, node, move_volumes).into_iter().map(with_progress).collect()
}

/// The moves that draining nodes start now.
#[must_use]
pub fn starts(view: &State, now: Timestamp) -> Vec<MoveStart> {
    let next_of = |node: &Node| {
        // A drain that has stopped its tasks at the deadline is complete, but those with a standby copy can still follow it.
        let drain = node.drain.as_ref()?;
        let move_volumes = drain.move_volumes && drain.completed_at.is_none();
        let is_leaving = |one: &&VolumeTransfer| {
            one.is_active() && one.kind() == Kind::Move && one.source_node == node.name.as_str()
        };
        let leaving: Vec<&VolumeTransfer> = view.list::<VolumeTransfer>("").filter(is_leaving).collect();
        if leaving.iter().filter(|transfer| !is_stuck(view, transfer)).count() >= PARALLELISM {
            return None;
        }
        // A stuck move lends its turn only to a group that would not get stuck too, with a copy that takes up space.
        let has_turn = |group: &&Group<'_>| leaving.len() < PARALLELISM || can_stop_tasks(view, group);
        // One at a time, because each changes where the next one fits.
        to_move(view, node, move_volumes).iter().filter(has_turn).find_map(|group| {
            match progress(view, node, group, now) {
                Progress::Ready(start) => Some(start),
                Progress::Busy(_) | Progress::Blocked(_) => None,
            }
        })
    };
    view.nodes().map(AsRef::as_ref).filter_map(next_of).collect()
}

/// Whether a move depends on a destination that is out of service, on tasks that may not be stopped, or on tasks that
/// keep crashing at the destination.
fn is_stuck(view: &State, transfer: &VolumeTransfer) -> bool {
    let has_destination = volume::node(view, &transfer.node).is_some_and(|node| node.takes_tasks());
    if !has_destination {
        return true;
    }
    let group = transfers::group(view, transfer);
    match transfer.phase() {
        Phase::Copying => !can_stop_tasks(view, &group),
        Phase::Starting => {
            group.tasks(view).iter().any(|task| task.is_live() && task.tracking.is_crash_looping())
        }
        _ => false,
    }
}

/// Whether a move of the group could stop its tasks now.
fn can_stop_tasks(view: &State, group: &Group<'_>) -> bool {
    let trial = VolumeTransfer { namespace: namespace_of(group).to_owned(), ..VolumeTransfer::default() };
    moves::freeze_obstacle(view, &trial, group).is_none()
}

fn namespace_of<'a>(group: &Group<'a>) -> &'a str {
    group.volumes.first().map_or("", |record| record.spec().namespace.as_str())
}

fn progress<'a>(view: &'a State, node: &Node, group: &Group<'a>, now: Timestamp) -> Progress<'a> {
    let namespace = namespace_of(group);
    let name = first_name(group);
    if let Some(transfer) = group.names().find_map(|member| transfers::active(view, namespace, member)) {
        return Progress::Busy(transfer);
    }
    let unavailable = || group.volumes.iter().find_map(|record| volume::unavailable(view, record));
    if let Some(why) = group.immovable(view).or_else(unavailable) {
        return Progress::Blocked(why);
    }

    let began = node.drain.as_ref().map_or(now, |drain| drain.started_at);
    let ended = |one: &VolumeTransfer| one.phase_time.as_ref().map_or(Timestamp::EPOCH, moment);
    let has_failed = |one: &&VolumeTransfer| {
        one.kind() == Kind::Move
            && one.phase() == Phase::Failed
            && ended(one) > began
            && one.names().any(|one| one == name)
    };
    let failures: Vec<&VolumeTransfer> =
        transfers::of_namespace(view, namespace).filter(has_failed).collect();
    if let Some(last) = failures.iter().max_by_key(|one| one.phase_revision) {
        // Trying again by itself would interrupt the tasks over and over.
        if last.interruptions > 0 {
            return Progress::Blocked(format!("{}; to try again, run quorate volume move", last.message));
        }
        if now.since(ended(last)) < RETRY {
            return Progress::Blocked(format!("{}; retrying", last.message));
        }
    }

    let standby_nodes: Vec<&str> = standby::sets(view, group).iter().map(standby::Set::node).collect();
    let has_failed_on = |other: &Node| failures.iter().any(|one| one.node == other.name.as_str());
    let rank = |other: &Node| {
        let has_standby = standby_nodes.contains(&other.name.as_str());
        (other.id != node.id).then_some(2 * u8::from(has_failed_on(other)) + u8::from(has_standby))
    };
    // A standby copy needs no more room, and lacks only the latest changes.
    let has_reusable_copy = |other: &&Node| {
        other.id != node.id
            && standby::reusable(view, group, other.name.as_str()).is_some()
            && destination::obstacle(view, group, other).is_none()
    };
    let reused = standby_nodes.iter().filter_map(|name| volume::node(view, name)).find(has_reusable_copy);
    let chosen = match reused {
        Some(other) if !has_failed_on(other) => Ok(other),
        _ => destination::choose(view, group, &destination::specs(group), rank)
            .or_else(|why| reused.ok_or(why)),
    };
    match chosen {
        Ok(chosen) => Progress::Ready(MoveStart {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            node: chosen.name.to_string(),
            limit_rate: node.drain.as_ref().map_or(0, |drain| drain.move_limit_rate),
            conversion: None,
        }),
        Err(why) => Progress::Blocked(why),
    }
}
