//! The invariants of synchronous volumes, apart from their repair, which is checked at the end.

use std::collections::BTreeSet;

use quorate_model::{
    TaskId,
    disk::{Data, DiskFault},
};
use quorate_state::{
    Applied, Command, Envelope, State,
    pb::{VolumeRecord, operation::Area, volume_operation::Action},
    volume::CopyRole,
};

use super::{Mutant, World, client::Place, pair, volume_of};
use crate::counters::Sometimes;

pub(super) const LOST_WRITE: &str = "no acknowledged write is lost";
pub(super) const FALSE_RECORD: &str = "a standby that may be promoted has every acknowledged write";
pub(super) const TWO_WRITERS: &str = "only one disk of a pair can complete writes";
pub(super) const STALE_PROMOTION: &str = "no stale or syncing copy is promoted automatically";
pub(super) const UNPROVEN_SOURCE: &str = "no disk on trial overwrites the last good one before it is mounted";
pub(super) const TWO_REACHABLE: &str = "no replaced task is reachable once its successor may start";

impl World {
    pub(super) fn check_disks(&mut self) {
        let broken = self.second_writer().or_else(|| self.false_record());
        self.fail(broken);
        for (machine, task) in self.running_tasks() {
            self.check_predecessors(task);
            let found = self.read_by(task).filter(|_| self.is_task_reachable(machine, task));
            let missing = found.and_then(|found| found.first_missing(&self.synchronous.client.acknowledged));
            self.fail(
                missing.map(|number| (LOST_WRITE, format!("{task} serves reads without write {number}"))),
            );
        }
    }

    fn second_writer(&self) -> Option<(&'static str, String)> {
        let kernel = &self.synchronous.kernel;
        // A former standby is mounted once it is kept, so that its files can be read. No task uses it.
        let is_kept = |index: usize| {
            let volumes = self.state.list::<VolumeRecord>("").map(VolumeRecord::spec);
            let on_disk: Vec<_> =
                volumes.filter(|one| one.disk_id() == Some(&kernel.disks[index].id)).collect();
            !on_disk.is_empty() && on_disk.iter().all(|one| one.role() == Some(CopyRole::Kept))
        };
        let can_write =
            |index: &usize| kernel.read(*index).is_some() && kernel.can_complete(*index) && !is_kept(*index);
        let mut lineages = BTreeSet::new();
        let mut writers = (0..kernel.disks.len()).filter(can_write).map(|index| &kernel.disks[index]);
        let second = writers.find(|disk| !lineages.insert(disk.lineage()))?;
        Some((TWO_WRITERS, format!("{} on n{} is the second", second.id, second.machine)))
    }

    /// The record of the cluster may be behind if the standby's own metadata, or its kernel, knows better.
    /// The standby of a trial is promoted if that fails.
    fn false_record(&self) -> Option<(&'static str, String)> {
        let kernel = &self.synchronous.kernel;
        let pair = pair(&self.state).filter(|pair| pair.is_in_sync() || pair.is_on_trial)?;
        let standby = pair.standby.as_ref().filter(|standby| !standby.fault().is_damage())?;
        let disk = kernel.disk(&standby.id)?;
        let is_promotable = disk.data == Data::UpToDate
            && !disk.volatile.has_failed
            && !self.synchronous.lies.excuse(&standby.id, pair.session);
        let number =
            disk.writes.first_missing(&self.synchronous.client.acknowledged).filter(|_| is_promotable)?;
        Some((FALSE_RECORD, format!("{} on {} lacks write {number}", standby.id, standby.node)))
    }

    /// For a resync that has just begun.
    pub(super) fn unproven_source(&self) -> Option<(&'static str, String)> {
        let pair = pair(&self.state).filter(|pair| pair.is_on_trial)?;
        let primary = self.synchronous.kernel.disk(&pair.primary().id)?;
        let is_overwriting = primary.is_sync_source() && !primary.volatile.is_mounted;
        is_overwriting.then(|| (UNPROVEN_SOURCE, format!("{} on n{} does", primary.id, primary.machine)))
    }

    /// For a task that runs, or that waits for nothing but its disk.
    pub(super) fn check_predecessors(&mut self, successor: TaskId) {
        for (machine, task) in self.running_tasks().into_iter().filter(|(_, task)| *task < successor) {
            self.counters.record(Sometimes::StartedBesideFencedTask);
            if self.is_task_reachable(machine, task) {
                self.fail(Some((TWO_REACHABLE, format!("{task} on n{machine} is, beside {successor}"))));
            }
        }
    }

    /// Whether its own machine lets packets through to a container. A client can be on either side of a partition.
    fn is_task_reachable(&self, machine: usize, task: TaskId) -> bool {
        let Some(instance) = self.leases.machines[machine].tasks.get(&task) else { return true };
        let lease = &instance.lease;
        let is_brief = lease.is_brief && self.synchronous.mutant != Some(Mutant::NoBriefFence);
        let deadline =
            if is_brief { lease.brief_deadline(self.state.settings().node_lease) } else { lease.deadline() };
        deadline.is_none_or(|deadline| self.uptime() < deadline)
    }

    /// Follows an entry of the log. No user promotes a copy in this workload.
    pub(in crate::world) fn observe_disks(&mut self, before: &State, envelope: &Envelope, applied: &Applied) {
        let Command::Operation(operation) = &envelope.command else { return };
        let Area::Volume(operation) = operation.area() else { return };
        let [old, new] = [before, &self.state].map(|state| pair(state).cloned());
        if old != new {
            self.line(|| format!("  pair {new:?}"));
        }
        let [old_place, new_place] = [before, &self.state].map(|state| volume_of(state).map(Place::of));
        let has_moved = old_place != new_place;
        let has_new_standby = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| {
            old.standby.as_ref().zip(new.standby.as_ref()).is_some_and(|(old, new)| old.node != new.node)
        });
        match (&operation.action, &old, &new) {
            (Some(Action::Promote(_)), Some(_), _) if applied.outcome.is_err() => {
                self.counters.record(Sometimes::PromotionLost);
            }
            (Some(Action::Promote(_)), Some(old), _) => {
                self.counters.record(Sometimes::StandbyTookOver);
                self.counters.record_if(old.is_on_trial, Sometimes::TrialWentBack);
                self.counters.record_if(old.primary().fault().is_damage(), Sometimes::DamagedPrimaryReplaced);
                let is_unable = matches!(old.primary().fault(), DiskFault::FileSystem | DiskFault::Unusable);
                self.counters.record_if(is_unable, Sometimes::UnablePrimaryReplaced);
                let is_standby =
                    old.standby.as_ref().is_some_and(|disk| new_place == Some(Place::Disk(disk.id.clone())));
                if !old.is_in_sync() || !is_standby {
                    self.fail(Some((STALE_PROMOTION, format!("{new_place:?} took over from {old:?}"))));
                }
            }
            (Some(Action::Promote(_)), None, _) if has_moved => self.forgive_lost_writes(before),
            (Some(Action::Step(_)), Some(old), Some(new)) if has_moved => {
                self.counters
                    .record_if(old.disks().any(|disk| disk.id == new.primary().id), Sometimes::RolesSwapped);
            }
            (Some(Action::Step(_)), None, Some(_)) => self.counters.record(Sometimes::SyncTurnedOn),
            (Some(Action::Step(_)), Some(_), None) => self.counters.record(Sometimes::SyncTurnedOff),
            (Some(Action::ReportDisks(_)), Some(old), Some(new)) => {
                self.counters.record_if(!old.awaits_seed && new.awaits_seed, Sometimes::StandbyRenewed);
            }
            (Some(Action::CreateStandby(_)), ..) => {
                self.counters.record_if(has_new_standby, Sometimes::StandbyReplaced)
            }
            _ => {}
        }
    }
}
