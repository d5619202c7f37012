//! How a source and its stack affect each other.

use quorate_model::{JobVersion, Name, NodeStatus};
use quorate_proto::api::{SourceRunState, StackOrigin};

use super::{baseline, edits, role, running, runs::running_mut};
use crate::{
    ErrorKind, Operation, Rejection, State,
    apply::Transaction,
    feature::Feature,
    pb::{
        RolloutVerb, SourceRecord, StackApply, StackIntent, StackRevision,
        intent_operation::Action as Intent, operation::Area, rollout_operation::Kind,
    },
    rollout::find_job,
    stack,
    stack_intent::IntentKind,
    volume::{self, groups},
};

/// A node that is down, and has volumes that a task of the source's stack needs.
#[must_use]
pub fn down_data_node(state: &State, source: &SourceRecord) -> Option<String> {
    groups::of_namespace(state, &source.namespace).iter().find_map(|group| {
        let node = group.node()?;
        let is_down = volume::node(state, node)?.status == NodeStatus::Down;
        let mut specs = group.jobs.iter().filter(|job| job.status.wants_tasks()).filter_map(|job| job.spec());
        let is_of_stack = specs.any(|spec| spec.job_options.stack == source.name);
        let is_awaited = is_down && is_of_stack && !group.is_shared() && !group.tasks(state).is_empty();
        is_awaited.then(|| node.to_owned())
    })
}

/// Checks that a write to a stack comes from the run that its source has in progress.
///
/// # Errors
/// That run has ended, or is not of this stack.
pub fn check_origin(
    state: &State,
    namespace: &str,
    stack: &str,
    origin: &StackOrigin,
) -> Result<(), Rejection> {
    if state.source(namespace, stack).and_then(running).is_some_and(|run| run.id == origin.run_id) {
        return Ok(());
    }
    let message =
        format!("this run of source {namespace}/{stack} has ended, and can no longer change the stack");
    Err(Rejection::new(ErrorKind::WrongState, message))
}

/// The commit that a change deploys. Empty if it is not a source's.
pub(crate) fn commit_of(state: &State, change: &StackApply) -> String {
    let source = state.source(&change.namespace, &change.stack).filter(|_| change.origin.is_some());
    source.and_then(running).map(|run| run.commit.clone()).unwrap_or_default()
}

/// The jobs that the rollback of a failing run restores. `None` means all, because the changed ones are not known.
#[must_use]
pub fn jobs_to_restore<'a>(state: &State, source: &'a SourceRecord) -> Option<&'a [String]> {
    let predates_upgrade = source.is_unsettled && source.unsettled_jobs.is_empty();
    (state.has(Feature::SelectiveDeploys) && !predates_upgrade).then_some(&source.unsettled_jobs)
}

/// Accounts for a change after which the stack's newest revision is `number`. `before` is the state without it.
pub(crate) fn record_change(tx: &mut Transaction<'_>, before: &State, change: &StackApply, number: u32) {
    let Some(mut source) = tx.state.source(&change.namespace, &change.stack).cloned() else { return };
    let restorable = jobs_to_restore(tx.state, &source).map(<[String]>::to_vec);
    let is_rollback = change.restores != 0;
    match (change.origin.is_some(), is_rollback) {
        (false, false) => {}
        (false, true) => {
            // A commit that fails later must not bring back the one that the user has rejected.
            source.fallback_revision = number;
            mark_settled(&mut source);
            edits::pause(tx, source, &format!("rolled the stack back to revision {}", change.restores));
        }
        (true, false) => {
            let changed = if tx.state.has(Feature::SelectiveDeploys) {
                changed_jobs(before, tx.state, change)
            } else {
                Vec::new()
            };
            if let Some(mut unsettled) = restorable {
                unsettled.extend_from_slice(&changed);
                unsettled.sort();
                unsettled.dedup();
                source.is_unsettled = source.fallback_revision != 0 && !unsettled.is_empty();
                source.unsettled_jobs = unsettled;
            } else {
                source.is_unsettled = source.fallback_revision != 0 && source.fallback_revision != number;
            }
            if let Some(run) = running_mut(&mut source) {
                run.stack_revision = number;
                run.changed_jobs = changed;
            }
            tx.put(source);
        }
        (true, true) => {
            // A rollback leaves one-shot jobs and backup settings as they are, which must not count as drift.
            let restored = find_revision(tx.state, &source, change.restores);
            let is_of_deployed_commit =
                restored.is_some_and(|one| !one.commit.is_empty() && one.commit == source.deployed_commit);
            if source.deployed_revision == change.restores || is_of_deployed_commit {
                let is_left_alone =
                    |job: &str| restorable.as_ref().is_some_and(|all| all.iter().all(|one| one != job));
                baseline::advance(tx.state, &mut source, number, is_left_alone);
            }
            mark_settled(&mut source);
            tx.put(source);
        }
    }
}

/// Whether the run in progress has applied its commit, and then restored the stack. Any other rollback ends a run.
pub(super) fn has_rolled_back(state: &State, source: &SourceRecord) -> bool {
    let applied = running(source).map_or(0, |run| run.stack_revision);
    let Ok(namespace) = source.namespace.parse::<Name>() else { return false };
    let mut later =
        state.stack_revisions(&namespace, &source.name).filter(|revision| revision.number > applied);
    state.has(Feature::SelectiveDeploys) && applied != 0 && later.any(|revision| revision.restores != 0)
}

/// Unlike those of the new revision, they do not include what was changed by hand since the previous one.
fn changed_jobs(before: &State, after: &State, change: &StackApply) -> Vec<String> {
    let Ok(namespace) = change.namespace.parse::<Name>() else { return Vec::new() };
    let jobs = |state| stack::snapshot(state, &namespace, &change.stack).jobs;
    stack::changed_jobs(&jobs(before), &jobs(after))
}

fn mark_settled(source: &mut SourceRecord) {
    source.is_unsettled = false;
    source.unsettled_jobs.clear();
}

fn find_revision<'a>(state: &'a State, source: &SourceRecord, number: u32) -> Option<&'a StackRevision> {
    state
        .stack_revisions(&source.namespace.parse::<Name>().ok()?, &source.name)
        .find(|one| one.number == number)
}

impl State {
    /// The revision of its stack that a source has last deployed successfully.
    #[must_use]
    pub fn deployed_revision(&self, source: &SourceRecord) -> Option<&StackRevision> {
        find_revision(self, source, source.deployed_revision)
    }
}

/// A failing run returns to what was serving, whoever deployed that. What an unfinished run has left does not qualify.
pub(super) fn choose_fallback(tx: &mut Transaction<'_>, source: &mut SourceRecord) {
    let Ok(namespace) = source.namespace.parse::<Name>() else { return };
    stack::adopt(tx, &namespace, &source.name);
    let state = &*tx.state;
    let is_unproven = |revision: &StackRevision| source.is_unsettled && !revision.commit.is_empty();
    let has_failed = |revision: &StackRevision| {
        source
            .runs
            .iter()
            .any(|run| run.stack_revision == revision.number && run.state() == SourceRunState::Failed)
    };
    let newer = state.stack_revisions(&namespace, &source.name).rev();
    let serving = newer.take_while(|revision| revision.number > source.fallback_revision).find(|revision| {
        !is_unproven(revision) && !has_failed(revision) && stack::was_healthy(state, revision)
    });
    if let Some(revision) = serving {
        source.fallback_revision = revision.number;
    }
}

/// What the newest run has tried is in effect. If it changed nothing, the stack's newest revision stands for it.
pub(super) fn settle(state: &State, source: &mut SourceRecord, untouched: &[String]) {
    let newest = source
        .namespace
        .parse::<Name>()
        .ok()
        .and_then(|namespace| state.stack_revision(&namespace, &source.name));
    let Some(run) = source.runs.first_mut() else { return };
    if run.stack_revision == 0 {
        run.stack_revision = newest.map_or(0, |revision| revision.number);
    }
    let number = run.stack_revision;
    baseline::advance(state, source, number, |job| untouched.iter().any(|one| one == job));
    source.fallback_revision = number;
    mark_settled(source);
}

/// Whether the stack's source needs a revision, which the history must then keep.
pub(crate) fn is_needed(state: &State, revision: &StackRevision) -> bool {
    state.source(&revision.namespace, &revision.stack).is_some_and(|source| {
        let applied = running(source).map_or(0, |run| run.stack_revision);
        [source.deployed_revision, source.fallback_revision, applied].contains(&revision.number)
    })
}

/// The stack is gone, and the next one of its name counts its revisions from 1 again.
pub(crate) fn forget_revisions(state: &mut State, namespace: &str, stack: &str) {
    let Some(mut source) = state.source(namespace, stack).cloned() else { return };
    source.deployed_revision = 0;
    source.fallback_revision = 0;
    source.drifted_jobs.clear();
    source.memory = None;
    mark_settled(&mut source);
    source.runs.iter_mut().for_each(|run| run.stack_revision = 0);
    state.put_unwatched(source);
}

/// A user's action that the next commit must not undo.
pub(crate) struct Intervention {
    namespace: String,
    stack: String,
    action: String,
}

impl Intervention {
    /// The intervention that an operation would be. `state` is the one before it.
    pub(crate) fn of(state: &State, operation: &Operation) -> Option<Self> {
        match operation.area() {
            Area::Rollout(rollout) => match rollout.kind.as_ref()? {
                Kind::Revert(revert) => {
                    Self::of_job(state, &revert.namespace, &revert.job, Some(revert.version))
                }
                Kind::Control(control) if control.verb() == RolloutVerb::Rollback => {
                    Self::of_job(state, &control.namespace, &control.job, None)
                }
                _ => None,
            },
            Area::Intent(intent) => match intent.action.as_ref()? {
                Intent::Record(record) => Self::of_intent(record.intent.as_ref()?),
                Intent::Progress(_) => None,
            },
            _ => None,
        }
    }

    fn of_job(state: &State, namespace: &str, name: &str, version: Option<u32>) -> Option<Self> {
        let job = find_job(state, namespace, name).ok()?;
        let spec = job.spec()?;
        // A revert to the current spec only starts a stopped job.
        let keeps_spec = version.is_some_and(|version| job.specs.get(&JobVersion(version)) == Some(spec));
        (!keeps_spec).then(|| Self {
            namespace: namespace.to_owned(),
            stack: spec.job_options.stack.clone(),
            action: format!("rolled back job {name}"),
        })
    }

    fn of_intent(intent: &StackIntent) -> Option<Self> {
        let action = match intent.kind() {
            IntentKind::Down if intent.whole_stack => "took the stack down",
            IntentKind::Cancel if !intent.steps.is_empty() => "cancelled an update",
            _ => return None,
        };
        Some(Self {
            namespace: intent.namespace.clone(),
            stack: intent.stack.clone(),
            action: action.to_owned(),
        })
    }

    /// Pauses the stack's source, unless the action was its own.
    pub(crate) fn pause_source(self, tx: &mut Transaction<'_>) {
        if let Some(source) = tx.state.source(&self.namespace, &self.stack).cloned()
            && *tx.edit.by != *role::author(&source)
        {
            edits::pause(tx, source, &self.action);
        }
    }
}
