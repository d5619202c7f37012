//! Measures this machine, and keeps the node's [`Timing`](crate::timing::Timing) and idleness up to date.

use std::time::Duration;

use quorate_base::sync::lock;

use crate::error::FatalError;
use crate::monitor::conditions::{Conditions, Delays, Flushes};
use crate::node::Node;

/// Interval between samples.
const INTERVAL: Duration = Duration::from_millis(50);
/// The same while the cluster is idle.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

/// Samples until the node stops.
pub(crate) async fn run(node: Node) -> Result<(), FatalError> {
    let core = &node.core;
    let mut delays = Delays::default();
    let mut flushes = Flushes::default();
    let mut flush_count = 0;
    loop {
        let is_idle = core.idleness.is_idle(core.clock.monotonic());
        let late = core.tick(if is_idle { IDLE_INTERVAL } else { INTERVAL }).await;
        let now = core.clock.monotonic();
        delays.add(now, late);
        let log = node.log_stats();
        let is_writing = log.groups != flush_count || !log.flushing_for.is_zero();
        if log.groups != flush_count {
            flush_count = log.groups;
            flushes.add(now, log.last_flush);
        }
        flushes.add_lower_bound(now, log.flushing_for);
        let conditions = Conditions {
            longest_flush: flushes.longest(now),
            flush: flushes.expected(now),
            flushing_for: log.flushing_for,
            scheduling_delay: delays.recurring(now),
        };
        let metrics = core.metrics();
        let is_leaderless = core.leadership.borrow().leader.is_none();
        let mut statuses = lock(&core.peer_statuses);
        statuses.own = conditions;
        core.timing.update(statuses.measured(&metrics, now));
        let is_slow = late.max(statuses.longest_delay(now)) >= core.config.timers.heartbeat;
        if is_writing || is_slow || is_leaderless {
            core.idleness.record_activity(now);
        }
    }
}
