//! Decides between two holders of one address where VRRP cannot, because a firewall drops it in one or both directions.

use crate::plan::floating::Election;

/// How many probes in a row must find a rival. Two holders are normal for a moment.
const RIVAL_PROBES: u32 = 3;
/// The same for a provider's address, whose rivals are known only from the map. It outlasts a dead holder's lease.
const REPORTED_RIVAL_PROBES: u32 = 60;
/// The further probes within which the rival's own report of the conflict arrives.
const REPORT_PROBES: u32 = 3;
/// The further probes of a holder that hears its rival. It has won the election, so the rival gets time to yield first.
const WINNER_PROBES: u32 = 12;

/// How the holder itself is doing.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fitness {
    Serving,
    /// It would hand the address to a serving node.
    Unfit,
    /// It has no leader, so the reports in its map are stale.
    OutOfTouch,
}

/// Who else has the address.
#[derive(Debug, Default)]
pub(crate) struct Rival {
    name: Option<String>,
    /// How many probes in a row have found one.
    probes: u32,
    /// Whether its advertisements reach this node.
    is_heard: bool,
    has_departed: bool,
}

impl Rival {
    /// Records the result of a probe.
    pub(crate) fn record(&mut self, name: Option<String>, is_heard: bool) {
        self.has_departed |= name.is_none() && self.probes >= RIVAL_PROBES;
        self.probes = if name.is_some() { self.probes.saturating_add(1) } else { 0 };
        self.name = name;
        self.is_heard = is_heard;
    }

    pub(crate) const fn is_present(&self) -> bool {
        self.name.is_some()
    }

    /// Whether one has given the address up since the last call. A provider may still route it there.
    pub(crate) fn take_departure(&mut self) -> bool {
        std::mem::take(&mut self.has_departed)
    }

    /// Describes it, once it has outlasted any ordinary move.
    pub(crate) fn lasting(&self, election: &Election) -> Option<&str> {
        self.name.as_deref().filter(|_| self.has_lasted(election, 0))
    }

    fn has_lasted(&self, election: &Election, extra: u32) -> bool {
        let usual = if election.is_providers { REPORTED_RIVAL_PROBES } else { RIVAL_PROBES };
        let as_winner = if self.is_heard { WINNER_PROBES } else { 0 };
        self.probes >= usual + as_winner + extra
    }

    /// Whether this node must yield: the one without a leader does, then an unfit one, or else the newer node. A node
    /// with a current map yields only if another member reports holding the address.
    pub(crate) fn prevails(&self, election: &Election, own: Fitness) -> bool {
        match (own, election.other_holder()) {
            // Both may be without a leader, and must not yield at the same time.
            (Fitness::OutOfTouch, _) => self.has_lasted(election, 2 * u32::from(election.rank())),
            // The successor hears this node, and would take the address again each time that it yielded.
            (Fitness::Unfit, Some(other)) if other.is_ready => self.has_lasted(election, REPORT_PROBES),
            // A dead machine's last report may say that it holds the address. A live holder also reports its rival.
            (_, Some(other)) => other.is_older && other.has_problem && self.has_lasted(election, 0),
            (_, None) => false,
        }
    }
}
