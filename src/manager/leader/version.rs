//! Raises the cluster version automatically once every member supports a newer one. It never decreases.

use std::time::Duration;

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::{ClusterVersion, Term};
use quorate_raft::MemberStatus;
use quorate_state::{Command, Rejection};
use tracing::{info, warn};

use crate::{
    core::{Core, proposer::WriteError},
    leader::actor,
};

/// The minimum interval between checks. An upgrade is recorded in the log, so only a new revision triggers one.
const PAUSE: Duration = Duration::from_secs(1);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, group: &TaskGroup) {
    group.spawn(TaskKind::critical("version"), run(core.clone(), term));
}

async fn run(core: Core, term: Term) -> Result<(), WriteError> {
    let mut applied = core.node.applied();
    loop {
        applied.mark_unchanged();
        let version = core.node.view().settings().version;
        if let Some(version) = common(&core.node.status().members).filter(|common| *common > version) {
            let raise = Command::RaiseVersion { version };
            match core.proposer.submit_fenced(actor(&core.name), term, raise).await {
                Ok(_) => info!(version = version.0, "raised the cluster version"),
                Err(error @ WriteError::Stopped) => return Err(error),
                // The managers table may lag behind Raft membership; its next entry triggers a retry.
                Err(WriteError::Rejected(Rejection::ManagerTooOld { .. })) => {}
                Err(error) => warn!(%error, version = version.0, "failed to raise the cluster version"),
            }
        }
        if applied.changed().await.is_err() {
            return Ok(());
        }
        core.clock.sleep(PAUSE).await;
    }
}

/// The newest version that every member supports, including learners.
fn common(members: &[MemberStatus]) -> Option<ClusterVersion> {
    members.iter().map(|member| member.supports).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::fixtures;

    #[test]
    fn a_single_old_member_holds_the_version_back_even_without_a_vote() {
        let member = |id, supports, voter| MemberStatus {
            supports: ClusterVersion(supports),
            voter,
            ..fixtures::member(id)
        };
        let mut members = vec![member(1, 3, true), member(2, 4, true), member(3, 2, false)];
        assert_eq!(common(&members), Some(ClusterVersion(2)));
        members.pop();
        assert_eq!(common(&members), Some(ClusterVersion(3)));
        assert_eq!(common(&[]), None);
    }
}
