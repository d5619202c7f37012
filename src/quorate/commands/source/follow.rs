//! Shows the runs of a source until it has deployed a commit, or cannot.

use std::time::Duration;

use quorate_model::source::short_commit;
use quorate_wire::api::{GetSourceRequest, Source, SourceRun, SourceRunState, SourceState};

use super::{get, read_request};
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Progress;
use crate::cli::print::say;
use crate::cli::wait::display::{Display, succeeded};
use crate::cli::wait::poll;
use crate::commands::job::warn;
use crate::render::source as render;
use crate::render::words::{printable, span};

/// What the default time limit adds to that of a run, for fetching and restoring.
const MARGIN: Duration = Duration::from_secs(600);

/// How much of a source's runs has been shown.
struct Cursor {
    /// The newest run that needs no more output.
    ended: u64,
    /// The run being shown, and the end of what was shown of its log.
    shown: Option<(u64, u64)>,
}

impl Cursor {
    /// Skips the runs that have ended.
    fn after(runs: &[SourceRun]) -> Self {
        let ended = runs.iter().find(|run| run.state() != SourceRunState::Running);
        Self { ended: ended.map_or(0, |run| run.number), shown: None }
    }

    /// The lines that are new in `runs`, which are newest first.
    fn advance(&mut self, runs: &[SourceRun]) -> Vec<String> {
        let mut lines = Vec::new();
        let ended = self.ended;
        for run in runs.iter().rev().filter(|run| run.number > ended) {
            let offset = self.shown.filter(|(number, _)| *number == run.number).map(|(_, offset)| offset);
            if offset.is_none() {
                lines.push(render::heading(run));
            }
            let offset = offset.unwrap_or(0);
            lines.extend(render::log_from(run, offset));
            // A new leader may have less of the log than the old one has shown.
            self.shown = Some((run.number, offset.max(run.log_offset + run.log.len() as u64)));
            if matches!(run.state(), SourceRunState::Interrupted | SourceRunState::Superseded) {
                lines.push(render::ending(run));
            }
            if run.state() != SourceRunState::Running {
                self.ended = run.number;
            }
        }
        lines
    }
}

/// Follows the source, and not one run, because another run replaces one that is interrupted.
pub(super) async fn run(context: &Context, written: &Source) -> Result<(), Failure> {
    let name = render::name(written);
    let key = JobKey { namespace: written.namespace.clone(), name: written.name.clone() };
    let run_limit = written.settings.as_ref().and_then(|settings| settings.timeout.as_ref()).map(span);
    let limit = context.global.timeout.unwrap_or(run_limit.unwrap_or_default() + MARGIN);
    let mut display = Display::new(context);
    let mut cursor = Cursor::after(&written.runs);
    let mut include_logs = !matches!(display, Display::Quiet);
    let mut awaited = String::new();
    let check = async || -> Result<Option<Source>, Failure> {
        let source = match get(context, GetSourceRequest { include_logs, ..read_request(&key) }).await {
            Err(failure) if failure.exit == exit::DENIED && include_logs => {
                include_logs = false;
                show(context, &mut display, "the output of runs needs the permission read log");
                return Ok(None);
            }
            found => found?,
        };
        for line in cursor.advance(&source.runs) {
            show(context, &mut display, &line);
        }
        // The run has ended, so only the message says what is left.
        let has_run = source.runs.first().is_some_and(|run| run.state() == SourceRunState::Succeeded);
        if has_run && source.state() == SourceState::Deploying && awaited != source.message {
            show(context, &mut display, &printable(&source.message));
            awaited.clone_from(&source.message);
        }
        let is_busy = matches!(source.state(), SourceState::Pending | SourceState::Deploying);
        Ok((!is_busy).then_some(source))
    };
    let what = format!("source {name}; its deployment continues");
    let hint = format!("quorate source inspect {name}    check progress");
    tokio::select! {
        source = Box::pin(poll::until(context, Some(limit), &what, &hint, check)) => {
            let source = source?;
            let conclusion = conclude(&source)?;
            if source.state() == SourceState::Synced {
                succeeded(context, &conclusion);
            } else {
                warn(&context.global, &conclusion);
            }
            Ok(())
        }
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::new(exit::INTERRUPTED, format!("stopped waiting for {what}")).hint(hint.as_str()))
        }
    }
}

fn show(context: &Context, display: &mut Display, line: &str) {
    if context.global.progress == Progress::Json {
        display.note(context, line);
    } else if !matches!(display, Display::Quiet) {
        // A run's log has its own timestamps.
        say(line);
    }
}

/// The last message or the error for a source that is no longer deploying.
fn conclude(source: &Source) -> Result<String, Failure> {
    let name = render::name(source);
    let (code, outcome) = match source.state() {
        // Like `compose up` with a conflict, this is no failure: repeating the command would not help.
        SourceState::Drifted => {
            return Ok(printable(&format!("source {name} is not synced: {}", source.message)));
        }
        SourceState::Synced => {
            return Ok(format!(
                "source {name} has deployed commit {}",
                short_commit(&source.deployed_commit)
            ));
        }
        SourceState::Failed => (exit::FAILED, "has failed"),
        SourceState::Unavailable => (exit::UNAVAILABLE, "is unavailable"),
        SourceState::AwaitingApproval => (exit::CONFLICT, "awaits approval, and has changed nothing"),
        SourceState::Paused => (exit::CONFLICT, "was paused while waiting"),
        _ => (exit::ERROR, "has a state that this version does not know"),
    };
    Err(Failure::new(code, format!("source {name} {outcome}"))
        .detail(&source.message)
        .hint(format!("quorate source inspect {name}    show its settings and runs")))
}

#[cfg(test)]
mod tests {
    use SourceRunState::{Failed, Interrupted, Running};

    use super::*;

    fn numbered(number: u64, state: SourceRunState, log_offset: u64, log: &str) -> SourceRun {
        SourceRun {
            number,
            state: state.into(),
            commit: "abc".into(),
            node: "n1".into(),
            log: log.into(),
            log_offset,
            ..SourceRun::default()
        }
    }

    #[test]
    fn each_line_is_shown_once_across_a_leader_change() {
        let old = || numbered(1, Failed, 0, "old\n");
        let mut cursor = Cursor::after(&[old()]);
        assert_eq!(
            cursor.advance(&[numbered(2, Running, 0, "é\n"), old()]),
            ["run 2 on n1: commit abc", "é"]
        );
        assert!(cursor.advance(&[numbered(2, Running, 0, "")]).is_empty());
        assert_eq!(cursor.advance(&[numbered(2, Running, 0, "é\nb\n")]), ["b"]);
        let next = [numbered(3, Running, 7, "c\n"), numbered(2, Interrupted, 0, "")];
        assert_eq!(
            cursor.advance(&next),
            ["run 2: interrupted", "run 3 on n1: commit abc", "[7 bytes of output were not kept]", "c"]
        );
        assert!(cursor.advance(&next).is_empty());
    }

    #[test]
    fn only_a_deployed_commit_is_a_success() {
        let code = |state: SourceState| {
            conclude(&Source { state: state.into(), ..Source::default() }).err().map(|failure| failure.exit)
        };
        let states =
            [SourceState::Synced, SourceState::Failed, SourceState::Unavailable, SourceState::Paused];
        let drifted =
            Source { state: SourceState::Drifted.into(), message: "why".into(), ..Source::default() };
        assert!(conclude(&drifted).is_ok_and(|message| message.ends_with("is not synced: why")));
        assert_eq!(states.map(code), [None, Some(4), Some(9), Some(7)]);
    }
}
