//! Raft configuration.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use quorate_base::time::format_duration;
use quorate_model::RaftId;

use crate::StartError;

/// Failure detection timers.
///
/// The election timeouts are lower bounds, unless [`RaftConfig::adaptive_timers`] is off; see
/// [`Node::timers`](crate::Node::timers).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timers {
    /// The heartbeat interval, unless the cluster is idle.
    pub heartbeat: Duration,
    /// A follower waits at least this long, beyond the leader's lease.
    pub election_min: Duration,
    /// A follower waits at most this long beyond the lease. This is also the lease.
    pub election_max: Duration,
}

impl Timers {
    /// For managers on one network. A silent leader is detected after the lease (`election_max`) plus a
    /// random election timeout: 300–400 ms.
    pub const LAN: Timers = Timers {
        heartbeat: Duration::from_millis(40),
        election_min: Duration::from_millis(100),
        election_max: Duration::from_millis(200),
    };

    /// For managers in several regions, with round trips of 80–250 ms. A silent leader is detected after 3–4
    /// s.
    pub const WAN: Timers = Timers {
        heartbeat: Duration::from_millis(250),
        election_min: Duration::from_secs(1),
        election_max: Duration::from_secs(2),
    };

    /// The heartbeat interval of an idle cluster. One that is lost starts no election.
    #[must_use]
    pub fn idle_heartbeat(&self) -> Duration {
        (self.heartbeat * 5 / 2).min(self.election_max / 2).min(MAX_STRETCHED_HEARTBEAT).max(self.heartbeat)
    }

    /// Checks that the timers are consistent.
    ///
    /// # Errors
    /// [`TimerError`], which says which one to change.
    pub fn check(&self) -> Result<(), TimerError> {
        let Timers { heartbeat, election_min, election_max } = *self;
        if heartbeat < MIN_HEARTBEAT || heartbeat * 2 > election_min {
            return Err(TimerError::Heartbeat { heartbeat, election_min });
        }
        if election_max < election_min + heartbeat {
            return Err(TimerError::Spread { heartbeat, election_min, election_max });
        }
        if election_max > MAX_ELECTION {
            return Err(TimerError::TooLong { election_max });
        }
        Ok(())
    }
}

/// Shorter intervals would saturate the managers.
const MIN_HEARTBEAT: Duration = Duration::from_millis(5);
/// Idleness stretches no interval beyond this, because a follower sends its nodes elsewhere after a second's silence.
const MAX_STRETCHED_HEARTBEAT: Duration = Duration::from_millis(600);
/// Added to the election timeouts that openraft is given. They are the deadline of a vote, and its own
/// election timer must not fire before [`ElectionTimer`](crate::election::timer::ElectionTimer) does.
const OPENRAFT_MARGIN: Duration = Duration::from_secs(30);
/// Upper bound of the election timeout.
const MAX_ELECTION: Duration = Duration::from_secs(3600);

/// Inconsistent timers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TimerError {
    /// The heartbeat interval is too short, or so long that one late heartbeat would start an election.
    #[error(
        "heartbeat interval {} is invalid for a minimum election timeout of {}: it must be at least {} \
         and at most half of that timeout",
        format_duration(*.heartbeat), format_duration(*.election_min), format_duration(MIN_HEARTBEAT)
    )]
    Heartbeat {
        /// The heartbeat.
        heartbeat: Duration,
        /// The minimum election timeout.
        election_min: Duration,
    },
    /// Followers would stand for election at the same time, and split the votes.
    #[error(
        "election timeout range {} to {} must span at least one heartbeat interval ({}) to avoid split votes",
        format_duration(*.election_min), format_duration(*.election_max), format_duration(*.heartbeat)
    )]
    Spread {
        /// The heartbeat.
        heartbeat: Duration,
        /// The minimum election timeout.
        election_min: Duration,
        /// The maximum election timeout.
        election_max: Duration,
    },
    /// Failover would take too long.
    #[error(
        "election timeout {} exceeds the maximum of {}", format_duration(*.election_max),
        format_duration(MAX_ELECTION)
    )]
    TooLong {
        /// The maximum election timeout.
        election_max: Duration,
    },
}

impl Default for Timers {
    fn default() -> Self {
        Timers::LAN
    }
}

/// Settings of one Raft node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftConfig {
    /// Heartbeat and election times.
    pub timers: Timers,
    /// Whether the election timeouts grow with the measured network and scheduling delay.
    pub adaptive_timers: bool,
    /// Entries between snapshots. Each node adds up to 20 %, based on its id, to stagger them.
    pub snapshot_every: u64,
    /// Minimum state changes between snapshots. One entry can make thousands, and a restart replays them. The
    /// threshold grows with the state.
    pub snapshot_changes: u64,
    /// Entries kept behind the snapshot, for followers that lag a little.
    pub keep_logs: u64,
    /// Log bytes that trigger a snapshot, or the size of the last snapshot if that is larger. A quarter of
    /// this is kept after a purge.
    pub log_bytes: u64,
    /// Maximum bytes of entries in one message to a follower.
    pub batch_bytes: usize,
    /// Maximum bytes of one proposal.
    pub proposal_bytes: usize,
    /// How long a proposal may take before its outcome counts as unknown, unless a large entry is on its way.
    pub propose_timeout: Duration,
    /// How long a linearizable read may wait for its confirmation.
    pub read_timeout: Duration,
    /// Timeout for a replication or snapshot stream that makes no progress.
    pub stall_timeout: Duration,
    /// A leader that cannot flush, commit or apply for this long transfers leadership. Its heartbeats continue, so
    /// followers cannot detect the fault. Like the timeouts above, it is extended on a slow disk.
    pub stuck_after: Duration,
    /// The same limit for stalled API threads. It is much longer because on an overloaded machine a leader
    /// change adds load: every agent reconnects.
    pub stalled_after: Duration,
    /// A voter that is silent, lags or has a blocked Raft port for this long loses its vote to a spare, if there is one.
    pub replace_after: Duration,
    /// For this long after its start, a node that has known no leader needs every voter's support to stand. If all were
    /// restored from snapshots, two that are a moment faster must not go on without the one that has the newest log.
    pub start_grace: Duration,
    /// Updates that a watcher may lag behind before it has to start over. Each keeps the state of its revision alive.
    pub update_queue: usize,
}

impl Default for RaftConfig {
    fn default() -> Self {
        RaftConfig {
            timers: Timers::LAN,
            adaptive_timers: true,
            snapshot_every: 50_000,
            snapshot_changes: 50_000,
            keep_logs: 5_000,
            log_bytes: 256 << 20,
            batch_bytes: 1 << 20,
            // A whole stack is one proposal: a request of up to 4 MiB, with defaults and audit records added.
            proposal_bytes: 8 << 20,
            propose_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(2),
            stall_timeout: Duration::from_secs(5),
            stuck_after: Duration::from_secs(3),
            stalled_after: Duration::from_secs(10),
            replace_after: Duration::from_secs(30),
            start_grace: Duration::from_secs(3),
            update_queue: 256,
        }
    }
}

/// Adds up to 20 % to `every`, based on the node id, so that nodes snapshot at different times.
pub(crate) fn staggered(every: u64, id: RaftId) -> u64 {
    every + every.saturating_mul(id.0 % 1000) / 5000
}

impl RaftConfig {
    /// openraft's settings for node `id`.
    pub(crate) fn build(&self, id: RaftId) -> Result<Config, StartError> {
        let invalid = |reason: String| StartError::Config { reason };
        let millis = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        if self.snapshot_every == 0 || self.batch_bytes == 0 || self.proposal_bytes == 0 {
            return Err(invalid("snapshot_every, batch_bytes and proposal_bytes must not be 0".to_owned()));
        }
        self.timers.check().map_err(|e| invalid(e.to_string()))?;
        let config = Config {
            cluster_name: "quorate".to_owned(),
            heartbeat_interval: millis(self.timers.heartbeat),
            election_timeout_min: millis(self.timers.election_min + OPENRAFT_MARGIN),
            election_timeout_max: millis(self.timers.election_max + OPENRAFT_MARGIN),
            enable_pre_vote: Some(true),
            // A restarted leader would campaign without a pre-vote, and disrupt the election of its successor.
            enable_leader_restore: Some(false),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(staggered(self.snapshot_every, id)),
            // Only `retention` purges, because it knows which entries lagging followers need.
            max_in_snapshot_log_to_keep: u64::MAX,
            replication_lag_threshold: self.snapshot_every.saturating_mul(2),
            max_payload_entries: 4096,
            install_snapshot_timeout: millis(self.stall_timeout).saturating_mul(60),
            api_channel_size: Some(8192),
            notification_channel_size: Some(8192),
            backoff: Some("50ms 50ms 50ms".to_owned()),
            // `election::quorum_loss` does this, with the timers in effect.
            quorum_loss_probe_interval: None,
            ..Config::default()
        };
        config.validate().map_err(|e| invalid(e.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_valid_and_never_restores_a_leader() {
        let config = RaftConfig::default().build(RaftId(u64::MAX)).unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.enable_pre_vote, Some(true));
    }

    #[test]
    fn timers_have_to_fit_together() {
        let of = |heartbeat, election_min, election_max| {
            let [heartbeat, election_min, election_max] =
                [heartbeat, election_min, election_max].map(Duration::from_millis);
            Timers { heartbeat, election_min, election_max }
        };
        for (timers, wrong) in [
            (Timers::LAN, None),
            (Timers::WAN, None),
            (of(50, 100, 150), None),
            (
                of(51, 100, 200),
                Some("heartbeat interval 51ms is invalid for a minimum election timeout of 100ms"),
            ),
            (of(4, 100, 200), Some("heartbeat interval 4ms is invalid")),
            (
                of(50, 100, 149),
                Some(
                    "election timeout range 100ms to 149ms must span at least one heartbeat interval (50ms)",
                ),
            ),
            (of(50, 200, 3_600_001), Some("election timeout 1h1ms exceeds the maximum of 1h")),
            (of(50, 200, u64::MAX), Some("election timeout ")),
            (of(u64::MAX, 100, 200), Some("heartbeat interval ")),
            (of(50, 200, 100), Some("election timeout range 200ms to 100ms must span")),
        ] {
            let built = RaftConfig { timers, ..RaftConfig::default() }.build(RaftId(1));
            match (wrong, built) {
                (None, built) => assert!(built.is_ok(), "{timers:?}"),
                (Some(wrong), built) => {
                    let text = built.unwrap_err().to_string();
                    assert!(text.starts_with(&format!("invalid Raft configuration: {wrong}")), "{text}");
                }
            }
        }
    }

    #[test]
    fn an_idle_heartbeat_is_stretched_within_the_lease_and_never_shortened() {
        let ms = Duration::from_millis;
        for (heartbeat, election_max, idle) in
            [(40, 200, 100), (50, 150, 75), (500, 5000, 600), (900, 5000, 900)]
        {
            let timers = Timers { heartbeat: ms(heartbeat), election_max: ms(election_max), ..Timers::LAN };
            assert_eq!(timers.idle_heartbeat(), ms(idle));
        }
    }

    #[test]
    fn nodes_build_their_snapshots_at_different_times() {
        let at = |id| RaftConfig::default().build(RaftId(id)).unwrap().snapshot_policy;
        assert_ne!(at(1), at(500));
    }
}
