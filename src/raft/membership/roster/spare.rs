//! Swaps a lost voter with a spare: a learner that waits only because the voter count must stay odd.

use std::collections::BTreeSet;

use super::{Member, Plan, Roster, voter_changes};
use crate::types::DesiredRole;

impl Roster {
    /// Plans giving the vote of a lost voter to learner `id`, if that is safe. The voter stays as a spare.
    pub(crate) fn swap_in(&self, id: u64) -> Option<Plan> {
        let spare = self.members.get(&id)?;
        if !self.awaits_promotion(id, spare) || !spare.is_healthy() {
            return None;
        }
        let (&lost, _) = self.members.iter().find(|(id, member)| self.is_replaceable(**id, member))?;
        let before = self.voters();
        let after: BTreeSet<u64> =
            before.iter().copied().filter(|voter| *voter != lost).chain([id]).collect();
        // The change commits only with a quorum of both sets, and the voters that stay are in both.
        let staying = before.intersection(&after).filter_map(|voter| self.members.get(voter));
        let can_commit = staying.filter(|voter| voter.is_keeping_up()).count() * 2 > before.len();
        let mut steps = Vec::new();
        steps.extend(self.set_desired_role([id].into_iter(), DesiredRole::Voter));
        steps.extend(self.set_desired_role([lost].into_iter(), DesiredRole::Spare));
        steps.extend(voter_changes(&before, &after));
        can_commit.then_some(Plan { steps, retain: true, successors: None })
    }

    /// Whether the member is a lost voter whose place is not about to go to its new disk or to an operator's choice.
    fn is_replaceable(&self, id: u64, member: &Member) -> bool {
        let has_successor =
            self.replacement(&[id].into()).is_some() || !self.same_name(id, &member.peer).is_empty();
        member.votes && member.lost && id != self.me && !has_successor
    }
}
