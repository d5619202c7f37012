//! The leader's record of which members keep up, and the failure tolerance that follows from it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::sync::lock;

use crate::core::Core;
use crate::membership::roster::{Member, Roster};
use crate::monitor::peer_status::{Notice, Topic};
use crate::node::Node;

/// Interval between samples. Time is counted in samples, so a pause of the leader counts against nobody.
const INTERVAL: Duration = Duration::from_millis(200);
/// A member that is silent for this long does not count towards the tolerance.
const SILENT_AFTER: Duration = Duration::from_secs(3);
/// Neither does one that takes this long to store an entry, in a cluster of normal speed.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// The recent history of one member under this leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The log index that it has to reach next.
    awaited: u64,
    awaited_for: Duration,
    unhealthy_for: Duration,
    healthy_for: Duration,
}

impl Progress {
    /// Adds a sample, taken while the leader's log ends at `last`.
    fn sampled(self, member: &Member, last: u64) -> Progress {
        let health = match member.is_healthy() {
            true => {
                Progress { unhealthy_for: Duration::ZERO, healthy_for: self.healthy_for + INTERVAL, ..self }
            }
            false => {
                Progress { unhealthy_for: self.unhealthy_for + INTERVAL, healthy_for: Duration::ZERO, ..self }
            }
        };
        if self.has_arrived(member, last) {
            return Progress { awaited: last, awaited_for: Duration::ZERO, ..health };
        }
        Progress { awaited_for: self.awaited_for + INTERVAL, ..health }
    }

    fn has_arrived(self, member: &Member, last: u64) -> bool {
        member.behind.is_some_and(|behind| last.saturating_sub(behind) >= self.awaited)
    }

    /// The samples are older than `member`, so one that has just recovered gets the benefit.
    fn is_stalled(self, member: &Member, last: u64, limit: Duration) -> bool {
        self.awaited_for >= limit && !self.has_arrived(member, last)
    }
}

impl Core {
    /// The roster with the findings of the monitors. A member is reachable for `silence` after its last response.
    pub(crate) fn monitored_roster(&self, silence: Duration) -> Roster {
        let metrics = self.metrics();
        let last = metrics.last_log_index.unwrap_or(0);
        let mut roster = Roster::new(&metrics, silence);
        let reachability = self.reachability();
        let skewed = self.skewed_clocks();
        for (id, member) in &mut roster.members {
            let progress = lock(&self.progress).get(id).copied().unwrap_or_default();
            member.clock = skewed.get(id).copied();
            member.blocked = reachability.blocked(*id);
            member.stalled = progress.is_stalled(member, last, self.timing.extend(STALLED_AFTER));
            member.lost = progress.unhealthy_for >= self.config.replace_after && !member.is_healthy();
            member.is_steady = progress.healthy_for >= self.config.replace_after && member.is_healthy();
        }
        roster
    }

    /// The roster by which health is judged; `None` unless this node leads.
    fn health_roster(&self) -> Option<Roster> {
        let leads = self.leadership.borrow().me;
        leads.then(|| self.monitored_roster(SILENT_AFTER.max(self.silence())))
    }

    /// On the leader, names the voters that respond but do not keep up.
    pub(crate) fn lag_notices(&self) -> Vec<Notice> {
        let members = self.health_roster().unwrap_or_default().members.into_values();
        let notice = |member: Member| {
            let is_lagging = member.votes && member.answers && !member.is_keeping_up();
            let behind = member.behind.filter(|_| is_lagging)?;
            let message = format!(
                "it is not keeping up with the log (lag {behind}) and adds no failure tolerance; if this lasts, \
                 check its disk and network"
            );
            Some(Notice { manager: member.peer.name, topic: Topic::Availability, message, ago: None })
        };
        members.filter_map(notice).collect()
    }
}

impl Node {
    /// How many more voters may fail, whichever they are, before writes stop. It allows for voters that are silent,
    /// lag or cannot connect to each other. `None` unless this node leads.
    pub fn failure_tolerance(&self) -> Option<usize> {
        let mut members = self.core.health_roster()?.members;
        members.retain(|_, member| member.is_keeping_up());
        Some(self.core.reachability().tolerance(&members.into_keys().collect()))
    }
}

/// Samples until the node stops.
pub(crate) async fn run(core: Arc<Core>) -> Result<(), Infallible> {
    loop {
        core.tick(INTERVAL).await;
        core.sample_outcomes(INTERVAL);
        core.doubt_ports_of_silent_members();
        // Empty on a follower, which thereby forgets what it saw as the leader.
        let members = core.health_roster().unwrap_or_default().members;
        let last = core.metrics().last_log_index.unwrap_or(0);
        let mut progress = lock(&core.progress);
        let sampled: BTreeMap<u64, Progress> = members
            .iter()
            .map(|(id, member)| (*id, progress.get(id).copied().unwrap_or_default().sampled(member, last)))
            .collect();
        *progress = sampled;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn behind(entries: u64) -> Member {
        Member { answers: true, behind: Some(entries), ..Member::default() }
    }

    #[test]
    fn one_missing_entry_is_awaited_but_a_steady_lag_under_load_is_not() {
        let stuck = (0..9).fold(Progress::default(), |progress, _| progress.sampled(&behind(1), 100));
        assert_eq!(stuck.awaited_for, INTERVAL * 8);
        let busy =
            (1..9).fold(Progress::default(), |progress, step| progress.sampled(&behind(50), step * 100));
        assert_eq!(busy.awaited_for, Duration::ZERO);
    }

    #[test]
    fn a_member_that_has_caught_up_is_not_stalled_by_a_new_entry() {
        let absent = (0..20).fold(Progress::default(), |progress, _| progress.sampled(&behind(10), 100));
        assert!(absent.is_stalled(&behind(10), 100, STALLED_AFTER));
        assert!(!absent.is_stalled(&behind(1), 101, STALLED_AFTER));
    }

    #[test]
    fn one_healthy_sample_ends_an_absence() {
        let silent = Member { answers: false, ..behind(0) };
        let absent = (0..8).fold(Progress::default(), |progress, _| progress.sampled(&silent, 100));
        assert_eq!(absent.unhealthy_for, INTERVAL * 8);
        assert_eq!(absent.sampled(&behind(0), 100).unhealthy_for, Duration::ZERO);
    }
}
