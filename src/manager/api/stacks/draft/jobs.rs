//! The steps of a stack's jobs.

use std::{collections::BTreeMap, sync::Arc};

use prost::Message as _;
use quorate_model::{
    Job, JobSpec, JobStatus, Revision, dependency::start_order, secret::Reference, stack::STACK_LABEL,
};
use quorate_state::{
    Command, State,
    pb::{RolloutRestart, rollout_operation, stack_operation, volume_operation},
    secret::DataId,
};
use quorate_wire::{
    api::{self as pb, StackAction},
    status::ApiError,
};

use super::{Draft, Step, lifecycle, restart};
use crate::{
    api::{
        common::{admission, apply_to},
        jobs::settle_stop_signals,
        stacks::{input::Errors, survey},
    },
    request::invalid,
};

impl Draft<'_> {
    /// Tries every job, and reports the errors of all.
    pub(super) fn try_jobs(&mut self) -> Result<(), ApiError> {
        let stack = self.stack;
        let mut errors = Errors::default();
        self.hand_over()?;
        // A job may need what a later one gives up, such as a host port, so those that fail get a second turn.
        let mut postponed = Vec::new();
        for index in order(&self.state, &stack.jobs) {
            if self.add_job(index).is_err() {
                postponed.push(index);
            }
        }
        for index in postponed {
            if let Err(error) = self.add_job(index) {
                errors.add(&stack.path("job", index, stack.jobs[index].name.as_str()), error);
            }
        }
        for (index, name) in stack.kept.iter().enumerate() {
            let step = self.try_kept(name);
            self.record(&format!("keepJobs[{index}]"), step, &mut errors);
        }
        survey::warn_of_gaps(&self.state, &mut self.steps);
        errors.into_result(stack)
    }

    /// Frees the ports and routes that move between the stack's jobs. That is safe because all steps commit together.
    fn hand_over(&mut self) -> Result<(), ApiError> {
        for handover in quorate_state::stack::handovers(&self.state, &self.stack.jobs) {
            let mut step = Step::default();
            self.run(&mut step, stack_operation::Action::HandOver(handover).into())?;
            self.steps.push(step);
        }
        Ok(())
    }

    /// Adds the steps of a job, or leaves the draft as it was.
    fn add_job(&mut self, index: usize) -> Result<(), ApiError> {
        let before = self.state.clone();
        let count = self.steps.len();
        let step = self.try_job(self.stack.jobs[index].clone());
        if step.is_err() {
            self.state = before;
            self.steps.truncate(count);
        }
        self.steps.push(step?);
        Ok(())
    }

    /// A job takes up to four commands, in this order: stop, apply, restart and hold back. Only the first of them checks
    /// the expected edit, because each of them is an edit itself.
    fn try_job(&mut self, mut spec: JobSpec) -> Result<Step, ApiError> {
        let mut step = Step::new("job", spec.name.as_str(), StackAction::Create);
        let request = pb::ApplyJobRequest { spec: Some((&spec).into()), ..Default::default() };
        step.audit = self.authorize("JobService/ApplyJob", request.encode_to_vec())?;
        admission::job(&self.state, &spec, || self.key.cloned())?;
        settle_stop_signals(&self.state, &mut spec);
        let spec = Arc::new(spec);

        let before = self.state.clone();
        let old = self.state.job_named(&spec.namespace, &spec.name).cloned();
        let mut expect = Some(self.expected_edit(spec.name.as_str(), old.as_deref()));
        if let Some(old) = &old
            && let Some(stored) = old.spec()
        {
            self.stack.check_owner("job", spec.name.as_str(), &stored.job_options.stack)?;
            if self.must_stop_first(old, stored) {
                let stop = Command::DeleteJob {
                    namespace: spec.namespace.clone(),
                    name: spec.name.clone(),
                    purge: false,
                    expect: expect.take(),
                };
                self.run(&mut step, stop)?;
            }
        }
        let revert = old.as_deref().and_then(|old| self.revert_to(old, &spec, expect));
        self.run(&mut step, revert.unwrap_or_else(|| Command::ApplyJob { spec: spec.clone(), expect }))?;
        if let Some(old) = &old
            && let Some(restart) = restart::needed(&self.state, self.stack, old, &spec)
        {
            let is_first_write = !step.writes();
            let expect = is_first_write.then_some(old.edited.0);
            let restart = rollout_operation::Kind::Restart(RolloutRestart { expect, ..restart });
            self.run(&mut step, restart.into())?;
        }
        self.hold_back(&mut step, &spec.name, &before)?;
        if old.is_some() {
            step.report_update();
        }
        // An unchanged job keeps its tasks, so its data stays where it is.
        if step.writes() {
            self.place_data(before, &spec, &mut step.change.warnings)?;
        }
        step.spec = Some(spec);
        Ok(step)
    }

    /// In a rollback, returns to an earlier version with the same spec. That keeps the tasks that still run it, and needs no
    /// canaries if it was stable.
    fn revert_to(&self, job: &Job, spec: &Arc<JobSpec>, expect: Option<Revision>) -> Option<Command> {
        if !self.stack.is_rollback() {
            return None;
        }
        let pinned = quorate_state::secret::pin(&self.state, spec).ok()?;
        let (version, _) = job.specs.iter().rfind(|(_, stored)| **stored == pinned)?;
        (*version != job.version).then(|| lifecycle::revert(job, version.0, expect.map(|edit| edit.0)))
    }

    /// A batch takes new versions of secrets and configs only when it is stopped. A failed one is restarted instead.
    fn must_stop_first(&self, job: &Job, stored: &JobSpec) -> bool {
        stored.kind.is_batch() && job.status != JobStatus::Failed && self.has_outdated_data(stored)
    }

    /// Whether a spec pins an earlier version of one of the stack's own secrets or configs.
    fn has_outdated_data(&self, stored: &JobSpec) -> bool {
        stored.containers.values().any(|container| {
            // A reference that asks for a certain version is never outdated.
            let mut following =
                container.references().filter(|reference| reference.fixed_version().is_none());
            following.any(|reference| {
                if container.only_pulls_with(&reference.key()) {
                    return false;
                }
                let latest = self.latest_own_version(stored, &reference);
                latest.is_some() && container.pinned_version(&reference) != latest
            })
        })
    }

    /// The latest version of a secret or config, if it exists and belongs to this stack.
    fn latest_own_version(&self, spec: &JobSpec, reference: &Reference<'_>) -> Option<u32> {
        let id = DataId { kind: reference.kind, namespace: spec.namespace.as_str(), name: reference.name() };
        let record = id.record(&self.state).ok()?;
        let owner = record.labels.get(STACK_LABEL)?;
        (owner == self.stack.name.as_str()).then_some(record.version)
    }

    /// Adds the steps that give a changing job's paths their nodes, and checks that its data can be on one. `before` is
    /// the state without the change. These steps precede the job's own, which its caller adds.
    fn place_data(
        &mut self,
        mut before: State,
        spec: &JobSpec,
        warnings: &mut Vec<String>,
    ) -> Result<(), ApiError> {
        self.survey.check_room(&before, spec).map_err(invalid)?;
        for locate in self.survey.locate(&before, spec, self.stack.is_restore, warnings).map_err(invalid)? {
            let mut step = Step::new("location", &locate.location, StackAction::Create);
            let command = Command::from(volume_operation::Action::Locate(locate));
            // The last check compares the new spec with the stored one, and must see the new locations too.
            apply_to(&mut before, self.now, command.clone())?;
            self.run(&mut step, command)?;
            self.steps.push(step);
        }
        survey::check_nodes(&before, spec, warnings).map_err(invalid)
    }
}

/// The indexes of `jobs` in the order in which they are applied: each after those that it depends on. A cycle is cut
/// where the search meets it, and the state machine refuses its last job.
fn order(state: &State, jobs: &[JobSpec]) -> Vec<usize> {
    let indexes: BTreeMap<&str, usize> =
        jobs.iter().enumerate().map(|(index, job)| (job.name.as_str(), index)).collect();
    // Jobs that shrink go first, so that the others can have the quota that they free.
    let (growing, others): (Vec<&JobSpec>, Vec<&JobSpec>) =
        jobs.iter().partition(|spec| state.raises_quota_usage(spec));
    let index_of = |name: &str| indexes.get(name).copied();
    let roots = others.into_iter().chain(growing).filter_map(|spec| index_of(spec.name.as_str()));
    start_order(roots, |index| jobs[index].job_options.depends_on.iter().filter_map(|one| index_of(&one.job)))
}
