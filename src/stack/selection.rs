//! Chooses the jobs that the run of a source touches.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::fingerprint::is_same;
use quorate_model::options::Dependency;
use quorate_model::{ImagePull, JobSpec};
use quorate_wire::agent::SourceBasis;
use quorate_wire::common::{FailedChanges, JobFingerprint, SourceMemory};

type Jobs = BTreeSet<String>;
type Fingerprints = BTreeMap<String, JobFingerprint>;

/// What a run does with each job.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Those of the commit's jobs. A job whose inputs cannot be read has none.
    pub fingerprints: Fingerprints,
    /// The jobs whose inputs differ from the deployed ones, and that are not held.
    pub changed: Jobs,
    /// The jobs to apply: the changed ones, and those that they need.
    pub applied: Jobs,
    /// The deployed jobs to remove.
    pub removed: Jobs,
    /// All other jobs, of the commit and of the stack.
    pub untouched: Jobs,
    /// The failed changes that are not tried again.
    pub held: Vec<FailedChanges>,
}

/// `wanted` are the commit's jobs, and `deployed` the stack's.
#[must_use]
pub fn select(
    wanted: &[&JobSpec],
    fingerprints: Fingerprints,
    deployed: &[JobSpec],
    basis: &SourceBasis,
) -> Selection {
    let memory = basis.memory.clone().unwrap_or_default();
    let commit = Commit { jobs: wanted, fingerprints: &fingerprints, deployed: names(deployed) };
    let all = names(wanted.iter().copied());
    let orphans = &commit.deployed - &all;
    let failed = memory.failed.iter().filter(|_| !basis.is_requested);
    let held: Vec<FailedChanges> = failed.filter_map(|changes| commit.still_failing(changes)).collect();
    let mut held_jobs: Jobs = held.iter().flat_map(|changes| changes.jobs.keys().cloned()).collect();
    // A job cannot start without a dependency that was never deployed, and must not without the migration that it awaits.
    commit.extend(&mut held_jobs, |job, dependency, held| {
        let is_indispensable = is_one_shot(dependency) || !commit.deployed.contains(&dependency.job);
        (is_indispensable && held.contains(&dependency.job)).then(|| job.name.to_string())
    });
    let candidates = &all - &held_jobs;
    let changed: Jobs =
        candidates.iter().filter(|job| !commit.matches(job, &memory.deployed)).cloned().collect();
    let applied = if basis.is_requested { all.clone() } else { commit.with_needs(&changed, &held_jobs) };
    // A job that was added by hand is drift, which only a sync undoes. Without a memory it looks like any other.
    let is_removable = |job: &&String| {
        let is_own = memory.deployed.contains_key(*job) || basis.unsettled_jobs.contains(job);
        let is_held = held.iter().any(|changes| changes.removed.contains(job));
        !is_held && (is_own || basis.is_requested || memory.deployed.is_empty())
    };
    let removed: Jobs = orphans.iter().filter(is_removable).cloned().collect();
    let untouched = &(&all - &applied) | &(&orphans - &removed);
    Selection { fingerprints, changed, applied, removed, untouched, held }
}

fn names<'a>(jobs: impl IntoIterator<Item = &'a JobSpec>) -> Jobs {
    jobs.into_iter().map(|spec| spec.name.to_string()).collect()
}

fn is_one_shot(dependency: &Dependency) -> bool {
    dependency.condition == "completed"
}

struct Commit<'a> {
    jobs: &'a [&'a JobSpec],
    fingerprints: &'a Fingerprints,
    deployed: Jobs,
}

impl Commit<'_> {
    fn matches(&self, job: &str, recorded: &Fingerprints) -> bool {
        self.fingerprints.get(job).zip(recorded.get(job)).is_some_and(|(now, then)| is_same(now, then))
    }

    /// The part of `failed` that would fail again. The other jobs of the same commit wait for its culprits, because a
    /// commit is meant to go out as a whole.
    fn still_failing(&self, failed: &FailedChanges) -> Option<FailedChanges> {
        let is_unchanged = |job: &String| self.matches(job, &failed.jobs);
        // What made a job fail may have been the change of its dependency.
        let has_new_dependency = |job: &String| {
            let specs = self.jobs.iter().filter(|spec| spec.name.as_str() == job);
            let mut dependencies = specs.flat_map(|spec| &spec.job_options.depends_on);
            dependencies.any(|one| failed.jobs.contains_key(&one.job) && !is_unchanged(&one.job))
        };
        let mut rest = failed.clone();
        rest.jobs.retain(|job, _| {
            is_unchanged(job) && !(failed.culprits.contains(job) && has_new_dependency(job))
        });
        rest.culprits.retain(|job| rest.jobs.contains_key(job));
        // The next release may compare only with the fingerprints of this one.
        rest.jobs = rest.jobs.keys().map(|job| (job.clone(), self.fingerprints[job].clone())).collect();
        (!rest.culprits.is_empty()).then_some(rest)
    }

    /// The `changed` jobs, and the unchanged ones on which the cluster may have to act.
    fn with_needs(&self, changed: &Jobs, held: &Jobs) -> Jobs {
        // Its tag is an input that only the cluster can look up.
        let pulls = |spec: &&JobSpec| spec.containers.values().any(|one| one.pull == ImagePull::Always);
        let mut applied = changed | &(&names(self.jobs.iter().copied().filter(pulls)) - held);
        self.extend(&mut applied, |job, dependency, applied| {
            let is_missing = !self.deployed.contains(&dependency.job);
            let is_needed = applied.contains(job.name.as_str()) && (is_one_shot(dependency) || is_missing);
            let follows = dependency.restart && changed.contains(&dependency.job);
            let needed = is_needed.then(|| dependency.job.clone()).filter(|job| !applied.contains(job));
            let added = needed.or_else(|| follows.then(|| job.name.to_string()))?;
            let is_of_commit = self.jobs.iter().any(|spec| spec.name.as_str() == added);
            (is_of_commit && !held.contains(&added)).then_some(added)
        });
        applied
    }

    fn extend(&self, jobs: &mut Jobs, rule: impl Fn(&JobSpec, &Dependency, &Jobs) -> Option<String>) {
        extend(self.jobs, jobs, rule);
    }
}

/// Adds what `rule` finds for the dependencies of `all`, until it finds nothing new.
fn extend(all: &[&JobSpec], jobs: &mut Jobs, rule: impl Fn(&JobSpec, &Dependency, &Jobs) -> Option<String>) {
    loop {
        let count = jobs.len();
        for spec in all {
            for dependency in &spec.job_options.depends_on {
                let found = rule(spec, dependency, jobs);
                jobs.extend(found);
            }
        }
        if jobs.len() == count {
            return;
        }
    }
}

impl Selection {
    /// The `deployed` jobs that stay as they are, and that a change of `jobs` may break.
    #[must_use]
    pub fn dependents(&self, jobs: &Jobs, deployed: &[JobSpec]) -> Jobs {
        let mut reached = jobs.clone();
        extend(&Vec::from_iter(deployed), &mut reached, |job, dependency, reached| {
            reached.contains(&dependency.job).then(|| job.name.to_string())
        });
        &(&reached - jobs) - &self.removed
    }

    /// What the source remembers once the applied jobs are in effect.
    #[must_use]
    pub fn after_success(&self, mut memory: SourceMemory) -> SourceMemory {
        memory.deployed.retain(|job, _| self.untouched.contains(job));
        for (job, fingerprint) in &self.fingerprints {
            let is_unchanged = memory.deployed.get(job).is_some_and(|old| is_same(old, fingerprint));
            if is_unchanged || self.applied.contains(job) {
                memory.deployed.insert(job.clone(), fingerprint.clone());
            }
        }
        // What is held is still the source's own, and a later commit may remove it.
        let held_removals = self.held.iter().flat_map(|changes| &changes.removed);
        for job in self.fingerprints.keys().chain(held_removals).filter(|job| self.untouched.contains(*job)) {
            memory.deployed.entry(job.clone()).or_default();
        }
        SourceMemory { failed: self.held.clone(), ..memory }
    }

    /// The record of a failed attempt to change `jobs`. If none of them is `unhealthy`, they have broken another one.
    #[must_use]
    pub fn failed_changes(&self, jobs: &Jobs, unhealthy: &Jobs) -> Option<FailedChanges> {
        let mut attempted = self.fingerprints.clone();
        attempted.retain(|job, _| jobs.contains(job));
        let all: Jobs = attempted.keys().cloned().collect();
        let changed = &all & &self.changed;
        // No later commit could release a culprit that has not changed, so it is blamed only if nothing has.
        let suspects = if changed.is_empty() { all } else { changed };
        let failing = &suspects & unhealthy;
        let culprits = Vec::from_iter(if failing.is_empty() { suspects } else { failing });
        let removed = self.removed.iter().cloned().collect();
        (!culprits.is_empty()).then(|| FailedChanges {
            jobs: attempted,
            culprits,
            removed,
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests;
