//! Swaps a voter with a spare: a learner that waits only because the voter count must stay odd.

use std::collections::{BTreeMap, BTreeSet};

use super::{Member, Plan, Roster, voter_changes};
use crate::types::DesiredRole;

impl Roster {
    /// Plans giving the vote of a lost voter to learner `id`, if that is safe. The voter stays as a spare.
    pub(crate) fn swap_in(&self, id: u64) -> Option<Plan> {
        let spare = self.members.get(&id)?;
        if !self.awaits_promotion(id, spare) || !spare.is_healthy() {
            return None;
        }
        let (&lost, _) =
            self.members.iter().find(|(id, member)| member.lost && self.may_lose_vote(**id, member))?;
        self.swap(lost, id)
    }

    /// Plans giving a vote from the zone with the most voters to learner `id`, if its own zone has at least two fewer.
    pub(crate) fn spread_over_zones(&self, id: u64, zones: &BTreeMap<u64, String>) -> Option<Plan> {
        let spare = self.members.get(&id)?;
        if !self.awaits_promotion(id, spare) || !spare.is_steady {
            return None;
        }
        let voters = self.voters();
        let voters_beside = |member: u64| {
            let zone = zones.get(&member)?;
            Some(voters.iter().filter(|voter| zones.get(voter) == Some(zone)).count())
        };
        // A crowded zone has a second voter, so the leader can always stay.
        let followers = self.members.iter().filter(|(id, member)| self.may_lose_vote(**id, member));
        let ranked =
            followers.filter_map(|(id, member)| Some((voters_beside(*id)?, !member.is_healthy(), *id)));
        let (crowd, _, voter) = ranked.max()?;
        if crowd < voters_beside(id)? + 2 {
            return None;
        }
        self.swap(voter, id)
    }

    /// Plans giving the vote of `leaving` to `id`, if that can commit.
    fn swap(&self, leaving: u64, id: u64) -> Option<Plan> {
        let before = self.voters();
        let after: BTreeSet<u64> =
            before.iter().copied().filter(|voter| *voter != leaving).chain([id]).collect();
        // The change commits only with a quorum of both sets, and the voters that stay are in both.
        let staying = before.intersection(&after).filter_map(|voter| self.members.get(voter));
        let can_commit = staying.filter(|voter| voter.is_keeping_up()).count() * 2 > before.len();
        let mut steps = Vec::new();
        steps.extend(self.set_desired_role([id].into_iter(), DesiredRole::Voter));
        steps.extend(self.set_desired_role([leaving].into_iter(), DesiredRole::Spare));
        steps.extend(voter_changes(&before, &after));
        can_commit.then_some(Plan { steps, retain: true, successors: None })
    }

    /// Whether the member is a follower whose vote is not about to go to its new disk or to an operator's choice.
    fn may_lose_vote(&self, id: u64, member: &Member) -> bool {
        let has_successor =
            self.replacement(&[id].into()).is_some() || !self.same_name(id, &member.peer).is_empty();
        member.votes && id != self.me && !has_successor
    }
}
