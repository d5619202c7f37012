//! Chooses the slots whose update begins next. A task is stopped first only for a successor whose node is ready for it.

use std::{cmp::Reverse, collections::BTreeSet};

use quorate_model::{JobVersion, NodeId};
use quorate_state::pb::{DeploymentStatus, SlotAction, SlotChange};

use super::{
    Context, node_loss,
    replica::Replica,
    stuck::{has_no_room, is_stuck},
    turns::Turns,
};
use crate::{
    preparation::Verdict,
    successors::{self, RECHECK_INTERVAL},
};

/// How often a pass tries other slots after finding successors that do not fit. Each trial costs a placement pass.
const MAX_TRIALS: usize = 32;

/// The change that would begin a slot's update.
struct Choice {
    /// The slot's position among the replicas.
    position: usize,
    change: SlotChange,
    /// The successor's node and how far it is, if the change stops a task that may be serving.
    preparation: Option<(NodeId, Verdict)>,
}

/// The slots that can proceed are chosen before those that cannot.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    /// Only successors that will get a node. They may use the turns of those that have none.
    Fitting,
    /// Also start-first successors without room. They stay pending, which shows the reason and starts their deadline.
    Any,
}

/// Sets the change of each slot whose update begins now.
pub(super) fn take(turns: &mut Turns<'_>, replicas: &mut [Replica<'_>]) {
    let context = turns.context;
    let mut choices = plan(turns, replicas, Round::Fitting);
    // A choice changes the job, so the next pass gives out the turns that are left.
    if choices.is_empty() && replicas.iter().any(|replica| starts_first(context, replica)) {
        choices = plan(turns, replicas, Round::Any);
    }
    for choice in prepared(turns, replicas, choices) {
        replicas[choice.position].change = Some(Box::new(choice.change));
    }
}

/// The choices that can go ahead now. The others keep their turns while their nodes prepare.
fn prepared(turns: &mut Turns<'_>, replicas: &[Replica<'_>], mut choices: Vec<Choice>) -> Vec<Choice> {
    let context = turns.context;
    let planned = choices.len();
    choices.retain(|choice| choice.preparation.clone().is_none_or(|(_, verdict)| turns.is_prepared(verdict)));
    if choices.len() == planned || choices.is_empty() {
        return choices;
    }
    // The trial counted on the room of the tasks that now keep running.
    let changes: Vec<SlotChange> = choices.iter().map(|choice| choice.change).collect();
    let trial = successors::trial(context.view, context.tick, context.job.id, &changes);
    choices.retain(|choice| match (trial.get(&replicas[choice.position].slot.id), &choice.preparation) {
        (Some(Err(_)), _) => choice.change.action() != SlotAction::Replace,
        (Some(Ok(node)), Some((prepared, _))) => node == prepared,
        _ => true,
    });
    choices
}

/// The choices of one round.
fn plan(turns: &mut Turns<'_>, replicas: &[Replica<'_>], round: Round) -> Vec<Choice> {
    let context = turns.context;
    let openings = openings(context, replicas, round);
    let mut queue = queue(context, replicas, round);
    let mut trials = 0;
    loop {
        trials += 1;
        // A trial spends a copy of the budget, which is kept only if all its successors fit.
        let mut trial_turns = turns.clone();
        let mut choices = choose(&mut trial_turns, replicas, &queue, openings);
        let misfits = misfits(turns, replicas, &mut choices, round);
        if misfits.is_empty() {
            *turns = trial_turns;
            return choices;
        }
        context.recheck_after(RECHECK_INTERVAL);
        // Dropping a slot also drops the room that it would have freed, so the others are tried again. The queue shrinks each
        // time, which ends the loop.
        if trials >= MAX_TRIALS {
            queue = choices.iter().map(|choice| choice.position).collect();
        }
        queue.retain(|position| !misfits.contains(&Footprint::of(&replicas[*position])));
    }
}

/// How many canaries promotion requires.
pub(super) fn canaries(context: &Context<'_>, replicas: &[Replica<'_>]) -> usize {
    if context.is_promoted() {
        return 0;
    }
    let outdated = replicas.iter().filter(|replica| !context.is_current(replica.primary)).count();
    outdated.min(context.update.canary.of(context.desired) as usize)
}

/// How many more slots may begin their update.
fn openings(context: &Context<'_>, replicas: &[Replica<'_>], round: Round) -> usize {
    if !context.is_promoted() {
        let started = replicas.iter().filter(|replica| replica.incoming(context).is_some()).count();
        return canaries(context, replicas).saturating_sub(started);
    }
    let parallelism = context.update.budget(context.desired) as usize;
    let lends_turn =
        |replica: &Replica<'_>| round == Round::Fitting && replica.incoming(context).is_some_and(has_no_room);
    let in_transition =
        replicas.iter().filter(|replica| is_in_transition(context, replica) && !lends_turn(replica)).count();
    parallelism.saturating_sub(in_transition)
}

/// Whether the slot counts against `update.parallelism`.
fn is_in_transition(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let is_replaced_now = replica.planned_action() == Some(SlotAction::Replace);
    let has_successor = replica.incoming(context).is_some();
    let has_settled = || {
        context.is_ready_for(replica.primary, context.min_healthy + context.update.delay)
            && !replica.slot.is_stopping(context.view)
    };
    let is_settling = || context.is_new(replica.primary) && !has_settled();
    let is_under_way = is_replaced_now || has_successor || is_settling();
    // A tolerated failure gives up its turn, but still counts against the budget.
    is_under_way && replica.failure(context).is_none() && !replica.is_excused(context)
}

/// A slot's place in the queue. The fields are compared in order, and the least goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct UpdateOrder {
    readiness: Readiness,
    /// The newest of the outdated versions is what a superseded deployment left.
    version: Reverse<JobVersion>,
    move_preference: MovePreference,
}

/// A slot that serves nobody goes first, because stopping it costs no budget.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Readiness {
    NotReady,
    Ready,
}

/// How a slot's update suits the moves that are due.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum MovePreference {
    /// The slot must move, and an update takes it off its node anyway.
    SavesMove,
    Neutral,
    /// The slot must move, and a canary would be in the way.
    BlocksMove,
}

impl UpdateOrder {
    fn of(context: &Context<'_>, replica: &Replica<'_>) -> Self {
        let move_preference = if !replica.must_move(context) {
            MovePreference::Neutral
        } else if context.is_promoted() {
            MovePreference::SavesMove
        } else {
            MovePreference::BlocksMove
        };
        Self {
            readiness: if replica.ready { Readiness::Ready } else { Readiness::NotReady },
            version: Reverse(replica.primary.version),
            move_preference,
        }
    }
}

/// The positions of the slots that wait for their update, in order. Among equals, the lowest slot goes first.
fn queue(context: &Context<'_>, replicas: &[Replica<'_>], round: Round) -> Vec<usize> {
    let awaits_update =
        |replica: &Replica<'_>| !context.is_current(replica.primary) && replica.incoming(context).is_none();
    let mut queue: Vec<usize> =
        (0..replicas.len()).filter(|position| awaits_update(&replicas[*position])).collect();
    queue.retain(|position| !yields_to_move(context, &replicas[*position], round));
    queue.sort_by_key(|position| UpdateOrder::of(context, &replicas[*position]));
    queue
}

/// Whether a slot's update waits for its move. It replaces a copy that is stuck, because the new version may be the remedy.
fn yields_to_move(context: &Context<'_>, replica: &Replica<'_>, round: Round) -> bool {
    let Some(copy) = replica.surge.filter(|copy| !has_no_room(copy)) else { return false };
    // A drain would in turn replace a successor that has no room or has failed, and neither would ever back off.
    let could_alternate = replica.draining && starts_first(context, replica);
    if !copy.holds_resources() && !could_alternate {
        return false;
    }
    let is_promising = round == Round::Fitting && !context.has_status(DeploymentStatus::Failed);
    let copy_is_stuck = || !copy.is_live() || (!copy.status.is_ready() && is_stuck(context, copy));
    !(is_promising && copy_is_stuck())
}

/// The changes of the first slots of `queue` that can begin, assuming that their successors fit.
fn choose(turns: &mut Turns<'_>, replicas: &[Replica<'_>], queue: &[usize], openings: usize) -> Vec<Choice> {
    let mut choices = Vec::new();
    for &position in queue {
        if choices.len() == openings {
            break;
        }
        if let Some(change) = begin(turns, &replicas[position]) {
            choices.push(Choice { position, change, preparation: None });
        }
    }
    choices
}

/// The change that begins a slot's update, unless the slot must wait.
fn begin(turns: &mut Turns<'_>, replica: &Replica<'_>) -> Option<SlotChange> {
    let context = turns.context;
    let version = context.next_version(replica.primary);
    let spec = context.job.specs.get(&version)?;
    let overlaps = !spec.single_instance() && starts_first(context, replica);

    let has_other_change = match replica.planned_action() {
        None => false,
        // A stop-first update can stand in for a repair, because that also creates a new primary task.
        Some(SlotAction::Refill | SlotAction::Displace) => overlaps,
        Some(_) => true,
    };
    // A canary that awaits promotion would occupy the surge role that the drain needs.
    let would_block_drain = replica.draining && !context.advances();
    if has_other_change || would_block_drain {
        return None;
    }
    if turns.report_if_stranded(replica, spec) {
        return None;
    }

    // Draining a down node is the operator's order to stop waiting for it.
    let may_serve_on_down_node = replica.is_lost(context) && !replica.draining;
    if may_serve_on_down_node {
        begin_on_down_node(turns, replica, version, overlaps)
    } else if overlaps {
        Some(replica.start(SlotAction::Surge, version))
    } else {
        turns.stop_first(replica, version)
    }
}

/// Whether the slot's successor starts beside its task.
fn starts_first(context: &Context<'_>, replica: &Replica<'_>) -> bool {
    let is_canary = !context.is_promoted();
    // Slots that were failing before a refresh may have used up the budget for good.
    let lacks_budget = context.refresh.is_some_and(|refresh| !refresh.broken_slots.is_empty());
    let can_move =
        || replica.ready && !replica.is_excused(context) && !context.view.is_bound_to_node(replica.primary);
    context.update.start_first || is_canary || (lacks_budget && can_move())
}

/// Updates a slot whose task may still be serving on a down node, without stopping that task for nothing.
fn begin_on_down_node(
    turns: &mut Turns<'_>,
    replica: &Replica<'_>,
    version: JobVersion,
    overlaps: bool,
) -> Option<SlotChange> {
    let context = turns.context;
    let task = replica.primary;
    let is_single_instance = context.view.fencing_delay(task).is_some();
    if context.view.is_bound_to_node(task) || is_single_instance {
        let node = context.view.node_of(task)?;
        turns.wait(format!("task {} is on node {}, which is down", task.id, node.name));
        return None;
    }
    let action = if overlaps { SlotAction::Surge } else { node_loss::action(replica) };
    Some(replica.start(action, version))
}

/// Slots that agree in this free the same room, so their successors fit or fail alike.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Footprint {
    node: Option<NodeId>,
    version: JobVersion,
}

impl Footprint {
    fn of(replica: &Replica<'_>) -> Self {
        Self { node: replica.primary.node, version: replica.primary.version }
    }
}

/// The footprints of the choices whose successor needs a node and would get none, or only one that has failed to prepare.
/// Records the first that would stop a task as the obstacle, and the preparation of the others.
fn misfits(
    turns: &mut Turns<'_>,
    replicas: &[Replica<'_>],
    choices: &mut [Choice],
    round: Round,
) -> BTreeSet<Footprint> {
    let context = turns.context;
    let stops_task = |choice: &Choice| {
        let task = replicas[choice.position].primary;
        choice.change.action() == SlotAction::Replace && task.is_live() && task.node.is_some()
    };
    let must_fit = |choice: &Choice| {
        let replica = &replicas[choice.position];
        // `surge` stops an idle task whose successor finds no room beside it.
        let can_make_room =
            context.is_promoted() && replica.is_idle(context) && replica.primary.holds_resources();
        let needs_free_room = choice.change.action() == SlotAction::Surge && !can_make_room;
        stops_task(choice) || (round == Round::Fitting && needs_free_room)
    };
    let mut misfits = BTreeSet::new();
    if !choices.iter().any(must_fit) {
        return misfits;
    }
    // The trial includes the other choices, because their successors need room too.
    let changes: Vec<SlotChange> = choices.iter().map(|choice| choice.change).collect();
    let trial = successors::trial(context.view, context.tick, context.job.id, &changes);
    for choice in choices.iter_mut().filter(|choice| must_fit(choice)) {
        let replica = &replicas[choice.position];
        let version = JobVersion(choice.change.version);
        match trial.get(&replica.slot.id) {
            Some(Err(why)) => {
                if stops_task(choice) {
                    turns.no_room(format!(
                        "task {} keeps running, because its successor fits on no node: {why}",
                        replica.primary.id
                    ));
                }
                misfits.insert(Footprint::of(replica));
            }
            Some(Ok(node)) if stops_task(choice) && turns.needs_preparation(replica, version) => {
                let verdict = turns.preparation(replica, version, *node);
                if let Verdict::Failed(why) = &verdict {
                    turns.unprepared(replica, why);
                    misfits.insert(Footprint::of(replica));
                }
                choice.preparation = Some((*node, verdict));
            }
            Some(Ok(_)) | None => {}
        }
    }
    misfits
}
