//! A source as the API returns it.

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{Name, proto::timestamp, source::short_commit};
use quorate_state::{
    State,
    pb::{DeploymentStatus, SourceRecord, SourceRunRecord},
    source::{is_paused, is_stalled, running, settings},
};
use quorate_wire::api::{Source, SourceRun, SourceRunState, SourceState};
use quorate_wire::common::DangerKind;

use super::{drift, shortfall::Shortfall};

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
    let mut drift = drift::of(view, source);
    let shortfall = Shortfall::of(view, source);
    let (state, message) = assess(view, source, !drift.is_empty(), &shortfall);
    drift.extend(shortfall.lines);
    let mut settings = settings(source).clone();
    if detail == Detail::Summary {
        settings.ca_pem.clear();
        settings.host_keys.clear();
    }
    let shown_runs = if detail == Detail::Summary { 1 } else { source.runs.len() };
    let holder = view.source_holder(source);
    let keys = holder.keys.clone().unwrap_or_default();
    let own_keys = source.keys.clone().unwrap_or_default();
    let given = [&keys, &own_keys].into_iter().flat_map(|keys| &keys.given_identities);
    let given_recipients: BTreeSet<String> = given.flat_map(|sealed| sealed.names.clone()).collect();
    let time = |ms: u64| (ms != 0).then(|| timestamp(Timestamp::from_millis(ms)));
    Source {
        namespace: source.namespace.clone(),
        name: source.name.clone(),
        settings: Some(settings),
        state: state.into(),
        message,
        deployed_commit: source.deployed_commit.clone(),
        drift,
        age_recipient: keys.age_recipient,
        webhook_path: format!("/hooks/sources/{}/{}", holder.namespace, holder.name),
        credential_kind: keys.credential_kind,
        runs: source
            .runs
            .iter()
            .take(shown_runs)
            .map(|run| describe_run(view, source, run, detail))
            .collect(),
        author: source.author.clone(),
        create_time: Some(timestamp(Timestamp::from_millis(source.created_ms))),
        options: source.options.clone(),
        variable_names: own_keys.variables.map(|sealed| sealed.names).unwrap_or_default(),
        given_age_recipients: given_recipients.into_iter().collect(),
        approval: source.approval.clone().filter(|_| state == SourceState::AwaitingApproval),
        webhook_time: time(source.prompted_ms),
        refused_webhook_time: time(source.refused_webhook_ms.max(holder.refused_webhook_ms)),
        etag: source.configured.to_string(),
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
        changed_jobs: run.changed_jobs.clone(),
        approved_by: run.approved_by.clone(),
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

fn describe_failure(source: &SourceRecord, run: &SourceRunRecord) -> String {
    let commit = short_commit(&run.commit);
    let cause = run.message.trim_end_matches('.');
    let sync = command_line(source, "sync");
    if source.retries > 0 {
        format!("commit {commit} failed: {cause}. It will be tried again; to try now, run: {sync}")
    } else {
        format!("commit {commit} failed: {cause}. Push a fix, or run: {sync}")
    }
}

/// Says why `run` waits, and what to do.
pub(crate) fn describe_approval(source: &SourceRecord, run: &SourceRunRecord) -> String {
    let commit = short_commit(&run.commit);
    let approve = command_line(source, "approve");
    let mut dangers = source.approval.iter().flat_map(|approval| &approval.dangers);
    // A password that Git ignores must neither be committed nor given up.
    let remedy = if dangers.any(|danger| danger.kind() == DangerKind::EmptiedVariable) {
        format!(
            "To keep a value, run: {} --var-file FILE. To deploy without it",
            command_line(source, "update")
        )
    } else {
        "Push a fix, or to deploy it".to_owned()
    };
    format!("commit {commit} needs approval: {}. {remedy}, run: {approve} --run {}", run.message, run.number)
}

/// Clients wait while a source is pending or deploying, so a sync must never show the result of an earlier run.
fn assess(
    view: &State,
    source: &SourceRecord,
    has_drift: bool,
    shortfall: &Shortfall,
) -> (SourceState, String) {
    if is_paused(source) {
        let resume = command_line(source, "resume");
        return (
            SourceState::Paused,
            format!("{}. To follow the repository, run: {resume}", source.pause_reason),
        );
    }
    if let Some(run) = running(source) {
        // Most retries fail again at once, and must not make the state flicker.
        let is_idle_retry = source.retries > 0 && run.stack_revision == 0;
        if let Some(failed) = source.failure.as_ref().filter(|_| is_idle_retry) {
            return (SourceState::Failed, describe_failure(source, failed));
        }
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
        (SourceState::Failed, describe_failure(source, run))
    } else if source.approval.is_some() {
        (SourceState::AwaitingApproval, describe_approval(source, run))
    } else if has_drift {
        (
            SourceState::Drifted,
            format!("the stack was changed after commit {commit}. To undo that, run: {sync}"),
        )
    } else if let Some(advice) = shortfall.advice(source) {
        (SourceState::Drifted, format!("commit {commit} is not wholly in effect: {advice}"))
    } else if let Some(awaited) = shortfall.awaited() {
        (SourceState::Deploying, format!("commit {commit} runs, but is not protected yet: {awaited}"))
    } else {
        (SourceState::Synced, format!("commit {commit} is deployed"))
    }
}
