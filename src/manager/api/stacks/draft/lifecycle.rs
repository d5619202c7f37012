//! Which of a stack's jobs start, wait or restart, apart from what their specs cause.

use prost::Message as _;
use quorate_model::{Job, JobKind, JobSpec, JobStatus, JobVersion, Name};
use quorate_orchestrator::stack::{needs_refill, needs_rerun, version_before_update};
use quorate_state::{
    Command, State,
    pb::{
        RolloutRestart, RolloutRevert, StackSkip, rollout_operation::Kind as Rollout, stack_operation::Action,
    },
};
use quorate_wire::{
    api::{self as pb, StackAction},
    status::ApiError,
};

use super::{Draft, Step};
use crate::api::{common::admission, jobs::find, stacks::operations::anonymous_volumes};

impl Draft<'_> {
    /// Starts or scales a deployed job, with the spec and the versions of secrets that it has.
    pub(super) fn try_kept(&mut self, name: &Name) -> Result<Step, ApiError> {
        let namespace = self.stack.namespace.clone();
        let job = find(&self.state, &(namespace.clone(), name.clone()))?.clone();
        let owner = job.spec().map_or("", |spec| spec.job_options.stack.as_str());
        self.stack.check_owner("job", name.as_str(), owner)?;
        let mut step = Step::new("job", name.as_str(), StackAction::Unchanged);
        let request = pb::RevertJobRequest {
            namespace: namespace.to_string(),
            name: name.to_string(),
            ..Default::default()
        };
        step.audit = self.authorize("JobService/RevertJob", request.encode_to_vec())?;
        let before = self.state.clone();
        let starts = self.stack.starts(name);
        let mut replicas = self.stack.rest.keep_replicas.get(name.as_str()).copied();
        if starts && job.status == JobStatus::Stopped {
            let version = version_before_update(&before, &job).map_or(job.version, JobVersion);
            if let Some(spec) = job.specs.get(&version) {
                admission::job(&before, spec, || self.key.cloned())?;
            }
            let expect = self.expected_edit(name.as_str(), Some(&job));
            self.run(&mut step, revert(&job, version.0, Some(expect.0)))?;
            // That version may have had another number of replicas.
            if let Some(JobKind::Service { replicas: newest }) = job.spec().map(|spec| spec.kind) {
                replicas.get_or_insert(newest);
            }
        } else if starts && needs_rerun(&before, &job) {
            self.run(&mut step, restart(&job))?;
        }
        if let Some(replicas) = replicas {
            self.run(&mut step, Command::ScaleJob { namespace, name: name.clone(), replicas, expect: None })?;
        }
        self.hold_back(&mut step, name, &before)?;
        step.report_update();
        Ok(step)
    }

    /// Stops a job that was just written, if it must not get tasks yet. `before` is the state without the step.
    pub(super) fn hold_back(&mut self, step: &mut Step, name: &Name, before: &State) -> Result<(), ApiError> {
        let stack = self.stack;
        // The follow-up starts it once its old volumes are gone.
        let awaits_volumes = stack.renews_volumes(name)
            && anonymous_volumes::has_any(&self.state, &stack.namespace, &stack.name, name);
        if stack.starts(name) && !awaits_volumes {
            return Ok(());
        }
        let namespace = stack.namespace.clone();
        let job = find(&self.state, &(namespace.clone(), name.clone()))?.clone();
        match before.job(job.id) {
            Some(old) if old.status == JobStatus::Stopped && old.spec() == job.spec() => {
                // The step would only have started it.
                self.state = before.clone();
                step.commands.clear();
                return Ok(());
            }
            Some(old) if old.status != JobStatus::Stopped => {
                if old.same_since == job.same_since && !awaits_volumes {
                    return Ok(());
                }
                let request = pb::DeleteJobRequest {
                    namespace: namespace.to_string(),
                    name: name.to_string(),
                    ..Default::default()
                };
                self.authorize("JobService/DeleteJob", request.encode_to_vec())?;
            }
            _ => {}
        }
        self.run(step, Command::DeleteJob { namespace, name: name.clone(), purge: false, expect: None })
    }

    /// Adds what depends on the steps of other jobs. `before` is the state without any step.
    pub(super) fn follow_dependencies(&mut self, before: &State) -> Result<(), ApiError> {
        // As in Compose, a restart that is added here causes no further one.
        let written = self.state.clone();
        let mut steps = std::mem::take(&mut self.steps);
        for step in steps.iter_mut().filter(|step| step.change.kind == "job") {
            let name = self.stack.job_names().find(|name| name.as_str() == step.change.name);
            let job = name
                .filter(|name| self.stack.starts(name))
                .and_then(|name| written.job_named(&self.stack.namespace, name));
            let Some((job, spec)) = job.and_then(|job| Some((job, job.spec()?))) else { continue };
            if follows_update(before, &written, job, spec) {
                self.run(step, restart(job))?;
            }
            let dependencies = self.skipped_dependencies(spec);
            if !dependencies.is_empty() {
                let skip = StackSkip {
                    namespace: job.namespace.to_string(),
                    job: job.name.to_string(),
                    dependencies,
                };
                self.run(step, Action::SkipDependencies(skip).into())?;
            }
            // The follow-up replaces exited replicas, and renews the volumes of a job that is stopped already.
            let is_followed_up = || self.stack.renews_volumes(&job.name) || needs_refill(&written, job);
            if step.change.action() == StackAction::Unchanged && (step.writes() || is_followed_up()) {
                step.change.set_action(StackAction::Update);
            }
        }
        self.steps = steps;
        Ok(())
    }

    /// A rollback does not wait for what it leaves out or stopped either: nothing would ever start that.
    fn skipped_dependencies(&self, spec: &JobSpec) -> Vec<String> {
        let stack = self.stack;
        if !stack.rest.no_deps && !stack.is_rollback() {
            return Vec::new();
        }
        let is_started = |job: &str| stack.job_names().any(|name| name.as_str() == job && stack.starts(name));
        spec.job_options.depends_on.iter().map(|one| one.job.clone()).filter(|job| !is_started(job)).collect()
    }
}

/// Whether a service would keep its tasks, but asks to restart with a dependency that gets new ones.
fn follows_update(before: &State, after: &State, job: &Job, spec: &JobSpec) -> bool {
    let is_replaced = |job: &Job| before.job(job.id).is_some_and(|old| old.same_since != job.same_since);
    let is_running = |job: &Job| job.status == JobStatus::Active;
    let keeps_tasks =
        is_running(job) && before.job(job.id).is_some_and(|old| is_running(old)) && !is_replaced(job);
    let followed = spec.job_options.depends_on.iter().filter(|dependency| dependency.restart);
    let mut followed =
        followed.filter_map(|dependency| after.job_named(&job.namespace, &dependency.job.parse().ok()?));
    !spec.kind.is_batch() && keeps_tasks && followed.any(|dependency| is_replaced(dependency))
}

fn restart(job: &Job) -> Command {
    let restart = RolloutRestart {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        ..Default::default()
    };
    Rollout::Restart(restart).into()
}

pub(super) fn revert(job: &Job, version: u32, expect: Option<u64>) -> Command {
    Rollout::Revert(RolloutRevert {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        version,
        expect,
    })
    .into()
}
