//! Elects a leader when too many voters are suspended for a quorum, as after all were restored from different moments.
//!
//! A suspended voter may have forgotten entries, so its vote does not show that a candidate has them. But if every voter
//! responds, and one log contains all others, then that log is all that is left. Its owner stands, and the suspended
//! voters follow it. In any other case an operator must choose.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use crate::core::Core;
use crate::read::confirm::is_quorum;
use crate::rollback::logs::digest;

/// The interval between attempts while there is no leader.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest interval after attempts that have failed.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Runs until the node stops.
pub(crate) async fn run(core: Arc<Core>) -> Result<(), Infallible> {
    let is_leaderless = || core.leadership.borrow().leader.is_none() && core.peers.witness.may_serve();
    let mut pause = INTERVAL;
    loop {
        tokio::time::sleep(core.timing.extend(pause)).await;
        let term = core.metrics().current_term;
        if !is_leaderless() || has_every_log(&core).await.is_none() {
            pause = INTERVAL;
            continue;
        }
        if is_leaderless() && core.metrics().current_term == term {
            tracing::warn!(
                "too many managers were rolled back for a quorum; this one has the newest log, and stands"
            );
            core.peers.witness.set_unanimous_term(term + 1);
            // An error means that the core has stopped, which others report.
            let _ = core.raft.trigger().elect(false).await;
            // Another attempt would cancel this one, which may be waiting for slow disks.
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }
}

/// `None` unless a quorum needs suspended voters, and this log has all that any voter has or is known to have had.
async fn has_every_log(core: &Core) -> Option<()> {
    let witness = &core.peers.witness;
    let membership = core.membership();
    let mut others: BTreeSet<u64> = membership.voter_ids().collect();
    let is_voter = others.remove(&core.id);
    if !is_voter || !witness.has_longest_log(others.iter().copied()) {
        return None;
    }
    let mut unsuspended = BTreeSet::from([core.id]);
    for log in join_all(others.iter().map(|id| core.ask_member_for_log(*id, 0))).await {
        let log = log?;
        let last = log.last?;
        let accuses_this_manager = log.evidence?.callee.is_some_and(|promise| !witness.keeps(&promise));
        if accuses_this_manager || digest(&witness.log, last.id?.index).await? != last {
            return None;
        }
        unsuspended.extend((!log.suspended).then_some(log.raft_id));
    }
    (!is_quorum(membership.get_joint_config(), &unsuspended)).then_some(())
}
