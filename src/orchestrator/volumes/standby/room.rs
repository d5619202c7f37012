//! Judges a node as the place to which a group fails over, together with the other groups of the same home.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::{JobSpec, Node, Resources, protection::promotion_limit};
use quorate_state::{
    State,
    pb::VolumeRecord,
    volume::{self, standby},
};

use super::Protected;
use crate::{
    promotion_room::lasting_spec,
    volumes::{Moment, destination, first_name},
};

/// How long after the loss of their node a group leaves the room to one that has not been promoted.
const TURN_PATIENCE: Duration = Duration::from_secs(120);

/// What speaks against a node, in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Drawback {
    None,
    /// Another node runs fewer replicas of the same service.
    Crowded,
    /// Jobs of the same placement group fail over to another node.
    Apart,
    /// The tasks would not fit.
    NoRoom,
}

impl Protected<'_, '_> {
    /// Whether an older copy needs the same room. Promoting both would give up writes for tasks that cannot start.
    pub(super) fn awaits_turn(&self, at: Moment) -> bool {
        let view = self.view;
        let home = self.group.node().and_then(|home| volume::node(view, home));
        let Ok(set) = standby::promotable(view, self.group, first_name(self.group)) else { return false };
        let lacks_room = |node: &Node| self.drawback(node, set.copies.first().copied()) == Drawback::NoRoom;
        home.is_some_and(|home| at.now.since(home.status_since.max(at.takeover)) < TURN_PATIENCE)
            && volume::node(view, set.node()).is_some_and(lacks_room)
    }

    /// `own` is the group's copy on that node, if it has one. Only older copies count against it, so that two groups never
    /// make way for each other.
    pub(super) fn drawback(&self, node: &Node, own: Option<&VolumeRecord>) -> Drawback {
        let view = self.view;
        let home = self.group.node().and_then(|home| volume::node(view, home));
        let Some(home) = home.filter(|_| promotion_limit(&self.options).is_some()) else {
            return Drawback::None;
        };
        let tasks = self.group.placed_tasks(view);
        let specs: Vec<&JobSpec> = tasks.iter().filter_map(|task| lasting_spec(view, task)).collect();
        let mut rivals: BTreeMap<_, Vec<&JobSpec>> = BTreeMap::new();
        let mut is_apart = false;
        let others = view
            .tasks_on(home.id)
            .filter(|task| view.needs_lease(task) && tasks.iter().all(|one| one.id != task.id));
        for task in others {
            let Some(spec) = lasting_spec(view, task) else { continue };
            let copy = standby::copy_for(view, task)
                .filter(|copy| own.is_none_or(|own| seniority(copy) < seniority(own)));
            let Some((copy, name)) = copy.and_then(|copy| Some((copy, copy.home()?))) else { continue };
            if name == node.name.as_str() {
                rivals.entry(seniority(copy)).or_default().push(spec);
            } else {
                is_apart |= specs.iter().any(|one| share_machine(one, spec));
            }
        }
        // A copy is promoted only if all its tasks fit.
        let promotable = rivals.into_values().filter(|theirs| fit(view, node, theirs));
        let arriving: Vec<&JobSpec> = specs.iter().copied().chain(promotable.flatten()).collect();
        let fails_trial = || {
            specs.iter().any(|spec| needs_trial(spec))
                && destination::obstacle(view, self.group, node).is_some()
        };
        if !specs.is_empty() && (!fit(view, node, &arriving) || fails_trial()) {
            Drawback::NoRoom
        } else if is_apart {
            Drawback::Apart
        } else if self.is_crowded(node) {
            Drawback::Crowded
        } else {
            Drawback::None
        }
    }
}

/// Whether other tasks can keep it off a node in ways that [`fit`] does not see.
fn needs_trial(spec: &JobSpec) -> bool {
    spec.placement.max_per_node > 0 || !spec.devices().is_empty() || spec.required_rules().next().is_some()
}

fn seniority(copy: &VolumeRecord) -> (u64, &str, &str) {
    (standby::set_number(copy), &copy.spec().namespace, &copy.spec().name)
}

fn share_machine(one: &JobSpec, other: &JobSpec) -> bool {
    one.placement_group().is_some()
        && one.placement_group() == other.placement_group()
        && one.namespace == other.namespace
        && one.job_options.stack == other.job_options.stack
}

/// A quick test of what other tasks can use up. A trial placement checks the rest before a node is chosen.
fn fit(view: &State, node: &Node, specs: &[&JobSpec]) -> bool {
    let needed = specs.iter().fold(Resources::default(), |sum, spec| sum.plus(spec.reserve()));
    let ports: BTreeSet<_> = specs.iter().flat_map(|spec| spec.host_ports()).collect();
    let limit = node.facts.max_tasks as usize;
    needed.fits(node.facts.allocatable().minus(view.usage(node.id)))
        && (limit == 0 || view.active_task_count(node.id) as usize + specs.len() <= limit)
        && (ports.is_empty() || !view.host_ports_on(node.id).any(|port| ports.contains(&port)))
}
