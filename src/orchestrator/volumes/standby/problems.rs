//! What is wrong with the data of a group or with its standby copy. Conditions and alerts both report this.

use std::time::Duration;

use quorate_base::time::{Timestamp, format_duration};
use quorate_model::{
    disk::{DiskFault, SyncState},
    protection::{is_scheduled, promotion_limit},
};
use quorate_state::{
    State,
    notification::with_reason,
    pb::{DiskPair, VolumeRecord},
    volume::{
        self, disks,
        groups::Group,
        policies,
        standby::{self, Set, emptied},
    },
};

use super::{
    Next, Protected, conversion, is_being_created,
    lag::{Lateness, Limit},
    synchronous,
};
use crate::volumes::{Moment, first_name};

/// A kind of problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The copy is being made, which needs nobody's attention.
    Copying,
    /// There is no usable copy, and none is being made.
    Missing,
    /// The copy is too old for the stated loss, or its updates are too slow.
    Stale,
    /// The same, while its first update after a boot, a move or an edit is expected.
    CatchingUp,
    /// A synchronous copy gets the writes that it has missed.
    Syncing,
    /// A synchronous copy gets no writes.
    Behind,
    /// The copy should be promoted now, and cannot be.
    NotPromoted,
    /// The copy leaves data out, or could not be promoted automatically.
    Limited,
    /// The data of a volume is gone.
    Lost,
    /// All files of a volume have vanished under a running task.
    Emptied,
    /// The file system of a volume no longer accepts writes.
    DiskFailed,
}

impl Reason {
    /// Its stable code.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Missing => "missing",
            Self::Stale | Self::CatchingUp | Self::Syncing | Self::Behind => "stale",
            Self::NotPromoted => "not-promoted",
            Self::Limited => "limited",
            Self::Lost => "lost",
            Self::Emptied => "emptied",
            Self::DiskFailed => "disk-failed",
        }
    }
}

/// The worst problem of a group's standby copy, with a message. `None` also if the group asks for no copy.
#[must_use]
pub fn of_standby<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    now: Timestamp,
) -> Option<(Reason, String)> {
    let protected = Protected::new(view, namespace, group)?;
    // Only the leader knows when it took over, and every manager must come to the same result.
    let of_copy = if group.volumes.is_empty() {
        let obstacle = protected.obstacle().filter(|_| !group.absent.is_empty());
        obstacle.map(|why| (Reason::Missing, format!("it cannot get a standby copy: {why}")))
    } else {
        protected.problem(Moment { now, takeover: Timestamp::EPOCH })
    };
    let limitations = protected.limitations();
    match of_copy {
        None | Some((Reason::Copying, _)) if !limitations.is_empty() => {
            Some((Reason::Limited, limitations.join("; ")))
        }
        problem => problem,
    }
}

/// Says that a set does not keep the stated loss, and why.
pub(crate) fn of_age<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    set: &Set<'_>,
    now: Timestamp,
) -> Option<String> {
    Protected::new(view, namespace, group)?.staleness(set, Moment { now, takeover: Timestamp::EPOCH })
}

/// Says that a group asks for a synchronous copy, and has none that is in sync.
#[must_use]
pub fn of_sync<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    now: Timestamp,
) -> Option<(Reason, String)> {
    Protected::new(view, namespace, group)?.sync_problem(Moment { now, takeover: Timestamp::EPOCH })
}

impl Protected<'_, '_> {
    fn sync_problem(&self, at: Moment) -> Option<(Reason, String)> {
        let (view, group) = (self.view, self.group);
        if conversion::is_due(view, self.namespace, group) {
            let kind = if self.options.sync { "a synchronous" } else { "an asynchronous" };
            match self.conversion(at) {
                Next::Blocked(blocker) if self.options.sync => {
                    return Some((
                        Reason::Missing,
                        format!("its standby copy is not synchronous: {blocker}"),
                    ));
                }
                // The synchronous copy protects it meanwhile.
                Next::Blocked(_) => {}
                _ => {
                    let message = match self.stack_on_trial(at).filter(|_| self.options.sync) {
                        Some(stack) => format!(
                            "its data will be converted for {kind} standby copy once stack {stack} is healthy, or has \
                             run for {}",
                            format_duration(conversion::TRIAL)
                        ),
                        None => format!("its data is being converted for {kind} standby copy"),
                    };
                    return Some((Reason::Copying, message));
                }
            }
        }
        let pair = disks::of_group(view, group)?;
        let message = format!("its standby copy {}", synchronous::shortfall(pair)?);
        let has_error = pair.disks().any(|disk| !disk.error.is_empty());
        let are_both_up = pair.disks().all(|disk| volume::is_ready(view, &disk.node));
        let is_first =
            standby::sets(view, group).iter().flat_map(|set| &set.copies).all(|copy| copy.copied_ms == 0)
                && group.volumes.iter().all(|record| record.promotion.is_none());
        let is_preparing = pair.standby.as_ref().is_some_and(|disk| disk.is_preparing);
        let is_progressing = pair.state() == SyncState::Syncing || pair.origin != 0 || is_preparing;
        let reason = match (are_both_up && !has_error && is_progressing, is_first) {
            (true, true) => Reason::Copying,
            (true, false) => Reason::Syncing,
            (false, _) => Reason::Behind,
        };
        Some((reason, message))
    }

    fn problem(&self, at: Moment) -> Option<(Reason, String)> {
        let (view, group) = (self.view, self.group);
        if let Some(problem) = self.sync_problem(at) {
            return Some(problem);
        }
        let usable =
            standby::promotable(view, group, first_name(group)).ok().filter(|set| set.lacks(group).is_none());
        let Some(set) = usable else {
            let lost_home = group.node().filter(|home| !volume::is_ready(view, home));
            let lost_home = lost_home.map(|home| format!("its own node {home} is down"));
            let has_error = |record: &&&VolumeRecord| record.nodes.values().any(|one| !one.error.is_empty());
            let unreadable = || volume::unavailable(view, group.volumes.iter().find(has_error)?);
            let blocked = || self.hindrance(at).filter(|_| !is_being_created(view, group));
            return Some(match lost_home.or_else(unreadable).or_else(blocked) {
                Some(why) => (Reason::Missing, with_reason("it has no usable standby copy", &why)),
                None => (Reason::Copying, "its standby copy is being made".to_owned()),
            });
        };
        if let Some(Err(obstacle)) = self.judge_failover(at)
            && !obstacle.is_temporary()
        {
            return Some((Reason::NotPromoted, format!("its standby copy is not promoted: {obstacle}")));
        }
        if let Some(why) = group.immovable(view).or_else(|| self.unknown_node()) {
            return Some((Reason::Limited, with_reason("its standby settings cannot be followed", &why)));
        }
        let message = self.staleness(&set, at)?;
        Some((if self.is_resuming(&set, at.now) { Reason::CatchingUp } else { Reason::Stale }, message))
    }

    /// What prevents the next step, or why the last update has failed.
    fn hindrance(&self, at: Moment) -> Option<String> {
        if let Next::Blocked(blocker) = self.next(at) {
            return Some(blocker.to_string());
        }
        let copies = standby::sets(self.view, self.group).into_iter().flat_map(|set| set.copies);
        copies.map(|copy| copy.copy_error.clone()).find(|text| !text.is_empty())
    }

    fn staleness(&self, set: &Set<'_>, at: Moment) -> Option<String> {
        let lateness = self.lateness(set, at.now)?;
        let limit = Limit::of(self.view, self.namespace, self.group);
        let max_age = format_duration(limit.age);
        let (state, cause) = match lateness {
            Lateness::Old(copied) => (
                format!("its standby copy is more than {max_age} old"),
                self.hindrance(at).unwrap_or_else(|| format!("no update has finished since {copied}")),
            ),
            Lateness::Slow(took) => (
                format!("its standby copy cannot be kept within {max_age}"),
                format!("its last update took {}", format_duration(Duration::from_secs(took.as_secs()))),
            ),
        };
        let risk = promotion_limit(&self.options).map(|ceiling| {
            let stated = format_duration(limit.loss());
            let ceiling = format_duration(ceiling);
            format!(", so a failover can lose more than the stated {stated} of writes (standby.maxAge is {ceiling})")
        });
        Some(format!("{state}{}: {cause}", risk.unwrap_or_default()))
    }
}

/// The remedy for [`Reason::Stale`].
pub(crate) const SPEED_UP: &str =
    "check the disks and the link of both nodes, or allow for more with standby.every";

/// The remedy for [`Reason::Behind`].
pub(crate) const RECONNECT: &str =
    "bring the copy's node back, or check the link between the two nodes and run quorate doctor on both";

/// Says that the data of a volume is gone, or can no longer be written.
#[must_use]
pub fn of_lost(view: &State, record: &VolumeRecord) -> Option<(Reason, String)> {
    let unable =
        disks::of_volume(view, record.spec()).filter(|_| record.disk_fault() != DiskFault::Unspecified);
    if let Some(disk) = unable.map(DiskPair::primary).filter(|_| !standby::is_lost(record)) {
        let what = format!("its disk on {} {}", disk.node, disk.fault().phrase());
        return Some((Reason::DiskFailed, with_reason(&what, &disk.error)));
    }
    let (node, report) = record.nodes.iter().find(|(_, report)| report.lost || report.disk_failed)?;
    Some(if report.lost {
        (Reason::Lost, with_reason(&format!("its data has vanished on {node}"), &report.error))
    } else {
        (
            Reason::DiskFailed,
            format!("its disk has failed on {node}: {} ({})", standby::DISK_FAILED, report.path),
        )
    })
}

/// Says that a volume of a group was emptied. Without a copy or a backup to go back to, that is the application's affair.
#[must_use]
pub fn of_emptied<'a>(
    view: &'a State,
    namespace: &str,
    group: &Group<'a>,
    record: &'a VolumeRecord,
) -> Option<(Reason, String)> {
    let is_protected = || {
        Protected::new(view, namespace, group).is_some()
            || is_scheduled(&policies::backup(view, namespace, group))
    };
    if !emptied::is_emptied(record) || !is_protected() {
        return None;
    }
    let earlier = emptied::earlier_copy(view, record).map(|copy| {
        format!(
            "; volume {} on {} keeps the data from before",
            copy.spec().name,
            copy.home().unwrap_or_default()
        )
    });
    Some((
        Reason::Emptied,
        format!("all its files have vanished under a running task{}", earlier.unwrap_or_default()),
    ))
}
