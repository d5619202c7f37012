//! Replaces a job's tasks for a rotation or a restart, which order no new version.
//!
//! Normally every slot moves to a copy of the newest version. While that version is held back, that would roll it out behind
//! the operator's back. Each version in use then gets a copy of its own, and a new deployment first moves each slot to the copy
//! of the version that it has. When that [`Refresh`] has finished, the deployment is held back like the one before it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{Job, JobSpec, JobVersion, SlotRole, Task};

use super::{
    dependencies, deployment,
    version::{self, Cause},
};
use crate::{
    State,
    apply::{Transaction, job},
    feature::Feature,
    pb::{Deployment, DeploymentStatus as Status, Refresh},
};

/// Further broken slots are judged like any other, which keeps the record small.
const MAX_BROKEN_SLOTS: usize = 1_000;

/// Turns the spec of a version into that of its copy. `None` if the version's tasks are not affected.
pub(crate) type Edit<'a> = &'a dyn Fn(&JobSpec) -> Option<JobSpec>;

/// The copies that a rotation or restart makes of a job's versions.
pub(crate) struct Plan {
    /// The job's next spec.
    newest: Arc<JobSpec>,
    /// The spec that replaces the tasks of each version.
    copies: BTreeMap<JobVersion, Arc<JobSpec>>,
    /// The deployment that must stay held back, if some slot is not at its version.
    held: Option<Deployment>,
}

impl Plan {
    /// `None` if no version in use is affected.
    pub(crate) fn new(state: &State, job: &Job, edit: Edit<'_>) -> Option<Self> {
        let spec = job.spec()?;
        let edited = edit(spec).map(Arc::new);
        let newest = edited.clone().unwrap_or_else(|| spec.clone());
        let Some(held) = held_deployment(state, job) else {
            return edited.map(|newest| Self { newest, copies: BTreeMap::new(), held: None });
        };
        // Scaling during the deployment was not part of it, so a rollback must not undo that.
        let was_scaled = job.specs.get(&JobVersion(held.version)).is_none_or(|first| first.kind != spec.kind);
        let mut copies = BTreeMap::new();
        let mut has_older_slots = false;
        for version in versions_in_use(state, job, held) {
            let Some(rules) = state.rules_of_version(job, version) else { continue };
            let mut copy = edit(rules);
            copy.iter_mut().filter(|_| was_scaled).for_each(|copy| copy.kind = spec.kind);
            has_older_slots |= !is_alike(copy.as_ref().unwrap_or(rules), &newest);
            copies.extend(copy.map(|copy| (version, Arc::new(copy))));
        }
        let is_affected = edited.is_some() || !copies.is_empty();
        is_affected.then(|| Self { newest, copies, held: has_older_slots.then(|| held.clone()) })
    }

    /// Whether slots keep their versions, instead of all moving to the newest.
    pub(crate) fn keeps_versions(&self) -> bool {
        self.held.is_some()
    }

    /// The specs that the plan adds.
    pub(crate) fn specs(&self) -> impl Iterator<Item = &JobSpec> {
        self.copies.values().chain([&self.newest]).map(AsRef::as_ref)
    }

    /// Carries out the plan, and returns the job as it is afterwards.
    pub(crate) fn commit(self, tx: &mut Transaction<'_>, old: &Job, reason: &str) -> Option<Arc<Job>> {
        let has_started = old.spec().is_some_and(|spec| tx.state.has_started(old, spec));
        match &self.held {
            Some(held) => self.commit_copies(tx, old, held, reason),
            None => drop(version::commit(tx, old, &self.newest, Cause::Redeploy(reason))),
        }
        let job = tx.state.job(old.id)?.clone();
        // The same program runs again, so it need not wait for its dependencies a second time.
        if has_started {
            dependencies::record_start(tx.state, job.id, job.version);
        }
        Some(job)
    }

    fn commit_copies(&self, tx: &mut Transaction<'_>, old: &Job, held: &Deployment, reason: &str) {
        let first = old.version.next();
        // Versions that run alike share a copy. That of the newest version comes last, so that it stays the newest.
        let mut added: Vec<&Arc<JobSpec>> = Vec::new();
        for copy in self.copies.values().filter(|copy| !is_alike(copy, &self.newest)) {
            if !added.iter().any(|other| is_alike(other, copy)) {
                added.push(copy);
            }
        }
        added.push(&self.newest);
        let numbered: Vec<(JobVersion, &Arc<JobSpec>)> = (first.0..).map(JobVersion).zip(added).collect();
        let number_of = |copy: &JobSpec| {
            numbered.iter().find(|(_, spec)| is_alike(spec, copy)).map(|(number, _)| number.0)
        };
        let successors: BTreeMap<u32, u32> =
            self.copies.iter().filter_map(|(version, copy)| Some((version.0, number_of(copy)?))).collect();

        let newest = numbered.last().map_or(first, |(number, _)| *number);
        let mut job = job::with_spec(tx.state, old, newest, &self.newest, tx.edit);
        job.history.retain(|info| job.specs.contains_key(&info.version));
        for (number, spec) in &numbered {
            job.specs.insert(*number, Arc::clone(spec));
            let original = successors.iter().rfind(|(_, copy)| **copy == number.0 && *number != newest);
            let cause = original
                .map_or_else(|| reason.to_owned(), |(of, _)| format!("{reason}; replaces version {of}"));
            job.history.push(version::info(tx.state, tx.edit, *number, &cause));
        }
        let stays = |(number, spec): &(&JobVersion, &Arc<JobSpec>)| {
            !successors.contains_key(&number.0) && spec.satisfies(&self.newest)
        };
        job.also_current = job.specs.range(..newest).filter(stays).map(|(number, _)| *number).collect();
        job.same_since = newest;

        let before = held_state(held);
        let refresh = Refresh {
            first_version: first.0,
            broken_slots: broken_slots(tx.state, old, held),
            from_version: successors.get(&before.from_version).copied().unwrap_or(before.from_version),
            successors,
            ..before
        };
        let job = version::put(tx, job);
        deployment::start_refresh(tx, &job, held.from_version, refresh);
        crate::network::service::sync(tx, &job);
    }
}

/// Whether tasks of the two specs are the same and may be in the same places.
fn is_alike(one: &JobSpec, other: &JobSpec) -> bool {
    one.satisfies(other)
        && one.placement == other.placement
        && one.required_rules().eq(other.required_rules())
}

/// The update whose version may not reach further slots until a user or a dependency lets it.
fn held_deployment<'a>(state: &'a State, job: &Job) -> Option<&'a Deployment> {
    let update =
        state.deployment(job).filter(|one| state.has(Feature::Refreshes) && one.is_open() && !one.initial)?;
    let is_held = !update.promoted
        || state.halted_deployment(job).is_some()
        || !state.unmet_dependencies(job).is_empty();
    is_held.then_some(update)
}

/// The newest task of each slot's primary role, and any displaced task, since these decide what the slots run.
fn deciding_tasks<'a>(state: &'a State, job: &Job) -> impl Iterator<Item = &'a Arc<Task>> {
    let mut primaries = BTreeMap::new();
    let mut displaced = Vec::new();
    for task in state.tasks_of(job.id).filter(|task| task.desired < quorate_model::TaskState::Remove) {
        match task.tracking.role {
            SlotRole::Primary => drop(primaries.insert(task.slot, task)),
            SlotRole::Displaced if task.is_live() => displaced.push(task),
            SlotRole::Displaced | SlotRole::Surge | SlotRole::Retired => {}
        }
    }
    primaries.into_values().chain(displaced)
}

/// The versions that slots run, may be about to run, or get when the job is scaled up.
fn versions_in_use(state: &State, job: &Job, held: &Deployment) -> BTreeSet<JobVersion> {
    let surges =
        state.tasks_of(job.id).filter(|task| task.is_live() && task.tracking.role == SlotRole::Surge);
    let running = deciding_tasks(state, job).chain(surges).map(|task| task.version);
    running.chain([JobVersion(held_state(held).from_version)]).collect()
}

fn broken_slots(state: &State, job: &Job, held: &Deployment) -> Vec<u32> {
    let is_broken = |task: &&Arc<Task>| {
        let failed_deployment =
            held.status() == Status::Failed && task.tracking.crashed.0 > held.attempt_revision;
        task.tracking.role == SlotRole::Primary
            && (failed_deployment || task.tracking.is_crash_looping() || !state.is_ready(task))
    };
    deciding_tasks(state, job).filter(is_broken).map(|task| task.slot.0).take(MAX_BROKEN_SLOTS).collect()
}

/// The part of a [`Refresh`] that says how the deployment goes on afterwards.
fn held_state(held: &Deployment) -> Refresh {
    if let Some(interrupted) = held.unfinished_refresh() {
        // A pause of the refresh is a pause of all that follows it.
        if held.status() == Status::Paused {
            return Refresh { status: held.status, reason: held.reason.clone(), ..interrupted.clone() };
        }
        return interrupted.clone();
    }
    // Canaries make way for the refresh, so they must start and prove themselves again.
    let status = if held.status() == Status::AwaitingPromotion { Status::Running } else { held.status() };
    Refresh {
        from_version: held.from_version,
        status: status.into(),
        reason: held.reason.clone(),
        failed_task: held.failed_task,
        promoted: held.promoted,
        ..Refresh::default()
    }
}
