//! A source as the API returns it.

use quorate_base::time::Timestamp;
use quorate_model::{Name, proto::timestamp, source::short_commit};
use quorate_state::{
    State,
    pb::{DeploymentStatus, SourceRecord, SourceRunRecord},
    source::{is_paused, is_stalled, running, settings},
};
use quorate_wire::api::{Source, SourceRun, SourceRunState, SourceState};

use super::drift;

/// How much of a source is returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// For lists: only the newest run, and no roots or host keys.
    Summary,
    /// Everything but the output of the runs.
    Runs,
    /// Everything.
    Logs,
}

/// A source with its state and drift.
#[must_use]
pub fn describe(view: &State, source: &SourceRecord, detail: Detail) -> Source {
    let drift = drift::of(view, source);
    let (state, message) = assess(view, source, !drift.is_empty());
    let mut settings = settings(source).clone();
    if detail == Detail::Summary {
        settings.ca_pem.clear();
        settings.host_keys.clear();
    }
    let shown_runs = if detail == Detail::Summary { 1 } else { source.runs.len() };
    let keys = source.keys.clone().unwrap_or_default();
    Source {
        namespace: source.namespace.clone(),
        name: source.name.clone(),
        settings: Some(settings),
        state: state.into(),
        message,
        deployed_commit: source.deployed_commit.clone(),
        drift,
        age_recipient: keys.age_recipient,
        webhook_path: format!("/hooks/sources/{}/{}", source.namespace, source.name),
        credential_kind: keys.credential_kind,
        runs: source
            .runs
            .iter()
            .take(shown_runs)
            .map(|run| describe_run(view, source, run, detail))
            .collect(),
        author: source.author.clone(),
        create_time: Some(timestamp(Timestamp::from_millis(source.created_ms))),
    }
}

fn describe_run(view: &State, source: &SourceRecord, run: &SourceRunRecord, detail: Detail) -> SourceRun {
    let log = view.source_log(source, run.number).filter(|_| detail == Detail::Logs);
    let has_ended = run.state() != SourceRunState::Running;
    SourceRun {
        number: run.number,
        commit: run.commit.clone(),
        subject: run.subject.clone(),
        state: run.state,
        message: run.message.clone(),
        node: run.node.clone(),
        start_time: Some(timestamp(Timestamp::from_millis(run.started_ms))),
        end_time: has_ended.then(|| timestamp(Timestamp::from_millis(run.ended_ms))),
        stack_revision: run.stack_revision,
        history_rewritten: run.history_rewritten,
        log: log.map(|log| log.text.clone()).unwrap_or_default(),
        log_offset: log.map_or(0, |log| log.offset),
    }
}

/// The command line that does `verb` to a source.
fn command_line(source: &SourceRecord, verb: &str) -> String {
    let SourceRecord { namespace, name, .. } = source;
    let scope = if namespace == "default" { String::new() } else { format!(" -n {namespace}") };
    format!("quorate source {verb} {name}{scope}")
}

/// What a user must do before a run can succeed, as the end of its message.
fn promotion_advice(view: &State, source: &SourceRecord) -> Option<String> {
    let namespace = source.namespace.parse::<Name>().ok()?;
    let job = view.stack_services(&namespace, &source.name).find(|job| {
        view.deployment(job).is_some_and(|latest| latest.status() == DeploymentStatus::AwaitingPromotion)
    })?;
    Some(format!(". A canary waits for: quorate deployment promote {namespace}/{}", job.name))
}

/// Clients wait while a source is pending or deploying, so a sync must never show the result of an earlier run.
fn assess(view: &State, source: &SourceRecord, has_drift: bool) -> (SourceState, String) {
    if is_paused(source) {
        let resume = command_line(source, "resume");
        return (
            SourceState::Paused,
            format!("{}. To follow the repository, run: {resume}", source.pause_reason),
        );
    }
    if let Some(run) = running(source) {
        let advice = promotion_advice(view, source).unwrap_or_default();
        let message = format!("deploying commit {} on node {}{advice}", short_commit(&run.commit), run.node);
        return if source.needs_run {
            (SourceState::Pending, format!("still {message}"))
        } else {
            (SourceState::Deploying, message)
        };
    }
    if !source.problem.is_empty() {
        return (SourceState::Unavailable, source.problem.clone());
    }
    let is_retry = source.interruptions > 0;
    let Some(run) = source.runs.first().filter(|_| is_retry || !source.needs_run) else {
        return (SourceState::Pending, "looking for the newest commit".to_owned());
    };
    let commit = short_commit(&run.commit);
    let cause = run.message.trim_end_matches('.');
    let sync = command_line(source, "sync");
    if is_stalled(source) {
        let message = format!("commit {commit} will be tried again later: {cause}. To try now, run: {sync}");
        (SourceState::Unavailable, message)
    } else if is_retry {
        (SourceState::Pending, format!("commit {commit} will be tried again: {cause}"))
    } else if run.state() == SourceRunState::Failed {
        (SourceState::Failed, format!("commit {commit} failed: {cause}. Push a fix, or run: {sync}"))
    } else if has_drift {
        (
            SourceState::Drifted,
            format!("the stack was changed after commit {commit}. To undo that, run: {sync}"),
        )
    } else {
        (SourceState::Synced, format!("commit {commit} is deployed"))
    }
}
