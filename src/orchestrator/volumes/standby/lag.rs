//! How far a standby copy can be behind its volumes.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::protection::standby_interval;
use quorate_state::{
    State,
    volume::{self, groups::Group, policies, standby::Set},
};

/// The time between two of the leader's looks at the schedules of copies.
pub const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// The least time that is allowed for an update. Quicker ones thus all give the same estimate.
const MIN_UPDATE: Duration = Duration::from_secs(4);

/// The age that a set reaches just before an update ends, if that takes twice as long as the last one.
pub(crate) fn peak_age<'a>(view: &'a State, namespace: &str, group: &Group<'a>, set: &Set<'_>) -> Duration {
    let interval = standby_interval(&policies::standby(view, namespace, group)).unwrap_or_default();
    let last_ms = set.copies.iter().map(|copy| copy.update_ms).max().unwrap_or(0);
    let update = Duration::from_millis(last_ms.saturating_mul(2)).max(MIN_UPDATE);
    interval.saturating_add(PLAN_INTERVAL).saturating_add(update)
}

/// The age of a complete set.
pub(crate) fn age(set: &Set<'_>, now: Timestamp) -> Option<Duration> {
    Some(now.since(Timestamp::from_millis(set.copied_ms()?)))
}

/// The most writes that promoting the set would lose, if its volumes were lost around `now`.
pub(crate) fn worst_age<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    set: &Set<'_>,
    now: Timestamp,
) -> Duration {
    peak_age(view, namespace, group, set).max(age(set, now).unwrap_or_default())
}

/// How the updates of a set have gone so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    /// How long the last one took.
    pub(crate) last_update: Duration,
    /// When the set is older than its [`peak_age`]. `None` if it is incomplete.
    pub(crate) late_at: Option<Timestamp>,
    /// If the last one has failed: since when one has been both due and possible.
    pub(crate) failing_since: Option<Timestamp>,
}

impl Schedule {
    pub(crate) fn of<'a>(view: &'a State, namespace: &str, group: &Group<'a>, set: &Set<'_>) -> Self {
        let peak = peak_age(view, namespace, group, set);
        let late_at = set.copied_ms().map(|copied| Timestamp::from_millis(copied).saturating_add(peak));
        let failed = set.copies.iter().find(|copy| !copy.copy_error.is_empty());
        let failing_since = failed.zip(group.node()).map(|(copy, home)| {
            let due = late_at.unwrap_or(Timestamp::from_millis(copy.created_ms));
            let nodes = [home, set.node()].into_iter().filter_map(|name| volume::node(view, name));
            nodes.map(|node| node.status_since).fold(due, Timestamp::max)
        });
        let last_update = Duration::from_millis(set.copies.first().map_or(0, |copy| copy.update_ms));
        Self { last_update, late_at, failing_since }
    }
}
