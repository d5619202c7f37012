//! Chains the scheduler's moves into batches for the leader, and into suggestions for users.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model::{Job, JobId, Node, NodeId, Resources, Task, TaskId};
pub use quorate_scheduler::Move;
use quorate_scheduler::next_move;
use quorate_state::{State, pb::Rebalance};

use crate::promotion_room::PromotionRoom;

/// A suggestion begins no further batch after this many moves.
const MAX_MOVES: usize = 1000;
/// How many nodes and tasks a suggestion may visit.
const SUGGESTION_EFFORT: usize = 10_000_000;

/// Plans each move as if all earlier ones were complete. Costs nothing until it is used.
pub(crate) struct Balancer<'a> {
    view: &'a State,
    planned: Option<State>,
    promotions: Option<PromotionRoom>,
    effort: usize,
}

impl<'a> Balancer<'a> {
    /// `effort` bounds the nodes and tasks that its searches visit.
    pub(crate) fn new(view: &'a State, effort: usize) -> Self {
        Self { view, planned: None, promotions: None, effort }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.effort == 0
    }

    /// The tasks of a job that may move. Those on a cordoned node stay, and so do those that have just moved.
    pub(crate) fn candidates(&self, job: &Job) -> Vec<&'a Task> {
        let view = self.view;
        let since = view.running_rebalance(job.id).map_or(u64::MAX, |rebalance| rebalance.started_revision);
        let tasks = view.tasks_of(job.id).filter(|task| task.is_live() && task.created.0 < since);
        tasks.filter(|task| view.node_of(task).is_some_and(|node| node.eligible)).map(AsRef::as_ref).collect()
    }

    /// Plans the job's next batch and removes its tasks from `tasks`. Empty only if no move is worthwhile.
    pub(crate) fn batch(
        &mut self,
        job: &Job,
        tasks: &mut Vec<&Task>,
        accept: &dyn Fn(&Node) -> bool,
    ) -> Vec<Move> {
        let view = self.view;
        let planned = self.planned.get_or_insert_with(|| without_leaving_tasks(view));
        let limit = job.spec().map_or(0, |spec| view.rebalance_batch(job, spec));
        let cost = view.nodes().count() + view.desired_count(job) as usize;
        let mut moves = Vec::new();
        while moves.len() < limit && (moves.is_empty() || self.effort > 0) {
            self.effort = self.effort.saturating_sub(cost);
            let Some(found) = next_move(planned, tasks, accept) else { break };
            for task in tasks.extract_if(.., |task| task.id == found.task) {
                *planned = planned.with_task_on(task, Some(found.to));
            }
            moves.push(found);
        }
        moves
    }

    /// Plans one move that takes a replica off the most crowded node, and none for the sake of load.
    pub(crate) fn spreading_move(
        &mut self,
        job: &Job,
        tasks: Vec<&Task>,
        accept: &dyn Fn(&Node) -> bool,
    ) -> Vec<Move> {
        let crowding = Crowding::of(self.view, job.id);
        let source = tasks.into_iter().filter_map(|task| Some((task.node?, task)));
        let Some((from, task)) = source.max_by_key(|(node, _)| crowding.on(*node)) else { return Vec::new() };
        let is_better = |node: &Node| node.takes_tasks() && crowding.is_eased(from, node.id);
        if !self.view.nodes().any(|node| is_better(node)) {
            return Vec::new();
        }
        self.batch(job, &mut vec![task], &|node| is_better(node) && accept(node))
    }

    /// Plans one move that takes a replica out of the room that a failover would need, as after the replica's own failover.
    pub(crate) fn room_making_move(
        &mut self,
        job: &Job,
        tasks: Vec<&Task>,
        accept: &dyn Fn(&Node) -> bool,
    ) -> Vec<Move> {
        let reserve = job.spec().map(|spec| spec.reserve()).unwrap_or_default();
        // Finding the failovers reads every task.
        if reserve == Resources::default() {
            return Vec::new();
        }
        let promotions = self.promotions.get_or_insert_with(|| PromotionRoom::of(self.view));
        let view = self.planned.as_ref().unwrap_or(self.view);
        let is_in_the_way = |task: &&Task| {
            view.node_of(task).is_some_and(|node| promotions.is_blocked_by(view, node, reserve))
        };
        let Some(task) = tasks.into_iter().find(is_in_the_way) else { return Vec::new() };
        self.batch(job, &mut vec![task], accept)
    }
}

/// How many replicas of a job each node runs.
pub(crate) struct Crowding(BTreeMap<NodeId, usize>);

impl Crowding {
    pub(crate) fn of(view: &State, job: JobId) -> Self {
        let mut counts = BTreeMap::new();
        for node in view.tasks_of(job).filter(|task| task.is_live()).filter_map(|task| task.node) {
            *counts.entry(node).or_default() += 1;
        }
        Self(counts)
    }

    pub(crate) fn on(&self, node: NodeId) -> usize {
        self.0.get(&node).copied().unwrap_or(0)
    }

    /// Whether moving one replica leaves the two nodes more even.
    pub(crate) fn is_eased(&self, from: NodeId, to: NodeId) -> bool {
        self.on(to) + 1 < self.on(from)
    }
}

/// The state once the moves in progress are complete, so that two jobs do not both correct the same imbalance.
fn without_leaving_tasks(view: &State) -> State {
    let moves = view.list::<Rebalance>("").flat_map(|rebalance| &rebalance.moves);
    let viable = moves.filter(|one| view.task(TaskId(one.replacement)).is_some_and(|task| task.is_live()));
    let leaving = viable.filter_map(|one| view.task(TaskId(one.task))).filter(|task| task.holds_resources());
    leaving.fold(view.clone(), |state, task| state.with_task_on(task, None))
}

/// What a rebalance would do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Suggestion {
    /// The moves, in order.
    pub moves: Vec<Move>,
    /// The jobs that cannot be rebalanced now, each with the reason.
    pub skipped: Vec<(JobId, &'static str)>,
    /// The jobs that may have further moves, because the search reached its limit.
    pub unfinished: Vec<JobId>,
}

impl Suggestion {
    /// The jobs for which a rebalance is worth starting.
    #[must_use]
    pub fn jobs(&self, view: &State) -> Vec<JobId> {
        let moving = self.moves.iter().filter_map(|one| Some(view.task(one.task)?.job));
        let mut seen = BTreeSet::new();
        moving.chain(self.unfinished.iter().copied()).filter(|job| seen.insert(*job)).collect()
    }
}

/// Suggests moves for `jobs`, which take turns by batch as they do in a rebalance.
#[must_use]
pub fn suggest_moves(view: &State, jobs: &[JobId]) -> Suggestion {
    let mut balancer = Balancer::new(view, SUGGESTION_EFFORT);
    let mut suggestion = Suggestion::default();
    let mut queue = VecDeque::new();
    for job in jobs.iter().filter_map(|id| view.job(*id)) {
        let running = view.running_rebalance(job.id).map(|_| "it is being rebalanced");
        match running.or_else(|| view.rebalance_obstacle(job)) {
            Some(why) => suggestion.skipped.push((job.id, why)),
            None => queue.push_back((job, balancer.candidates(job))),
        }
    }
    while !balancer.is_exhausted()
        && suggestion.moves.len() < MAX_MOVES
        && let Some((job, mut tasks)) = queue.pop_front()
    {
        let moves = balancer.batch(job, &mut tasks, &|_| true);
        if !moves.is_empty() {
            suggestion.moves.extend(moves);
            queue.push_back((job, tasks));
        }
    }
    Suggestion { unfinished: queue.iter().map(|(job, _)| job.id).collect(), ..suggestion }
}
