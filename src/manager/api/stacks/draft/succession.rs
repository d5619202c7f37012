//! The steps for the jobs that leave a stack, and for what its jobs take over from each other.

use prost::Message as _;
use quorate_model::{Invalid, Job, JobSpec, JobStatus};
use quorate_state::{
    Command, Rejection, State,
    pb::{Succession, SuccessionAction, SuccessionStep, stack_operation::Action},
    stack::succession::{self, Need, Release},
};
use quorate_wire::{
    api::{self as pb, StackAction},
    status::ApiError,
};

use super::{Draft, Step};
use crate::api::{
    common::apply_to,
    stacks::input::{Errors, Stack},
};

const REMOVED_AT_ONCE: &str =
    "it is removed before the new services are ready, because they cannot be deployed beside it";

/// The jobs that the stack no longer declares.
fn orphans<'a>(stack: &'a Stack, view: &'a State) -> impl Iterator<Item = &'a Job> {
    let stored = view.stack_jobs(&stack.namespace, stack.name.as_str()).map(AsRef::as_ref);
    stored.filter(|job: &&Job| view.run(job.id).is_none() && is_orphan(stack, job))
}

fn is_orphan(stack: &Stack, job: &Job) -> bool {
    let is_being_purged = job.status == JobStatus::Purging;
    let is_submitted = || stack.job_names().any(|name| *name == job.name);
    // The stack declares these too, but this request leaves them as they are.
    let is_left_out = || stack.rest.other_jobs.iter().any(|name| name == job.name.as_str());
    // `up` leaves a one-off task alone. As in Compose, removing orphans includes those that have ended.
    if let Some(one_off) = job.spec().and_then(|spec| spec.task_options.one_off.as_ref()) {
        let has_ended = !job.status.wants_tasks();
        let is_asked = stack.rest.remove_orphans && !stack.is_rollback();
        return is_asked && !is_being_purged && has_ended && !one_off.remove;
    }
    !is_being_purged && !is_submitted() && !is_left_out()
}

fn is_one_off(spec: &JobSpec) -> bool {
    spec.task_options.one_off.is_some()
}

/// An orphan is only reported, unless this request or an earlier one has asked to remove it.
fn is_removed(stack: &Stack, view: &State, orphan: &Job) -> bool {
    stack.rest.remove_orphans || (view.is_retiring(orphan) && !stack.jobs.iter().any(is_one_off))
}

/// The successions that change. Unless it `keeps_serving`, a job gives way at once.
pub(super) fn plan(stack: &Stack, view: &State, keeps_serving: bool) -> Vec<Succession> {
    let release = Release {
        namespace: &stack.namespace,
        stack: stack.name.as_str(),
        specs: &stack.jobs,
        started: stack.job_names().filter(|name| stack.starts(name)).map(|name| name.as_str()).collect(),
        removed: orphans(stack, view).filter(|job| is_removed(stack, view, job)).map(|job| job.id).collect(),
        keeps_serving,
    };
    succession::plan(view, &release)
}

impl Draft<'_> {
    /// Adds the steps of the orphans, and records the `planned` successions. `preferred` are those that would have kept
    /// every job serving.
    pub(super) fn try_successions(
        &mut self,
        view: &State,
        planned: &[Succession],
        preferred: &[Succession],
        errors: &mut Errors,
    ) {
        let stack = self.stack;
        let retires = |records: &[Succession], job: &Job| {
            let record = records.iter().find(|record| record.job == job.name.as_str());
            record.or_else(|| view.succession(job)).is_some_and(|record| !record.successors.is_empty())
        };
        for job in orphans(stack, view) {
            if !is_removed(stack, view, job) {
                self.steps.push(Step::new("job", job.name.as_str(), StackAction::Orphan));
                refuse_needs(stack, view, job, errors);
                continue;
            }
            let mut step = self.try_removal(job, retires(planned, job));
            if let Ok(step) = &mut step
                && retires(preferred, job)
                && !retires(planned, job)
            {
                step.change.warnings.push(REMOVED_AT_ONCE.to_owned());
            }
            self.record("removeOrphans", step, errors);
        }
        // After the purges, so that a job which has waited for the claims of an orphan gets them now.
        for record in planned {
            let step = self.try_succession(record);
            self.record("jobs", step, errors);
        }
    }

    /// A job that `retires` is purged by the leader, on the permission that is checked here.
    fn try_removal(&mut self, job: &Job, retires: bool) -> Result<Step, ApiError> {
        let mut step = Step::new("job", job.name.as_str(), StackAction::Remove);
        if retires && job.spec().is_some_and(|spec| has_own_volumes(&self.state, spec)) {
            let warning = format!(
                "job {} has anonymous volumes or one per replica, which are kept but do not follow a rename: give a \
                 service that needs that data a named volume",
                job.name
            );
            step.change.warnings.push(warning);
        }
        let namespace = job.namespace.clone();
        let name = job.name.clone();
        let request = pb::DeleteJobRequest {
            namespace: namespace.to_string(),
            name: name.to_string(),
            ..Default::default()
        };
        step.audit = self.authorize("JobService/DeleteJob", request.encode_to_vec())?;
        let expected = self.expected_edit(name.as_str(), Some(job));
        if !retires {
            self.run(&mut step, Command::DeleteJob { namespace, name, purge: true, expect: Some(expected) })?;
        } else if expected != job.edited {
            // This fails as a purge would: the caller has agreed to remove the job as it was.
            let purge = Command::DeleteJob { namespace, name, purge: true, expect: Some(expected) };
            apply_to(&mut self.state.clone(), self.now, purge)?;
        }
        Ok(step)
    }

    fn try_succession(&mut self, record: &Succession) -> Result<Step, ApiError> {
        let mut step = Step::default();
        // The audit log gets the removal with the write that decides it.
        let removal = self.steps.iter().find(|one| one.change.name == record.job && !one.writes());
        step.audit = removal.and_then(|removal| removal.audit.clone());
        self.run(&mut step, Action::PlanSuccession(record.clone()).into())?;
        Ok(step)
    }

    /// Completes the successions in the copy. Promises and pruning concern the stack as it will be, not its transition.
    pub(super) fn skip_transition(&mut self) -> Result<(), ApiError> {
        let state = self.state.clone();
        let jobs = state.stack_jobs(&self.stack.namespace, self.stack.name.as_str());
        for record in jobs.filter_map(|job| state.succession(job)) {
            let complete = SuccessionStep {
                namespace: record.namespace.clone(),
                job: record.job.clone(),
                seen: u64::MAX,
                action: SuccessionAction::Complete.into(),
                ..Default::default()
            };
            apply_to(&mut self.state, self.now, Action::AdvanceSuccession(complete).into())?;
        }
        Ok(())
    }

    /// Warns of jobs that trade host ports. Each is updated only once its successor fits, so on one node neither ever is.
    pub(super) fn warn_of_swapped_host_ports(&mut self, view: &State) {
        let stack = self.stack;
        let takes_from = |taker: &JobSpec, holder: &JobSpec| {
            let running =
                view.job_named(&holder.namespace, &holder.name).filter(|job| job.status.wants_tasks());
            let held = || running.and_then(|job| job.spec()).into_iter().flat_map(|spec| spec.host_ports());
            let is_given_up = |port: &(u16, bool)| holder.host_ports().all(|kept| kept != *port);
            taker.host_ports().any(|port| is_given_up(&port) && held().any(|other| other == port))
        };
        for step in &mut self.steps {
            let Some(spec) = step.spec.as_deref().filter(|spec| spec.host_ports().next().is_some()) else {
                continue;
            };
            let partner = stack.jobs.iter().find(|other| takes_from(spec, other) && takes_from(other, spec));
            step.change.warnings.extend(partner.map(|other| {
                format!("it swaps host ports with job {}: {}", other.name, quorate_stack::SWAP_REMEDY)
            }));
        }
    }
}

/// Whether a job has volumes that are named after it.
fn has_own_volumes(state: &State, spec: &JobSpec) -> bool {
    spec.volume_requests().any(|request| request.options.per_slot)
        || !quorate_state::volume::image_volumes::of_job(state, spec).is_empty()
}

/// Reports each job that needs what an orphan has, and the flag that frees it.
fn refuse_needs(stack: &Stack, view: &State, orphan: &Job, errors: &mut Errors) {
    for (index, spec) in stack.jobs.iter().enumerate().filter(|(_, spec)| !is_one_off(spec)) {
        let (field, problem) = match succession::need_of_orphan(view, orphan, spec) {
            None => continue,
            Some(Need::Port(number)) => ("ports", format!("port {number} is taken")),
            Some(Need::Route(address)) => ("routes", format!("route {address} is taken")),
            Some(Need::Data(name)) => ("volumes", format!("{name} is being written")),
        };
        let reason = format!(
            "{problem} by job {}, which is no longer in the file: to replace that job, add --remove-orphans, which \
             keeps its data; to keep it, put it back in the file",
            orphan.key()
        );
        let error = Rejection::JobInvalid(Invalid::new(field, reason).into()).into();
        errors.add(&stack.path("job", index, spec.name.as_str()), error);
    }
}
