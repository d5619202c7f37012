//! Reconciles services and global jobs.
//!
//! A pass makes at most one change per slot. `scale` decides which slots exist, `repair` looks after each on its own, with
//! `node_loss` for those on down nodes, and `turns` spends the job's disruption budget on updates and moves. `removals` paces
//! the tasks that a global job's update takes away. `assess` and `failure` judge the deployment. `rebalance` gets the budget
//! when nothing else uses it.

mod assess;
mod context;
mod failure;
mod moves;
mod node_loss;
mod rebalance;
mod removals;
mod repair;
mod replica;
mod scale;
mod turns;
mod updates;
mod v1;

use quorate_state::{
    Command, State,
    pb::{self, rollout_operation::Kind},
};

use self::context::Context;
use crate::{MAX_TASKS, Outcome, Reconciler, Tick, balance::Balancer, slot};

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
            if view.has_deployments() {
                let cx = Context::new(view, tick, job, spec);
                outcome.commands.extend(plan(&cx, &mut balancer));
                cx.wake_at().into_iter().for_each(|at| outcome.wake_job(job.id, at));
            } else {
                v1::reconcile(view, job, spec, tick.moment(view), &mut outcome);
            }
        }
        outcome
    }
}

fn plan<'a>(cx: &Context<'a>, balancer: &mut Balancer<'a>) -> Vec<Command> {
    let tasks = slot::tasks(cx.view, cx.job.id);
    // Growing the list would hold two copies of it for a moment.
    let mut slots = Vec::with_capacity(tasks.len());
    slots.extend(slot::slots(&tasks));
    let roster = scale::roster(cx, &slots);
    let mut replicas = replica::survey(cx, &roster.kept);
    for replica in &mut replicas {
        replica.change = repair::repair(cx, replica).map(Box::new);
    }
    let obstacle = turns::take(cx, &mut replicas);
    // Closing any of them changes the job, so the next pass continues.
    let closing = roster.surplus.len().min(cx.tick.track.limit());
    let mut changes = scale::close(&roster.surplus[..closing]);
    changes.extend(scale::close(removals::due(cx, &replicas, &roster.leaving)));
    // This has the least claim to a slot's one change.
    for replica in replicas.iter_mut().filter(|replica| replica.change.is_none()) {
        replica.change = repair::confirm_stable(cx, replica).map(Box::new);
    }
    let assessment = assess::assess(cx, &replicas, &roster, obstacle);
    let mut commands = Vec::new();
    // A change of status overrules what was planned under the old one.
    if assessment.as_ref().zip(cx.deployment).is_none_or(|(new, old)| new.status == old.status) {
        changes.extend(replicas.iter().filter_map(|replica| replica.change.as_deref().copied()));
        let job = cx.job.id.0;
        let seen = cx.view.applied().index.0;
        let steps =
            changes.chunks(MAX_TASKS).map(|some| pb::RolloutStep { job, seen, changes: some.to_vec() });
        commands.extend(steps.map(|step| Command::from(Kind::Step(step))));
        commands.extend(scale::open(cx, &slots, &replicas));
    }
    commands.extend(
        rebalance::plan(cx, &replicas, balancer).map(|step| Command::from(Kind::RebalanceStep(step))),
    );
    // Last, because it makes the steps of this view stale.
    commands.extend(assessment.map(|assessment| Command::from(Kind::Assessment(assessment))));
    commands
}
