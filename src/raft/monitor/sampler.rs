//! Measures this machine, and keeps the node's [`Timing`](crate::timing::Timing) up to date.

use std::time::Duration;

use quorate_base::sync::lock;

use crate::error::FatalError;
use crate::monitor::conditions::{Conditions, Delays, Flushes};
use crate::node::Node;

/// Interval between samples.
const INTERVAL: Duration = Duration::from_millis(50);

/// Samples until the node stops.
pub(crate) async fn run(node: Node) -> Result<(), FatalError> {
    let core = &node.core;
    let mut delays = Delays::default();
    let mut flushes = Flushes::default();
    let mut flush_count = 0;
    loop {
        let due = core.clock.monotonic().saturating_add(INTERVAL);
        tokio::time::sleep(INTERVAL).await;
        let now = core.clock.monotonic();
        delays.add(now, now.since(due));
        let log = node.log_stats();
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
        let mut statuses = lock(&core.peer_statuses);
        statuses.own = conditions;
        core.timing.update(statuses.measured(&metrics, now));
    }
}
