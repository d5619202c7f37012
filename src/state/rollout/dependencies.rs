//! Dependencies between the jobs of a namespace.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{Invalid, Job, JobSpec, JobStatus, Name, Task, TaskState, options::Dependency};

use crate::{Rejection, State};

impl State {
    /// What the job waits for, such as `db to be healthy`. Dependencies delay only the first task of a run or an update.
    #[must_use]
    pub fn unmet_dependencies(&self, job: &Job) -> Vec<String> {
        if let Some(run) = self.awaited_run(job) {
            return vec![format!("{} to stop", run.name)];
        }
        let spec = job.spec().filter(|spec| !spec.job_options.depends_on.is_empty() && !spec.is_template());
        let Some(spec) = spec.filter(|spec| job.status.wants_tasks() && !self.has_started(job, spec)) else {
            return Vec::new();
        };
        spec.job_options.depends_on.iter().filter_map(|one| self.unmet(&job.namespace, one)).collect()
    }

    fn has_started(&self, job: &Job, spec: &JobSpec) -> bool {
        let first = match self.deployment(job) {
            _ if spec.kind.is_batch() => job.same_since.0,
            Some(deployment) if deployment.is_open() && deployment.rollback_of == 0 => deployment.version,
            _ => 0,
        };
        job.succeeded > 0
            || self.tasks_of(job.id).any(|t| t.version.0 >= first && t.desired < TaskState::Remove)
    }

    fn dependency(&self, namespace: &Name, name: &str) -> Option<&Arc<Job>> {
        self.job_named(namespace, &name.parse().ok()?)
    }

    fn unmet(&self, namespace: &Name, dependency: &Dependency) -> Option<String> {
        let (name, condition) = (&dependency.job, dependency.condition.as_str());
        let note = match self.dependency(namespace, name) {
            None => " (there is no such job)",
            Some(other) => match other.status {
                JobStatus::Complete => return None,
                JobStatus::Failed => " (it has failed)",
                JobStatus::Stopped | JobStatus::Purging => " (it is stopped)",
                JobStatus::Active
                    if condition != "completed" && self.is_up(other, condition == "healthy") =>
                {
                    return None;
                }
                JobStatus::Active => "",
            },
        };
        let goal = match condition {
            "completed" => "complete",
            "healthy" => "be healthy",
            _ => "be running",
        };
        Some(format!("{name} to {goal}{note}"))
    }

    /// Whether a job has replicas, and all of them are available at its newest version.
    fn is_up(&self, job: &Job, checks: bool) -> bool {
        let desired = self.desired_count(job).max(1) as usize;
        // A service that is not restarted after a clean exit has run, however briefly.
        let ran = |t: &Task| {
            !checks
                && t.status.state == TaskState::Complete
                && job.spec().is_some_and(|spec| !spec.kind.is_batch() && !spec.restart.covers(false))
        };
        self.count_slots(job, desired, |t| {
            job.is_current(t.version) && (self.is_available(t, checks) || ran(t))
        }) == desired
    }

    /// Refuses dependencies that can never be met. A job that does not exist yet is allowed.
    pub(crate) fn check_dependencies(&self, spec: &JobSpec) -> Result<(), Rejection> {
        let spec_of = |name: &str| self.dependency(&spec.namespace, name).and_then(|job| job.spec());
        let refuse =
            |path: String, reason: String| Err(Rejection::JobInvalid(Invalid::new(path, reason).into()));
        let root = spec.name.as_str();
        // Each job that was reached, and the one that depends on it.
        let mut reached: BTreeMap<&str, &str> = BTreeMap::new();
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
            let mut edges = vec![(root, direct.job.as_str())];
            while let Some((from, to)) = edges.pop() {
                if to == root {
                    let mut path: Vec<&str> =
                        std::iter::successors(Some(from), |job| reached.get(job).copied()).collect();
                    path.reverse();
                    let reason =
                        format!("dependency cycle: {} -> {root}; remove one of these", path.join(" -> "));
                    return refuse(format!("dependsOn[{i}].job"), reason);
                }
                if !reached.contains_key(to) {
                    reached.insert(to, from);
                    let next = spec_of(to).into_iter().flat_map(|spec| &spec.job_options.depends_on);
                    edges.extend(next.map(|next| (to, next.job.as_str())));
                }
            }
        }
        Ok(())
    }
}
