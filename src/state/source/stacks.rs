//! How a source and its stack affect each other.

use quorate_model::{JobVersion, Name, NodeStatus};
use quorate_proto::api::{SourceRunState, StackOrigin};

use super::{edits, role, running, runs::running_mut};
use crate::{
    ErrorKind, Operation, Rejection, State,
    apply::Transaction,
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

/// Accounts for a change after which the stack's newest revision is `number`.
pub(crate) fn record_change(tx: &mut Transaction<'_>, change: &StackApply, number: u32) {
    let Some(mut source) = tx.state.source(&change.namespace, &change.stack).cloned() else { return };
    let is_rollback = change.restores != 0;
    match (change.origin.is_some(), is_rollback) {
        (false, false) => {}
        (false, true) => {
            // A commit that fails later must not bring back the one that the user has rejected.
            source.fallback_revision = number;
            source.is_unsettled = false;
            edits::pause(tx, source, &format!("rolled the stack back to revision {}", change.restores));
        }
        (true, false) => {
            if let Some(run) = running_mut(&mut source) {
                run.stack_revision = number;
            }
            source.is_unsettled = source.fallback_revision != 0 && source.fallback_revision != number;
            tx.put(source);
        }
        (true, true) => {
            // A rollback leaves one-shot jobs and backup settings as they are, which must not count as drift.
            let restored = find_revision(tx.state, &source, change.restores);
            let is_of_deployed_commit =
                restored.is_some_and(|one| !one.commit.is_empty() && one.commit == source.deployed_commit);
            if source.deployed_revision == change.restores || is_of_deployed_commit {
                source.deployed_revision = number;
            }
            source.is_unsettled = false;
            tx.put(source);
        }
    }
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

/// The newest run has succeeded. If its commit changed nothing, the stack's newest revision stands for it.
pub(super) fn record_success(state: &State, source: &mut SourceRecord) {
    let newest = source
        .namespace
        .parse::<Name>()
        .ok()
        .and_then(|namespace| state.stack_revision(&namespace, &source.name));
    let Some(run) = source.runs.first_mut() else { return };
    if run.stack_revision == 0 {
        run.stack_revision = newest.map_or(0, |revision| revision.number);
    }
    source.deployed_commit.clone_from(&run.commit);
    source.deployed_revision = run.stack_revision;
    source.fallback_revision = run.stack_revision;
    source.is_unsettled = false;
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
    source.is_unsettled = false;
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
