//! What a survival report needs beyond the state.

use quorate_model::NodeStatus;
use quorate_orchestrator::survival::{Inputs, Member};
use quorate_raft::MemberStatus;
use quorate_state::{State, volume};

use super::{Core, UNREACHABLE_AFTER};

impl Core {
    /// Only the leader hears from every member. Another manager goes by the members' nodes.
    pub(crate) fn survival_inputs(&self, view: &State) -> Inputs {
        let status = self.node.status();
        let leadership = self.node.leadership().borrow().clone();
        let limit = self.node.extend_deadline(UNREACHABLE_AFTER);
        let member = |one: &MemberStatus| {
            let is_healthy = if leadership.me {
                one.last_answer.is_some_and(|ago| ago < limit)
            } else {
                // Without a leader, no node is marked down.
                leadership.leader.is_some()
                    && volume::node(view, &one.name).is_none_or(|node| node.status == NodeStatus::Ready)
            };
            Member {
                name: one.name.clone(),
                is_voter: one.voter,
                is_healthy: is_healthy || one.id == status.id,
            }
        };
        Inputs {
            now: self.clock.now(),
            members: status.members.iter().map(member).collect(),
            // The old leader's lease, and then an election timeout.
            election: 2 * self.node.timers().election_max,
            mass_silence_wait: self.suspect_for,
            found_images: Default::default(),
        }
    }
}
