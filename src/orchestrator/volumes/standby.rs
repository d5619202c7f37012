//! Keeps one standby copy of each group that asks for it, and promotes it when that is safe.

use std::time::Duration;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{
    ClusterVersion, Node, NodeStatus,
    options::StandbyOptions,
    protection::{promotion_limit, standby_interval},
};
use quorate_state::{
    State,
    pb::{StandbyCreate, StandbyRelease, VolumePromote, volume_operation::Action},
    volume::{
        self, VolumeTransferKind,
        groups::Group,
        policies,
        standby::{self, Set},
        transfers,
    },
};

use super::{Moment, destination, first_name};

/// How long the node of a copy may be down before another gets one.
const NODE_PATIENCE: Duration = Duration::from_secs(600);

/// What the leader does next.
#[derive(Debug, Clone)]
pub enum Next<'a> {
    /// Nothing is due.
    Rest,
    /// Something is due, but this prevents it.
    Blocked(String),
    /// Propose this.
    Propose(Box<Action>),
    /// Bring these copies up to date.
    Update(Set<'a>, StandbyOptions),
}

/// The next step for a group.
#[must_use]
pub fn next<'a>(view: &'a State, namespace: &str, group: &Group<'a>, at: Moment) -> Next<'a> {
    let options = policies::standby(view, namespace, group);
    let mut sets = standby::sets(view, group);
    let is_available = group.volumes.iter().all(|record| volume::unavailable(view, record).is_none());
    let Some(interval) = standby_interval(&options) else {
        // A stack that is down takes its settings with it, which is no order to delete anything.
        let is_unwanted = options.disabled || !group.jobs.is_empty();
        return if is_unwanted && is_available { release(namespace, &sets) } else { Next::Rest };
    };
    if let Some(why) = group.immovable(view) {
        return Next::Blocked(why);
    }
    if !is_available {
        return promotion(view, namespace, group, &options, at);
    }
    if group
        .node()
        .and_then(|home| volume::node(view, home))
        .is_some_and(|node| !node.facts.supports(ClusterVersion::V3))
    {
        return Next::Blocked("the volume's node needs a newer agent".to_owned());
    }
    let transfer = group.names().find_map(|name| transfers::active(view, namespace, name));
    let is_frozen = group.volumes.iter().any(|record| record.frozen);
    if is_frozen {
        return Next::Rest;
    }

    let is_placed_well = |set: &Set<'_>| set.matches(group) && suits(view, group, &options, set.node(), at);
    let current = match sets.iter().rposition(is_placed_well) {
        Some(position) => sets.remove(position),
        None => {
            let replacement =
                if transfer.is_some() { Next::Rest } else { create(view, namespace, group, &options) };
            // Until there is a better one, a copy on another node is worth keeping up to date.
            let is_usable = |set: &Set<'_>| {
                set.matches(group) && Some(set.node()) != group.node() && volume::is_ready(view, set.node())
            };
            return match (replacement, sets.into_iter().rfind(is_usable)) {
                (Next::Rest | Next::Blocked(_), Some(set)) => update(view, set, options, interval, at),
                (replacement, _) => replacement,
            };
        }
    };
    let is_moving = transfer.is_some_and(|one| one.kind() == VolumeTransferKind::Move);
    if current.copied_ms().is_some() && !sets.is_empty() && !is_moving {
        return release(namespace, &sets);
    }
    update(view, current, options, interval, at)
}

/// The node that the options name, unless it has the volumes themselves.
fn wanted_node<'a>(group: &Group<'_>, options: &'a StandbyOptions) -> Option<&'a str> {
    Some(options.node.as_str()).filter(|name| !name.is_empty() && Some(*name) != group.node())
}

fn suits(view: &State, group: &Group<'_>, options: &StandbyOptions, name: &str, at: Moment) -> bool {
    let Some(node) = volume::node(view, name) else { return false };
    let is_lost =
        node.status == NodeStatus::Down && at.now.since(node.status_since.max(at.takeover)) >= NODE_PATIENCE;
    let is_wanted =
        Some(name) != group.node() && wanted_node(group, options).is_none_or(|wanted| wanted == name);
    is_wanted && !is_lost && node.drain.is_none() && destination::excluded(group, node).is_none()
}

fn create<'a>(view: &State, namespace: &str, group: &Group<'_>, options: &StandbyOptions) -> Next<'a> {
    let wanted = wanted_node(group, options);
    if let Some(name) = wanted.filter(|name| volume::node(view, name).is_none()) {
        return Next::Blocked(format!("there is no node {name}"));
    }
    let zone = group.node().and_then(|home| volume::node(view, home)?.label("zone"));
    let rank = |node: &Node| {
        let name = node.name.as_str();
        let shares_zone = zone.is_some() && node.label("zone") == zone;
        (Some(name) != group.node() && wanted.is_none_or(|wanted| wanted == name))
            .then_some(u8::from(shares_zone))
    };
    match destination::choose(view, group, &destination::specs(group), rank) {
        Ok(node) => Next::Propose(Box::new(Action::CreateStandby(StandbyCreate {
            namespace: namespace.to_owned(),
            name: first_name(group).to_owned(),
            node: node.name.to_string(),
        }))),
        Err(why) => Next::Blocked(format!("no node can take a copy: {why}")),
    }
}

fn release<'a>(namespace: &str, sets: &[Set<'_>]) -> Next<'a> {
    let copies: Vec<String> = sets.iter().flat_map(Set::names).collect();
    if copies.is_empty() {
        return Next::Rest;
    }
    Next::Propose(Box::new(Action::ReleaseStandby(StandbyRelease {
        namespace: namespace.to_owned(),
        copies,
    })))
}

fn update<'a>(
    view: &State,
    set: Set<'a>,
    options: StandbyOptions,
    interval: Duration,
    at: Moment,
) -> Next<'a> {
    if let Some(why) = set.copies.iter().find_map(|copy| volume::unavailable(view, copy)) {
        return Next::Blocked(why);
    }
    let is_due =
        set.copied_ms().is_none_or(|copied| at.now.since(Timestamp::from_millis(copied)) >= interval);
    if is_due { Next::Update(set, options) } else { Next::Rest }
}

/// Whether the copy of a group that is unavailable is promoted without a user.
fn promotion<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    options: &StandbyOptions,
    at: Moment,
) -> Next<'a> {
    let home =
        group.node().and_then(|home| volume::node(view, home)).filter(|node| node.status == NodeStatus::Down);
    let Some((home, limit)) = home.zip(promotion_limit(options)) else { return Next::Rest };
    match promotion_obstacle(view, group, home, limit, at) {
        Some(why) => Next::Blocked(format!("not promoted automatically: {why}")),
        None => Next::Propose(Box::new(Action::Promote(VolumePromote {
            namespace: namespace.to_owned(),
            name: first_name(group).to_owned(),
            automatic: true,
            ..VolumePromote::default()
        }))),
    }
}

fn promotion_obstacle<'a>(
    view: &'a State,
    group: &Group<'a>,
    home: &Node,
    limit: Duration,
    at: Moment,
) -> Option<String> {
    let set = match standby::promotable(view, group, first_name(group)) {
        Ok(set) => set,
        Err(why) => return Some(why),
    };
    if let Some(name) = set.lacks(group) {
        return Some(format!("volume {name} has no copy"));
    }
    let age = home.status_since.since(Timestamp::from_millis(set.copied_ms().unwrap_or(0)));
    if age > limit {
        let age = format_duration(Duration::from_secs(age.as_secs()));
        return Some(format!("the copy was {age} old when {} went down", home.name));
    }
    let tasks = group.tasks(view);
    if !tasks.iter().any(|task| task.is_live()) {
        return Some("no task is waiting for it".to_owned());
    }
    for task in tasks {
        let Some(delay) = view.fencing_delay(task) else {
            return Some(format!(
                "task {} may still run, because its job does not set onNodeLoss.singleInstance",
                task.id
            ));
        };
        let replace_after = view.spec_of(task).map_or(Duration::ZERO, |spec| spec.replace_after());
        if at.now.since(home.status_since.max(at.takeover)) < delay.max(replace_after) {
            return Some(format!("waiting until task {} has certainly stopped", task.id));
        }
    }
    // Giving up writes is pointless if the tasks cannot start.
    let node = volume::node(view, set.node())?;
    destination::obstacle(view, group, node).map(|why| format!("node {} {why}", node.name))
}
