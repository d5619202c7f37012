//! Compares a report with what has happened. Too gloomy a report is as wrong as too bright a one.

use std::cmp::Ordering;

use quorate_model::Slot;
use quorate_wire::api::{DataImpact, GapSeverity, LossEffect, ServiceImpact, SurvivalGap, SurvivalVerdict};

use super::{Service, Trial, clusters::INTERVALS_S};

/// How much a stated interruption may exceed the real one beyond the stated start time, in milliseconds. A report allows for an
/// election, a full lease, the propagation, a promotion, and the grace period of a preempted task.
const SPARE_TIME_MS: u64 = 21_000;
/// A report follows a slot that lacks its image up to this attempt. The cluster tries on, with ever longer pauses.
const REPORTED_ATTEMPTS: u32 = 3;
/// What a report allows for copying an image, which takes no time here, in milliseconds.
const IMAGE_TRANSFER_MS: u64 = 60_000;
/// How long a task may write on a machine that is cut off, in milliseconds: three leases, its grace period, and a margin.
const RUN_ON_MS: u64 = 3 * 5_000 + 10_000 + 5_000;
/// How much a stated loss may exceed the real one, in milliseconds. It is a limit, which allows a copy twice its interval, while a
/// power cut just after an update loses next to nothing.
const SPARE_LOSS_MS: u64 = 2 * INTERVALS_S[INTERVALS_S.len() - 1] * 1_000 + RUN_ON_MS;

type Rule = fn(&Trial, &ServiceImpact, &Service) -> Result<(), Mismatch>;

/// A statement of a report that was not true.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// The kind of statement.
    pub rule: &'static str,
    /// What was stated, and what happened.
    pub detail: String,
}

fn ensure(holds: bool, rule: &'static str, detail: impl FnOnce() -> String) -> Result<(), Mismatch> {
    if holds { Ok(()) } else { Err(Mismatch { rule, detail: detail() }) }
}

/// Reports state whole seconds.
fn millis(seconds: Option<i64>) -> u64 {
    seconds.map_or(0, |seconds| seconds.unsigned_abs() * 1_000)
}

/// The slot whose own volume this is.
fn slot_of(data: &DataImpact) -> Option<Slot> {
    Some(Slot(data.name.rsplit_once('.')?.1.parse().ok()?))
}

impl Trial {
    /// Checks each statement about this loss.
    ///
    /// # Errors
    /// The first that was not true.
    pub fn compare(&self) -> Result<(), Mismatch> {
        let lost_quorum = self.observed.lost_quorum;
        ensure(self.stated.quorum_lost == lost_quorum, "quorum", || format!("really lost: {lost_quorum}"))?;
        let rules: &[Rule] = if self.has_traded_room() {
            &[]
        } else if self.may_be_too_gloomy() {
            &[Self::compare_harm, Self::compare_deadline, Self::compare_writes]
        } else {
            &[
                Self::compare_tasks,
                Self::compare_effect,
                Self::compare_deadline,
                Self::compare_margin,
                Self::compare_writes,
            ]
        };
        let unaffected = ServiceImpact::default();
        // A wrong statement about one service explains those about its dependents, so each rule goes over all services.
        for rule in rules {
            for (job, service) in self.observed.services.iter().filter(|(_, one)| !one.before.is_empty()) {
                let stated = self.stated.impacts.iter().find(|impact| impact.job == *job);
                rule(self, stated.unwrap_or(&unaffected), service).map_err(|mismatch| Mismatch {
                    detail: format!("{job}: {}\nstated: {stated:?}\nobserved: {service:?}", mismatch.detail),
                    ..mismatch
                })?;
            }
        }
        self.compare_verdict()
    }

    /// A report counts a preemption that the registry's return would bring, and cannot know of an image that was loaded by hand.
    fn may_be_too_gloomy(&self) -> bool {
        let found_missing_image = |gap: &SurvivalGap| {
            let service = self.observed.services.get(&gap.job);
            let is_missing = gap.kind == "image" && gap.severity() > GapSeverity::Warning;
            is_missing
                && service.is_some_and(|service| service.found_loaded_image && service.back_ms.is_some())
        };
        let outlasted_report = |gap: &SurvivalGap| {
            let service = self.observed.services.get(&gap.job);
            gap.kind == "image" && service.is_some_and(|service| service.max_attempt > REPORTED_ATTEMPTS)
        };
        self.spares_stated_victim()
            || self.gaps.iter().any(|gap| found_missing_image(gap) || outlasted_report(gap))
    }

    /// Whether a service has fared better than stated, while a task has no image. That task would preempt others, or take their room.
    #[must_use]
    pub fn spares_stated_victim(&self) -> bool {
        let is_spared = |impact: &ServiceImpact| {
            self.observed.services.get(&impact.job).is_some_and(|service| {
                let has_lost_fewer = service.stopped.len() < impact.replicas_lost as usize;
                let has_got_more = service.after.len() > impact.replicas_after as usize;
                has_lost_fewer || has_got_more
            })
        };
        self.observed.lacks_image && self.stated.impacts.iter().any(is_spared)
    }

    /// Whether one service has got the last room in place of another. A zone that is too small for a hold is marked down in the
    /// order of its last heartbeats, which no report can know.
    fn has_traded_room(&self) -> bool {
        let surpluses = || {
            self.stated.impacts.iter().filter_map(|impact| {
                let service = self.observed.services.get(&impact.job)?;
                Some(service.after.len().cmp(&(impact.replicas_after as usize)))
            })
        };
        self.is_staggered && surpluses().any(Ordering::is_gt) && surpluses().any(Ordering::is_lt)
    }

    fn compare_harm(&self, stated: &ServiceImpact, service: &Service) -> Result<(), Mismatch> {
        let effect = self.observed.effect(service);
        ensure(effect <= stated.effect(), "effect", || format!("{effect:?}, not {:?}", stated.effect()))
    }

    fn compare_tasks(&self, stated: &ServiceImpact, service: &Service) -> Result<(), Mismatch> {
        let effect = service.task_effect();
        ensure(stated.task_effect() == effect, "tasks", || {
            format!("{effect:?}, not {:?}", stated.task_effect())
        })?;
        let counts = [service.before.len(), service.stopped.len(), service.after.len()];
        let stated_counts =
            [stated.replicas, stated.replicas_lost, stated.replicas_after].map(|count| count as usize);
        ensure(effect == LossEffect::Unspecified || counts == stated_counts, "replicas", || {
            format!("{counts:?} before, lost and after, not {stated_counts:?}")
        })
    }

    fn compare_effect(&self, stated: &ServiceImpact, service: &Service) -> Result<(), Mismatch> {
        let effect = self.observed.effect(service);
        let is_uninterrupted = millis(stated.interruption.map(|span| span.seconds)) == 0;
        let states_only_data =
            stated.effect() == LossEffect::Continues && is_uninterrupted && !stated.data.is_empty();
        let expected = if states_only_data { LossEffect::Unspecified } else { stated.effect() };
        ensure(expected == effect, "effect", || format!("{effect:?}, not {:?}", stated.effect()))
    }

    /// When a service and all that it needs were back, in milliseconds since the loss.
    fn back_ms(&self, service: &Service) -> u64 {
        self.observed.with_served_needs(service).iter().filter_map(|one| one.back_ms).max().unwrap_or(0)
    }

    fn compare_deadline(&self, stated: &ServiceImpact, service: &Service) -> Result<(), Mismatch> {
        let back_ms = self.back_ms(service);
        let stated_ms = millis(stated.interruption.map(|span| span.seconds));
        let is_late = stated.effect() == LossEffect::Recovers && back_ms > stated_ms;
        ensure(!is_late, "too late", || format!("back after {back_ms} ms, not {stated_ms} ms"))
    }

    fn compare_margin(&self, stated: &ServiceImpact, service: &Service) -> Result<(), Mismatch> {
        if stated.effect() != LossEffect::Recovers {
            return Ok(());
        }
        let needed = self.observed.with_served_needs(service);
        let back_ms = self.back_ms(service);
        let stated_ms = millis(stated.interruption.map(|span| span.seconds));
        let detail = || format!("back after {back_ms} ms, not {stated_ms} ms");
        // The order in which a zone's machines are marked down may lead to a node that has the image.
        let may_differ = self.is_staggered && self.gaps.iter().any(|gap| gap.kind == "image");
        let transfer_ms =
            if may_differ || needed.iter().any(|one| one.fetched_image) { IMAGE_TRANSFER_MS } else { 0 };
        let start_ms = millis(stated.start_time.map(|span| span.seconds));
        ensure(stated_ms <= back_ms + start_ms + transfer_ms + SPARE_TIME_MS, "much sooner", detail)
    }

    fn compare_writes(&self, stated: &ServiceImpact, service: &Service) -> Result<(), Mismatch> {
        for (index, rollback) in service.rollbacks.iter().enumerate() {
            // After the promotion, spreading may move the data on.
            let was_promoted = service.rollbacks[..index].iter().any(|one| one.name == rollback.name);
            if was_promoted && rollback.lost_ms == 0 {
                continue;
            }
            let data = stated.data.iter().find(|data| data.name == rollback.name);
            let stated_ms = millis(data.and_then(|data| data.lost_writes).map(|span| span.seconds));
            let detail = || format!("{} lacks {} ms, not {stated_ms} ms", rollback.name, rollback.lost_ms);
            ensure(rollback.lost_ms <= stated_ms, "more writes lost", detail)?;
            ensure(stated_ms <= rollback.lost_ms + SPARE_LOSS_MS, "far fewer writes lost", detail)?;
        }
        // Services that share data have one rollback between them, and one that stays down has none.
        let has_all_back = service.after.len() >= service.before.len() && !service.stopped.is_empty();
        // A replica that was waiting for room may have started in place of another.
        let is_mounted = |data: &DataImpact| {
            has_all_back && slot_of(data).is_none_or(|slot| service.slots_after.contains(&slot))
        };
        for data in stated.data.iter().filter(|data| is_mounted(data) && !data.standby_node.is_empty()) {
            let mut rollbacks = self.observed.services.values().flat_map(|one| &one.rollbacks);
            let took_over = rollbacks.any(|one| one.name == data.name && one.node == data.standby_node);
            ensure(took_over, "standby node", || {
                format!("{} is not used on {}", data.name, data.standby_node)
            })?;
        }
        Ok(())
    }

    fn compare_verdict(&self) -> Result<(), Mismatch> {
        let survives = self.stated.verdict() == SurvivalVerdict::Survives;
        let counted = || self.observed.services.iter().filter(|(_, service)| !service.is_exempt);
        for (job, service) in counted() {
            let is_down = self.observed.is_down(service);
            let detail = || format!("{job} stays down");
            ensure(!(is_down && survives), "verdict", detail)?;
            ensure(!(is_down && self.promises.contains(&service.stack)), "promise", detail)?;
            ensure(!service.after.is_empty() || self.is_explained(job), "gap", detail)?;
        }
        // Data that is unreachable or stale fails a scenario too, and so do work in progress and a service that was down already.
        let is_harmed = |service: &Service| {
            let lacks_data =
                service.has_data && !service.stopped.is_empty() && service.after.len() < service.wanted;
            let was_down = self.observed.with_needs(service).iter().any(|one| one.before.is_empty());
            self.observed.is_down(service) || lacks_data || was_down
        };
        let has_cause =
            self.is_disturbed || self.may_be_too_gloomy() || counted().any(|(_, service)| is_harmed(service));
        ensure(survives || has_cause, "verdict", || format!("all came back, despite {:?}", self.gaps))
    }

    /// Whether a job has a gap with a remedy. One that the cluster is about to close is left out beside that of a dependency.
    fn is_explained(&self, job: &str) -> bool {
        let has_own_gap = self.gaps.iter().any(|gap| {
            let is_its_own = gap.job == job && !gap.remedy.is_empty();
            is_its_own && gap.severity() > GapSeverity::Warning
        });
        let mut needs = self.observed.services.get(job).into_iter().flat_map(|service| &service.needs);
        has_own_gap || (self.is_disturbed && needs.any(|needed| self.is_explained(needed)))
    }
}
