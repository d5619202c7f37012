//! Simulates the loss of nodes: they go down in a copy of the state, and the leader repairs what it can.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobId, Node, NodeId, NodeStatus, Slot, SlotRole, Task, TaskState};
use quorate_state::{
    Command, Rejection, State,
    pb::{StandbyReport, volume_operation::Action},
    volume::{
        self,
        groups::{self, Group},
        standby::{sets, shutdown},
    },
};

use crate::{
    timeline::{Agents, Budget, Timeline, Unfinished},
    volumes::{
        Moment, ideal_disks,
        orders::{self, Order, Work},
        protected,
        standby::{confirmations::LastConfirmed, lag::worst_age},
    },
};

/// How long a simulation goes on after the waits that jobs ask for. It outlasts the wait for a machine that was shut down.
const EXTRA_TIME: Duration = Duration::from_secs(200);

/// A slot that an outage affects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Displaced {
    /// Its task before the outage.
    pub task: Arc<Task>,
    /// The node of the replacement, or why there is none.
    pub outcome: Result<NodeId, String>,
}

/// The result of [`plan_outage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// The slots that lose their task, to the outage or to a preemption that follows. Global jobs only shrink, and are left out.
    pub displaced: Vec<Displaced>,
    /// Whether the state converged within the limit of work.
    pub settled: bool,
}

/// Finds where the tasks of `nodes` would run once every wait for those nodes has passed.
///
/// # Errors
/// If a node does not exist.
pub fn plan_outage(view: &State, nodes: &BTreeSet<NodeId>, now: Timestamp) -> Result<Outage, Rejection> {
    if let Some(unknown) = nodes.iter().find(|node| view.node(**node).is_none()) {
        return Err(Rejection::Gone { what: "node", id: u64::from(unknown.0) });
    }
    let budget = Budget::default();
    let detection = crate::stretched_lease(view);
    let mut playout = Playout::begin(view, &protected(view), nodes, now, detection, &budget);
    let settled = playout.repair(&|_, _| Some(TaskState::Running)).is_ok();
    let after = playout.state();
    let is_replica = |task: &&Arc<Task>| {
        task.tracking.role == SlotRole::Primary
            && view.spec_of(task).is_some_and(|spec| !spec.kind.is_global())
    };
    let tasks = playout.stopped().into_iter().filter(is_replica);
    let mut displaced: Vec<_> = tasks
        .map(|task| Displaced { task: task.clone(), outcome: outcome(after, task.job, task.slot) })
        .collect();
    displaced.sort_by_key(|one| (one.task.job, one.task.slot));
    Ok(Outage { displaced, settled })
}

fn outcome(after: &State, job: JobId, slot: Slot) -> Result<NodeId, String> {
    match fate(after, job, slot) {
        Fate::Placed(_, node) => Ok(node.id),
        Fate::Bound(home) => Err(format!("its volume is on {}", home.name)),
        Fate::Pending(task) => Err(crate::pending_reason(after, task)),
        Fate::Abandoned => Err("the job's policies do not run it again".to_owned()),
    }
}

/// What has become of a slot.
pub(crate) enum Fate<'a> {
    /// It has a task on a node that is up.
    Placed(&'a Task, &'a Node),
    /// It waits for this node, which is down.
    Bound(&'a Node),
    /// Its task has no node.
    Pending(&'a Task),
    /// It gets no new task.
    Abandoned,
}

pub(crate) fn fate(view: &State, job: JobId, slot: Slot) -> Fate<'_> {
    let live = view.tasks_of_slot(job, slot).filter(|task| task.is_live());
    let Some(task) = live.max_by_key(|task| (view.is_ready(task), !view.is_lost(task), task.node.is_some()))
    else {
        return Fate::Abandoned;
    };
    match view.node_of(task) {
        Some(node) if node.status == NodeStatus::Ready => Fate::Placed(task, node),
        Some(node) if view.is_bound_to_node(task) => Fate::Bound(node),
        Some(_) => Fate::Abandoned,
        None => match view.pinned_node(task).and_then(|node| view.node(node)) {
            Some(home) if home.status == NodeStatus::Down => Fate::Bound(home),
            _ => Fate::Pending(task),
        },
    }
}

/// One outage, from the moment at which its nodes are marked down.
pub(crate) struct Playout<'a> {
    before: &'a State,
    timeline: Timeline<'a>,
    /// The live tasks of the lost nodes.
    lost: Vec<&'a Arc<Task>>,
    /// The tasks that have no node yet, and whose data is on a lost node. They wait for a promotion too.
    unplaced: Vec<&'a Task>,
    /// By namespace, the jobs with data on those nodes that has a standby copy.
    with_standby: BTreeMap<&'a str, BTreeSet<JobId>>,
}

impl<'a> Playout<'a> {
    /// The nodes die at `now`, and are marked down after `detection`. `groups` includes all that are protected.
    pub(crate) fn begin(
        before: &'a State,
        groups: &[(&'a str, Group<'a>)],
        nodes: &BTreeSet<NodeId>,
        now: Timestamp,
        detection: Duration,
        budget: &'a Budget,
    ) -> Self {
        let mut timeline = Timeline::new(before, now, BTreeSet::new(), budget);
        let now = timeline.now();
        let mut with_standby: BTreeMap<&str, BTreeSet<JobId>> = BTreeMap::new();
        let mut unplaced = Vec::new();
        let names: BTreeSet<&str> =
            nodes.iter().filter_map(|id| Some(before.node(*id)?.name.as_str())).collect();
        for (namespace, group) in
            groups.iter().filter(|(_, group)| group.node().is_some_and(|home| names.contains(home)))
        {
            unplaced
                .extend(group.tasks(before).into_iter().filter(|task| task.is_live() && task.node.is_none()));
            for set in sets(before, group).iter().filter(|set| set.copied_ms().is_some()) {
                with_standby.entry(*namespace).or_default().extend(group.jobs.iter().map(|job| job.id));
                if set.is_synchronous() || shutdown::is_final(before, group, set) {
                    continue;
                }
                // The nodes die just before an update ends, so that the outcome does not change from second to second.
                let copied = now.saturating_sub(worst_age(before, namespace, group, set, now));
                timeline.propose(Action::StandbyReport(StandbyReport {
                    namespace: (*namespace).to_owned(),
                    copies: set.names(),
                    copied_ms: Some(copied.as_millis().max(1)),
                    ..StandbyReport::default()
                }));
            }
        }
        timeline.advance(now.saturating_add(detection));
        for &node in nodes {
            timeline.propose(Command::SetNodeStatus {
                node,
                status: NodeStatus::Down,
                reason: String::new(),
            });
        }
        // The disks on the other nodes have noticed by then.
        for report in ideal_disks::after_loss(&timeline.state().clone(), &names) {
            timeline.propose(report);
        }
        let lost =
            nodes.iter().flat_map(|node| before.tasks_on(*node)).filter(|task| task.is_live()).collect();
        Self { before, timeline, lost, unplaced, with_standby }
    }

    pub(crate) fn state(&self) -> &State {
        self.timeline.state()
    }

    pub(crate) fn moment(&self) -> Moment {
        self.timeline.moment()
    }

    /// Runs the leader until every lost replica is replaced, or no wait is left that could change that.
    pub(crate) fn repair(&mut self, agents: Agents<'_>) -> Result<(), Unfinished> {
        // The planner of standby copies sets no timers, so it is asked whenever a wait of a lost task ends.
        let looks = self.ends_of_waits();
        let end = looks.last().copied().unwrap_or(self.timeline.now()).saturating_add(EXTRA_TIME);
        loop {
            self.timeline.come_to_rest(agents)?;
            // The leader looks at standby copies only once a second, so replacements that are due get their room first.
            if self.promote() {
                continue;
            }
            if self.is_repaired() || self.timeline.now() >= end {
                return Ok(());
            }
            let look = looks.iter().copied().find(|at| *at > self.timeline.now()).unwrap_or(end);
            self.timeline.advance(self.timeline.next_timer().map_or(look, |at| at.min(look)));
        }
    }

    /// The tasks that were lost or preempted, as they were before.
    pub(crate) fn stopped(&self) -> Vec<&'a Arc<Task>> {
        let before = self.before;
        let after = self.state();
        let is_victim = |task: &&Arc<Task>| {
            let is_preempted = after.task(task.id).is_some_and(|now| now.tracking.preempted_by().is_some());
            is_preempted && task.is_live() && task.node.is_some() && !after.is_lost(task)
        };
        let victims = after.tasks_changed_since(before).filter_map(|id| before.task(id)).filter(is_victim);
        self.lost.iter().copied().chain(victims).collect()
    }

    fn ends_of_waits(&self) -> BTreeSet<Timestamp> {
        let mut waits = BTreeSet::new();
        for task in self.lost.iter().map(|task| task.as_ref()).chain(self.unplaced.iter().copied()) {
            let specs = [self.before.spec_of(task), self.before.job(task.job).and_then(|job| job.spec())];
            waits.extend(specs.into_iter().flatten().map(|spec| spec.replace_after()));
            waits.extend(self.before.fencing_delay(task));
        }
        waits.into_iter().map(|wait| self.timeline.now().saturating_add(wait)).collect()
    }

    fn is_repaired(&self) -> bool {
        let view = self.state();
        let stopped = self.stopped().into_iter().map(Arc::as_ref);
        stopped.chain(self.unplaced.iter().copied()).all(|task| {
            view.spec_of(task).is_some_and(|spec| spec.kind.is_global())
                || matches!(fate(view, task.job, task.slot), Fate::Placed(..))
        })
    }

    /// Promotes the standby copies that are due. Like the leader, it judges all by the same view.
    fn promote(&mut self) -> bool {
        let view = self.state().clone();
        let mut has_promoted = false;
        for (namespace, jobs) in &self.with_standby {
            let jobs: Vec<&Job> = jobs.iter().filter_map(|id| view.job(*id)).map(AsRef::as_ref).collect();
            for group in groups::of_jobs(&view, namespace, &jobs) {
                if group.node().is_some_and(|home| !volume::is_ready(&view, home))
                    && let Some(Order { work: Work::Propose(proposal), .. }) =
                        orders::of_group(&view, namespace, &group, self.moment(), &|_, _| {
                            LastConfirmed::Never
                        })
                    && let [promotion @ Action::Promote(_)] = &proposal.actions[..]
                {
                    has_promoted |= self.timeline.propose(promotion.clone());
                }
            }
        }
        has_promoted
    }
}
