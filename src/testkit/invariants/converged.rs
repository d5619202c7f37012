//! Every job converges: each slot has a running task of the current version, or a reason why not.

use std::collections::BTreeSet;

use quorate_model::{Job, JobKind, JobStatus, JobVersion, Slot, Task, TaskState};
use quorate_state::{State, pb::DeploymentStatus, rollout::SlotHeads};

use super::{Invariant, Scene, Verdict, ensure};

pub(super) const INVARIANT: Invariant = Invariant {
    at_rest: Some(check),
    ..Invariant::new("jobs converge", "after the heal replicas are as desired")
};

fn check(scene: &Scene<'_>) -> Verdict {
    for job in scene.state.jobs() {
        let Some(spec) = job.spec() else { return Err(format!("{} has no specification", job.key())) };
        match (job.status, spec.kind) {
            _ if spec.is_template() || !scene.state.unmet_dependencies(job).is_empty() => {}
            (JobStatus::Active, JobKind::Global) => {
                service(scene.state, job, scene.state.desired_count(job))?
            }
            (JobStatus::Active | JobStatus::Complete, JobKind::GlobalBatch) => {
                global_batch(scene.state, job)?
            }
            (JobStatus::Active, JobKind::Service { replicas }) => service(scene.state, job, replicas)?,
            (JobStatus::Active, JobKind::Batch { .. }) => batch(scene.state, job)?,
            (_, _) => {}
        }
    }
    Ok(())
}

fn service(state: &State, job: &Job, replicas: u32) -> Verdict {
    let slots: BTreeSet<Slot> =
        state.tasks_of(job.id).filter(|t| t.desired < TaskState::Remove).map(|t| t.slot).collect();
    let open = state.deployment(job).filter(|deployment| deployment.is_open());
    // A deployment that was paused or has failed stays so even if its task has since recovered, and it says why.
    let is_held = open.is_some_and(|deployment| {
        matches!(deployment.status(), DeploymentStatus::Paused | DeploymentStatus::Failed)
            && !deployment.reason.is_empty()
    });
    // A global job's held update removes no task.
    let keeps_slots = is_held && job.spec().is_some_and(|spec| spec.kind.is_global());
    // A running one removes them last. What holds it up is checked below.
    let leaving =
        open.and_then(|deployment| deployment.progress.as_ref()).map_or(0, |progress| progress.leaving);
    let awaits_removals = slots.len() == (replicas + leaving) as usize;
    ensure(
        slots.len() == replicas as usize
            || awaits_removals
            || (keeps_slots && slots.len() > replicas as usize),
        || format!("{} wants {replicas} slots and has {slots:?}", job.key()),
    )?;
    let heads = |slot: &Slot| {
        SlotHeads::of(&state.tasks_of_slot(job.id, *slot).map(AsRef::as_ref).collect::<Vec<_>>())
    };
    let heads: Vec<SlotHeads<'_>> = slots.iter().filter_map(heads).collect();
    let pinned = |task: &Task| state.spec_of(task).is_some_and(|spec| spec.stays_on_node());
    let unsuitable = |task: &Task| {
        state
            .node_of(task)
            .zip(job.spec())
            .is_some_and(|(node, spec)| node.drain.is_some() || spec.placement.violated_by(node).is_some())
    };
    // A rollout or move halts if a task fails permanently, cannot be placed or cannot leave its node.
    let halted = heads.iter().flat_map(|heads| heads.surge.into_iter().chain([heads.primary])).any(|t| {
        let stuck = unsuitable(t) && (pinned(t) || state.fencing_delay(t).is_some());
        stuck || !t.is_live() || waits(t)
    });
    let halted = halted || is_held;
    let stated = open
        .and_then(|deployment| deployment.progress.as_ref())
        .is_some_and(|p| p.unplaceable || p.waiting.contains("cannot move"));
    let halted = halted || stated;
    ensure(open.is_none() || halted, || format!("nothing holds up {open:?}"))?;
    let stable = open.and_then(|deployment| job.specs.get(&JobVersion(deployment.from_version)));
    let suits_stable_version = |task: &Task| {
        state.node_of(task).zip(stable).is_some_and(|(node, spec)| spec.placement.violated_by(node).is_none())
    };
    for task in heads.iter().map(|heads| heads.primary) {
        ensure(!unsuitable(task) || halted, || format!("{} did not move: {task:?}", job.key()))?;
        let ended = task.status.state.is_terminal() && gives_up(job, task);
        let runs = task.is_live() && task.status.state == TaskState::Running;
        // A global job does not refill a slot that its running update is about to close. It does once the update halts,
        // unless only a version that never became stable ran there.
        let is_excluded = state.node_of(task).is_some_and(|node| !state.hosts(job, node));
        let is_refilled = is_held && suits_stable_version(task);
        let awaits_removal = leaving > 0 && !is_refilled && is_excluded && task.status.state.is_terminal();
        ensure(ended || runs || waits(task) || awaits_removal, || {
            format!("{} neither runs nor waits: {task:?}", job.key())
        })?;
        ensure(job.is_current(task.version) || halted, || {
            format!("{} was not rolled out: {task:?}", job.key())
        })?;
    }
    Ok(())
}

/// Whether the job's policy leaves a slot empty after such an end.
fn gives_up(job: &Job, task: &Task) -> bool {
    let Some(spec) = job.rules_for(task.version) else { return false };
    let covered = spec.restart.covers(task.status.state.is_failure());
    let more = spec.reschedule.allows(task.attempt.saturating_add(1));
    task.desired < TaskState::Shutdown && !(covered && more)
}

fn waits(task: &Task) -> bool {
    task.is_unplaced() && task.explanation.is_some()
}

/// Each eligible node has run a global batch, or cannot.
fn global_batch(state: &State, job: &Job) -> Verdict {
    for node in state.nodes().filter(|node| state.hosts(job, node)) {
        let task = state.tasks_of_slot(job.id, Slot(node.id.0)).next_back();
        let done =
            task.is_some_and(|t| job.is_current(t.version) && (waits(t) || t.status.state.is_terminal()));
        ensure(done, || format!("{} has not run on {}: {task:?}", job.key(), node.name))?;
    }
    Ok(())
}

/// A batch may still be active only if its tasks cannot be placed.
fn batch(state: &State, job: &Job) -> Verdict {
    let mut live = state.tasks_of(job.id).filter(|t| t.is_live()).peekable();
    ensure(live.peek().is_some(), || format!("{} is active and has nothing to run", job.key()))?;
    let stuck = live.find(|t| !waits(t));
    ensure(stuck.is_none(), || format!("{} does not finish: {stuck:?}", job.key()))
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobId, TaskId};
    use quorate_state::{Builder, Record, lab};

    use super::*;
    use crate::invariants::fixture::{Case, service as service_spec};

    /// The verdict on the tasks alone, without the deployments that no reconciler has finished.
    fn verdict(case: &Case) -> String {
        let mut builder = Builder::default();
        for record in case.lab.state.records().filter(|record| !matches!(record, Record::Resource(_))) {
            builder.push(record).unwrap();
        }
        let state = &builder.finish().unwrap();
        let Case { agents, journal, leader, now_ms, .. } = case;
        check(&Scene { state, agents, journal, leader: *leader, now_ms: *now_ms }).err().unwrap_or_default()
    }

    #[test]
    fn trips_on_a_deployment_that_nothing_holds_up() {
        assert!(Case::running().scene(INVARIANT.at_rest).unwrap_err().contains("nothing holds up"));
    }

    #[test]
    fn trips_on_missing_surplus_stale_and_stuck_tasks() {
        let mut case = Case::running();
        assert_eq!(verdict(&case), "");
        case.lab.job(service_spec(2)).unwrap();
        assert!(verdict(&case).contains("wants 2 slots"));
        case.lab.job(service_spec(0)).unwrap();
        assert!(verdict(&case).contains("wants 0 slots"));
        case.lab.job(lab::with_image(service_spec(1), "app:2")).unwrap();
        assert!(verdict(&case).contains("was not rolled out"));
        let mut ended = Case::running();
        ended.lab.report(TaskId(0), TaskState::Failed).unwrap();
        assert!(verdict(&ended).contains("neither runs nor waits"));
        let mut waiting = Case::new();
        waiting.lab.job(service_spec(1)).unwrap();
        waiting.create(JobId(0), 0, 1);
        assert!(verdict(&waiting).contains("neither runs nor waits"));
    }

    #[test]
    fn trips_on_a_batch_that_does_not_end() {
        let mut case = Case::new();
        let kind = JobKind::Batch { completions: 1, parallelism: 1 };
        case.lab.job(lab::spec("import", kind).unwrap()).unwrap();
        assert!(verdict(&case).contains("nothing to run"));
        case.create(JobId(0), 0, 1);
        case.start(TaskId(0), quorate_model::NodeId(0));
        assert!(verdict(&case).contains("does not finish"));
    }
}
