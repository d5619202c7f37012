//! The leader's view of the members, and the pure rules for changing them.
//!
//! - An even voter count adds no fault tolerance, so learners wait until they make it odd, unless overridden.
//! - A member with a skewed clock is not promoted, because replicated time is the leader's. An existing voter
//!   keeps its vote, even after replacing its disk.
//! - After a change, a quorum of voters must be reachable and caught up.

mod spare;

use std::collections::{BTreeMap, BTreeSet};

use openraft::{ChangeMembers, Instant as _};

use crate::error::MembershipError;
use crate::monitor::clocks::ClockOffset;
use crate::monitor::reachability::{Port, Reachability};
use crate::read::confirm::is_quorum;
use crate::status::Metrics;
use crate::types::{DesiredRole, Peer};

/// A member this close to the leader's log has caught up.
pub(crate) const CAUGHT_UP: u64 = 1000;

/// One member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Member {
    pub(crate) peer: Peer,
    pub(crate) votes: bool,
    /// Whether it responded recently.
    pub(crate) answers: bool,
    /// Entries behind the leader; `None` if unknown.
    pub(crate) behind: Option<u64>,
    /// Its clock offset, if excessive.
    pub(crate) clock: Option<ClockOffset>,
    /// Its ports that most other voters cannot connect to.
    pub(crate) blocked: BTreeSet<Port>,
    /// Whether an entry has waited too long for it, however few it lacks.
    pub(crate) stalled: bool,
    /// Whether it has been unhealthy for long enough to be replaced.
    pub(crate) lost: bool,
    /// Whether it has been healthy for as long.
    pub(crate) is_steady: bool,
}

impl Member {
    fn is_ready(&self) -> bool {
        self.answers && self.behind.is_some_and(|behind| behind <= CAUGHT_UP)
    }

    pub(crate) fn is_keeping_up(&self) -> bool {
        self.is_ready() && !self.stalled
    }

    /// Whether it would also keep up under another leader, which may need a new connection.
    pub(crate) fn is_healthy(&self) -> bool {
        self.is_keeping_up() && !self.blocked.contains(&Port::Raft)
    }
}

/// All members.
#[derive(Debug, Clone, Default)]
pub(crate) struct Roster {
    /// The leader.
    pub(crate) me: u64,
    pub(crate) members: BTreeMap<u64, Member>,
}

/// An operation on named members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberChange {
    /// Make them voters.
    Promote,
    /// Make them learners.
    Demote,
    /// Remove them from the cluster.
    Remove,
}

/// A validated change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Applied in order as one change. Empty if there is nothing to do.
    pub(crate) steps: Vec<ChangeMembers<u64, Peer>>,
    /// Voters that lose their vote stay as learners.
    pub(crate) retain: bool,
    /// If the leader loses its vote, the voters that can take over and make the change.
    pub(crate) successors: Option<BTreeSet<u64>>,
}

/// The next step for a join request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// It has its desired role.
    Done,
    /// Update its addresses and versions.
    Move(Peer),
    /// Add it in place of the members with its name, which must be gone.
    Add { old: BTreeSet<u64>, desired_role: DesiredRole },
    /// Promote it.
    Promote(Plan),
    /// Wait, for the given reason.
    Wait(String),
    /// Nobody of that name belongs to the group.
    Unknown,
}

/// Liveness of a member whose name another manager claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Liveness {
    Gone,
    /// It responded recently but not to the probe; it may have stopped or replaced its disk.
    Unclear,
    /// It identified itself.
    Alive,
}

impl Roster {
    /// Builds the roster from metrics. A member is reachable for `silence` after its last response.
    pub(crate) fn new(metrics: &Metrics, silence: std::time::Duration) -> Roster {
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let last = metrics.last_log_index.unwrap_or(0);
        let member = |(id, peer): (&u64, &Peer)| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id)).and_then(|m| m.as_ref());
            let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(id)).and_then(|at| at.as_ref());
            let me = *id == metrics.id;
            let member = Member {
                peer: peer.clone(),
                votes: voters.contains(id),
                answers: me || heard.is_some_and(|at| at.elapsed() < silence),
                behind: if me { Some(0) } else { matched.map(|m| last.saturating_sub(m.index)) },
                ..Member::default()
            };
            (*id, member)
        };
        Roster { me: metrics.id, members: metrics.membership_config.nodes().map(member).collect() }
    }

    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.members.iter().filter(|(_, member)| member.votes).map(|(id, _)| *id).collect()
    }

    /// The Raft ids with that name; two during a disk replacement.
    pub(crate) fn named(&self, name: &str) -> Result<BTreeSet<u64>, MembershipError> {
        let of_name = self.members.iter().filter(|(_, member)| member.peer.name == name);
        let ids: BTreeSet<u64> = of_name.map(|(id, _)| *id).collect();
        if ids.is_empty() {
            let mut known: Vec<String> = self.members.values().map(|m| m.peer.name.clone()).collect();
            known.sort();
            return Err(MembershipError::NotFound { name: name.to_owned(), known });
        }
        Ok(ids)
    }

    fn names(&self, ids: impl IntoIterator<Item = u64>) -> Vec<String> {
        ids.into_iter().filter_map(|id| self.members.get(&id)).map(|m| m.peer.name.clone()).collect()
    }

    /// Plans `change` for the named managers.
    pub(crate) fn plan(
        &self,
        change: MemberChange,
        names: &[String],
        allow_even: bool,
    ) -> Result<Plan, MembershipError> {
        let mut named = BTreeSet::new();
        for name in names {
            let mut disks = self.named(name)?;
            if disks.len() > 1 && change != MemberChange::Remove {
                let successor = match self.replacement(&disks) {
                    Some(successor) => format!("manager {}", successor.peer.name),
                    None => format!("a new disk of manager {name}"),
                };
                return Err(MembershipError::Refused(format!(
                    "{successor} is about to replace {name}: wait until it has caught up, or remove {name}"
                )));
            }
            named.append(&mut disks);
        }
        let voters = self.voters();
        let after: BTreeSet<u64> = match change {
            MemberChange::Promote => {
                named.difference(&voters).try_for_each(|id| self.check_candidate(*id))?;
                voters.union(&named).copied().collect()
            }
            MemberChange::Demote | MemberChange::Remove => {
                let left: BTreeSet<u64> = voters.difference(&named).copied().collect();
                // Learners awaiting promotion fill the vacancies.
                let promotable =
                    if left == voters { BTreeSet::new() } else { self.promotable(&left, &named) };
                left.union(&promotable).copied().collect()
            }
        };
        self.check_voters(&after, allow_even)?;
        let desired_role = match change {
            MemberChange::Promote => Some(DesiredRole::Voter),
            MemberChange::Demote => Some(DesiredRole::Learner),
            MemberChange::Remove => None,
        };
        let mut steps = Vec::new();
        if let Some(desired_role) = desired_role {
            steps.extend(self.set_desired_role(named.iter().copied(), desired_role));
        }
        let filling_vacancies = after.difference(&voters).copied().filter(|id| !named.contains(id));
        steps.extend(self.set_desired_role(filling_vacancies, DesiredRole::Voter));
        steps.extend(voter_changes(&voters, &after));
        if change == MemberChange::Remove {
            let learners: BTreeSet<u64> = named.difference(&voters).copied().collect();
            steps.extend((!learners.is_empty()).then_some(ChangeMembers::RemoveNodes(learners)));
        }
        Ok(Plan { steps, retain: change == MemberChange::Demote, successors: self.successors(&after) })
    }

    /// Rejects a voter set that is empty, lacks a ready quorum, or is even.
    fn check_voters(&self, after: &BTreeSet<u64>, allow_even: bool) -> Result<(), MembershipError> {
        let before = self.voters();
        if *after == before {
            return Ok(());
        }
        if after.is_empty() {
            return Err(MembershipError::LastVoter { name: self.names(before).join(", ") });
        }
        // One whose disk hangs, or that lacks most of the log, answers heartbeats and commits nothing.
        let (response, silent): (Vec<u64>, Vec<u64>) =
            after.iter().partition(|id| self.members.get(id).is_some_and(Member::is_ready));
        let needed = after.len() / 2 + 1;
        if response.len() < needed {
            return Err(MembershipError::QuorumLost {
                voters: after.len(),
                answering: response.len(),
                needed,
                silent: self.names(silent),
            });
        }
        if after.len().is_multiple_of(2) && after.len() != before.len() && !allow_even {
            return Err(MembershipError::EvenVoters { before: before.len(), after: after.len() });
        }
        Ok(())
    }

    fn check_ready(&self, id: u64) -> Result<(), MembershipError> {
        let member = self.members.get(&id).cloned().unwrap_or_default();
        if member.is_ready() {
            return Ok(());
        }
        let Peer { name, addr, .. } = member.peer;
        let behind = member.behind;
        Err(match member.answers {
            true => MembershipError::Lagging { name, behind },
            false => MembershipError::Unreachable { who: format!("manager {name}"), addr, why: None },
        })
    }

    /// Checks readiness and clock skew before a promotion.
    fn check_candidate(&self, id: u64) -> Result<(), MembershipError> {
        self.check_ready(id)?;
        let skewed = self.members.get(&id).and_then(|member| Some((&member.peer, member.clock?)));
        skewed.map_or(Ok(()), |(Peer { name, addr, .. }, offset)| {
            Err(MembershipError::ClockOff { name: name.clone(), addr: addr.clone(), offset })
        })
    }

    /// The learners to promote, in name order, keeping the voter count odd.
    fn promotable(&self, voters: &BTreeSet<u64>, except: &BTreeSet<u64>) -> BTreeSet<u64> {
        let waits =
            |(id, member): &(&u64, &Member)| !except.contains(id) && self.awaits_promotion(**id, member);
        let mut ready: Vec<(&u64, &Member)> = self.members.iter().filter(waits).collect();
        ready.sort_by_key(|(id, member)| (&member.peer.name, **id));
        if (voters.len() + ready.len()).is_multiple_of(2) {
            ready.pop();
        }
        ready.into_iter().map(|(id, _)| *id).collect()
    }

    /// Whether the member is a learner that could get a vote now.
    fn awaits_promotion(&self, id: u64, member: &Member) -> bool {
        !member.votes
            && self.is_to_vote(member)
            && self.check_candidate(id).is_ok()
            && self.same_name(id, &member.peer).is_empty()
    }

    fn is_to_vote(&self, member: &Member) -> bool {
        match member.peer.desired_role {
            DesiredRole::Voter | DesiredRole::Spare => true,
            DesiredRole::Learner => false,
            // The member to replace is gone, so this is an ordinary promotion.
            DesiredRole::Replace(old) => !self.members.contains_key(&old),
        }
    }

    /// The other members of that name.
    pub(crate) fn same_name(&self, id: u64, peer: &Peer) -> BTreeSet<u64> {
        let namesakes = self.members.iter().filter(|(other, m)| **other != id && m.peer.name == peer.name);
        namesakes.map(|(other, _)| *other).collect()
    }

    /// Sets the desired role of those members where it differs.
    pub(crate) fn set_desired_role(
        &self,
        ids: impl Iterator<Item = u64>,
        desired_role: DesiredRole,
    ) -> Option<ChangeMembers<u64, Peer>> {
        let members = ids.filter_map(|id| Some((id, self.members.get(&id)?)));
        let others = members.filter(|(_, member)| member.peer.desired_role != desired_role);
        let changed: BTreeMap<u64, Peer> =
            others.map(|(id, member)| (id, Peer { desired_role, ..member.peer.clone() })).collect();
        (!changed.is_empty()).then_some(ChangeMembers::SetNodes(changed))
    }

    /// The possible successors if the leader loses its vote. If no voter remains, the leader makes the change
    /// itself.
    fn successors(&self, after: &BTreeSet<u64>) -> Option<BTreeSet<u64>> {
        let led = self.members.get(&self.me).is_some_and(|me| me.votes) && !after.is_disjoint(&self.voters());
        let ready = |id: &&u64| self.members.get(id).is_some_and(|m| m.votes && m.is_ready());
        (led && !after.contains(&self.me)).then(|| after.iter().filter(ready).copied().collect())
    }

    /// The liveness of `id`, given the Raft id `found` at its address.
    pub(crate) fn liveness(&self, id: u64, found: Option<u64>) -> Liveness {
        let heard = self.members.get(&id).is_some_and(|member| member.answers);
        match found {
            Some(found) if found == id => Liveness::Alive,
            None if heard => Liveness::Unclear,
            _ => Liveness::Gone,
        }
    }

    /// The next step towards a manager's desired role.
    pub(crate) fn step(&self, id: u64, peer: &Peer) -> Step {
        let successor = self.replacement(&self.same_name(id, peer)).map(|Member { peer: successor, .. }| {
            Step::Wait(format!(
                "manager {0} is about to replace this one; to cancel that, run: quorate cluster remove {0}",
                successor.name
            ))
        });
        let Some(member) = self.members.get(&id) else {
            return successor.unwrap_or_else(|| self.inherit_role(id, peer));
        };
        if !member.peer.matches_advertised(peer) {
            return Step::Move(Peer { desired_role: member.peer.desired_role, ..peer.clone() });
        }
        if member.votes || member.peer.desired_role == DesiredRole::Learner {
            return Step::Done;
        }
        if let Some(wait) = successor {
            return wait;
        }
        let voters = self.voters();
        let mut old = self.same_name(id, peer);
        let returns = !old.is_disjoint(&voters);
        let ready = if returns { self.check_ready(id) } else { self.check_candidate(id) };
        if let Err(not_yet) = ready {
            return Step::Wait(not_yet.to_string());
        }
        if let DesiredRole::Replace(other) = member.peer.desired_role
            && let Some(replaced) = self.members.get(&other)
        {
            // Also remove any new disk of the replaced manager.
            old.extend(self.same_name(other, &replaced.peer).into_iter().chain([other]));
        }
        let joining = if old.is_disjoint(&voters) {
            self.promotable(&voters, &BTreeSet::new())
        } else {
            BTreeSet::from([id])
        };
        if !joining.contains(&id) {
            let now = voters.len();
            let then = voters.len() + 1;
            return Step::Wait(format!(
                "waiting for a second learner to promote, because {then} voters tolerate no more failures than {now}"
            ));
        }
        let after: BTreeSet<u64> = voters.difference(&old).chain(&joining).copied().collect();
        if let Err(not_now) = self.check_voters(&after, true) {
            return Step::Wait(not_now.to_string());
        }
        let mut steps: Vec<_> =
            self.set_desired_role(joining.into_iter(), DesiredRole::Voter).into_iter().collect();
        steps.extend(voter_changes(&voters, &after));
        let learners: BTreeSet<u64> = old.difference(&voters).copied().collect();
        steps.extend((!learners.is_empty()).then_some(ChangeMembers::RemoveNodes(learners)));
        Step::Promote(Plan { steps, retain: false, successors: self.successors(&after) })
    }

    /// The reachable member that is about to replace one of `old`.
    fn replacement(&self, old: &BTreeSet<u64>) -> Option<&Member> {
        let succeeds =
            |m: &&Member| matches!(m.peer.desired_role, DesiredRole::Replace(other) if old.contains(&other));
        self.members.values().find(|m| m.answers && succeeds(m))
    }

    /// An unknown Raft id inherits the role of the member with its name.
    fn inherit_role(&self, id: u64, peer: &Peer) -> Step {
        let old = self.same_name(id, peer);
        let Some(first) = old.first().and_then(|id| self.members.get(id)) else { return Step::Unknown };
        let desired_role =
            if old.is_disjoint(&self.voters()) { first.peer.desired_role } else { DesiredRole::Voter };
        Step::Add { old, desired_role }
    }

    /// Plans adding a new disk in place of `old`.
    pub(crate) fn replace_disk(
        &self,
        old: BTreeSet<u64>,
        id: u64,
        peer: &Peer,
        desired_role: DesiredRole,
    ) -> Plan {
        let mut steps = vec![ChangeMembers::AddNodes([(id, Peer { desired_role, ..peer.clone() })].into())];
        // One that votes keeps its vote until the new one has caught up.
        if old.is_disjoint(&self.voters()) {
            steps.push(ChangeMembers::RemoveNodes(old));
        }
        Plan { steps, retain: true, successors: None }
    }

    /// Plans adding a manager with a desired role.
    pub(crate) fn add(
        &self,
        id: u64,
        peer: &Peer,
        desired_role: DesiredRole,
    ) -> Result<Plan, MembershipError> {
        self.is_free(id, peer)?;
        let step = match self.members.contains_key(&id) {
            true => self.set_desired_role([id].into_iter(), desired_role),
            false => Some(ChangeMembers::AddNodes([(id, Peer { desired_role, ..peer.clone() })].into())),
        };
        Ok(Plan { steps: step.into_iter().collect(), retain: true, successors: None })
    }

    /// Plans replacing `old` once the new manager has caught up.
    pub(crate) fn replace(&self, old: &str, id: u64, peer: &Peer) -> Result<Plan, MembershipError> {
        let ids = self.named(old)?;
        self.is_free(id, peer)?;
        let member = self.members.get(&id);
        if ids.contains(&id) || member.is_some_and(|member| member.votes) {
            let text = format!("manager {} is already a voter and cannot replace {old}", peer.name);
            return Err(MembershipError::Refused(text));
        }
        let voters = self.voters();
        let place = ids.iter().copied().find(|id| voters.contains(id));
        let comes = |(other, m): &(&u64, &Member)| {
            **other != id && place.is_some_and(|voter| m.peer.desired_role == DesiredRole::Replace(voter))
        };
        if let Some((_, other)) = self.members.iter().find(comes) {
            let text = format!("manager {} is about to replace {old}: remove it first", other.peer.name);
            return Err(MembershipError::Refused(text));
        }
        // A learner is replaced immediately.
        let desired_role = match place {
            Some(voter) => DesiredRole::Replace(voter),
            None => ids
                .first()
                .and_then(|id| self.members.get(id))
                .map(|m| m.peer.desired_role)
                .unwrap_or_default(),
        };
        let mut steps = self.add(id, peer, desired_role)?.steps;
        if place.is_none() {
            steps.push(ChangeMembers::RemoveNodes(ids));
            return Ok(Plan { steps, retain: true, successors: None });
        }
        // It answered a moment ago, and gets its vote only once it has caught up.
        let mut then = self.clone();
        let comes = then.members.entry(id).or_default();
        comes.answers = true;
        comes.behind = Some(0);
        let after = voters.difference(&ids).copied().chain([id]).collect();
        then.check_voters(&after, true)?;
        Ok(Plan { steps, retain: true, successors: None })
    }

    /// Refuses a name that another member has.
    fn is_free(&self, id: u64, peer: &Peer) -> Result<(), MembershipError> {
        let other = self.same_name(id, peer).first().and_then(|id| self.members.get(id));
        other.map_or(Ok(()), |other| {
            let name = peer.name.clone();
            let addr = peer.addr.clone();
            let taken = other.peer.addr.clone();
            Err(MembershipError::NameTaken { name, addr, taken })
        })
    }

    /// The transfer target: the named voter, or else the most up-to-date one. `None` if the named one already
    /// leads.
    pub(crate) fn transfer_target(&self, to: Option<&str>) -> Result<Option<u64>, MembershipError> {
        let Some(name) = to else {
            let others = self.members.iter().filter(|(id, m)| **id != self.me && m.votes && m.answers);
            let readiest =
                others.min_by_key(|(_, member)| member.behind.unwrap_or(u64::MAX)).map(|(id, _)| *id);
            return readiest.map(Some).ok_or(MembershipError::NoTransferTarget);
        };
        let ids = self.named(name)?;
        if ids.contains(&self.me) {
            return Ok(None);
        }
        let voter = ids.into_iter().find(|id| self.members.get(id).is_some_and(|m| m.votes));
        let voter = voter.ok_or_else(|| MembershipError::NotAVoter { name: name.to_owned() })?;
        self.check_ready(voter)?;
        self.check_ports(voter).map(|()| Some(voter))
    }

    /// Refuses a successor that lacks a port which the leader serves.
    fn check_ports(&self, id: u64) -> Result<(), MembershipError> {
        let (Some(member), Some(leader)) = (self.members.get(&id), self.members.get(&self.me)) else {
            return Ok(());
        };
        let Some(port) = member.blocked.difference(&leader.blocked).next() else { return Ok(()) };
        Err(MembershipError::Unreachable {
            who: format!("manager {}", member.peer.name),
            addr: port.address(&member.peer).to_owned(),
            why: Some(format!("other managers cannot connect to its {port} port: check the firewalls")),
        })
    }

    /// Whether voter `id` could commit as the leader. Open ports do not show that: a frozen voter has them too.
    pub(crate) fn can_succeed(&self, id: u64, reachability: &Reachability) -> bool {
        let mut supporters = self.voters();
        supporters.retain(|voter| {
            let is_reached = !reachability.blocked_for(id, *voter).contains(&Port::Raft);
            is_reached && self.members.get(voter).is_some_and(Member::is_keeping_up)
        });
        supporters.contains(&id) && is_quorum(&reachability.configs, &supporters)
    }
}

/// The steps from one voter set to another.
fn voter_changes(
    before: &BTreeSet<u64>,
    after: &BTreeSet<u64>,
) -> impl Iterator<Item = ChangeMembers<u64, Peer>> + use<> {
    let joining: BTreeSet<u64> = after.difference(before).copied().collect();
    let leaving: BTreeSet<u64> = before.difference(after).copied().collect();
    let join = (!joining.is_empty()).then_some(ChangeMembers::AddVoterIds(joining));
    join.into_iter().chain((!leaving.is_empty()).then_some(ChangeMembers::RemoveVoters(leaving)))
}

#[cfg(test)]
mod tests;
