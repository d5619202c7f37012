//! Decides what is at fault for a failed run, and words its message.

use quorate_wire::agent::{SourceFault, SourceOutcome};
use quorate_wire::api::StackRevision;
use quorate_wire::status::Reason;

use crate::cli::failure::Failure;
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
    SourceOutcome { fault: fault.into(), message: parts.join("; ") }
}

#[cfg(test)]
mod tests {
    use quorate_wire::status::ApiError;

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
