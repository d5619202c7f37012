//! Logs when managers become unreachable from the leader and when they recover.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use quorate_base::{
    tasks::{TaskGroup, TaskKind},
    time::format_duration,
};
use quorate_model::RaftId;
use quorate_raft::MemberStatus;
use tracing::{info, warn};

use crate::core::{Core, UNREACHABLE_AFTER};

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, group: &TaskGroup) {
    group.spawn(TaskKind::critical("peer health"), follow(core.clone()));
}

async fn follow(core: Core) -> Result<(), Infallible> {
    let mut first_seen = BTreeMap::new();
    let mut missing = BTreeSet::new();
    loop {
        let status = core.node.status();
        let now = core.clock.monotonic();
        let since = |member: &MemberStatus| (member.id, first_seen.get(&member.id).copied().unwrap_or(now));
        first_seen = status.members.iter().map(since).collect();
        let led = |member| first_seen.get(&member).map_or(Duration::ZERO, |at| now.since(*at));
        let limit = core.node.extend_deadline(UNREACHABLE_AFTER);
        let tolerance = || core.node.failure_tolerance().unwrap_or(0);
        for transitions in poll(&status.members, status.id, led, limit, &mut missing) {
            match transitions {
                Transition::Missing { peer, silent } if tolerance() == 0 => warn!(
                    peer,
                    silent_for = %format_duration(silent),
                    "manager is unreachable; one more failure will stop all writes"
                ),
                Transition::Missing { peer, silent } => warn!(
                    peer,
                    silent_for = %format_duration(silent),
                    failures_tolerated = tolerance(),
                    "manager is unreachable"
                ),
                Transition::Recovered(peer) => info!(peer, "manager is reachable again"),
            }
        }
        core.tick(POLL_INTERVAL).await;
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Transition<'a> {
    Missing { peer: &'a str, silent: Duration },
    Recovered(&'a str),
}

/// Returns the transitions since the last poll. `led` is how long this manager has led a member, and
/// `limit` how long a member may be silent.
fn poll<'a>(
    members: &'a [MemberStatus],
    me: RaftId,
    led: impl Fn(RaftId) -> Duration,
    limit: Duration,
    missing: &mut BTreeSet<RaftId>,
) -> Vec<Transition<'a>> {
    let silence = |member: &MemberStatus| member.last_answer.unwrap_or(Duration::MAX).min(led(member.id));
    let gone = |member: &MemberStatus| member.id != me && silence(member) >= limit;
    missing.retain(|id| members.iter().any(|member| member.id == *id));
    let transitions =
        members.iter().filter_map(|member| match (gone(member), missing.contains(&member.id)) {
            (true, false) => {
                missing.insert(member.id);
                Some(Transition::Missing { peer: &member.name, silent: silence(member) })
            }
            (false, true) => {
                missing.remove(&member.id);
                Some(Transition::Recovered(&member.name))
            }
            _ => None,
        });
    transitions.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::fixtures;

    fn member(id: u64, answered: Option<u64>) -> MemberStatus {
        MemberStatus { last_answer: answered.map(Duration::from_secs), ..fixtures::member(id) }
    }

    #[test]
    fn each_reachability_change_is_reported_once() {
        let mut missing = BTreeSet::new();
        let me = RaftId(1);
        let secs = Duration::from_secs;
        let mut reported = |led, members: &[MemberStatus]| -> Vec<String> {
            let transitions = poll(members, me, |_| secs(led), UNREACHABLE_AFTER, &mut missing);
            transitions.iter().map(|transitions| format!("{transitions:?}")).collect()
        };
        let all = |two, three| [member(1, None), member(2, two), member(3, three)];
        assert!(
            reported(2, &all(None, Some(0))).is_empty(),
            "it has not led for long enough to miss anybody"
        );
        let lost = reported(4, &all(None, Some(0)));
        assert_eq!(lost, [format!("{:?}", Transition::Missing { peer: "m2", silent: secs(4) })]);
        assert!(reported(5, &all(None, Some(0))).is_empty());
        assert_eq!(reported(6, &all(Some(0), Some(0))), [format!("{:?}", Transition::Recovered("m2"))]);
        // The last response dates from an earlier term.
        assert!(reported(2, &all(Some(60), Some(0))).is_empty());
    }

    #[test]
    fn a_member_that_was_just_added_is_not_missed() {
        let members = [member(1, None), member(2, None)];
        let led = |id| Duration::from_secs(if id == RaftId(2) { 1 } else { 60 });
        assert_eq!(poll(&members, RaftId(1), led, UNREACHABLE_AFTER, &mut BTreeSet::new()), []);
    }
}
