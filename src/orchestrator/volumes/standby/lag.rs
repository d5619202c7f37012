//! How far a standby copy may be behind its volumes, and how far it is (ADR 0077).

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    NodeStatus,
    fencing::{fencing_delay, lapse_grace},
    protection::standby_interval,
};
use quorate_state::{
    State, fencing, one_shot,
    stack::awaited_restore,
    volume::{
        self,
        groups::Group,
        policies,
        standby::{Set, shutdown},
    },
};

use super::Protected;
use crate::stretched_lease;

/// The time between two of the leader's looks at the schedules of copies.
pub const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// The least time that is allowed for an update. Quicker ones thus all give the same estimate.
const MIN_UPDATE: Duration = Duration::from_secs(4);
/// The least time by which a copy may outlast its interval. It covers an update that an election makes start over.
const MIN_ALLOWANCE: Duration = Duration::from_secs(15);
/// How long before the limit an update is meant to end.
const MARGIN: Duration = Duration::from_secs(5);

/// What is stated for a group. It follows from the settings alone, so a late copy cannot raise it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limit {
    /// An older copy is stale.
    pub(crate) age: Duration,
    /// How long the tasks can go on writing after their machine was cut off.
    pub(crate) run_on: Duration,
}

impl Limit {
    pub(crate) fn of<'a>(view: &'a State, namespace: &str, group: &Group<'a>) -> Self {
        if volume::disks::is_used_by(group) {
            return Self { age: Duration::ZERO, run_on: Duration::ZERO };
        }
        let specs = group.jobs.iter().flat_map(|job| view.runnable_specs(job));
        let periods = specs.flat_map(|(_, spec)| spec.containers.values()).map(|one| one.stop.grace);
        let grace = lapse_grace(periods, policies::is_promised(view, group));
        // The leader relies on the same bound when it promotes the copy.
        let run_on = stretched_lease(view).saturating_add(fencing_delay(view.settings().node_lease, grace));
        Self { age: max_age(interval(view, namespace, group)), run_on }
    }

    /// The most writes that a failover loses, unless the copy is stale.
    pub(crate) fn loss(self) -> Duration {
        self.age.saturating_add(self.run_on)
    }
}

fn interval<'a>(view: &'a State, namespace: &str, group: &Group<'a>) -> Duration {
    standby_interval(&policies::standby(view, namespace, group)).unwrap_or_default()
}

fn max_age(interval: Duration) -> Duration {
    interval.saturating_add(interval.max(MIN_ALLOWANCE))
}

fn last_update(set: &Set<'_>) -> Duration {
    Duration::from_millis(set.copies.iter().map(|copy| copy.update_ms).max().unwrap_or(0))
}

/// Why a set does not keep its [`Limit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lateness {
    /// It shows this moment, which is too long ago.
    Old(Timestamp),
    /// Its last update took this long, so it is about to be too old again.
    Slow(Duration),
}

impl Protected<'_, '_> {
    /// Whether an update of a set should begin. A slow one begins early, to end within the limit.
    pub(super) fn is_due(&self, set: &Set<'_>, now: Timestamp) -> bool {
        let latest = max_age(self.interval).saturating_sub(last_update(set).saturating_add(MARGIN));
        set.age(now).is_none_or(|age| age >= self.interval.min(latest))
            || one_shot::awaits(self.view, self.group, set)
    }

    pub(super) fn lateness(&self, set: &Set<'_>, now: Timestamp) -> Option<Lateness> {
        let (view, group) = (self.view, self.group);
        let is_being_replaced = group.volumes.iter().any(|record| awaited_restore(view, record).is_some());
        if is_being_replaced || set.is_synchronous() || shutdown::is_final(view, group, set) {
            return None;
        }
        // What a lost node still writes is part of `Limit::run_on`.
        let lost_home = volume::node(view, group.node()?).filter(|home| home.status == NodeStatus::Down);
        let until = lost_home.map_or(now, |home| fencing::lost_at(home, &set.copies));
        let copied = Timestamp::from_millis(set.copied_ms()?);
        let limit = max_age(self.interval);
        let took = last_update(set);
        if until.since(copied) > limit {
            Some(Lateness::Old(copied))
        } else {
            (took.saturating_add(MARGIN) > limit).then_some(Lateness::Slow(took))
        }
    }

    /// Whether updates are suspended for a move, or have only just become possible, as after a boot or an `up`.
    pub(super) fn is_resuming(&self, set: &Set<'_>, now: Timestamp) -> bool {
        let (view, group) = (self.view, self.group);
        let nodes = group.node().into_iter().chain([set.node()]).filter_map(|name| volume::node(view, name));
        let swaps = group.volumes.iter().map(|record| Timestamp::from_millis(record.spec().role_changed_ms));
        let edits = group.jobs.iter().map(|job| job.edited_at);
        let mut changes = nodes.map(|node| node.status_since).chain(swaps).chain(edits);
        group.volumes.iter().any(|record| record.frozen)
            || changes.any(|at| at.since(now).max(now.since(at)) < MIN_ALLOWANCE)
    }
}

/// The age that a set reaches just before an update ends, if that takes twice as long as the last one.
pub(crate) fn peak_age<'a>(view: &'a State, namespace: &str, group: &Group<'a>, set: &Set<'_>) -> Duration {
    let update = last_update(set).saturating_mul(2).max(MIN_UPDATE);
    interval(view, namespace, group).saturating_add(PLAN_INTERVAL).saturating_add(update)
}

/// The age that a set must be expected to have, if its volumes are lost around `now`.
pub(crate) fn worst_age<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    set: &Set<'_>,
    now: Timestamp,
) -> Duration {
    peak_age(view, namespace, group, set).max(set.age(now).unwrap_or_default())
}

/// How the updates of a set have gone so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    /// How long the last one took.
    pub(crate) last_update: Duration,
    /// When the set is older than its [`peak_age`] or its [`Limit`]. `None` if it is incomplete.
    pub(crate) late_at: Option<Timestamp>,
    /// If the last one has failed: since when one has been both due and possible.
    pub(crate) failing_since: Option<Timestamp>,
}

impl Schedule {
    pub(crate) fn of<'a>(view: &'a State, namespace: &str, group: &Group<'a>, set: &Set<'_>) -> Self {
        let peak = peak_age(view, namespace, group, set).min(max_age(interval(view, namespace, group)));
        let late_at = set.copied_ms().map(|copied| Timestamp::from_millis(copied).saturating_add(peak));
        let failed = set.copies.iter().find(|copy| !copy.copy_error.is_empty());
        let failing_since = failed.zip(group.node()).map(|(copy, home)| {
            let due = late_at.unwrap_or(Timestamp::from_millis(copy.created_ms));
            let nodes = [home, set.node()].into_iter().filter_map(|name| volume::node(view, name));
            nodes.map(|node| node.status_since).fold(due, Timestamp::max)
        });
        Self { last_update: last_update(set), late_at, failing_since }
    }
}
