//! Raises the cluster version automatically once every member supports a newer one. It never decreases.

use std::time::Duration;

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::{ClusterVersion, Term};
use quorate_raft::MemberStatus;
use quorate_state::{Command, Rejection, State};
use tracing::{info, warn};

use crate::{
    core::{Core, floor, proposer::WriteError},
    leader::{RETRY, actor},
};

/// The minimum interval between checks once the floor is reached. An upgrade is recorded in the log, so only a new
/// revision triggers one.
const PAUSE: Duration = Duration::from_secs(1);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, group: &TaskGroup) {
    group.spawn(TaskKind::critical("version"), run(core.clone(), term));
}

async fn run(core: Core, term: Term) -> Result<(), WriteError> {
    let mut applied = core.node.applied();
    loop {
        applied.mark_unchanged();
        let target = target(&core.node.view(), &core.node.status().members);
        if let Some(version) = target {
            let raise = Command::RaiseVersion { version };
            match core.proposer.submit_fenced(actor(&core.name), term, raise).await {
                Ok(_) => info!(version = version.0, "raised the cluster version"),
                Err(error @ WriteError::Stopped) => return Err(error),
                // A manager's record has changed meanwhile, which triggers the next check.
                Err(WriteError::Rejected(Rejection::ManagerTooOld { .. })) => {}
                Err(error) => {
                    // A transfer of leadership is no failure.
                    if error != WriteError::NotLeader {
                        warn!(%error, version = version.0, "cannot raise the cluster version; retrying");
                    }
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
            }
        }
        if applied.changed().await.is_err() {
            return Ok(());
        }
        // Below the floor, the whole cluster waits for this duty.
        if floor::is_reached(&core.node.view()) {
            core.clock.sleep(PAUSE).await;
        }
    }
}

/// The version to raise the cluster to: the newest that every member supports, including learners. The state machine
/// goes by the manager table, which lags behind the membership.
fn target(view: &State, members: &[MemberStatus]) -> Option<ClusterVersion> {
    let of_members = members.iter().map(|member| member.supports).min()?;
    let common = view.managers().map(|manager| manager.can_follow).fold(of_members, Ord::min);
    (common >= ClusterVersion::FLOOR && common > view.settings().version).then_some(common)
}

#[cfg(test)]
mod tests {
    use quorate_state::lab::Lab;

    use super::*;
    use crate::core::fixtures;

    #[test]
    fn a_single_old_member_holds_the_version_back_even_without_a_vote() {
        let member = |id, supports, voter| MemberStatus {
            supports: ClusterVersion(supports),
            voter,
            ..fixtures::member(id)
        };
        let old = Lab::at_version(ClusterVersion::V2).state;
        let mut members = vec![member(1, 5, true), member(2, 6, true), member(3, 4, false)];
        assert_eq!(target(&old, &members), None, "no version below the floor is worth an entry");
        members.pop();
        assert_eq!(target(&old, &members), Some(ClusterVersion::V5));
        assert_eq!(target(&old, &[]), None);

        let at_floor = Lab::at_version(ClusterVersion::V5).state;
        assert_eq!(target(&at_floor, &members), None);
        assert_eq!(target(&at_floor, &members[1..]), Some(ClusterVersion::V6));
    }
}
