//! Finds the voters that are known to do better than a leader that is stuck. Without one, a change of leader only adds
//! to the fault.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_wire::raft as pb;

use crate::core::Core;
use crate::read::confirm::is_quorum;
use crate::transport::link_test::SUCCESSOR_LIMIT;

impl Core {
    /// The other voters whose disks work, if they are a quorum without this leader. Otherwise none.
    pub(super) fn voters_with_better_disks(&self, stuck_for: Duration) -> BTreeSet<u64> {
        let mut members = self.monitored_roster(self.silence()).members;
        members.retain(|id, member| {
            *id != self.id
                && member.votes
                && member.answers
                && self.conditions_of(*id).has_better_disk(stuck_for)
        });
        let voters = members.into_keys().collect();
        if is_quorum(self.membership().get_joint_config(), &voters) { voters } else { BTreeSet::new() }
    }

    /// A voter that can be elected without this leader, and has shown that it can replicate to a quorum.
    pub(super) async fn voter_with_better_links(&self, stuck_for: Duration) -> Option<u64> {
        let working = self.voters_with_better_disks(stuck_for);
        let roster = self.monitored_roster(self.silence());
        let membership = self.membership();
        let behind = |id: &u64| roster.members.get(id).and_then(|member| member.behind).unwrap_or(u64::MAX);
        let test = async |id: &u64| {
            let mut client = self.peers.member(*id, &membership.get_node(id)?.addr).ok()?;
            let call = client.test_links(pb::TestLinksRequest {});
            let limit = self.timing.extend(SUCCESSOR_LIMIT) + self.read_timeout();
            let reached = tokio::time::timeout(limit, call).await.ok()?.ok()?.into_inner().reached;
            let can_commit =
                is_quorum(membership.get_joint_config(), &(&working & &reached.into_iter().collect()));
            // Nobody votes for a shorter log than its own.
            let supporters = working.iter().copied().filter(|other| behind(other) >= behind(id)).collect();
            (can_commit && is_quorum(membership.get_joint_config(), &supporters)).then_some(*id)
        };
        join_all(working.iter().map(test)).await.into_iter().flatten().min_by_key(behind)
    }
}
