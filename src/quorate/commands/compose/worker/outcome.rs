//! Words the end of a run, and decides what is at fault and what the source remembers.

use quorate_model::source::short_commit;
use quorate_wire::agent::{SourceFault, SourceOutcome, SourceResult};
use quorate_wire::api::StackRevision;
use quorate_wire::common::{ApprovalRequest, FailedChanges, JobFingerprint, SourceMemory};
use quorate_wire::status::Reason;

use super::deploy::Attempt;
use super::findings::Findings;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::{exit, redact};
use crate::render::words::{printable, shortened};

/// The maximum length of one error in the message. The log has all of it.
const MAX_CAUSE_CHARS: usize = 400;

/// Refusals that the same commit may not get the next time.
const TRANSIENT: [Reason; 8] = [
    Reason::Internal,
    Reason::Unauthenticated,
    Reason::KeyringLocked,
    Reason::StateMoved,
    Reason::EtagMismatch,
    Reason::JobPurging,
    Reason::PageTokenExpired,
    Reason::ClusterTooOld,
];

/// What has become of the stack after a failure.
pub(super) enum Aftermath {
    Unknown,
    Unchanged,
    NoFallback,
    Restored(u32),
    /// The revision is back, but it does not work either.
    RestoredUnwell(u32, Failure),
    NotRestored(Failure),
}

impl Aftermath {
    pub(super) fn describe(&self) -> Option<String> {
        Some(match self {
            Self::Unknown => return None,
            Self::Unchanged => "the stack was not changed".to_owned(),
            Self::NoFallback => "the stack was changed, and has no good revision to restore".to_owned(),
            Self::Restored(number) => format!("the stack was rolled back to revision {number}"),
            // Its details may quote the decrypted values of that revision, which this process does not know.
            Self::RestoredUnwell(number, failure) => {
                format!("the stack was rolled back to revision {number}, but {}", brief(failure.message()))
            }
            Self::NotRestored(failure) => {
                format!("restoring the stack did not succeed: {}", brief(failure.message()))
            }
        })
    }
}

/// Whether the commit was applied after revision `before`. A failed build must not undo what others deployed meanwhile.
pub(super) fn has_written(revisions: &[StackRevision], before: u32, commit: &str) -> bool {
    revisions.iter().any(|revision| revision.number > before && revision.commit == commit)
}

pub(super) fn fault(failure: &Failure) -> SourceFault {
    let is_outage = failure.exit == exit::UNAVAILABLE || failure.is_foreign();
    if failure.is_local || failure.broken_pipe || failure.exit == exit::INTERRUPTED {
        SourceFault::Node
    } else if is_outage || TRANSIENT.into_iter().any(|reason| failure.has_reason(reason)) {
        SourceFault::Cluster
    } else {
        SourceFault::Commit
    }
}

fn brief(text: &str) -> String {
    shortened(&printable(&redact::text(text)), MAX_CAUSE_CHARS)
}

pub(super) fn of(failure: &Failure, aftermath: &Aftermath) -> SourceOutcome {
    let fault = match aftermath {
        // A failed commit gets no further run, so nothing would restore the stack.
        Aftermath::NotRestored(obstacle) if fault(obstacle) == SourceFault::Cluster => SourceFault::Cluster,
        _ => fault(failure),
    };
    let parts: Vec<String> = [brief(&failure.summary())].into_iter().chain(aftermath.describe()).collect();
    SourceOutcome { fault: fault.into(), message: parts.join("; "), result: None }
}

/// The outcome of a run whose changes are in effect. It still fails if it has held others back.
pub(super) fn of_success(attempt: &Attempt, memory: SourceMemory) -> SourceOutcome {
    let selection = attempt.selection.clone().unwrap_or_default();
    let mut memory = selection.after_success(memory);
    // A held job stays as an earlier commit has made it.
    memory.exposes_decrypted =
        attempt.exposes_decrypted || (memory.exposes_decrypted && !selection.held.is_empty());
    let held: Vec<String> = selection.held.iter().map(describe_held).collect();
    held.iter().for_each(|line| say(line));
    let result = SourceResult {
        memory: Some(memory),
        is_in_effect: true,
        untouched_jobs: selection.untouched.into_iter().collect(),
        ..SourceResult::default()
    };
    let fault = if held.is_empty() { SourceFault::Unspecified } else { SourceFault::Commit };
    SourceOutcome { fault: fault.into(), message: held.join("; "), result: Some(result) }
}

fn describe_held(changes: &FailedChanges) -> String {
    let jobs: Vec<&str> = changes.culprits.iter().map(String::as_str).collect();
    let commit = short_commit(&changes.commit);
    format!(
        "the change of {} was not tried again, nor was what waits for it, because it failed in commit {commit}: {}",
        jobs.join(", "),
        changes.message
    )
}

pub(super) fn of_approval(approval: ApprovalRequest, memory: SourceMemory) -> SourceOutcome {
    let reasons: Vec<&str> = approval.dangers.iter().map(|danger| danger.message.as_str()).collect();
    let message = brief(&reasons.join("; "));
    let result = SourceResult { memory: Some(memory), approval: Some(approval), ..SourceResult::default() };
    SourceOutcome { fault: SourceFault::Commit.into(), message, result: Some(result) }
}

/// A run that has done no harm is tried again. Otherwise its changes are remembered, so that no later commit repeats them.
pub(super) fn result_of_failure(
    attempt: &Attempt,
    findings: &Findings,
    mut memory: SourceMemory,
    commit: &str,
    failure: &Failure,
) -> SourceResult {
    // A rollback leaves backup settings and completed one-shot jobs as they are, so a revert must apply these jobs again.
    let is_written = |job: &String| attempt.written.is_some() && attempt.changing.contains(job);
    for (_, fingerprint) in memory.deployed.iter_mut().filter(|(job, _)| is_written(job)) {
        *fingerprint = JobFingerprint::default();
    }
    // Earlier failures stay in the list otherwise, since a sync that replaced nothing has proved nothing.
    if let Some(selection) = attempt.selection.as_ref().filter(|_| findings.is_harmful) {
        let failed = selection.failed_changes(&attempt.changing, &findings.unhealthy);
        let message = brief(&failure.summary());
        memory.failed.clone_from(&selection.held);
        memory.failed.extend(failed.map(|failed| FailedChanges {
            commit: commit.to_owned(),
            message,
            ..failed
        }));
        memory.exposes_decrypted |= attempt.exposes_decrypted;
    }
    let is_retryable = attempt.is_loaded && !findings.is_harmful;
    SourceResult { memory: Some(memory), is_retryable, ..SourceResult::default() }
}

#[cfg(test)]
mod tests {
    use quorate_wire::status::ApiError;

    use super::super::deploy::Written;
    use super::*;

    fn refusal(reason: Reason) -> Failure {
        Failure::of_api(&ApiError::new(reason, "refused"))
    }

    #[test]
    fn a_revision_of_someone_else_is_not_the_runs() {
        let revision =
            |number, commit: &str| StackRevision { number, commit: commit.into(), ..Default::default() };
        let revisions = [revision(3, ""), revision(2, "abc")];
        assert!(has_written(&revisions, 1, "abc"));
        assert!(!has_written(&revisions, 2, "abc"));
    }

    #[test]
    fn only_a_harmless_failure_is_retried_and_a_written_job_no_longer_counts_as_deployed() {
        let known = JobFingerprint { result: "a".into(), ..JobFingerprint::default() };
        let deployed = [("db".to_owned(), known.clone()), ("web".to_owned(), known.clone())].into();
        let memory = SourceMemory { deployed, ..SourceMemory::default() };
        let result = |attempt: &Attempt, is_harmful| {
            let findings = Findings { is_harmful, ..Findings::default() };
            result_of_failure(attempt, &findings, memory.clone(), "abc", &refusal(Reason::JobInvalid))
        };
        assert!(!result(&Attempt::default(), false).is_retryable);

        let mut attempt =
            Attempt { is_loaded: true, changing: ["db".to_owned()].into(), ..Attempt::default() };
        assert!(result(&attempt, false).is_retryable);
        assert_eq!(result(&attempt, false).memory, Some(memory.clone()));

        attempt.written = Some(Written { revision: 1, versions: [].into() });
        let failed = result(&attempt, true);
        assert!(!failed.is_retryable);
        assert_eq!(
            Vec::from_iter(failed.memory.unwrap().deployed.into_values()),
            [JobFingerprint::default(), known]
        );
    }

    #[test]
    fn a_commit_is_not_blamed_for_the_cluster_or_the_node() {
        for reason in [Reason::NoLeader, Reason::CommitTimeout, Reason::Unauthenticated, Reason::Internal] {
            assert_eq!(fault(&refusal(reason)), SourceFault::Cluster, "{reason}");
        }
        for reason in [Reason::JobInvalid, Reason::PermissionDenied, Reason::QuotaExceeded] {
            assert_eq!(fault(&refusal(reason)), SourceFault::Commit, "{reason}");
        }
        assert_eq!(fault(&Failure::new(exit::ERROR, "cannot run docker").local()), SourceFault::Node);
    }

    #[test]
    fn the_message_says_whether_the_stack_was_restored_and_quotes_no_log() {
        let failure =
            Failure::new(exit::FAILED, "web failed").detail("exit code 1").detail("last output:\n| text");
        let restored = of(&failure, &Aftermath::Restored(3));
        assert_eq!(restored.message, "web failed: exit code 1; the stack was rolled back to revision 3");
        assert_eq!(restored.fault(), SourceFault::Commit);
        let interrupted = of(&failure, &Aftermath::NotRestored(refusal(Reason::NoLeader)));
        assert!(interrupted.message.ends_with("restoring the stack did not succeed: refused"));
        assert_eq!(interrupted.fault(), SourceFault::Cluster);
    }
}
