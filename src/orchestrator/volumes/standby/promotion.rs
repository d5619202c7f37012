//! Decides whether a standby copy is promoted without a user.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{Node, Task, TaskEventKind, protection::promotion_limit};
use quorate_state::{
    fencing,
    pb::{PromotionCause as Cause, VolumePromote, VolumeRecord, volume_operation::Action},
    volume::{
        self,
        standby::{self, Set, emptied, shutdown},
    },
};

use super::{Blocker, Next, Obstacle, Protected};
use crate::volumes::{Moment, destination, first_name};

/// How long a node may take to return from a shutdown that did not send the last changes. That is enough for a reboot.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(180);
/// How long after a volume was emptied the failure of a task counts as its result. Open files keep a database going for a while.
const EMPTIED_WATCH: Duration = Duration::from_secs(600);
/// A task can fail this much sooner than its node notices that its volume was emptied.
const DETECTION_LAG: Duration = Duration::from_secs(30);

impl<'a> Protected<'a, '_> {
    /// The next step for a group that is unavailable.
    pub(super) fn fail_over(&self, at: Moment) -> Next<'a> {
        match self.judge_failover(at) {
            None => Next::Rest,
            Some(Ok(())) if self.awaits_turn(at) => Next::Blocked(Blocker::NotPromoted(Obstacle::AwaitsRoom)),
            Some(Ok(())) => Next::Propose(Box::new(Action::Promote(self.promotion(String::new())))),
            Some(Err(obstacle)) => Next::Blocked(Blocker::NotPromoted(obstacle)),
        }
    }

    /// Whether the options let the copy take over without a user.
    pub(super) fn is_automatic(&self) -> bool {
        promotion_limit(&self.options).is_some()
    }

    /// `None` unless the group's node, engine or data is lost, and the options ask for a promotion.
    pub(super) fn judge_failover(&self, at: Moment) -> Option<Result<(), Obstacle>> {
        promotion_limit(&self.options)?;
        let home = volume::node(self.view, self.group.node()?)?;
        match standby::automatic_cause(self.view, self.group)? {
            Cause::NodeDown => Some(self.judge_lost_node(home, at)),
            // The node is up and stops the tasks, for which their successors wait.
            Cause::DataLost | Cause::DiskFailed => {
                let set = standby::promotable(self.view, self.group, first_name(self.group));
                Some(set.map_err(Obstacle::NoUsableCopy).and_then(|set| self.judge_set(&set, Some(at.now))))
            }
            Cause::EngineLost => self.judge_lost_engine(home, at),
            Cause::Emptied | Cause::User | Cause::Unspecified => None,
        }
    }

    /// The promotion of the copies from before the volumes were emptied, if a task has failed soon afterwards.
    pub(super) fn undo_emptying(&self, at: Moment) -> Option<Next<'a>> {
        let (view, group) = (self.view, self.group);
        promotion_limit(&self.options)?;
        // A member that is intact would lose good writes for the sake of what may be a cache.
        let earlier = |record: &&'a VolumeRecord| {
            emptied::earlier_copy(view, record).filter(|_| emptied::is_emptied(record))
        };
        let set = Set { copies: group.volumes.iter().map(earlier).collect::<Option<_>>()? };
        let emptied_at = Timestamp::from_millis(set.emptied_ms()?);
        // An application that empties its volume and then fails would do so on every copy.
        let mut promotions = group.volumes.iter().filter_map(|record| record.promotion.as_ref());
        let is_repeated = promotions.any(|promotion| promotion.cause() == Cause::Emptied);
        let mut tasks = group.jobs.iter().flat_map(|job| view.tasks_of(job.id));
        let has_failed = tasks.any(|task| has_failed_after(task, emptied_at));
        if !has_failed || is_repeated || at.now.since(emptied_at) > EMPTIED_WATCH {
            return None;
        }
        self.judge_set(&set, Some(emptied_at)).ok()?;
        let promote = self.promotion(set.copy_of(first_name(group))?.spec().name.clone());
        standby::plan(view, &promote).ok()?;
        Some(Next::Propose(Box::new(Action::Promote(promote))))
    }

    /// `copy` is empty for the standby copy.
    fn promotion(&self, copy: String) -> VolumePromote {
        VolumePromote {
            namespace: self.namespace.to_owned(),
            name: first_name(self.group).to_owned(),
            copy,
            force: false,
            automatic: true,
        }
    }

    fn judge_lost_node(&self, home: &Node, at: Moment) -> Result<(), Obstacle> {
        let (view, group) = (self.view, self.group);
        let set = standby::promotable(view, group, first_name(group)).map_err(Obstacle::NoUsableCopy)?;
        let is_lossless = shutdown::is_lossless(view, group, &set);
        let lost_at = fencing::lost_at(home, &set.copies);
        self.judge_set(&set, (!is_lossless).then_some(lost_at))?;
        let down_for = at.now.since(lost_at.max(at.takeover));
        let tasks = group.tasks(view);
        if !tasks.iter().any(|task| task.is_live()) {
            return Err(Obstacle::AwaitsTask);
        }
        self.await_agent(home, at)?;
        for task in tasks {
            // The standby itself ends the writes of a briefly fenced task. Only the successor waits, while the disk is mounted.
            let needs_no_wait = is_lossless || task.control().has_brief_fence();
            let fence = if needs_no_wait { Some(Duration::ZERO) } else { view.fencing_delay(task) };
            if down_for < fence.ok_or(Obstacle::Unfenced(task.id))? {
                return Err(Obstacle::AwaitsFence(task.id));
            }
            if view.spec_of(task).is_some_and(|spec| down_for < spec.replace_after()) {
                return Err(Obstacle::AwaitsReplaceAfter(task.id));
            }
        }
        let lacks_last_changes = shutdown::is_announced(home) && !is_lossless && !set.is_in_sync();
        if lacks_last_changes && down_for < SHUTDOWN_PATIENCE {
            return Err(Obstacle::AwaitsReboot { node: home.name.clone(), patience: SHUTDOWN_PATIENCE });
        }
        Ok(())
    }

    /// Whether a set is worth promoting. It lacks the writes up to `failed_at`, unless that is `None`.
    pub(super) fn judge_set(&self, set: &Set<'_>, failed_at: Option<Timestamp>) -> Result<(), Obstacle> {
        let (view, group) = (self.view, self.group);
        if let Some(name) = set.lacks(group) {
            return Err(Obstacle::LacksVolume(name.to_owned()));
        }
        if set.is_behind(group) {
            return Err(Obstacle::Behind);
        }
        let age = failed_at.map_or(Duration::ZERO, |failed_at| set.age(failed_at).unwrap_or(Duration::MAX));
        if promotion_limit(&self.options).is_none_or(|limit| age > limit) {
            return Err(Obstacle::TooOld(age));
        }
        // Giving up writes is pointless if the tasks cannot start.
        if !group.jobs.iter().any(|job| job.status.wants_tasks()) {
            return Err(Obstacle::JobsStopped);
        }
        let Some(node) = volume::node(view, set.node()) else { return Ok(()) };
        let stopping = shutdown::is_announced(node).then(|| "is shutting down".to_owned());
        let obstacle = stopping.or_else(|| destination::obstacle_for_now(view, group, node));
        obstacle.map_or(Ok(()), |why| Err(Obstacle::NodeUnfit { node: node.name.clone(), why }))
    }
}

/// Whether a task has failed, or was restarted after a crash, since about `moment`.
fn has_failed_after(task: &Task, moment: Timestamp) -> bool {
    let status = &task.status;
    let is_recent = |at: Timestamp| moment.since(at) <= DETECTION_LAG;
    let mut restarts = status.events.iter().filter(|event| event.kind == TaskEventKind::Restarting);
    let has_crashed = status.restarts > task.restarts_asked && restarts.any(|event| is_recent(event.at));
    has_crashed || (status.state.is_failure() && is_recent(status.at))
}
