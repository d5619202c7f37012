//! Whatever can make progress does, or ends with a reason.
//!
//! Once a second, the combined and drain workloads list the [`waits`] that a user would not accept for long. Each must end within
//! its limit, counted while one leader runs undisturbed.

use std::sync::Arc;

use quorate_model::{Job, JobKind, JobSpec, JobStatus, Name, NodeStatus, SlotRole, Task, TaskState};
use quorate_state::{State, pb::DeploymentStatus};

use super::{Invariant, Scene, Verdict, ensure, held_up, room};
use crate::world::{Container, Reach, release_of};

pub(super) const INVARIANT: Invariant = Invariant {
    always: Some(|scene| check_waits(scene, WaitKind::Progress)),
    ..Invariant::new(
        "work proceeds or ends with a reason",
        "every wait has a deadline, and nothing waits without need",
    )
};

/// The time that a leader gets to act, in milliseconds. It covers the lease that a new leader waits for reports, and a
/// clock that is 4 s behind its predecessor's.
pub(super) const REACTION_MS: u64 = 10_000;

/// Something that is not happening.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wait {
    pub(super) kind: WaitKind,
    /// A description that stays the same until there is progress.
    pub(super) what: String,
    /// How long it may last, in milliseconds.
    pub(super) limit_ms: u64,
}

/// Which invariant limits a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WaitKind {
    /// This one.
    Progress,
    /// [`held_up`].
    Turn,
}

impl Wait {
    fn new(what: String) -> Self {
        Self { kind: WaitKind::Progress, what, limit_ms: REACTION_MS }
    }
}

pub(super) fn check_waits(scene: &Scene<'_>, kind: WaitKind) -> Verdict {
    let Some(stable_since) = scene.journal.stable_since else { return Ok(()) };
    for (wait, since) in scene.journal.waits.iter().filter(|(wait, _)| wait.kind == kind) {
        let waited = scene.journal.waits_listed_at.saturating_sub(stable_since.max(*since));
        ensure(waited <= wait.limit_ms, || format!("for {waited} ms, {}", wait.what))?;
    }
    Ok(())
}

/// What is not happening now.
pub(crate) fn waits(scene: &Scene<'_>) -> Vec<Wait> {
    let mut found = Vec::new();
    for job in scene.state.jobs().filter(|job| job.status.wants_tasks()) {
        let Some(spec) = job.spec() else { continue };
        if spec.is_template() {
            found.extend(blocked_schedule(scene, job, spec));
        } else if !spec.kind.is_batch() {
            found.extend(endless_deployment(scene.state, job, spec));
            found.extend(needless_dependency_wait(scene, job, spec));
            found.extend(missing_replicas(scene, job, spec));
            found.extend(held_up::moves(scene, job, spec));
        }
    }
    found.extend(scene.state.unplaced().filter_map(|task| unused_room(scene.state, task)));
    found
}

/// A running deployment gains a healthy replica or fails, whatever it waits for.
fn endless_deployment(state: &State, job: &Job, spec: &JobSpec) -> Option<Wait> {
    let deployment = state.deployment(job).filter(|one| one.status() == DeploymentStatus::Running)?;
    let policy = state.update_policy(job, spec);
    let what = format!(
        "the deployment of {} version {}, running since {}, has had {} healthy replicas and has not failed",
        job.key(),
        deployment.version,
        deployment.resumed_ms,
        deployment.peak_healthy
    );
    Some(Wait {
        kind: WaitKind::Progress,
        what,
        limit_ms: (policy.progress_deadline + policy.delay).as_millis() as u64 + REACTION_MS,
    })
}

/// A job does not wait for a service whose replicas all serve, or for a batch whose completion it has seen.
fn needless_dependency_wait(scene: &Scene<'_>, job: &Job, spec: &JobSpec) -> Option<Wait> {
    let state = scene.state;
    let deployment = state.deployment(job).filter(|one| one.is_open())?;
    let progress = deployment.progress.as_ref().filter(|progress| progress.blocked)?;
    let is_met = |name: &str| {
        let other = name.parse::<Name>().ok().and_then(|name| state.job_named(&job.namespace, &name));
        match other.filter(|other| other.status != JobStatus::Purging) {
            // Nobody but `keepFinished` purges a dependency.
            None => scene.journal.started.contains(&job.id),
            Some(other) => other.status == JobStatus::Complete || all_replicas_serve(scene, other),
        }
    };
    let all_met = spec.job_options.depends_on.iter().all(|dependency| is_met(&dependency.job));
    all_met.then(|| Wait::new(format!("{} has been {:?} without need", job.key(), progress.waiting)))
}

pub(super) fn serves(scene: &Scene<'_>, task: &Task) -> bool {
    let container = scene.agents.iter().find_map(|agent| agent.containers.get(&task.id));
    scene.state.is_ready(task) && container.and_then(Container::serving_since).is_some()
}

fn all_replicas_serve(scene: &Scene<'_>, job: &Job) -> bool {
    let Some(JobKind::Service { replicas }) = job.spec().map(|spec| spec.kind) else { return false };
    let primaries = scene.state.tasks_of(job.id).filter(|task| task.tracking.role == SlotRole::Primary);
    let serving = primaries.filter(|task| serves(scene, task) && !task.tracking.is_crash_looping()).count();
    // A running update may be about to stop some of them, and it has a deadline.
    let is_updating =
        scene.state.deployment(job).is_some_and(|one| one.status() == DeploymentStatus::Running);
    job.status.wants_tasks() && !is_updating && serving >= replicas.max(1) as usize
}

/// A job that has started has a task for each replica, and a global job on each node that it may use.
fn missing_replicas(scene: &Scene<'_>, job: &Job, spec: &JobSpec) -> Option<Wait> {
    let state = scene.state;
    if !scene.journal.started.contains(&job.id) || awaits_dependency_without_fallback(state, job) {
        return None;
    }
    let live: Vec<&Arc<Task>> = state.tasks_of(job.id).filter(|task| task.is_live()).collect();
    let JobKind::Service { replicas } = spec.kind else {
        let order = scene.journal.orders.at(state, job.id);
        let is_held_by_order = order.is_some_and(|order| order.reach != Reach::Everywhere);
        // A restart or rotation during a halt ends before the update goes on, and the deployment's deadline covers it.
        let is_refreshing = state.deployment(job).is_some_and(|one| one.unfinished_refresh().is_some());
        let is_halted = is_held_by_order || is_refreshing;
        // While an update is halted, only a node that every version asks for certainly needs a task.
        let is_wanted = |node| {
            let mut specs = job.specs.range(if is_halted { Default::default() } else { job.version }..);
            specs.all(|(_, spec)| spec.placement.violated_by(node).is_none())
        };
        let mut usable = state.nodes().filter(|node| node.takes_tasks() && is_wanted(node));
        let empty = usable.find(|node| live.iter().all(|task| task.slot.0 != node.id.0))?;
        return Some(Wait::new(format!("{} has had no task for {}", job.key(), empty.name)));
    };
    let mut slots: Vec<_> = live.iter().map(|task| task.slot).collect();
    slots.dedup();
    let what = format!("{} has had tasks for only the slots {slots:?} of {replicas}", job.key());
    (slots.len() < replicas as usize).then(|| Wait::new(what))
}

/// An update waits for its dependencies. If no version was stable or running before it, new slots have nothing else to run.
fn awaits_dependency_without_fallback(state: &State, job: &Job) -> bool {
    let Some(update) = state.deployment(job).filter(|one| one.version > 1) else { return false };
    let is_blocked = update.progress.as_ref().is_some_and(|progress| progress.blocked);
    let has_begun = state.tasks_of(job.id).any(|task| task.version.0 >= update.version);
    update.from_version == 0 && is_blocked && !has_begun
}

/// Whether a node has room for a copy of the task even after every other pending task has been placed on it.
pub(super) fn has_room(state: &State, task: &Task) -> bool {
    let Some(spec) = state.job(task.job).and_then(|job| job.rules_for(task.version)) else { return false };
    let rivals =
        state.unplaced().filter(|other| other.id != task.id).filter_map(|other| state.spec_of(other));
    let rivals = rivals.filter(|other| room::fits_empty_node(state, other));
    let contested: u64 =
        rivals.map(|other| other.reserve().cpu_millis.div_ceil(spec.reserve().cpu_millis.max(1))).sum();
    let pinned = state.pinned_node(task);
    // The room that a deployment has freed is kept for its rollback, even if the new version fits nowhere.
    let is_claimed =
        |node| state.claimants().any(|other| other.id != task.id && other.tracking.claim() == Some(node));
    let nodes =
        state.nodes().filter(|node| pinned.is_none_or(|pinned| pinned == node.id) && !is_claimed(node.id));
    // While a deployment is halted, the constraints of the version before it apply.
    let rules = state.placement_spec(task);
    let mut nodes =
        nodes.filter(|node| rules.is_none_or(|rules| rules.placement.violated_by(node).is_none()));
    nodes.any(|node| {
        !room::is_rack_taken(state, task, spec, node)
            && room::places(state, (task.job, spec), node, |_| true) > contested
    })
}

/// A pending task is placed if there is room for it.
fn unused_room(state: &State, task: &Task) -> Option<Wait> {
    let mut slot = state.tasks_of_slot(task.job, task.slot);
    let follows_another = slot.any(|other| !other.is_live() && other.holds_resources());
    let is_due = task.not_before <= state.now() && !follows_another;
    (is_due && has_room(state, task))
        .then(|| Wait::new(format!("{} has been pending beside free room", task.id)))
}

/// A run that has never started does not block a schedule that has been corrected since.
fn blocked_schedule(scene: &Scene<'_>, job: &Job, spec: &JobSpec) -> Option<Wait> {
    let state = scene.state;
    state.template(job.id).filter(|template| !template.paused)?;
    let is_usable = |node: &&Arc<quorate_model::Node>| node.status == NodeStatus::Ready;
    let has_room =
        state.nodes().filter(is_usable).any(|node| room::places(state, (job.id, spec), node, |_| true) > 0);
    if !has_room || !release_of(spec).starts_with("app:good") {
        return None;
    }
    let is_stuck = |run: &&Arc<Job>| {
        let outdated = run.spec().is_some_and(|own| release_of(own) != release_of(spec));
        let placed =
            state.tasks_of(run.id).any(|task| task.is_live() && task.status.state == TaskState::Running);
        // Any later run would also have to wait for the tasks of the run that this one replaces.
        let has_turn = state.awaited_run(run).is_none();
        let never_started = !placed && !scene.journal.started.contains(&run.id);
        run.status.wants_tasks() && outdated && has_turn && never_started
    };
    let newest = state.runs_of(job.id).next_back().filter(is_stuck)?;
    let what =
        format!("{}, which cannot start, has blocked version {} of its schedule", newest.name, job.version);
    Some(Wait::new(what))
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobId, NodeId, TaskId};
    use quorate_state::{
        Command, lab,
        pb::{BatchDispatch, batch_operation::Action},
    };

    use super::*;
    use crate::{
        invariants::fixture::{Case, service},
        tenant_jobs::periodic,
    };

    /// The verdict after nothing has happened for `millis`.
    fn after(case: &mut Case, millis: u64) -> String {
        case.idle(millis);
        case.scene(INVARIANT.always).err().unwrap_or_default()
    }

    #[test]
    fn trips_on_a_deployment_that_outlives_its_deadline() {
        let mut case = Case::serving(service(1));
        assert_eq!(after(&mut case, 600_000), "");
        assert!(after(&mut case, 700_000).contains("has not failed"));
        case.journal.stable_since = Some(200_000);
        assert_eq!(case.scene(INVARIANT.always), Ok(()), "a new leader starts the deadline again");
    }

    #[test]
    fn trips_on_a_missing_replica_and_on_unused_room() {
        let mut case = Case::serving(service(2));
        assert!(after(&mut case, 20_000).contains("only the slots"));
        case.create(JobId(0), 1, 1);
        assert!(after(&mut case, 20_000).contains("t1 has been pending beside free room"));
        case.start(TaskId(1), NodeId(1));
        assert_eq!(after(&mut case, 20_000), "");
    }

    #[test]
    fn trips_on_a_stuck_run_once_its_schedule_is_corrected() {
        let mut case = Case::new();
        let schedule = |image| lab::with_image(periodic(5, "forbid").unwrap(), image);
        case.lab.job(schedule("app:missing")).unwrap();
        let dispatch =
            BatchDispatch { namespace: "default".into(), job: "backup".into(), ..Default::default() };
        case.lab.done(Command::from(Action::Dispatch(dispatch))).unwrap();
        assert_eq!(after(&mut case, 20_000), "");
        case.lab.job(schedule("app:good")).unwrap();
        assert!(after(&mut case, 20_000).contains("has blocked version 2"));
    }
}
