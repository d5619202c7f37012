//! The controller loops: wait for a change, run the reconcilers on a view, and propose their commands.
//!
//! There is one loop for each [`Track`], so that nodes and ordinary jobs never wait for a pass over a very large job.
//!
//! A loop is level-triggered and runs one pass at a time. Passes repeat until one produces no commands; then it sleeps
//! until the state changes, a timer is due or a suspected node returns.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use quorate_base::tasks::{TaskGroup, TaskKind, compute};
use quorate_model::{NodeId, NodeStatus, Revision, Term};
use quorate_orchestrator::{Passes, Track};
use quorate_state::{Command, Receipt, State};
use quorate_telemetry::metrics;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use crate::{
    agents::liveness::{Liveness, Silence, node_names},
    core::{
        Core,
        proposer::{BacklogGauge, Committed, Lane, WriteError},
    },
    leader::{actor, clock::Tenure},
};

/// Minimum debounce delay between passes.
const QUIET: Duration = Duration::from_millis(2);
/// Maximum debounce delay, which bounds how long an expensive pass holds up a rollout step.
const MAX_QUIET: Duration = Duration::from_millis(40);
/// The same two for the bulk track. It sees every change, and is mostly idle; when it is not, a pass can take a second.
const BULK_QUIET: Duration = Duration::from_millis(25);
const MAX_BULK_QUIET: Duration = Duration::from_secs(1);
/// Maximum interval between passes.
const PERIOD: Duration = Duration::from_secs(5);
/// Pause after a refused or failed proposal, so that a wrong plan cannot spin.
const AFTER_FAILURE: Duration = Duration::from_millis(20);

/// Starts both loops in the term's group.
pub(super) fn start(core: &Core, term: Term, liveness: Arc<Liveness>, group: &TaskGroup) {
    let (suspected, published) = watch::channel(None);
    let leases = Leases { previous: core.node.view(), holding: false, suspected };
    let driver = |track, nodes, backlog| Driver {
        core: core.clone(),
        term,
        liveness: liveness.clone(),
        passes: Passes::new(track),
        tenure: Tenure::default(),
        nodes,
        backlog,
    };
    let prompt = driver(Track::Prompt, Nodes::Judged(Box::new(leases)), Some(core.proposer.backlog_gauge()));
    let bulk = driver(Track::Bulk, Nodes::Followed(published), None);
    group.spawn(TaskKind::critical("controller"), prompt.run());
    group.spawn(TaskKind::critical("bulk-controller"), bulk.run());
}

struct Driver {
    core: Core,
    term: Term,
    liveness: Arc<Liveness>,
    passes: Passes,
    tenure: Tenure,
    nodes: Nodes,
    /// Slows down submissions while jobs wait for a pass. Very large jobs are expected to wait, so they have none.
    backlog: Option<BacklogGauge>,
}

/// How a loop learns which nodes are silent.
enum Nodes {
    /// The prompt track checks their leases.
    Judged(Box<Leases>),
    /// The bulk track receives the suspected ones, from the first check on.
    Followed(watch::Receiver<Option<Vec<NodeId>>>),
}

struct Leases {
    /// The view of the last check.
    previous: State,
    /// Whether the last check found a mass silence.
    holding: bool,
    suspected: watch::Sender<Option<Vec<NodeId>>>,
}

impl Leases {
    fn check(&mut self, view: &State, liveness: &Liveness) -> Silence {
        // A pass can see a registration before its session has renewed the lease.
        for node in newly_ready(&self.previous, view) {
            liveness.heard(node);
            liveness.settle(node);
        }
        self.previous = view.clone();
        let silence = liveness.silence(view);
        self.report(view, &silence);
        // The bulk track is not ordered behind the verdicts, so it must distrust those nodes until they are down.
        let suspected = Some([&silence.suspected[..], &silence.overdue[..]].concat());
        self.suspected.send_if_modified(|known| std::mem::replace(known, suspected) != *known);
        silence
    }

    /// Exports the number of suspected nodes, and logs when a mass silence begins and ends.
    fn report(&mut self, view: &State, silence: &Silence) {
        metrics::nodes_suspected(silence.suspected.len());
        match silence.hold {
            Some(hold) if !self.holding => warn!(nodes = node_names(view, &silence.suspected), "{hold}"),
            None if self.holding => info!("no longer waiting for silent nodes"),
            Some(_) | None => {}
        }
        self.holding = silence.hold.is_some();
    }
}

/// What a pass found.
struct Pass {
    commands: Vec<Command>,
    wake_in: Duration,
    seen: Revision,
    took: Duration,
}

impl Driver {
    fn is_bulk(&self) -> bool {
        matches!(self.nodes, Nodes::Followed(_))
    }

    async fn run(mut self) -> Result<(), WriteError> {
        let mut applied = self.core.node.applied();
        if let Nodes::Followed(suspected) = &mut self.nodes
            && suspected.wait_for(Option::is_some).await.is_err()
        {
            return Ok(());
        }
        loop {
            let pass = self.plan().await?;
            if pass.commands.is_empty() {
                let quiet = self.quiet_after(pass.took);
                let change = async {
                    tokio::time::sleep(quiet).await;
                    tokio::select! {
                        changed = applied.wait_for(|now| *now > pass.seen) => changed.is_ok(),
                        changed = self.suspects_changed() => changed,
                    }
                };
                if tokio::time::timeout(pass.wake_in, change).await == Ok(false) {
                    return Ok(());
                }
                continue;
            }
            if !self.propose(pass.commands).await? {
                tokio::time::sleep(AFTER_FAILURE).await;
            }
        }
    }

    /// Limits short passes that produce no commands to a tenth of a core.
    fn quiet_after(&self, took: Duration) -> Duration {
        let pause = took * 9;
        if self.is_bulk() { pause.clamp(BULK_QUIET, MAX_BULK_QUIET) } else { pause.clamp(QUIET, MAX_QUIET) }
    }

    /// Waits for news of the suspected nodes. `false` if the other loop has ended.
    async fn suspects_changed(&mut self) -> bool {
        match &mut self.nodes {
            Nodes::Judged(_) => {
                self.liveness.returned().await;
                true
            }
            Nodes::Followed(suspected) => suspected.changed().await.is_ok(),
        }
    }

    /// The view for a pass, and the silent nodes.
    fn observe(&mut self) -> (State, Silence) {
        match &mut self.nodes {
            Nodes::Judged(leases) => {
                let view = self.core.node.view();
                let silence = leases.check(&view, &self.liveness);
                (view, silence)
            }
            Nodes::Followed(published) => {
                // Before the view, which then shows every node that has left this list by going down.
                let suspected = published.borrow_and_update().clone().unwrap_or_default();
                (self.core.node.view(), Silence { suspected, ..Silence::default() })
            }
        }
    }

    /// Plans off the async workers: a pass over a large state takes milliseconds.
    async fn plan(&mut self) -> Result<Pass, WriteError> {
        let started = self.core.clock.monotonic();
        let (view, silence) = self.observe();
        let next_silence = silence.next;
        let leases = self.core.clock.monotonic().since(started);
        let now = view.planning_time(self.core.clock.now());
        if self.tenure.observe(now, self.core.clock.monotonic()) {
            self.passes = Passes::new(if self.is_bulk() { Track::Bulk } else { Track::Prompt });
        }
        let mut passes = std::mem::take(&mut self.passes);
        passes.suspect(&silence.suspected);
        let clock = self.core.clock.clone();
        let is_bulk = self.is_bulk();
        let planned = compute(move || {
            let started = clock.monotonic();
            let outcome = passes.pass(&view, now, &silence.overdue);
            let took = clock.monotonic().since(started);
            let is_idle_bulk_pass = is_bulk && outcome.commands.is_empty();
            if !is_idle_bulk_pass {
                metrics::scheduler_pass_duration(took);
            }
            if passes.covered_backlog() {
                metrics::scheduler_queue_depth(view.unplaced().filter(|task| task.not_before <= now).count());
            }
            (passes, outcome, view.applied().index, took + leases)
        });
        let (passes, outcome, seen, took) = planned.await.map_err(|_| WriteError::Stopped)?;
        self.passes = passes;
        if let Some(backlog) = &self.backlog {
            let left_over = self.passes.waiting_since().and_then(|at| started.checked_sub(now.since(at)));
            let being_written = (!outcome.commands.is_empty()).then_some(started);
            backlog.set(left_over.or(being_written));
        }
        let own = outcome.wake_at.map(|at| at.since(now).saturating_sub(took));
        let wake_in = [own, next_silence].into_iter().flatten().fold(PERIOD, Duration::min);
        Ok(Pass { commands: outcome.commands, wake_in: wake_in.max(Duration::from_millis(1)), seen, took })
    }

    /// Drops the commands that would mark down a node that is no longer overdue. Planning takes time, and the leader may
    /// have been paused meanwhile.
    async fn confirm_verdicts(&self, commands: &mut Vec<Command>) {
        let planned: BTreeSet<NodeId> = commands.iter().filter_map(marked_down).collect();
        if planned.is_empty() {
            return;
        }
        // A verdict proposed without a quorum would wait in the log, and commit after the node has returned.
        let has_quorum = self.core.node.still_leads(self.term).await;
        let view = self.core.node.view();
        let confirmed = if has_quorum { self.liveness.confirm(&view, &planned) } else { BTreeSet::new() };
        commands.retain(|command| marked_down(command).is_none_or(|node| confirmed.contains(&node)));
        if !confirmed.is_empty() {
            let nodes = node_names(&view, &confirmed);
            warn!(count = confirmed.len(), nodes, "marking nodes down: their leases expired");
        }
    }

    async fn write(&self, command: Command) -> Result<Committed, WriteError> {
        let verdict = marked_down(&command);
        let lane = if self.is_bulk() { Lane::Bulk } else { Lane::Urgent };
        let committed =
            self.core.proposer.submit_in(lane, actor(&self.core.name), self.term, command).await?;
        if let Some(node) = verdict {
            self.liveness.settle(node);
        }
        Ok(committed)
    }

    /// Proposes all commands of a pass. `false` = something was refused.
    async fn propose(&mut self, mut commands: Vec<Command>) -> Result<bool, WriteError> {
        let planned = commands.len();
        self.confirm_verdicts(&mut commands).await;
        let kinds = count_kinds(&commands);
        debug!(?kinds, "proposing a plan");
        let decisions: Vec<_> = commands.iter().map(decision).collect();
        let mut whole = commands.len() == planned;
        let mut clean = whole;
        let writes = commands.into_iter().map(|command| self.write(command));
        for (result, decision) in join_all(writes).await.into_iter().zip(decisions) {
            if let (Some(decision), Ok(Committed { receipt: Receipt::Changed { changed, refused }, .. })) =
                (decision, &result)
            {
                metrics::scheduler_decisions(decision, u64::from(*changed));
                metrics::scheduler_decisions("refused", refused.len() as u64);
            }
            whole &= result.as_ref().is_ok_and(|committed| committed.receipt.is_whole());
            match result {
                // Every item was rejected. Replanning immediately would spin.
                Ok(Committed { receipt: Receipt::Changed { changed: 0, refused }, .. })
                    if !refused.is_empty() =>
                {
                    debug!(count = refused.len(), "a part of a plan changed nothing; planning again");
                    clean = false;
                }
                Ok(_) => {}
                Err(WriteError::Rejected(rejection)) => {
                    debug!(%rejection, "part of a plan was refused; planning again");
                    clean = false;
                }
                // These are transient. If the quorum stays lost, the term ends and stops this task.
                Err(
                    error @ (WriteError::Unknown
                    | WriteError::Overloaded
                    | WriteError::NotLeader
                    | WriteError::TooLarge { .. }
                    | WriteError::TooLargeForLinks { .. }),
                ) => {
                    warn!(%error, "part of a plan was not written; planning again");
                    clean = false;
                }
                Err(error @ WriteError::Stopped) => return Err(error),
            }
        }
        if !whole {
            self.passes.retry();
        }
        Ok(clean)
    }
}

/// The nodes that joined or returned between two views.
fn newly_ready<'a>(before: &'a State, after: &'a State) -> impl Iterator<Item = NodeId> + 'a {
    let changed = after
        .nodes_changed_since(before)
        .filter_map(|id| after.node(id))
        .filter(|node| node.status == NodeStatus::Ready);
    changed
        .filter(|node| {
            before
                .node(node.id)
                .is_none_or(|old| old.status_since != node.status_since || old.status != node.status)
        })
        .map(|node| node.id)
}

/// The decision metric's label for a scheduler command.
fn decision(command: &Command) -> Option<&'static str> {
    match command {
        Command::AssignTasks { .. } => Some("placed"),
        Command::ExplainTasks { .. } => Some("unplaceable"),
        _ => None,
    }
}

/// The node that a command marks down.
fn marked_down(command: &Command) -> Option<NodeId> {
    match command {
        Command::SetNodeStatus { node, status: NodeStatus::Down, .. } => Some(*node),
        _ => None,
    }
}

/// The number of commands of each kind, for a log line.
fn count_kinds(commands: &[Command]) -> BTreeMap<u16, usize> {
    let mut kinds = BTreeMap::new();
    for command in commands {
        *kinds.entry(command.kind().number()).or_insert(0) += 1;
    }
    kinds
}

#[cfg(test)]
mod tests {
    use quorate_model::Resources;
    use quorate_state::lab::Lab;

    use super::*;

    #[test]
    fn only_joining_and_returning_nodes_get_a_fresh_lease() {
        let mut lab = Lab::new();
        let nodes = [0, 1].map(|number| lab.node(number, Resources::default()).unwrap());
        lab.done(Command::SetNodeStatus { node: nodes[1], status: NodeStatus::Down, reason: String::new() })
            .unwrap();
        let before = lab.state.clone();
        let nodes =
            [0, 1, 2].map(|number| lab.node(number, Resources { cpu_millis: 1, memory_bytes: 1 }).unwrap());
        assert_eq!(newly_ready(&before, &lab.state).collect::<Vec<_>>(), nodes[1..]);
    }
}
