//! Dependencies between the jobs of a namespace.

use std::sync::Arc;

use quorate_model::{
    Invalid, Job, JobId, JobSpec, JobStatus, JobVersion, Name, Task, TaskState, dependency::cycle_through,
    options::Dependency, recorded::dependencies::awaited, task::HealthState,
};

use crate::{
    Rejection, Resource, State,
    feature::Feature,
    pb::{DependencyProgress, DeploymentStatus},
};

impl Resource for DependencyProgress {
    const KIND: u32 = 2;

    fn key(&self) -> String {
        key(&self.namespace, &self.job)
    }
}

fn key(namespace: &str, job: &str) -> String {
    [namespace, "/", job].concat()
}

fn has_dependencies(job: &Job) -> bool {
    job.spec().is_some_and(|spec| !spec.job_options.depends_on.is_empty())
}

/// The job's record, or an empty one.
pub(crate) fn progress_of(state: &State, job: &Job) -> DependencyProgress {
    state.dependency_progress(job).cloned().unwrap_or_else(|| DependencyProgress {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        ..DependencyProgress::default()
    })
}

/// Records that a version of a job is past its dependencies. Its tasks cannot show that, because they may all be removed.
pub(crate) fn record_start(state: &mut State, job: JobId, version: JobVersion) {
    let Some(job) =
        state.job(job).filter(|job| state.has(Feature::DependencyProgress) && has_dependencies(job))
    else {
        return;
    };
    let progress = progress_of(state, job);
    if progress.started_version < version.0 {
        state.put_unwatched(DependencyProgress { started_version: version.0, ..progress });
    }
}

/// Records in the dependents of a job that is being purged whether it had completed.
pub(crate) fn record_purge(state: &mut State, purged: &Job) {
    // Runs come and go by the thousand, and their names are not meant to be depended on.
    if !state.has(Feature::DependencyProgress) || state.run(purged.id).is_some() {
        return;
    }
    let name = purged.name.to_string();
    let mut changed = Vec::new();
    if purged.status == JobStatus::Complete {
        for job in state.dependents_of(purged) {
            let Some(spec) = job.spec() else { continue };
            let depends_on = |name: &String| spec.job_options.depends_on.iter().any(|one| one.job == *name);
            let mut progress = progress_of(state, job);
            progress.completed.retain(|other| *other != name && depends_on(other));
            progress.completed.push(name.clone());
            progress.completed.sort_unstable();
            changed.push(progress);
        }
    } else {
        let records = state.list::<DependencyProgress>(&key(purged.namespace.as_str(), ""));
        changed.extend(records.filter(|progress| progress.completed.contains(&name)).cloned());
        changed.iter_mut().for_each(|progress| progress.completed.retain(|other| *other != name));
    }
    changed.into_iter().for_each(|progress| state.put_unwatched(progress));
}

/// Lets the job's current run or update start without these dependencies. Returns whether that changes anything.
pub(crate) fn skip(state: &mut State, job: &Job, dependencies: &[String]) -> bool {
    let Some(spec) = job.spec().filter(|spec| job.status.wants_tasks() && !state.has_started(job, spec))
    else {
        return false;
    };
    let skipped = state.skipped_dependencies(job, spec);
    if dependencies.iter().all(|name| skipped.contains(name)) {
        return false;
    }
    let progress = progress_of(state, job);
    state.put_unwatched(DependencyProgress {
        skipped: dependencies.to_vec(),
        skipping_version: job.version.0,
        ..progress
    });
    true
}

/// Deletes the job's record.
pub(crate) fn forget(state: &mut State, job: &Job) {
    state.delete_unwatched::<DependencyProgress>(&key(job.namespace.as_str(), job.name.as_str()));
}

impl State {
    /// Adds the dependencies of a job's newest version to the index, or removes them.
    pub(crate) fn index_dependencies(&mut self, job: &Job, add: bool) {
        for dependency in job.spec().into_iter().flat_map(|spec| &spec.job_options.depends_on) {
            let entry = (job.namespace.clone(), dependency.job.clone(), job.id);
            if add {
                self.dependents.insert(entry);
            } else {
                self.dependents.remove(&entry);
            }
        }
    }

    /// The jobs whose newest version depends on `job`.
    fn dependents_of(&self, job: &Job) -> impl Iterator<Item = &Arc<Job>> {
        let entry = |id| (job.namespace.clone(), job.name.to_string(), JobId(id));
        self.dependents.range(entry(0)..=entry(u32::MAX)).filter_map(|(.., id)| self.job(*id))
    }

    /// What the job waits for, such as `db to be healthy`. Dependencies delay only the first task of a run or an update.
    #[must_use]
    pub fn unmet_dependencies(&self, job: &Job) -> Vec<String> {
        if let Some(run) = self.awaited_run(job) {
            return vec![awaited(&run.name, "stop")];
        }
        // The live tasks of a service's earlier mode are ended by its deployment, which must not wait for that.
        let blockers = self.blockers_of_mode(job);
        if !blockers.is_empty() && !blockers.iter().any(|task| task.is_live()) && job.status.wants_tasks() {
            return vec![awaited(&job.name, "stop in its earlier mode")];
        }
        let mut unmet = self.unmet_declared_dependencies(job);
        unmet.extend(self.succession_waits(job));
        unmet
    }

    /// Those of [`Self::unmet_dependencies`] that the job's spec names.
    #[must_use]
    pub fn unmet_declared_dependencies(&self, job: &Job) -> Vec<String> {
        let spec = job.spec().filter(|spec| has_dependencies(job) && !spec.is_template());
        let Some(spec) = spec.filter(|spec| job.status.wants_tasks() && !self.has_started(job, spec)) else {
            return Vec::new();
        };
        if self.deployment(job).is_some_and(|deployment| deployment.unfinished_refresh().is_some()) {
            return Vec::new();
        }
        let skipped = self.skipped_dependencies(job, spec);
        let required = spec.job_options.depends_on.iter().filter(|one| !skipped.contains(&one.job));
        required.filter_map(|one| self.unmet(job, one)).collect()
    }

    /// The dependencies that the job's current run or update was asked not to wait for.
    fn skipped_dependencies(&self, job: &Job, spec: &JobSpec) -> &[String] {
        let deployment = self.deployment(job).filter(|_| !spec.kind.is_batch());
        let first = deployment.map_or(job.same_since.0, |deployment| deployment.version);
        let progress = self.dependency_progress(job).filter(|progress| progress.skipping_version >= first);
        progress.map_or(&[], |progress| &progress.skipped)
    }

    fn dependency_progress(&self, job: &Job) -> Option<&DependencyProgress> {
        self.get(&key(job.namespace.as_str(), job.name.as_str()))
    }

    /// Whether the job's current run or update has had a task.
    pub(super) fn has_started(&self, job: &Job, spec: &JobSpec) -> bool {
        let first = match self.deployment(job) {
            _ if spec.kind.is_batch() => job.same_since.0,
            Some(deployment) if deployment.is_open() && deployment.rollback_of == 0 => deployment.version,
            // This covers jobs that started before cluster version 3, and so have no record.
            Some(deployment) if deployment.peak_healthy > 0 => return true,
            _ => 1,
        };
        let progress = self.dependency_progress(job);
        let first_task = progress.map_or(0, |progress| progress.first_counted_task);
        let is_of_this_run = |task: &Arc<Task>| {
            let is_undone = task.id.0 < first_task && !task.is_live();
            task.version.0 >= first && task.desired < TaskState::Remove && !is_undone
        };
        job.succeeded > 0
            || progress.is_some_and(|progress| progress.started_version >= first)
            || self.tasks_of(job.id).any(is_of_this_run)
    }

    fn dependency(&self, namespace: &Name, name: &str) -> Option<&Arc<Job>> {
        self.job_named(namespace, &name.parse().ok()?)
    }

    fn unmet(&self, job: &Job, dependency: &Dependency) -> Option<String> {
        let name = &dependency.job;
        let condition = dependency.condition.as_str();
        let other = self.dependency(&job.namespace, name);
        let is_purged = other.is_none_or(|other| other.status == JobStatus::Purging);
        if is_purged
            && self.dependency_progress(job).is_some_and(|progress| progress.completed.contains(name))
        {
            return None;
        }
        if dependency.optional && other.is_none_or(|other| !self.may_come_up(other)) {
            return None;
        }
        let note = match other {
            None => " (there is no such job)",
            Some(other) => match other.status {
                JobStatus::Complete => return None,
                JobStatus::Failed => " (it has failed)",
                JobStatus::Stopped | JobStatus::Purging => " (it is stopped)",
                JobStatus::Active
                    if condition == "completed" || !self.is_up(other, condition == "healthy") =>
                {
                    ""
                }
                JobStatus::Active if self.updates_first(other, job) => " (it is being updated)",
                JobStatus::Active => return None,
            },
        };
        let goal = match condition {
            "completed" => "complete",
            "healthy" => "be healthy",
            _ => "be running",
        };
        Some(awaited(name, format_args!("{goal}{note}")))
    }

    /// Whether a job is active, and nothing has gone wrong with its newest version.
    fn may_come_up(&self, job: &Job) -> bool {
        let has_failed =
            self.deployment(job).is_some_and(|latest| latest.status() == DeploymentStatus::Failed);
        let is_failing = |task: &Arc<Task>| {
            let is_unhealthy =
                task.status.health.as_ref().is_some_and(|health| health.state == HealthState::Unhealthy);
            let has_crashed = matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
            job.is_current(task.version) && (is_unhealthy || has_crashed || task.tracking.is_crash_looping())
        };
        self.desired_count(job) > 0 && !has_failed && !self.tasks_of(job.id).any(is_failing)
    }

    /// Whether a job has replicas, and all of them are available. A service's may be of any version.
    fn is_up(&self, job: &Job, checks: bool) -> bool {
        let Some(spec) = job.spec() else { return false };
        let desired = self.desired_count(job).max(1) as usize;
        let counts = |task: &Task| {
            let is_current = job.is_current(task.version);
            if !checks && task.status.state == TaskState::Complete {
                // A service that is not restarted after a clean exit has run, however briefly.
                return is_current && !spec.kind.is_batch() && !spec.restart.covers(false);
            }
            let is_failing = checks && task.tracking.is_crash_looping();
            self.is_available(task, checks) && !is_failing && (is_current || !spec.kind.is_batch())
        };
        self.count_slots(job, desired, counts) == desired
    }

    /// Whether the running update of `dependency` must reach all its replicas before `dependent` goes on: because it is about
    /// to stop some of them, or because the jobs of a stack update in order. An update that cannot advance holds up nobody.
    fn updates_first(&self, dependency: &Job, dependent: &Job) -> bool {
        let (Some(spec), Some(deployment)) = (dependency.spec(), self.deployment(dependency)) else {
            return false;
        };
        let is_stuck = deployment.progress.as_ref().is_some_and(|progress| progress.unplaceable);
        if deployment.status() != DeploymentStatus::Running || deployment.refresh.is_some() || is_stuck {
            return false;
        }
        let stack = &spec.job_options.stack;
        let same_stack =
            !stack.is_empty() && dependent.spec().is_some_and(|own| own.job_options.stack == *stack);
        let is_blocked = deployment.progress.as_ref().is_some_and(|progress| progress.blocked);
        let stops_first =
            deployment.promoted && !is_blocked && !self.update_policy(dependency, spec).start_first;
        let is_outdated =
            |task: &Arc<Task>| self.is_available(task, false) && !dependency.is_current(task.version);
        (same_stack || stops_first) && self.tasks_of(dependency.id).any(is_outdated)
    }

    /// Refuses dependencies that can never be met. A job that does not exist yet is allowed.
    pub(crate) fn check_dependencies(&self, spec: &JobSpec) -> Result<(), Rejection> {
        let spec_of = |name: &str| self.dependency(&spec.namespace, name).and_then(|job| job.spec());
        let refuse =
            |path: String, reason: String| Err(Rejection::JobInvalid(Invalid::new(path, reason).into()));
        let root = spec.name.as_str();
        let cycle = cycle_through(root, |job| {
            // The new spec replaces the stored one.
            let current = if job == root { Some(spec) } else { spec_of(job).map(|stored| &**stored) };
            current.into_iter().flat_map(|spec| &spec.job_options.depends_on).map(|one| one.job.as_str())
        });
        for (i, direct) in spec.job_options.depends_on.iter().enumerate() {
            if direct.condition == "completed" && spec_of(&direct.job).is_some_and(|s| !s.kind.is_batch()) {
                let reason =
                    format!("{} is not a batch and never completes: use running or healthy", direct.job);
                return refuse(format!("dependsOn[{i}].condition"), reason);
            }
            if spec_of(&direct.job).is_some_and(|other| other.is_template()) {
                let reason =
                    format!("{} only starts runs, so it never meets a condition: remove it", direct.job);
                return refuse(format!("dependsOn[{i}].job"), reason);
            }
            if let Some(cycle) = &cycle
                && cycle.get(1) == Some(&direct.job.as_str())
            {
                let reason = format!("dependency cycle: {}; remove one of these", cycle.join(" -> "));
                return refuse(format!("dependsOn[{i}].job"), reason);
            }
        }
        Ok(())
    }
}
