//! Decides how often a leader sends heartbeats: at the configured interval, more rarely while the cluster is idle, or
//! not at all while it leaves its last followers time to elect another.

use std::time::Duration;

use openraft::{Instant as _, ServerState};

use crate::core::Core;
use crate::election::quorum_loss::QuorumLoss;
use crate::status::Metrics;

#[derive(Debug, Default)]
pub(super) struct Pace {
    quorum_loss: QuorumLoss,
}

impl Pace {
    /// Returns when it must be called again. The process has run for `ran` since the last call.
    pub(super) async fn drive_heartbeats(
        &mut self,
        core: &Core,
        metrics: &Metrics,
        ran: Duration,
    ) -> Duration {
        let timers = core.timing.timers();
        let now = core.clock.monotonic();
        let leads = metrics.state == ServerState::Leader;
        let idle_interval = core.config.timers.idle_heartbeat();
        // One missed response brings the short interval back, so a lossy link gets as many heartbeats as ever.
        if leads && !have_all_responded(metrics, idle_interval * 3 / 2) {
            core.idleness.record_activity(now);
        }
        let is_idle_leader = leads && core.idleness.is_idle(now);
        let unconfirmed = if leads { core.unconfirmed(metrics) } else { Duration::ZERO };
        let is_automatic = self.quorum_loss.sends_heartbeats(unconfirmed, ran, &timers) && !is_idle_leader;
        // Setting the switch wakes the Raft core, even if its value stays the same.
        if is_automatic != core.raft.runtime_config().is_heartbeat_enabled() {
            core.raft.runtime_config().heartbeat(is_automatic);
        }
        if !is_idle_leader {
            return timers.heartbeat;
        }
        // An error means that the core has stopped, which others report.
        let _ = core.raft.trigger().heartbeat().await;
        core.idleness.until_tick(idle_interval, now)
    }
}

/// Whether every other member has responded to a message that was sent `within` this time.
fn have_all_responded(metrics: &Metrics, within: Duration) -> bool {
    let mut others = metrics.heartbeat.iter().flatten().filter(|(id, _)| **id != metrics.id);
    others.all(|(_, sent)| sent.as_ref().is_some_and(|sent| sent.elapsed() < within))
}
