//! Derives the node of a `placement.group` from what its jobs need and where they run.
//!
//! Nothing is stored, so a group has no node to wait for: it goes where most of its jobs can run.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use quorate_model::{Job, JobId, JobSpec, Node, NodeId, Slot, SlotRole, Task};

use crate::{State, device_paths::DeviceNeeds, image::platforms::PlatformNeed, volume};

/// One job of a group.
#[derive(Debug)]
pub struct Member<'a> {
    /// The job.
    pub job: &'a Job,
    /// Its newest spec.
    pub spec: &'a JobSpec,
    /// The nodes of its live tasks.
    pub nodes: BTreeSet<NodeId>,
    devices: DeviceNeeds<'a>,
    platforms: BTreeSet<PlatformNeed>,
    data_node: Option<NodeId>,
}

impl<'a> Member<'a> {
    fn new(state: &'a State, job: &'a Job, spec: &'a JobSpec) -> Self {
        // A task that was replaced while its node was down must not draw the group back.
        let counts = |task: &Task| task.is_live() && task.tracking.role != SlotRole::Displaced;
        let live = || state.tasks_of(job.id).filter(|task| counts(task));
        let tied_node =
            |task: &Task| state.pinned_node(task).or(task.node.filter(|_| state.is_bound_to_node(task)));
        let data_node = live().find_map(|task| tied_node(task));
        Self {
            job,
            spec,
            nodes: live().filter_map(|task| task.node).collect(),
            devices: DeviceNeeds::of(state, spec),
            platforms: state.platform_needs(spec, false),
            // A job that waits for a dependency has no task yet.
            data_node: data_node.or_else(|| volume::slot_home(state, spec, spec, Slot(0))),
        }
    }

    /// What keeps the job off a node, however much room that has.
    #[must_use]
    pub fn obstacle(&self, node: &Node) -> Option<&'static str> {
        let has_runtimes =
            self.spec.containers.values().all(|one| node.facts.runtimes.contains_key(&one.runtime));
        if self.data_node.is_some_and(|home| home != node.id) {
            Some("its data")
        } else if self.spec.placement.violated_by(node).is_some() {
            Some("its constraints")
        } else if self.devices.missing_on(node).is_some() {
            Some("its devices")
        } else if !self.platforms.iter().all(|platform| platform.admits(node)) {
            Some("its images")
        } else if !has_runtimes || !node.facts.supports(self.spec.agent_version()) {
            Some("the agent that it needs")
        } else {
            None
        }
    }
}

/// The jobs of a group that want tasks.
#[derive(Debug)]
pub struct PlacementGroup<'a> {
    state: &'a State,
    /// In the order of their names.
    pub members: Vec<Member<'a>>,
}

/// Where a group belongs.
#[derive(Debug)]
pub struct Homes<'a> {
    /// One node if the group is settled. Otherwise, all that suit it equally.
    pub nodes: Vec<&'a Node>,
    /// Whether one of its jobs runs there.
    pub is_settled: bool,
}

impl<'a> PlacementGroup<'a> {
    /// The group that `spec` names.
    #[must_use]
    pub fn of(state: &'a State, spec: &JobSpec) -> Option<Self> {
        let name = spec.placement_group()?;
        let jobs = state.stack_jobs(&spec.namespace, &spec.job_options.stack);
        let members = jobs.filter(|job| job.status.wants_tasks()).filter_map(|job| {
            let spec = job.spec().filter(|spec| spec.placement_group() == Some(name))?;
            Some(Member::new(state, job, spec))
        });
        Some(Self { state, members: members.collect() })
    }

    /// The member that is this job.
    #[must_use]
    pub fn member(&self, job: JobId) -> Option<&Member<'a>> {
        self.members.iter().find(|member| member.job.id == job)
    }

    /// Of the nodes that take tasks and suit the most members, the one that runs the most. A move towards it only adds to
    /// its lead, so members never trade places.
    #[must_use]
    pub fn homes(&self) -> Homes<'a> {
        let mut by_suited = BTreeMap::<usize, Vec<&'a Node>>::new();
        for node in self.state.nodes().filter(|node| node.takes_tasks()) {
            let suited = self.members.iter().filter(|member| member.obstacle(node).is_none()).count();
            by_suited.entry(suited).or_default().push(node);
        }
        let best = by_suited.pop_last().map(|(_, nodes)| nodes).unwrap_or_default();
        let running =
            |node: &Node| self.members.iter().filter(|member| member.nodes.contains(&node.id)).count();
        let occupied = best.iter().copied().filter(|node| running(node) > 0);
        match occupied.max_by_key(|node| (running(node), Reverse(node.id))) {
            Some(node) => Homes { nodes: vec![node], is_settled: true },
            None => Homes { nodes: best, is_settled: false },
        }
    }

    /// The node to which the job's running tasks must move, if they are elsewhere.
    #[must_use]
    pub fn destination(&self, job: JobId) -> Option<NodeId> {
        let member = self.member(job)?;
        let homes = self.homes();
        // Until a member runs there, nothing is gained. So cordoning the group's node moves no task.
        let home = homes.nodes.first().filter(|_| homes.is_settled)?;
        member.obstacle(home).is_none().then_some(home.id)
    }
}
