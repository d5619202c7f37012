//! Reconciles services and global jobs.
//!
//! A pass makes at most one change per slot, in these steps:
//!
//! 1. `scale` decides which slots stay, and `survey` describes each as a `Replica`.
//! 2. `repair` looks after each slot on its own, with `surge` for its surge task, `node_loss` for a down node and
//!    `runtime_loss` for a dead engine.
//! 3. `turns` spends the job's disruption budget, first on `updates` and then on `moves`. A `stuck` slot holds up neither.
//!    A task that stops first waits for the `preparation` of its successor's node. A `shutdown` of a node moves some tasks.
//! 4. `removals` paces the tasks that a global job's update takes away.
//! 5. `assess` judges the deployment, by its `progress` and the rules in `failure`.
//! 6. `new_slots` opens the missing slots, and `rebalance` gets the budget if nothing else uses it.
//!
//! A `mode_change` whose new tasks cannot run beside the old ones goes before all of them.
//!
//! Read `context` before reordering a condition: one that depends on the time also sets the job's timer.

mod assess;
mod context;
mod failure;
mod mode_change;
mod moves;
mod new_slots;
mod node_loss;
mod progress;
mod rebalance;
mod removals;
mod repair;
mod replica;
mod runtime_loss;
mod scale;
mod shutdown;
mod stuck;
mod surge;
mod survey;
mod turns;
mod updates;

use quorate_state::{
    Command, State,
    pb::{self, rollout_operation::Kind},
};

use self::{context::Context, turns::Taken};
use crate::{MAX_TASKS, Outcome, Reconciler, Tick, balance::Balancer, preparation, slot};

/// Replicas, restarts, deployments and moves.
pub(crate) struct Service;

impl Reconciler for Service {
    fn name(&self) -> &'static str {
        "service"
    }

    fn reconcile(&self, view: &State, tick: &Tick<'_>) -> Outcome {
        let mut outcome = Outcome::default();
        let mut balancer = Balancer::new(view, rebalance::PASS_EFFORT);
        for job in tick.jobs(view).filter(|job| job.status.wants_tasks()) {
            let Some(spec) = job.spec().filter(|spec| !spec.kind.is_batch()) else { continue };
            let context = Context::new(view, tick, job, spec);
            outcome.commands.extend(plan(&context, &mut balancer));
            if let Some(at) = context.wake_at() {
                outcome.wake_job(job.id, at);
            }
        }
        outcome
    }
}

/// The commands for one job, in the order in which they must be proposed.
fn plan<'a>(context: &Context<'a>, balancer: &mut Balancer<'a>) -> Vec<Command> {
    if let Some(commands) = mode_change::plan(context) {
        return commands;
    }
    let tasks = slot::tasks(context.view, context.job.id);
    // Growing the list would hold two copies of it for a moment.
    let mut slots = Vec::with_capacity(tasks.len());
    slots.extend(slot::slots(&tasks));
    let roster = scale::roster(context, &slots);
    let mut replicas = survey::survey(context, &roster.kept);

    for replica in &mut replicas {
        replica.change = repair::repair(context, replica).map(Box::new);
    }
    // The state machine may refuse to end a canary, so another slot gets one only in the next pass.
    let mut outgoing = roster.surplus.iter().chain(&roster.leaving);
    let ends_canary = !context.is_promoted() && outgoing.any(|slot| slot.heads().surge.is_some());
    let Taken { obstacle, preparations } =
        if ends_canary { Taken::default() } else { turns::take(context, &mut replicas) };
    // Closing any of them changes the job, so the next pass continues.
    let closing = roster.surplus.len().min(context.tick.track.limit());
    let mut changes = scale::close(&roster.surplus[..closing]);
    changes.extend(removals::changes(context, &replicas, &roster.leaving));
    // This has the least claim to a slot's one change.
    for replica in replicas.iter_mut().filter(|replica| replica.change.is_none()) {
        replica.change = repair::confirm_stable(context, replica).map(Box::new);
    }

    let assessment = assess::assess(context, &replicas, &roster, obstacle);
    let status_changes =
        assessment.as_ref().zip(context.deployment).is_some_and(|(new, old)| new.status != old.status);

    let mut commands = Vec::new();
    // A change of status overrules what was planned under the old one.
    if !status_changes {
        changes.extend(replicas.iter().filter_map(|replica| replica.change.as_deref().copied()));
        for chunk in changes.chunks(MAX_TASKS) {
            let step =
                pb::RolloutStep { job: context.job.id.0, seen: context.seen(), changes: chunk.to_vec() };
            commands.push(Command::from(Kind::Step(step)));
        }
        commands.extend(preparation::command(preparations));
        commands.extend(new_slots::open(context, &slots, &replicas));
    }
    if let Some(step) = rebalance::plan(context, &replicas, balancer) {
        commands.push(Command::from(Kind::RebalanceStep(step)));
    }
    // Last, because it makes the steps of this view stale.
    if let Some(assessment) = assessment {
        commands.push(Command::from(Kind::Assessment(assessment)));
    }
    commands
}
