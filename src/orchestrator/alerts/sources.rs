//! Commits that cannot be deployed or await approval, and repositories that stay unreadable.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::source::short_commit;
use quorate_state::{
    State,
    notification::AlertKind,
    pb::SourceRecord,
    source::{is_paused, running},
};

use super::survey::{Survey, Verdict};
use crate::source::describe_approval;

/// Long enough for a forge to restart.
const PATIENCE: Duration = Duration::from_secs(5 * 60);

pub(super) fn judge(survey: &mut Survey<'_>, view: &State, now: Timestamp) {
    for source in view.sources(None) {
        // With one subject for both, the end of an outage would announce a failed commit again.
        let verdicts = [
            ("source", of_commit(source)),
            ("approval for source", of_approval(source)),
            ("repository of source", of_repository(source, now)),
        ];
        for (noun, verdict) in verdicts {
            survey.judge(
                AlertKind::SourceFailed,
                &source.namespace,
                &format!("{noun} {}", source.name),
                verdict,
            );
        }
    }
}

fn of_commit(source: &SourceRecord) -> Verdict {
    let Some(run) = &source.failure else { return Verdict::Fine("a commit was deployed") };
    Verdict::failing_as(&run.commit, format!("commit {} failed: {}", short_commit(&run.commit), run.message))
}

/// Further commits with the same dangers continue the same alert.
fn of_approval(source: &SourceRecord) -> Verdict {
    let is_deciding = source.needs_run || running(source).is_some();
    match source.runs.first() {
        _ if is_paused(source) => Verdict::Fine("the source was paused"),
        _ if is_deciding => Verdict::Undecided,
        Some(run) if source.approval.is_some() => {
            Verdict::failing_as(&run.message, describe_approval(source, run))
        }
        _ => Verdict::Fine("no commit awaits approval"),
    }
}

fn of_repository(source: &SourceRecord, now: Timestamp) -> Verdict {
    let is_lasting = now.since(Timestamp::from_millis(source.unavailable_since_ms)) >= PATIENCE;
    if is_paused(source) {
        Verdict::Fine("the source was paused")
    } else if source.unavailable_since_ms == 0 {
        Verdict::Fine("it can be read again")
    } else if is_lasting && !source.problem.is_empty() {
        Verdict::failing(&source.problem)
    } else {
        Verdict::Undecided
    }
}
