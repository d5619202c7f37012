//! Changes of a job's type, such as from replicated to global. Only the job of a stack can change it, since cluster version 5.

use quorate_model::{Invalid, Job, JobSpec, Slot, Task, TaskId, TaskState};

use super::deployment;
use crate::{
    Rejection, State,
    apply::{Transaction, task},
    feature::Feature,
    stack::succession::written_data,
    volume::{image_volumes, locations::mounts::is_written},
};

impl State {
    /// Whether a task runs a version of another type than its job has now.
    #[must_use]
    pub fn is_of_earlier_mode(&self, job: &Job, task: &Task) -> bool {
        let specs = job.spec().zip(job.specs.get(&task.version));
        specs.is_some_and(|(newest, own)| !newest.kind.same_type(own.kind))
    }

    /// The unfinished tasks of an earlier type that no new task may run beside. Slots are numbered anew with the type, so
    /// the usual rule, that a task waits for the earlier one of its slot, does not keep them apart.
    #[must_use]
    pub fn blockers_of_mode<'a>(&'a self, job: &Job) -> Vec<&'a Task> {
        let Some(newest) = job.spec() else { return Vec::new() };
        let is_blocking = |old: &JobSpec| !old.kind.same_type(newest.kind) && !can_overlap(self, old, newest);
        let versions: Vec<_> =
            job.specs.iter().filter(|(_, old)| is_blocking(old)).map(|(one, _)| *one).collect();
        if versions.is_empty() {
            return Vec::new();
        }
        let tasks = self.tasks_of(job.id).map(AsRef::as_ref);
        let may_run = |task: &Task| task.is_live() || self.is_stopping([task]);
        tasks.filter(|task| versions.contains(&task.version) && may_run(task)).collect()
    }
}

fn can_overlap(state: &State, old: &JobSpec, new: &JobSpec) -> bool {
    let is_exclusive = |spec: &JobSpec| {
        spec.kind.is_batch()
            || spec.single_instance()
            || spec.shares_node_network()
            || spec.host_ports().next().is_some()
            || !written_data(state, spec).is_empty()
            || !image_volumes::of_job(state, spec).is_empty()
    };
    !is_exclusive(old) && !is_exclusive(new)
}

/// Refuses a new type that the job cannot take.
pub(crate) fn check(state: &State, stored: &JobSpec, spec: &JobSpec) -> Result<(), Rejection> {
    if stored.kind.same_type(spec.kind) {
        return Ok(());
    }
    let is_of_stack =
        !spec.job_options.stack.is_empty() && spec.job_options.stack == stored.job_options.stack;
    // The runs of a template would be left without it.
    if !state.has(Feature::Successions) || !is_of_stack || stored.is_template() {
        return Err(Rejection::JobTypeChanged {
            namespace: spec.namespace.clone(),
            name: spec.name.clone(),
            stored: stored.kind.as_str(),
            sent: spec.kind.as_str(),
        });
    }
    if stored.kind.is_global() == spec.kind.is_global() {
        return Ok(());
    }
    // A global job has one such volume per node, so the new tasks would not find their data.
    let is_renamed = |source: &str| {
        let mut old =
            stored.volume_requests().filter(|old| old.source == source && is_written(stored, old.key));
        old.any(|old| old.options.per_slot || old.name(stored, Slot(0)) != old.name(spec, Slot(0)))
    };
    let requested = spec.volume_requests().find(|request| is_renamed(request.source));
    let requested = requested.map(|request| (format!("volumes.{}", request.key), request.source.to_owned()));
    let of_image = || {
        let record = image_volumes::of_job(state, stored).into_iter().next()?;
        Some(("imageVolumes".to_owned(), record.spec().name.clone()))
    };
    let Some((field, volume)) = requested.or_else(of_image) else { return Ok(()) };
    let reason = format!(
        "a global service has one volume per node, so volume {volume} would start empty in the new mode: to accept that, \
         remove the service first with quorate compose down SERVICE, which keeps its data"
    );
    Err(Rejection::JobInvalid(Invalid::new(field, reason).into()))
}

/// Ends what a job was if its type changes to or from a batch, and returns whether it does. Between the types of service,
/// a deployment replaces the tasks.
pub(super) fn leave(tx: &mut Transaction<'_>, old: &Job, spec: &JobSpec) -> bool {
    let Some(stored) = old.spec().filter(|stored| !stored.kind.same_type(spec.kind)) else { return false };
    if !stored.kind.is_batch() && !spec.kind.is_batch() {
        return false;
    }
    let tasks: Vec<TaskId> = tx.state.tasks_of(old.id).map(|task| task.id).collect();
    // This state can always be desired.
    let _receipt = task::set_desired(tx.state, tx.edit, TaskState::Remove, &tasks, tx.events);
    deployment::prune(tx, old, 0);
    super::rebalance::cancel(tx, old.id, "the job changed its type");
    crate::batch::forget(tx.state, old);
    true
}
