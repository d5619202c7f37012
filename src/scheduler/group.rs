//! Groups of equal tasks and what they need.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_base::time::Timestamp;
use quorate_model::{
    ClusterVersion, Constraint, JobId, JobSpec, JobVersion, NodeId, Resources, RuntimeKind, SlotRole,
    Strategy, Task, TaskId, TaskState,
};
use quorate_state::{
    State,
    image::{platforms::PlatformNeed, preparations::Steering},
    pb::ImageCopy,
};

use crate::{ledger::Ledger, machine, rules, volumes};

/// The worst [`Affinity::rank`], that of a node which most others cannot reach.
pub(crate) const CUT_OFF_RANK: u32 = 15;
/// The rank of a node that has failed to prepare for the task.
pub(crate) const UNPREPARED_RANK: u32 = CUT_OFF_RANK - 1;

/// Tasks of one job and version with equal affinity, which have identical requirements.
pub(crate) struct Group<'a> {
    pub(crate) job: JobId,
    pub(crate) spec: &'a JobSpec,
    pub(crate) priority: u8,
    pub(crate) affinity: Affinity<'a>,
    /// Oldest first; never empty.
    pub(crate) tasks: Vec<TaskId>,
}

impl Group<'_> {
    /// Whether the group takes over from tasks that run, and others can reach the job. Going to a node that is `cut_off` would
    /// then make things worse, whereas a repair is better there than nowhere.
    fn could_leave_reachable_node(&self, view: &State, cut_off: &BTreeSet<NodeId>) -> bool {
        if cut_off.is_empty() {
            return false;
        }
        let is_planned = |task: &Task| match task.node {
            // A trial move of a task that is placed.
            Some(_) => !view.is_lost(task),
            None => task.tracking.role == SlotRole::Surge && self.affinity.scope == Scope::Any,
        };
        let is_reachable =
            |task: &Task| view.is_ready(task) && task.node.is_some_and(|node| !cut_off.contains(&node));
        self.tasks.iter().all(|id| view.task(*id).is_some_and(|task| is_planned(task)))
            && view.tasks_of(self.job).any(|task| is_reachable(task))
    }
}

/// What a task's slot means for the choice of its node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Affinity<'a> {
    pub(crate) scope: Scope,
    pub(crate) volume_node: Option<NodeId>,
    pub(crate) failed_on: &'a [NodeId],
    /// Whether a deployment or preemption freed capacity for the task.
    pub(crate) claims: bool,
    /// The node on which preemption makes room.
    pub(crate) nominated: Option<NodeId>,
    /// Where the task's preparation points. The nominated node and the one with the data go before it.
    pub(crate) steering: Steering,
    /// Whether the task replaces one on a down node, and so should not wait for an image.
    pub(crate) fails_over: bool,
    /// The slot, if the task has cluster volumes.
    pub(crate) volume_slot: Option<quorate_model::Slot>,
    /// The slot, if it has a placed task that `distinct` must not count.
    pub(crate) replacing: Option<quorate_model::Slot>,
}

/// The nodes that a task may use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    #[default]
    Any,
    /// The node of its slot if the job is `global`, or else the node with its volume.
    Only {
        node: NodeId,
        global: bool,
        /// See [`State::returns_to_data`].
        returns: bool,
    },
    Except(NodeId),
}

impl Scope {
    /// Whether a node's status and eligibility allow the task.
    pub(crate) fn admits(self, node: &quorate_model::Node) -> bool {
        match self {
            Self::Any => node.takes_tasks(),
            Self::Only { node: only, returns: true, .. } => node.id == only && node.takes_returning_task(),
            Self::Only { node: only, global, .. } => node.id == only && node.takes_pinned_task(global),
            Self::Except(other) => node.id != other && node.takes_tasks(),
        }
    }
}

impl<'a> Affinity<'a> {
    pub(crate) fn of(view: &State, task: &'a Task) -> Self {
        let spec = view.placement_spec(task);
        let global = || spec.is_some_and(|spec| spec.kind.is_global());
        let volume_node = view.volume_node(task);
        let has_node = task.tracking.nominated().or(volume_node).is_some();
        let replaces_lost_task = || {
            let mut others = view.tasks_of_slot(task.job, task.slot);
            // A fenced task is orphaned before its successor is placed.
            let was_running =
                |other: &Task| other.holds_resources() || other.status.state == TaskState::Orphaned;
            others.any(|other| was_running(other) && view.is_lost(other))
        };
        Self {
            scope: view.pinned_node(task).map_or(Scope::Any, |node| Scope::Only {
                node,
                global: global(),
                returns: view.returns_to_data(task),
            }),
            volume_node,
            steering: if has_node { Steering::default() } else { view.steering(task) },
            fails_over: view.count::<ImageCopy>() > 0 && replaces_lost_task(),
            failed_on: task.tracking.failed_on(),
            claims: task.tracking.claim().or(task.tracking.nominated()).is_some(),
            nominated: task.tracking.nominated(),
            replacing: spec.and_then(|spec| rules::replacing(view, spec, task)),
            volume_slot: spec.and_then(|spec| volumes::slot(view, spec, task.slot)),
        }
    }

    /// The node that [`Self::rank`] puts first.
    pub(crate) fn first_choice(&self) -> Option<NodeId> {
        self.nominated.or(self.volume_node).or(self.steering.preferred)
    }

    /// Whether [`Self::rank`] tells any nodes apart.
    pub(crate) fn ranks_nodes(&self) -> bool {
        self.first_choice().is_some() || !self.failed_on.is_empty() || self.steering.avoided[0].is_some()
    }

    /// Outranks the strategy; lower is better. First the nominated node, the one with the data or the prepared one, last the
    /// node of the latest failure and those that could not prepare.
    pub(crate) fn rank(&self, node: NodeId) -> u32 {
        let failure = (2..UNPREPARED_RANK).zip(self.failed_on).find(|(_, failed)| **failed == node);
        if self.first_choice() == Some(node) {
            0
        } else if self.steering.avoided.contains(&Some(node)) {
            UNPREPARED_RANK
        } else {
            failure.map_or(1, |(rank, _)| rank)
        }
    }
}

/// The groups among `pending`, in the order in which they are served.
pub(crate) fn collect<'a>(view: &'a State, pending: &[TaskId], now: Timestamp) -> Vec<Group<'a>> {
    let mut equal: BTreeMap<(JobId, JobVersion, Affinity<'a>), BTreeSet<TaskId>> = BTreeMap::new();
    for task in pending.iter().filter_map(|id| view.task(*id)) {
        if task.is_unplaced() && task.not_before <= now && !view.awaits_predecessor(task) {
            equal.entry((task.job, task.version, Affinity::of(view, task))).or_default().insert(task.id);
        }
    }
    let mut groups: Vec<Group<'a>> = equal
        .into_iter()
        .filter_map(|((job, _, affinity), tasks)| {
            // The priority is the job's newest: raising it must not replace its tasks.
            let priority = view.job(job)?.spec()?.priority;
            let spec = view.placement_spec(view.task(*tasks.first()?)?)?;
            Some(Group { job, spec, priority, affinity, tasks: tasks.into_iter().collect() })
        })
        .collect();
    groups
        .sort_by_key(|group| (!group.affinity.claims, Reverse(group.priority), group.tasks.first().copied()));
    groups
}

/// The requirements that placements do not affect. Groups of one class share their candidate nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Class {
    pub(crate) scope: Scope,
    pub(crate) runtimes: BTreeSet<RuntimeKind>,
    pub(crate) constraints: Vec<Constraint>,
    pub(crate) platforms: BTreeSet<PlatformNeed>,
    /// The spec version that the agent must support. It is at least the floor, since managers refuse older agents.
    pub(crate) version: ClusterVersion,
    pub(crate) network: quorate_state::network::NetworkNeed,
    /// Whether the nodes of [`Ledger::cut_off`] are ruled out, and not only ranked last.
    pub(crate) avoids_cut_off: bool,
}

/// A bound on tasks of one job per node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PerNodeLimit {
    pub(crate) job: JobId,
    pub(crate) per_node: u32,
}

/// All that decides whether a node fits: groups with equal needs share their explanation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Need {
    pub(crate) class: Class,
    /// The fields that raise `class.version` above the floor, for the explanation.
    pub(crate) newest_fields: String,
    cpu_millis: u64,
    memory_bytes: u64,
    pub(crate) devices: quorate_model::device::DeviceCounts,
    pub(crate) ports: BTreeSet<(u16, bool)>,
    pub(crate) limit: Option<PerNodeLimit>,
    pub(crate) rules: Vec<rules::BoundRule>,
    pub(crate) strategy: Strategy,
    /// The positions that cluster volumes rule out, each with the reason.
    pub(crate) volume_obstacles: BTreeMap<u32, String>,
    /// The same for device files and the placement group.
    pub(crate) machine_obstacles: BTreeMap<u32, String>,
}

impl Need {
    pub(crate) fn of(view: &State, ledger: &Ledger<'_>, group: &Group<'_>) -> Self {
        let spec = group.spec;
        let reserve = spec.reserve();
        let per_node = spec.placement.max_per_node;
        let network = view.network_need(group.job, spec);
        Self {
            class: Class {
                scope: group.affinity.scope,
                runtimes: spec.containers.values().map(|c| c.runtime).collect(),
                constraints: spec.placement.effective_constraints().cloned().collect(),
                platforms: view.platform_needs(spec, matches!(group.affinity.scope, Scope::Only { .. })),
                version: spec.agent_version().max(ClusterVersion::FLOOR),
                network,
                avoids_cut_off: network.address && group.could_leave_reachable_node(view, &ledger.cut_off),
            },
            newest_fields: spec.newest_agent_fields(),
            cpu_millis: reserve.cpu_millis,
            memory_bytes: reserve.memory_bytes,
            devices: spec.devices(),
            ports: spec.host_ports().collect(),
            limit: (per_node > 0).then_some(PerNodeLimit { job: group.job, per_node }),
            rules: rules::required(view, group),
            strategy: spec.strategy(view.settings().strategy),
            volume_obstacles: volumes::obstacles(ledger, group),
            machine_obstacles: machine::obstacles(ledger, group),
        }
    }

    /// Whether a position is ruled out, whatever else runs there.
    pub(crate) fn has_obstacle(&self, at: u32) -> bool {
        self.volume_obstacles.contains_key(&at) || self.machine_obstacles.contains_key(&at)
    }

    /// Whether placing another job's task can make a node fit.
    pub(crate) fn follows_a_job(&self) -> bool {
        self.rules.iter().any(|one| one.rule.relation == quorate_model::affinity::Relation::With)
    }

    pub(crate) fn reserve(&self) -> Resources {
        Resources { cpu_millis: self.cpu_millis, memory_bytes: self.memory_bytes }
    }
}
