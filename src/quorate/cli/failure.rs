//! Command errors, with their exit code and their text and JSON forms.

use std::io;

use quorate_base::Clock;
use quorate_client::{ClientError, Try};
use quorate_jobfile::document::{Problem, Problems};
use quorate_pki::PkiError;
use quorate_wire::common::moment;
use quorate_wire::status::{ApiError, Reason};
use serde_json::{Value, json};

use crate::cli::contexts_file::Contexts;
use crate::cli::exit;
use crate::render::Style;
use crate::render::words::age;

/// Column at which the error code is printed, if the message is short enough.
const CODE_COLUMN: usize = 60;
/// The reason of an error that did not come from a manager.
const FOREIGN: &str = "FOREIGN";

#[cfg(feature = "server")]
const NO_CLUSTER: &str = "no cluster yet? quorate cluster init --ssh USER@HOST creates one, and quorate dev starts a temporary one here";
#[cfg(not(feature = "server"))]
const NO_CLUSTER: &str =
    "no cluster yet? quorate cluster init --ssh USER@HOST creates one on a Linux machine";

/// Suggested when no manager can be reached.
pub(crate) fn no_cluster_hint() -> &'static str {
    #[cfg(feature = "server")]
    if let Some(hint) = super::local_node::unreachable_hint() {
        return hint;
    }
    let has_context = Contexts::load().is_ok_and(|contexts| contexts.current.is_some());
    if has_context { "quorate context ls    show the saved clusters and their addresses" } else { NO_CLUSTER }
}

/// A failed command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failure {
    /// Exit code of the process.
    pub(crate) exit: u8,
    /// Standard output was closed by its reader.
    pub(crate) broken_pipe: bool,
    /// Exit without printing a message.
    pub(crate) quiet: bool,
    /// This machine lacks a program or room, so the same command may work on another.
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the source worker reads it"))]
    pub(crate) is_local: bool,
    /// Quorate itself reported it on another machine, so SSH has worked.
    pub(crate) is_remote: bool,
    /// The object that a manager reported as not found.
    pub(crate) missing: Option<(Reason, String)>,
    report: Box<Report>,
}

#[derive(Clone, Debug, Default)]
struct Report {
    /// One sentence: what, where, why.
    message: String,
    /// gRPC code and reason.
    code: Option<(String, String)>,
    /// Additional context, one line each.
    details: Vec<String>,
    /// Suggested next steps. The text form shows the first two.
    hints: Vec<String>,
    request_id: Option<String>,
    answered_by: Option<String>,
    /// Errors located in input files.
    problems: Vec<Problem>,
    /// The permissions that the caller lacks, each as `VERB RESOURCE`.
    permissions: Vec<String>,
}

impl Failure {
    pub(crate) fn new(exit: u8, message: impl Into<String>) -> Self {
        let report = Report { message: message.into(), ..Report::default() };
        Self { exit, report: Box::new(report), ..Self::default() }
    }

    /// A failure that only sets the exit code.
    pub(crate) fn silent(exit: u8) -> Self {
        Self { quiet: true, ..Self::new(exit, "") }
    }

    /// What failed, in one sentence.
    pub(crate) fn message(&self) -> &str {
        &self.report.message
    }

    /// The permissions that the caller lacks, each as `VERB RESOURCE`.
    pub(crate) fn missing_permissions(&self) -> &[String] {
        &self.report.permissions
    }

    /// Adds to [`Self::missing_permissions`].
    pub(crate) fn lacking(mut self, permission: &str) -> Self {
        self.report.permissions.push(permission.to_owned());
        self
    }

    /// Blames this machine.
    pub(crate) fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    /// Appends a line of context.
    pub(crate) fn detail(mut self, line: impl Into<String>) -> Self {
        self.report.details.push(line.into());
        self
    }

    /// Appends a hint.
    pub(crate) fn hint(mut self, line: impl Into<String>) -> Self {
        self.report.hints.push(line.into());
        self
    }

    /// Prepends a hint.
    pub(crate) fn first_hint(mut self, line: impl Into<String>) -> Self {
        self.report.hints.insert(0, line.into());
        self
    }

    /// Replaces the details with errors located in input files.
    pub(crate) fn with_problems(mut self, problems: Vec<Problem>) -> Self {
        if !problems.is_empty() {
            self.report.details.clear();
            self.report.problems = problems;
        }
        self
    }

    /// Merges failures, keeping all details, the first failure's hints and the most severe exit code (failed
    /// job, then unplaced tasks, then timeout).
    pub(crate) fn of_all(failures: Vec<Self>) -> Option<Self> {
        const BY_SEVERITY: [u8; 3] = [exit::FAILED, exit::UNPLACED, exit::UNAVAILABLE];
        let rank = |failure: &Self| {
            BY_SEVERITY.iter().position(|exit| *exit == failure.exit).unwrap_or(BY_SEVERITY.len())
        };
        let exit = failures.iter().min_by_key(|failure| rank(failure))?.exit;
        let mut all = failures.into_iter();
        let first = all.next()?;
        Some(Self { exit, ..all.fold(first, Self::merge) })
    }

    /// Appends another failure's message and details to the details of this one.
    fn merge(mut self, other: Self) -> Self {
        self.report.details.push(other.report.message);
        self.report.details.extend(other.report.details.into_iter().map(|line| format!("  {line}")));
        self
    }

    /// Standard output cannot be written to.
    pub(crate) fn output(error: &io::Error) -> Self {
        let broken_pipe = error.kind() == io::ErrorKind::BrokenPipe;
        Self { broken_pipe, ..Self::new(exit::ERROR, format!("cannot write to standard output: {error}")) }
    }

    /// Removes hints that contain `words`, such as a flag that the user already passed.
    pub(crate) fn without_hint(mut self, words: &str) -> Self {
        self.report.hints.retain(|hint| !hint.contains(words));
        self
    }

    pub(crate) fn without_hints(mut self) -> Self {
        self.report.hints.clear();
        self
    }

    /// Converts an error returned by a manager.
    pub(crate) fn of_api(error: &ApiError) -> Self {
        let metadata = |key: &str| error.metadata.get(key).map(String::as_str);
        let answered_by = metadata("manager").map(|manager| match (metadata("leader"), metadata("term")) {
            (Some(leader), Some(term)) => format!("{manager} (leader {leader}, term {term})"),
            _ => manager.to_owned(),
        });
        let report = Report {
            message: without_violations(error),
            code: Some((code_name(error.reason.code()), error.reason.to_string())),
            details: error.violations.0.iter().map(ToString::to_string).chain(conflict_time(error)).collect(),
            hints: error.hints(),
            answered_by,
            permissions: quorate_wire::status::missing_permissions(error).map(str::to_owned).collect(),
            ..Report::default()
        };
        let missing = match error.reason {
            Reason::JobNotFound => metadata("job"),
            Reason::NodeNotFound => metadata("node"),
            Reason::ManagerNotFound => metadata("name"),
            _ => None,
        };
        let missing = missing.map(|name| (error.reason, name.to_owned()));
        Self { exit: error.reason.exit_code(), missing, report: Box::new(report), ..Self::default() }
    }

    /// Renders the failure for a terminal.
    pub(crate) fn to_text(&self, style: Style) -> String {
        if !self.report.problems.is_empty() && self.report.message.is_empty() {
            let parts: Vec<String> = self
                .report
                .problems
                .iter()
                .map(|problem| format!("{} {problem}", style.error("error:")))
                .collect();
            return parts.join("\n");
        }
        let mut out = format!("{} {}", style.error("error:"), self.report.message);
        if let Some((code, reason)) = &self.report.code {
            let gap = CODE_COLUMN.saturating_sub(self.report.message.chars().count() + 7).max(2);
            out.push_str(&format!("{}[{code} · {reason}]", " ".repeat(gap)));
        }
        for problem in &self.report.problems {
            out.push_str(&format!("\n{problem}"));
        }
        for detail in &self.report.details {
            out.push_str(&format!("\n  {}", detail.replace('\n', "\n  ")));
        }
        for (i, hint) in self.report.hints.iter().take(2).enumerate() {
            let lead = if i == 0 { "hint:" } else { "     " };
            out.push_str(&format!("\n  {} {hint}", style.dim(lead)));
        }
        let request = self.report.request_id.as_ref().map(|id| format!("request {id}"));
        let answered = self.report.answered_by.as_ref().map(|who| format!("answered by {who}"));
        let last: Vec<String> = [request, answered].into_iter().flatten().collect();
        if !last.is_empty() {
            out.push_str(&format!("\n  {}", style.dim(&last.join(" · "))));
        }
        out
    }

    /// Renders the failure for structured output.
    pub(crate) fn to_json(&self) -> Value {
        let mut error = serde_json::Map::new();
        let mut put = |key: &str, value: Value| {
            if !(value.is_null() || value == json!([]) || value == json!("")) {
                error.insert(key.to_owned(), value);
            }
        };
        put("code", json!(self.report.code.as_ref().map(|(code, _)| code)));
        put("reason", json!(self.report.code.as_ref().map(|(_, reason)| reason)));
        put("message", json!(self.report.message));
        put("details", json!(self.report.details));
        put("problems", json!(self.report.problems));
        put("hints", json!(self.report.hints));
        put("requestId", json!(self.report.request_id));
        put("answeredBy", json!(self.report.answered_by));
        put("exitCode", json!(self.exit));
        json!({ "error": error })
    }

    pub(crate) fn has_reason(&self, reason: Reason) -> bool {
        self.report.code.as_ref().is_some_and(|(_, own)| *own == reason.to_string())
    }
}

#[cfg(feature = "server")]
impl Failure {
    /// Whether the response did not come from a manager, as when a connection breaks.
    pub(crate) fn is_foreign(&self) -> bool {
        self.report.code.as_ref().is_some_and(|(_, reason)| reason == FOREIGN)
    }

    pub(crate) fn rename_files(mut self, rename: impl Fn(&str) -> String) -> Self {
        for problem in &mut self.report.problems {
            problem.file = rename(&problem.file);
        }
        self
    }

    /// The message and its first cause, without quoted files or logs.
    pub(crate) fn summary(&self) -> String {
        let Report { message, problems, details, .. } = &*self.report;
        let located = problems.first().map(ToString::to_string).unwrap_or_default();
        let detail = details.iter().map(String::as_str).find(|detail| !detail.contains('\n'));
        let cause = located.lines().next().or(detail).unwrap_or_default();
        let separator = if message.is_empty() || cause.is_empty() { "" } else { ": " };
        format!("{message}{separator}{cause}")
    }
}

impl From<Problems> for Failure {
    fn from(problems: Problems) -> Self {
        let is_local = problems.0.iter().any(|problem| problem.is_local);
        Self { is_local, ..Self::new(exit::INVALID, "").with_problems(problems.0) }
    }
}

#[cfg(feature = "server")]
impl From<quorate_daemon::Error> for Failure {
    fn from(error: quorate_daemon::Error) -> Self {
        use quorate_daemon::{Error, ErrorKind};
        let Error { kind, message, hints, problems, others } = error;
        let exit = match kind {
            ErrorKind::Failed => exit::ERROR,
            ErrorKind::Usage => exit::USAGE,
            ErrorKind::Invalid => exit::INVALID,
            ErrorKind::NotFound => exit::NOT_FOUND,
            ErrorKind::Conflict => exit::CONFLICT,
            ErrorKind::Unreachable => exit::UNAVAILABLE,
        };
        let report = Report { message, hints, problems, ..Report::default() };
        let first = Self { exit, report: Box::new(report), ..Self::default() };
        others.into_iter().map(Self::from).fold(first, Self::merge)
    }
}

impl From<PkiError> for Failure {
    fn from(error: PkiError) -> Self {
        let exit = match error {
            PkiError::File { .. } => exit::ERROR,
            PkiError::Invalid(_) => exit::INVALID,
            PkiError::Refused(_) => exit::DENIED,
            PkiError::Unavailable(_) => exit::UNAVAILABLE,
        };
        Self::new(exit, error.to_string())
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let request_id = error.request_id().map(str::to_owned);
        let mut failure = match &error {
            ClientError::Api { error, endpoint, .. } => {
                let mut failure = Self::of_api(error);
                failure.report.answered_by.get_or_insert_with(|| endpoint.clone());
                failure
            }
            ClientError::Foreign { code, .. } => {
                let mut failure = Self::new(exit::ERROR, error.to_string());
                failure.report.code = Some((code_name(*code), FOREIGN.to_owned()));
                failure
            }
            ClientError::Unreachable { .. } => {
                let finding = ApiError::new(Reason::Unreachable, error.to_string());
                let mut failure = Self::of_api(&finding);
                failure.report.details = error.tries().iter().map(ToString::to_string).collect();
                failure
            }
            ClientError::Deadline { last, outcome_unknown, .. } => deadline(
                &error.to_string(),
                last.as_deref(),
                *outcome_unknown,
                request_id.as_deref(),
                error.tries(),
            ),
            ClientError::Address(_) | ClientError::NoManagers | ClientError::RequestId(_) => {
                Self::new(exit::INVALID, error.to_string())
            }
        };
        if matches!(error, ClientError::Unreachable { .. } | ClientError::Deadline { .. })
            && failure
                .report
                .code
                .as_ref()
                .is_some_and(|(_, reason)| *reason == Reason::Unreachable.to_string())
        {
            let hints = &mut failure.report.hints;
            hints.insert(hints.len().min(1), no_cluster_hint().to_owned());
        }
        failure.report.request_id = request_id;
        failure
    }
}

/// Strips the first violation from the message, because all violations are listed below it.
fn without_violations(error: &ApiError) -> String {
    let first = error.violations.0.first().map(|first| format!(": {first}"));
    match first.and_then(|first| error.message.find(&first)) {
        Some(at) => error.message[..at].to_owned(),
        None => error.message.clone(),
    }
}

/// Describes when the conflicting write happened.
fn conflict_time(error: &ApiError) -> Option<String> {
    let text = error.metadata.get("changed_at")?;
    let at: pbjson_types::Timestamp = serde_json::from_value(json!(text)).ok()?;
    let ago = Clock::system().now().since(moment(&at));
    Some(format!("changed {} ago ({text})", age(ago)))
}

/// Describes a timeout, preferring the last error that a manager returned.
fn deadline(
    message: &str,
    last: Option<&ApiError>,
    outcome_unknown: bool,
    request_id: Option<&str>,
    tries: &[Try],
) -> Failure {
    let refused = !tries.is_empty() && tries.iter().all(Try::could_not_connect);
    let reason = match (outcome_unknown, request_id) {
        (true, _) => Reason::CommitTimeout,
        (false, None) if refused && last.is_none() => Reason::Unreachable,
        (false, Some(_)) => Reason::Unreachable,
        (false, None) => Reason::ReadTimeout,
    };
    let finding = match last {
        Some(last) if !outcome_unknown => ApiError { message: format!("{message}: {last}"), ..last.clone() },
        _ => ApiError::new(reason, message),
    };
    let finding = match request_id {
        Some(id) => finding.with("request_id", id),
        None => finding,
    };
    let mut failure = Failure::of_api(&finding);
    // A timeout is retryable regardless of earlier errors.
    failure.exit = exit::UNAVAILABLE;
    if outcome_unknown {
        failure.report.details.push("the write may or may not have been committed".to_owned());
    }
    failure.report.details.extend(tries.iter().map(ToString::to_string));
    failure
}

/// Formats a gRPC code in its canonical form, such as `FAILED_PRECONDITION`.
fn code_name(code: tonic::Code) -> String {
    let mut out = String::new();
    for c in format!("{code:?}").chars() {
        if c.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(c.to_ascii_uppercase());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_client::Try;
    use std::time::Duration;

    fn text(error: ClientError) -> (u8, String) {
        let failure = Failure::from(error);
        (failure.exit, failure.to_text(Style::plain()))
    }

    #[test]
    fn api_errors_show_code_hints_request_and_manager() {
        let error = ApiError::new(Reason::EtagMismatch, "job shop/web moved")
            .with("job", "shop/web")
            .with("manager", "m2")
            .with("leader", "m1")
            .with("term", 7);
        let hints = error.hints();
        let (exit, shown) = text(ClientError::Api {
            error: Box::new(error),
            endpoint: "127.0.0.1:7420".into(),
            request_id: Some("01JDZ".into()),
        });
        assert_eq!(exit, 7);
        assert_eq!(
            shown,
            format!(
                "error: job shop/web moved                                   [ABORTED · ETAG_MISMATCH]\n  hint: {}\n        {}\n  \
                 request 01JDZ · answered by m2 (leader m1, term 7)",
                hints[0], hints[1]
            )
        );
    }

    #[test]
    fn a_violation_is_printed_once() {
        let mut violations = quorate_model::InvalidList::default();
        violations.push("name", "is too long");
        let error = ApiError::invalid(Reason::JobInvalid, "the job", violations);
        let failure = Failure::of_api(&error);
        let shown = failure.to_text(Style::plain());
        assert!(shown.starts_with("error: the job is not valid  "), "{shown}");
        assert_eq!(shown.matches("name: is too long").count(), 1, "{shown}");
    }

    #[test]
    fn a_read_whose_endpoints_all_refuse_is_unreachable_however_short_the_time() {
        let refused =
            Try { endpoint: "127.0.0.1:1".into(), times: 1, failure: "cannot connect: refused".into() };
        let shown = |tries| {
            text(ClientError::Deadline {
                after: Duration::from_millis(50),
                tries,
                last: None,
                request_id: None,
                outcome_unknown: false,
            })
        };
        assert!(shown(vec![refused.clone()]).1.contains("UNREACHABLE"));
        let silent = Try { failure: "request timed out".into(), ..refused.clone() };
        let (exit, late) = shown(vec![refused, silent]);
        assert!(exit == 9 && late.contains("READ_TIMEOUT") && late.contains("--consistency stale"), "{late}");
    }

    #[test]
    fn unreachable_lists_the_attempts() {
        let tries =
            vec![Try { endpoint: "127.0.0.1:1".into(), times: 4, failure: "cannot connect: refused".into() }];
        let (exit, shown) = text(ClientError::Unreachable { tries });
        assert_eq!(exit, 9);
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(
            lines[..2],
            [
                "error: no manager can be reached                            [UNAVAILABLE · UNREACHABLE]",
                "  127.0.0.1:1: cannot connect: refused (4 times)"
            ]
        );
        assert!(lines[2].starts_with("  hint: "), "{shown}");
    }

    #[test]
    fn a_timed_out_write_reports_an_unknown_outcome() {
        let (exit, shown) = text(ClientError::Deadline {
            after: Duration::from_secs(10),
            tries: Vec::new(),
            last: None,
            request_id: Some("01JDZ".into()),
            outcome_unknown: true,
        });
        assert_eq!(exit, 9);
        assert!(shown.starts_with("error: no response within 10s "), "{shown}");
        assert!(shown.contains("[DEADLINE_EXCEEDED · COMMIT_TIMEOUT]"), "{shown}");
        assert!(shown.contains("may or may not have been committed"), "{shown}");
        assert!(shown.contains("retry safely with --request-id 01JDZ"), "{shown}");
    }

    #[test]
    fn a_timeout_includes_the_last_api_error() {
        let last = Some(Box::new(ApiError::new(Reason::NoLeader, "m1 knows no leader")));
        let (exit, shown) = text(ClientError::Deadline {
            after: Duration::from_secs(10),
            tries: Vec::new(),
            last,
            request_id: Some("01JDZ".into()),
            outcome_unknown: false,
        });
        assert_eq!(exit, 9);
        assert!(shown.starts_with("error: no response within 10s: m1 knows no leader"), "{shown}");
        assert!(shown.contains("[UNAVAILABLE · NO_LEADER]"), "{shown}");
    }

    #[test]
    fn merged_failures_use_the_most_severe_exit_code() {
        let late = Failure::new(9, "job a has not converged yet").detail("a[0]: pending").hint("look");
        let unplaced = Failure::new(3, "job b: accepted").detail("b[0]: no node").hint("elsewhere");
        let one = Failure::of_all(vec![late, unplaced]).unwrap();
        assert_eq!(one.exit, 3);
        assert_eq!(
            one.to_text(Style::plain()),
            "error: job a has not converged yet\n  a[0]: pending\n  job b: accepted\n    b[0]: no node\n  hint: look"
        );
        assert!(Failure::of_all(Vec::new()).is_none());
    }

    #[test]
    fn json_has_the_same_fields_as_text() {
        let failure =
            Failure::new(3, "not all tasks can be placed").detail("web[3]: no node").hint("quorate ps");
        let value = failure.to_json();
        assert_eq!(
            value,
            json!({"error": {
                "message": "not all tasks can be placed",
                "details": ["web[3]: no node"],
                "hints": ["quorate ps"],
                "exitCode": 3,
            }})
        );
    }

    #[test]
    fn codes_use_canonical_grpc_names() {
        assert_eq!(code_name(tonic::Code::FailedPrecondition), "FAILED_PRECONDITION");
        assert_eq!(code_name(tonic::Code::Ok), "OK");
    }
}
