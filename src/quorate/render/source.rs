//! Sources and their runs.

use quorate_base::format_duration;
use quorate_model::source::short_commit;
use quorate_wire::api::{Source, SourceRun, SourceSettings, SourceState};
use quorate_wire::common::ApprovalRequest;

use super::style::Tint;
use super::table::Align::{Left, Right};
use super::table::{Cell, Column, Keep, column};
use super::words::{ago, job_name, or_none, printable, span, word};

pub(crate) const SOURCES: &[Column<Source>] = &[
    column("name", "NAME", Left, Keep::Always, |row, _| job_name(&row.namespace, &row.name).into()),
    column("state", "STATE", Left, Keep::Always, |row, _| Cell::from(state(row)).tint(tint(row))),
    column("commit", "DEPLOYED", Left, Keep::Always, |row, _| {
        or_none(short_commit(&row.deployed_commit)).into()
    }),
    column("age", "LAST RUN", Right, Keep::Until(1), |row, now| {
        ago(row.runs.first().and_then(|run| run.start_time.as_ref()), now)
    }),
    column("url", "REPOSITORY", Left, Keep::Until(3), |row, _| settings(row).url.into()),
    column("ref", "REF", Left, Keep::Until(2), |row, _| settings(row).git_ref.into()),
    column("path", "PATH", Left, Keep::Wide, |row, _| settings(row).path.into()),
    column("message", "MESSAGE", Left, Keep::Shorten(24), |row, _| first_line(&row.message).into()),
];

pub(crate) const RUNS: &[Column<SourceRun>] = &[
    column("run", "RUN", Right, Keep::Always, |row, _| Cell::number(row.number)),
    column("commit", "COMMIT", Left, Keep::Always, |row, _| commit(row).into()),
    column("state", "STATE", Left, Keep::Always, |row, _| run_state(row).into()),
    column("age", "AGE", Right, Keep::Until(1), |row, now| ago(row.start_time.as_ref(), now)),
    column("node", "NODE", Left, Keep::Until(3), |row, _| row.node.as_str().into()),
    column("revision", "REVISION", Right, Keep::Until(2), |row, _| match row.stack_revision {
        0 => "".into(),
        number => Cell::number(number),
    }),
    column("subject", "SUBJECT", Left, Keep::Shorten(16), |row, _| row.subject.as_str().into()),
    column("message", "MESSAGE", Left, Keep::Shorten(24), |row, _| first_line(&row.message).into()),
];

/// The width of the labels of `inspect`.
const LABEL: usize = 16;

pub(crate) fn name(source: &Source) -> String {
    format!("{}/{}", source.namespace, source.name)
}

fn commit(run: &SourceRun) -> String {
    short_commit(&run.commit).to_owned() + if run.history_rewritten { " (history rewritten)" } else { "" }
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

fn settings(source: &Source) -> SourceSettings {
    source.settings.clone().unwrap_or_default()
}

fn state(source: &Source) -> String {
    word(source.state().as_str_name(), "SOURCE_STATE")
}

fn run_state(run: &SourceRun) -> String {
    word(run.state().as_str_name(), "SOURCE_RUN_STATE")
}

fn is_failing(source: &Source) -> bool {
    matches!(source.state(), SourceState::Failed | SourceState::Unavailable)
}

fn tint(source: &Source) -> Tint {
    match source.state() {
        SourceState::Synced => Tint::Good,
        _ if is_failing(source) => Tint::Bad,
        _ => Tint::Warn,
    }
}

/// One line about a source that does not deploy its newest commit.
pub(crate) fn problem(source: &Source) -> Option<String> {
    let needs_user = is_failing(source) || source.state() == SourceState::AwaitingApproval;
    needs_user.then(|| format!("source {}: {}", name(source), printable(first_line(&source.message))))
}

/// Aligns values beside their labels, and leaves out the empty ones.
fn fields(all: &[(&str, &str)]) -> String {
    let mut lines = Vec::new();
    for &(label, value) in all {
        for (index, line) in value.lines().enumerate() {
            let label = if index == 0 { label } else { "" };
            lines.push(format!("{label:LABEL$}{}", printable(line)));
        }
    }
    lines.join("\n")
}

/// What the repository and its forge need to be given.
pub(crate) fn keys(source: &Source, webhook_url: &str, webhook_secret: &str) -> String {
    if let Some(options) = source.options.as_ref().filter(|options| !options.shares_with.is_empty()) {
        return format!("It has the login, age keys and webhook of source {}.", options.shares_with);
    }
    let all = [
        ("Age recipient", source.age_recipient.as_str()),
        ("Webhook URL", webhook_url),
        ("Webhook secret", webhook_secret),
    ];
    fields(&all) + "\nThe secret is not shown again. The webhook works on the API address of any manager."
}

/// What a commit that awaits approval would do.
pub(crate) fn approval(approval: &ApprovalRequest) -> String {
    let dangers: Vec<String> = approval.dangers.iter().map(|danger| printable(&danger.message)).collect();
    fields(&[
        ("Needs approval", dangers.join("\n").as_str()),
        ("Would create", approval.created.join(", ").as_str()),
        ("Would update", approval.updated.join(", ").as_str()),
        ("Would remove", approval.removed.join(", ").as_str()),
    ])
}

pub(crate) fn details(source: &Source, webhook_url: &str) -> String {
    let settings = settings(source);
    let time = |time: Option<&pbjson_types::Duration>| format_duration(time.map(span).unwrap_or_default());
    let options = source.options.clone().unwrap_or_default();
    let moment = |time: Option<&pbjson_types::Timestamp>| {
        time.map(|time| quorate_wire::common::moment(time).to_string()).unwrap_or_default()
    };
    let plan = source.approval.iter().map(|waiting| format!("\n\n{}", approval(waiting)));
    let all = fields(&[
        ("Source", name(source).as_str()),
        ("State", state(source).as_str()),
        ("Message", source.message.as_str()),
        ("Deployed commit", or_none(&source.deployed_commit).as_str()),
        ("Drift", source.drift.join("\n").as_str()),
        ("Repository", settings.url.as_str()),
        ("Ref", if settings.git_ref.is_empty() { "the default branch" } else { settings.git_ref.as_str() }),
        ("Path", settings.path.as_str()),
        ("Files", settings.files.join(", ").as_str()),
        ("Profiles", settings.profiles.join(", ").as_str()),
        ("Env files", options.env_files.join(", ").as_str()),
        ("Variables", source.variable_names.join(", ").as_str()),
        ("Shares with", options.shares_with.as_str()),
        ("Poll interval", time(settings.interval.as_ref()).as_str()),
        ("Deploy timeout", time(settings.timeout.as_ref()).as_str()),
        ("Policies", settings.policies.join(", ").as_str()),
        ("Builds", if settings.allow_build { "allowed" } else { "not allowed" }),
        ("Credentials", or_none(&source.credential_kind).as_str()),
        ("Host keys", settings.host_keys.join("\n").as_str()),
        ("Age recipient", source.age_recipient.as_str()),
        ("Given age keys", source.given_age_recipients.join("\n").as_str()),
        ("Webhook URL", webhook_url),
        ("Last webhook", moment(source.webhook_time.as_ref()).as_str()),
        ("Refused webhook", moment(source.refused_webhook_time.as_ref()).as_str()),
        ("Configured by", source.author.as_str()),
    ]);
    std::iter::once(all).chain(plan).collect()
}

/// The line before a run's log.
pub(crate) fn heading(run: &SourceRun) -> String {
    printable(
        format!("run {} on {}: commit {} {}", run.number, run.node, commit(run), run.subject).trim_end(),
    )
}

/// The line after a run's log.
pub(crate) fn ending(run: &SourceRun) -> String {
    let separator = if run.message.is_empty() { "" } else { ": " };
    format!("run {}: {}{separator}{}", run.number, run_state(run), printable(first_line(&run.message)))
}

/// The lines of a run's output after its first `offset` bytes.
pub(crate) fn log_from(run: &SourceRun, offset: u64) -> Vec<String> {
    let missed = run.log_offset.saturating_sub(offset);
    let gap =
        (missed > 0 && !run.log.is_empty()).then(|| format!("[{missed} bytes of output were not kept]"));
    let start = usize::try_from(offset.saturating_sub(run.log_offset)).unwrap_or(usize::MAX);
    let rest = &run.log[run.log.floor_char_boundary(start)..];
    gap.into_iter().chain(rest.lines().map(printable)).collect()
}
