//! What the leader records of polls and runs.

use std::time::Duration;

use quorate_model::{
    source::{short_commit, timeout},
    task::cut,
};
use quorate_proto::{agent::SourceResult, api::SourceRunState};

use super::{
    MAX_INTERRUPTIONS, MAX_RUNS, is_paused, is_stalled, log, one_line, role, running, settings, stacks,
};
use crate::{
    ErrorKind, Rejection,
    apply::Transaction,
    pb::{
        AccessTokenRecord, SourceBegin, SourceEnd, SourceProblem, SourceProgress, SourceRecord,
        SourceRunRecord,
    },
};

/// For fetching before a run's own timeout, and for restoring the stack after it.
const EXTRA_TIME: Duration = Duration::from_secs(20 * 60);
const MAX_SUBJECT_BYTES: usize = 200;

/// How long a run and its token can last. The node enforces the shorter timeout of the settings.
#[must_use]
pub fn time_limit(source: &SourceRecord) -> Duration {
    timeout(settings(source)).saturating_add(EXTRA_TIME)
}

fn stale() -> Rejection {
    Rejection::new(ErrorKind::Conflict, "the source changed after this was planned")
}

fn check_generation(source: &SourceRecord, generation: u64) -> Result<(), Rejection> {
    if source.generation == generation && !is_paused(source) { Ok(()) } else { Err(stale()) }
}

pub(super) fn clear_problem(source: &mut SourceRecord) {
    source.problem.clear();
    source.unavailable_since_ms = 0;
}

pub(super) fn record_problem(
    tx: &mut Transaction<'_>,
    mut source: SourceRecord,
    problem: &SourceProblem,
) -> Result<(), Rejection> {
    check_generation(&source, problem.generation)?;
    source.problem = one_line(&problem.message);
    if source.problem.is_empty() {
        source.unavailable_since_ms = 0;
    } else if source.unavailable_since_ms == 0 {
        source.unavailable_since_ms = tx.state.now().as_millis();
    }
    tx.put(source);
    Ok(())
}

pub(super) fn begin(
    tx: &mut Transaction<'_>,
    mut source: SourceRecord,
    begin: &SourceBegin,
) -> Result<(), Rejection> {
    check_generation(&source, begin.generation)?;
    let previous = source.runs.first();
    let is_next = begin.number == previous.map_or(1, |run| run.number.saturating_add(1));
    let has_token = !begin.token_id.is_empty();
    let is_token_taken = has_token && tx.state.get::<AccessTokenRecord>(&begin.token_id).is_some();
    if !is_next || is_token_taken {
        return Err(stale());
    }
    if previous.is_some_and(|run| run.commit != begin.commit) {
        source.interruptions = 0;
        source.retries = 0;
    }
    // Retries must not push the other runs out of the history, so each replaces the one before.
    if source.retries > 1 {
        log::drop_newest_run(tx, &mut source);
    }
    let successor = format!("run {} of commit {} replaced it", begin.number, short_commit(&begin.commit));
    supersede(tx, &mut source, &successor);
    stacks::choose_fallback(tx, &mut source);
    if has_token {
        role::issue_token(tx, &source, begin);
    }
    let run = SourceRunRecord {
        id: tx.edit.at.0,
        number: begin.number,
        commit: begin.commit.clone(),
        state: SourceRunState::Running.into(),
        node: begin.node.clone(),
        started_ms: tx.state.now().as_millis(),
        token_id: begin.token_id.clone(),
        approved_by: source.approved_by.clone(),
        ..SourceRunRecord::default()
    };
    source.runs.insert(0, run);
    log::keep_runs(tx, &mut source, MAX_RUNS);
    source.needs_run = false;
    source.approval = None;
    clear_problem(&mut source);
    tx.put(source);
    Ok(())
}

pub(super) fn record_progress(
    tx: &mut Transaction<'_>,
    mut source: SourceRecord,
    progress: &SourceProgress,
) -> Result<(), Rejection> {
    advance(tx, &mut source, progress)?;
    tx.put(source);
    Ok(())
}

pub(super) fn end(
    tx: &mut Transaction<'_>,
    mut source: SourceRecord,
    end: &SourceEnd,
) -> Result<(), Rejection> {
    use SourceRunState::{AwaitingApproval, Failed, Interrupted, Succeeded};
    let state = end.state();
    let result = end.result.as_ref();
    let has_approval = result.is_some_and(|result| result.approval.is_some());
    let is_outcome =
        matches!(state, Succeeded | Failed | Interrupted) || (state == AwaitingApproval && has_approval);
    // Such a run fails only because it has held back the changes that failed earlier.
    let is_in_effect = result.is_some_and(|result| result.is_in_effect);
    let Some(progress) = end.progress.as_ref().filter(|_| is_outcome) else {
        return Err(Rejection::new(ErrorKind::Invalid, "the end of the run has no outcome"));
    };
    advance(tx, &mut source, progress)?;
    let has_applied = running(&source).is_some_and(|run| run.stack_revision != 0);
    // Only its verdict was lost. Another run would deploy the failed changes again.
    let (state, message) = if state == Interrupted && stacks::has_rolled_back(tx.state, &source) {
        (Failed, format!("it did not become healthy, and was rolled back; then {}", end.message))
    } else {
        (state, end.message.clone())
    };
    // No commit becomes healthy without the stack's data, so this one gets another run once that is back.
    let (state, message) = if state == Failed
        && has_applied
        && !is_in_effect
        && let Some(node) = stacks::down_data_node(tx.state, &source)
    {
        source.interruptions = source.interruptions.max(MAX_INTERRUPTIONS);
        (Interrupted, format!("node {node} has data of the stack, and is down: {message}"))
    } else {
        (state, message)
    };
    close(tx, &mut source, state, &message);
    // A sync that came during the run starts the count again.
    let counts = state == Interrupted && !source.needs_run;
    source.interruptions = if counts { source.interruptions.saturating_add(1) } else { 0 };
    if state != Interrupted {
        remember(&mut source, state, result);
    }
    source.needs_run |= state == Interrupted;
    if state == Succeeded || (state == Failed && is_in_effect && has_applied) {
        let untouched = result.map(|result| result.untouched_jobs.as_slice()).unwrap_or_default();
        stacks::settle(tx.state, &mut source, untouched);
    }
    let is_known_failure = is_in_effect && source.failure.is_some();
    if state == Succeeded {
        source.failure = None;
        source.deployed_commit = source.runs.first().map(|run| run.commit.clone()).unwrap_or_default();
    } else if (state == Failed && !is_known_failure) || is_stalled(&source) {
        source.failure = source.runs.first().cloned();
    }
    tx.put(source);
    Ok(())
}

/// Keeps what a run that was not interrupted means for the next ones.
fn remember(source: &mut SourceRecord, state: SourceRunState, result: Option<&SourceResult>) {
    match result {
        Some(result) => source.memory.clone_from(&result.memory),
        // The agent of an earlier release has deployed the commit, so the fingerprints are outdated.
        None if state == SourceRunState::Succeeded => source.memory = None,
        None => {}
    }
    let is_retryable = state == SourceRunState::Failed && result.is_some_and(|result| result.is_retryable);
    // A request that came during the run is for the next one.
    let has_new_request = source.needs_run;
    source.retries = if is_retryable && !has_new_request { source.retries.saturating_add(1) } else { 0 };
    source.approval = result.and_then(|result| result.approval.clone());
    let goes_on = is_retryable || source.approval.is_some();
    source.is_requested &= has_new_request || goes_on;
    if !is_retryable {
        source.approved.clear();
        source.approved_by.clear();
    }
}

/// Ends the run in progress, if there is one.
pub(super) fn supersede(tx: &mut Transaction<'_>, source: &mut SourceRecord, message: &str) {
    close(tx, source, SourceRunState::Superseded, message);
}

pub(super) fn running_mut(source: &mut SourceRecord) -> Option<&mut SourceRunRecord> {
    running(source)?;
    source.runs.first_mut()
}

fn advance(
    tx: &mut Transaction<'_>,
    source: &mut SourceRecord,
    progress: &SourceProgress,
) -> Result<(), Rejection> {
    let run = running_mut(source).filter(|run| run.id == progress.run_id).ok_or_else(stale)?;
    if !progress.subject.is_empty() {
        run.subject = one_line(cut(&progress.subject, MAX_SUBJECT_BYTES));
    }
    run.history_rewritten |= progress.history_rewritten;
    let number = run.number;
    log::append(tx, source, number, progress);
    Ok(())
}

/// Every run ends here, so no token outlives its run.
fn close(tx: &mut Transaction<'_>, source: &mut SourceRecord, state: SourceRunState, message: &str) {
    let Some(run) = running_mut(source) else { return };
    run.set_state(state);
    run.message = one_line(message);
    run.ended_ms = tx.state.now().as_millis();
    let token = std::mem::take(&mut run.token_id);
    if !token.is_empty() {
        tx.delete::<AccessTokenRecord>(&token);
    }
}
