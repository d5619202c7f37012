//! What others have reported about a manager's own disk, and how far it believes that. Pure.
//!
//! An accuser may itself run on a copy whose history went on elsewhere. Only a leader with a confirmed quorum therefore
//! proves a rollback. Any other word at most suspends the manager, which keeps its store.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use quorate_base::Mono;
use quorate_wire::raft::Promise;

use super::promises::rank;
use crate::types::{LogId, term_of};

/// How long a word counts without being repeated, unless it suspends. Managers and agents repeat theirs within seconds.
const LAPSES_AFTER: Duration = Duration::from_secs(15);
/// How long a manager that is no member suspends a sole voter, which has nobody else to ask.
const OUTSIDER_LAPSES_AFTER: Duration = Duration::from_secs(60);
/// Further accusers change nothing.
const MAX_ACCUSERS: usize = 16;

/// Why a manager has stopped serving.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Finding {
    /// These nodes have seen a newer state. That is no proof against this disk alone, so it stays a member.
    BehindNodes(String),
    /// The leader lacks this revision, which this manager has applied.
    LeaderLacks(u64),
    /// It seems to have broken a promise, and `accuser` knows the most about that.
    Suspended { reason: String, accuser: String },
    /// It has broken a promise, for this reason.
    RolledBack(String),
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BehindNodes(nodes) => write!(
                f,
                "it has stopped serving, because its state was rolled back: a newer one was seen by {nodes}. Start \
                 the other managers, if there are any. If they run and this machine is no longer one of them, join it \
                 again with an empty data directory. To continue from this older state instead, stop all managers \
                 and run quorate cluster recover"
            ),
            Self::LeaderLacks(revision) => write!(
                f,
                "it has stopped following the leader, which lacks the acknowledged revision {revision} because other \
                 managers were rolled back. Stop the managers, and run quorate cluster recover on the one whose \
                 writes you want to keep"
            ),
            Self::Suspended { reason, accuser } => write!(
                f,
                "it is suspended and keeps its data, because its disk seems to be rolled back: {reason}. Start all \
                 other managers. If there is still no leader, stop them and run quorate cluster recover on {accuser}. If \
                 that one runs on a copy of a machine, stop it and restart this one instead"
            ),
            Self::RolledBack(reason) => write!(f, "its disk was rolled back: {reason}"),
        }
    }
}

/// Another manager's word that this one has forgotten something.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Word {
    /// The accuser's Raft id, process, Raft address and description.
    pub(crate) member: u64,
    pub(crate) run: u64,
    pub(crate) addr: String,
    pub(crate) who: String,
    pub(crate) reason: String,
    /// `None` if what it has forgotten is a membership.
    pub(crate) promise: Option<Promise>,
    /// Whether this manager's membership has the accuser.
    pub(crate) is_member: bool,
    /// Whether the same process responds at the accuser's address.
    pub(crate) is_verified: bool,
    /// Whether the accuser leads a quorum that has just confirmed it.
    pub(crate) is_confirmed: bool,
}

/// The accused manager's place in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Situation {
    SoleVoter,
    /// It leads or follows with other voters.
    InQuorum,
    Leaderless,
}

/// What follows from a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Only the accuser's own calls are refused.
    Noted,
    Suspends,
    /// The accuser's history has forked from this one, so its word has no effect however often it is repeated.
    Discredited,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Accusation {
    pub(crate) word: Word,
    pub(crate) effect: Effect,
    /// When it stops counting, unless it is repeated.
    lapses_at: Option<Mono>,
}

/// A leader whose log is known to make up for whatever this manager has lost. A suspended manager follows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sponsor {
    pub(crate) member: u64,
    pub(crate) term: u64,
    /// The suspension ends once an entry of `term` and all before this index are applied.
    pub(crate) log_end: u64,
}

/// The caller's part in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerRole {
    /// It asks for a vote or sends entries.
    LeaderOrCandidate,
    /// Any other call. It may be overtaken by the caller's own acknowledgements.
    Member,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LackingLeader {
    revision: u64,
    /// The last leader that a quorum has confirmed since. It may have the revision.
    confirmed: Option<u64>,
}

/// Everything that speaks against this manager's disk.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Findings {
    behind_nodes: Option<(String, Mono)>,
    lacking_leader: Option<LackingLeader>,
    /// The last candidate that was refused for its history, and when.
    forked_candidate: Option<(String, Mono)>,
    accusations: BTreeMap<u64, Accusation>,
    sponsor: Option<Sponsor>,
    rolled_back: Option<String>,
}

impl Findings {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Findings::default()
    }

    /// The gravest reason not to serve.
    pub(crate) fn gravest(&self) -> Option<Finding> {
        let suspension = || {
            let word = &self.suspending().max_by_key(|one| one.word.promise.as_ref().map(rank))?.word;
            Some(Finding::Suspended { reason: word.reason.clone(), accuser: word.who.clone() })
        };
        let rolled_back = self.rolled_back.clone().map(Finding::RolledBack);
        rolled_back
            .or_else(suspension)
            .or_else(|| self.lacking_leader.map(|leader| Finding::LeaderLacks(leader.revision)))
            .or_else(|| self.behind_nodes.clone().map(|(nodes, _)| Finding::BehindNodes(nodes)))
    }

    fn suspending(&self) -> impl Iterator<Item = &Accusation> {
        self.accusations.values().filter(|accusation| accusation.effect == Effect::Suspends)
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.suspending().next().is_some()
    }

    pub(crate) fn is_sponsored(&self) -> bool {
        self.sponsor.is_some()
    }

    /// Why the store must be set aside, if that is proven.
    pub(crate) fn rolled_back(&self) -> Option<&String> {
        self.rolled_back.as_ref()
    }

    pub(crate) fn accusations(&self) -> impl Iterator<Item = &Accusation> {
        self.accusations.values()
    }

    /// Whether this manager takes part in a call from `member`, whose term is `term`.
    pub(crate) fn admits(&self, member: u64, term: u64, role: CallerRole) -> bool {
        let is_sponsor = self.sponsor.is_some_and(|sponsor| (sponsor.member, sponsor.term) == (member, term));
        let protects_log = self.lacking_leader.is_some() && role == CallerRole::LeaderOrCandidate;
        self.rolled_back.is_none() && !protects_log && (is_sponsor || !self.is_suspended())
    }

    /// Weighs an accusation.
    pub(crate) fn hear(&mut self, word: Word, situation: Situation, now: Mono) {
        // The members that a sole voter has forgotten no longer accept its certificate, so it cannot verify them.
        let is_outsider = situation == Situation::SoleVoter && !word.is_member;
        if !word.is_verified && !is_outsider {
            return;
        }
        if word.is_confirmed {
            self.rolled_back.get_or_insert(word.reason);
            return;
        }
        let earlier = self.accusations.get(&word.member);
        if earlier.is_none() && self.accusations.len() >= MAX_ACCUSERS {
            return;
        }
        let effect = match earlier.map(|earlier| (earlier.effect, earlier.word.run == word.run)) {
            Some((Effect::Discredited, true)) => Effect::Discredited,
            Some((Effect::Suspends, _)) => Effect::Suspends,
            _ if situation == Situation::InQuorum => Effect::Noted,
            _ => Effect::Suspends,
        };
        let lasts = match effect {
            // Silence does not show that the word was wrong: the accuser may have the only copy of a write.
            Effect::Suspends => is_outsider.then_some(OUTSIDER_LAPSES_AFTER),
            Effect::Noted | Effect::Discredited => Some(LAPSES_AFTER),
        };
        let lapses_at = lasts.map(|lasts| now.saturating_add(lasts));
        self.accusations.insert(word.member, Accusation { word, effect, lapses_at });
    }

    pub(crate) fn dismiss(&mut self, member: u64) {
        self.accusations.remove(&member);
    }

    /// Stops believing the process `run` of `member`.
    pub(crate) fn discredit(&mut self, member: u64, run: u64, now: Mono) {
        if let Some(accusation) = self.accusations.get_mut(&member) {
            accusation.word.run = run;
            accusation.effect = Effect::Discredited;
            accusation.lapses_at = Some(now.saturating_add(LAPSES_AFTER));
        }
    }

    /// Lets a suspended manager follow `sponsor`.
    pub(crate) fn accept_sponsor(&mut self, sponsor: Sponsor) {
        if self.is_suspended() && self.sponsor.is_none_or(|earlier| earlier.term < sponsor.term) {
            self.sponsor = Some(sponsor);
        }
    }

    /// The same for a candidate of a unanimous election, whose log ends at `log_end`. It has asked only the voters, and a
    /// learner may have seen more.
    pub(crate) fn accept_candidate(&mut self, sponsor: Sponsor, log_end: u64) {
        let covers =
            |accusation: &Accusation| accusation.word.promise.is_some_and(|one| one.log_end <= log_end);
        if self.suspending().all(covers) {
            self.accept_sponsor(sponsor);
        }
    }

    pub(crate) fn find_nodes_ahead(&mut self, nodes: String, now: Mono) {
        self.behind_nodes = Some((nodes, now));
    }

    pub(crate) fn find_forked_candidate(&mut self, who: String, now: Mono) {
        self.forked_candidate = Some((who, now));
    }

    /// A manager whose history has forked from this one's.
    pub(crate) fn forked(&self) -> Option<&String> {
        let accuser = self.accusations().find(|accusation| accusation.effect == Effect::Discredited);
        accuser.map(|accusation| &accusation.word.who).or(self.forked_candidate.as_ref().map(|(who, _)| who))
    }

    /// Records that a leader lacks the applied `revision`.
    pub(crate) fn find_lacking_leader(&mut self, revision: u64) {
        self.lacking_leader = Some(LackingLeader { revision, confirmed: None });
    }

    /// Records that a quorum has confirmed the leader `member`.
    pub(crate) fn hear_confirmed_leader(&mut self, member: u64) {
        if let Some(lacking) = &mut self.lacking_leader {
            lacking.confirmed = Some(member);
        }
    }

    /// The leader to ask for the revision that an earlier one lacked, once.
    pub(crate) fn take_leader_to_check(&mut self) -> Option<u64> {
        self.lacking_leader.as_mut()?.confirmed.take()
    }

    /// Records that the leader has all that this manager has applied.
    pub(crate) fn trust_leader(&mut self) {
        self.lacking_leader = None;
    }

    /// Drops what nobody repeats, and ends a suspension once the sponsor's log is `applied`.
    pub(crate) fn expire(&mut self, applied: Option<LogId>, now: Mono) {
        self.behind_nodes.take_if(|(_, heard_at)| now.since(*heard_at) >= LAPSES_AFTER);
        self.forked_candidate.take_if(|(_, heard_at)| now.since(*heard_at) >= LAPSES_AFTER);
        let has_caught_up = self.sponsor.zip(applied).is_some_and(|(sponsor, applied)| {
            term_of(&applied) >= sponsor.term && applied.index + 1 >= sponsor.log_end
        });
        self.accusations.retain(|_, accusation| {
            let is_overruled = has_caught_up && accusation.effect == Effect::Suspends;
            !is_overruled && accusation.lapses_at.is_none_or(|at| now < at)
        });
        if !self.is_suspended() {
            self.sponsor = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::{Clock, Timestamp};

    use super::Situation::{InQuorum, Leaderless, SoleVoter};
    use super::*;
    use crate::types::log_id;

    fn start() -> Mono {
        Clock::manual(Timestamp::EPOCH).monotonic()
    }

    fn verified() -> Word {
        Word { member: 2, is_member: true, is_verified: true, ..Word::default() }
    }

    fn after(word: Word, situation: Situation, now: Mono) -> Findings {
        let mut findings = Findings::default();
        findings.hear(word, situation, now);
        findings
    }

    #[test]
    fn only_a_confirmed_leader_proves_a_rollback_and_no_other_word_stops_a_quorum() {
        let unverified = Word { is_verified: false, ..verified() };
        let outsider = Word { is_member: false, ..unverified.clone() };
        let leader = Word { is_confirmed: true, ..verified() };
        let unverified_leader = Word { is_confirmed: true, ..unverified.clone() };
        let outside_leader = Word { is_confirmed: true, ..outsider.clone() };
        for (word, expected) in [
            (verified(), ["serves", "suspended", "suspended"]),
            (unverified, ["serves", "serves", "serves"]),
            (outsider, ["serves", "serves", "suspended"]),
            (leader, ["set aside", "set aside", "set aside"]),
            (unverified_leader, ["serves", "serves", "serves"]),
            (outside_leader, ["serves", "serves", "set aside"]),
        ] {
            let outcome = |situation| match after(word.clone(), situation, start()).gravest() {
                None => "serves",
                Some(Finding::RolledBack(_)) => "set aside",
                Some(_) => "suspended",
            };
            assert_eq!([InQuorum, Leaderless, SoleVoter].map(outcome), expected, "{word:?}");
        }
    }

    #[test]
    fn a_suspension_outlasts_its_accuser_and_ends_with_the_log_of_a_sponsor() {
        let now = start();
        let later = now.saturating_add(Duration::from_secs(3600));
        let mut findings = after(verified(), Leaderless, now);
        findings.expire(Some(log_id(9, 99)), later);
        assert!(!findings.admits(3, 5, CallerRole::LeaderOrCandidate));

        findings.accept_sponsor(Sponsor { member: 3, term: 5, log_end: 21 });
        let admitted = |(member, term)| findings.admits(member, term, CallerRole::LeaderOrCandidate);
        assert_eq!([(3, 5), (3, 6), (2, 5)].map(admitted), [true, false, false]);
        findings.hear(verified(), InQuorum, later);
        for (applied, is_suspended) in [(log_id(4, 30), true), (log_id(5, 19), true), (log_id(5, 20), false)]
        {
            findings.expire(Some(applied), later);
            assert_eq!(findings.is_suspended(), is_suspended, "{applied}");
        }
        assert!(findings.is_empty());
    }

    #[test]
    fn a_discredited_process_stays_so_but_its_successor_is_heard() {
        let now = start();
        let mut findings = after(verified(), Leaderless, now);
        findings.discredit(2, 0, now);
        findings.hear(verified(), Leaderless, now);
        assert_eq!(findings.gravest(), None);
        findings.hear(Word { run: 1, ..verified() }, Leaderless, now);
        assert!(findings.is_suspended());
    }

    #[test]
    fn a_candidate_must_have_what_any_accuser_has_seen() {
        let promise = Some(Promise { run: 1, term: 3, log_end: 51 });
        for (log_end, is_followed) in [(50, false), (51, true)] {
            let mut findings = after(Word { promise, ..verified() }, Leaderless, start());
            findings.accept_candidate(Sponsor { member: 3, term: 5, log_end: 0 }, log_end);
            assert_eq!(findings.admits(3, 5, CallerRole::LeaderOrCandidate), is_followed);
        }
    }

    #[test]
    fn the_word_of_nodes_lapses_but_a_lacking_leader_is_not_forgotten() {
        let now = start();
        let mut findings = Findings::default();
        findings.find_nodes_ahead("n1 and n2".to_owned(), now);
        findings.find_lacking_leader(50);
        findings.expire(None, now.saturating_add(LAPSES_AFTER));
        assert_eq!(findings.gravest(), Some(Finding::LeaderLacks(50)));
        findings.trust_leader();
        assert!(findings.is_empty());
    }
}
