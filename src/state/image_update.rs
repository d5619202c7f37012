//! Image updates: the record of each tag that has moved, and the rules that the leader and `apply` share.
//!
//! A stack has one digest for each tag, so an update belongs to a tag and moves all of its services together.

mod steps;

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{Job, JobStatus, Name, protection::is_scheduled};

use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{ImageUpdate, ImageUpdateOperation, ImageUpdatePhase as Phase, image_update_operation::Action},
    resource::Kind,
    volume::{
        groups::{self, Group},
        policies, transfers,
    },
};

pub(crate) const KINDS: &[Kind] = &[Kind::of::<ImageUpdate>()];

impl Resource for ImageUpdate {
    const KIND: u32 = 136;

    fn key(&self) -> String {
        format!("{}{}", owner_key(self), self.tag)
    }
}

/// What the keys of all records of the same stack or job begin with.
#[must_use]
pub fn owner_key(update: &ImageUpdate) -> String {
    format!("{}/{}/{}/", update.namespace, update.stack, update.job)
}

/// The records of a stack.
#[must_use]
pub fn of_stack<'a>(state: &'a State, namespace: &Name, stack: &str) -> Vec<&'a ImageUpdate> {
    state.list(&format!("{namespace}/{stack}/")).collect()
}

/// Whether its backups or deployments have begun and not ended.
#[must_use]
pub fn is_under_way(update: &ImageUpdate) -> bool {
    matches!(update.phase(), Phase::BackingUp | Phase::Deploying)
}

/// The services of the record's stack, or its one job.
fn members<'a>(state: &'a State, update: &ImageUpdate) -> Vec<&'a Arc<Job>> {
    let Ok(namespace) = update.namespace.parse::<Name>() else { return Vec::new() };
    if !update.stack.is_empty() {
        return state.stack_services(&namespace, &update.stack).collect();
    }
    let job = update.job.parse::<Name>().ok().and_then(|name| state.job_named(&namespace, &name));
    let is_alone = |job: &Job| job.spec().is_some_and(|spec| spec.job_options.stack.is_empty());
    job.into_iter().filter(|job| job.status != JobStatus::Purging && is_alone(job)).collect()
}

/// The jobs that use the record's tag, whether or not they ask for updates.
#[must_use]
pub fn users<'a>(state: &'a State, update: &ImageUpdate) -> Vec<&'a Arc<Job>> {
    let mut jobs = members(state, update);
    jobs.retain(|job| {
        job.spec().is_some_and(|spec| spec.containers.values().any(|one| one.has_tag(&update.tag)))
    });
    jobs
}

/// The digests that the newest versions of those jobs have for the tag.
#[must_use]
pub fn deployed_digests(state: &State, update: &ImageUpdate) -> BTreeSet<String> {
    let specs = users(state, update).into_iter().filter_map(|job| job.spec());
    specs.flat_map(|spec| spec.digests_of(&update.tag)).map(str::to_owned).collect()
}

/// Whether a job is meant to run, and no user has stopped or paused it.
fn is_running(state: &State, job: &Job) -> bool {
    let is_suspended = state.tasks_of(job.id).any(|task| task.is_live() && task.status.is_suspended());
    job.status.wants_tasks() && !is_suspended && !crate::stack::has_exited(state, job)
}

/// Whether the source of the record's stack is deploying a commit.
#[must_use]
pub fn has_source_run(state: &State, update: &ImageUpdate) -> bool {
    state.source(&update.namespace, &update.stack).and_then(crate::source::running).is_some()
}

/// Why neither the backups nor the deployments of an update can start now.
#[must_use]
pub fn obstacle(state: &State, update: &ImageUpdate) -> Option<String> {
    if has_source_run(state, update) {
        return Some("the stack's source is deploying a commit".to_owned());
    }
    if state.running_intents_of(&update.namespace, &update.stack).next().is_some() {
        return Some("an operation on the stack has not finished".to_owned());
    }
    let mut siblings = state.list::<ImageUpdate>(&owner_key(update));
    if let Some(other) = siblings.find(|other| other.tag != update.tag && is_under_way(other)) {
        return Some(format!("the update of {} has not finished", other.tag));
    }
    if let Some(job) = users(state, update).into_iter().find(|job| !is_running(state, job)) {
        return Some(format!("job {} is stopped or paused", job.name));
    }
    // Any service counts: a revision that was recorded now would be no good one to return to.
    let is_unsettled =
        |job: &Job| job.status.wants_tasks() && state.deployment(job).is_some_and(|one| one.is_open());
    if let Some(job) = members(state, update).into_iter().find(|job| is_unsettled(job)) {
        return Some(format!("the deployment of job {} has failed or not finished", job.name));
    }
    let groups = volume_groups(state, update);
    let mut names = groups.iter().flat_map(|group| group.names());
    let busy = names.find(|name| transfers::active(state, &update.namespace, name).is_some());
    busy.map(|name| format!("volume {name} is being moved, backed up or restored"))
}

fn volume_groups<'a>(state: &'a State, update: &ImageUpdate) -> Vec<Group<'a>> {
    let ids: BTreeSet<_> = users(state, update).iter().map(|job| job.id).collect();
    // The settings of any job that mounts a volume apply to it, so the users alone do not tell.
    let mut all = groups::of_namespace(state, &update.namespace);
    all.retain(|group| group.jobs.iter().any(|job| ids.contains(&job.id)));
    all
}

/// One volume of each group that is backed up before an update.
#[must_use]
pub fn volumes_to_back_up(state: &State, update: &ImageUpdate) -> Vec<String> {
    let mut names = Vec::new();
    for group in volume_groups(state, update) {
        let options = policies::backup(state, &update.namespace, &group);
        // A schedule without a target asks for backups too, and so blocks the update.
        let has_backups = is_scheduled(&options) || (!options.disabled && !options.target.is_empty());
        if has_backups && group.uncopyable().is_none() {
            names.extend(group.volumes.first().map(|record| record.spec().name.clone()));
        }
    }
    names
}

/// The record in another phase.
#[must_use]
pub fn in_phase(update: &ImageUpdate, phase: Phase, reason: &str) -> ImageUpdate {
    ImageUpdate { phase: phase.into(), reason: transfers::clip(reason), ..update.clone() }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        ImageUpdateOperation { action: Some(action) }.into()
    }
}

pub(crate) fn apply(
    tx: &mut Transaction<'_>,
    operation: &ImageUpdateOperation,
) -> Result<Receipt, Rejection> {
    let malformed = || Rejection::new(ErrorKind::Invalid, "the operation has no action");
    match operation.action.as_ref().ok_or_else(malformed)? {
        Action::Step(step) => steps::take(tx, step.update.as_deref().ok_or_else(malformed)?, step.seen)?,
        Action::Forget(key) => {
            tx.delete::<ImageUpdate>(key);
        }
    }
    Ok(Receipt::Done)
}

/// One line for log listings.
pub(crate) fn summary(operation: &ImageUpdateOperation) -> String {
    match &operation.action {
        Some(Action::Step(step)) => {
            format!(
                "advance image update {}",
                step.update.as_deref().map(ImageUpdate::key).unwrap_or_default()
            )
        }
        Some(Action::Forget(key)) => format!("forget image update {key}"),
        None => String::new(),
    }
}
