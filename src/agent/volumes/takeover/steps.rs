//! The work of each phase of a takeover. All of it can be repeated after a crash.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_runtime::docker::Mounter;
use quorate_runtime::{Unit, within};
use quorate_wire::common::{TakeoverCopy, TakeoverPhase as Phase};
use quorate_wire::status::ApiError;

use super::copy::{DataCopy, Kept};
use super::record::Record;
use crate::volumes::inventory::Held;
use crate::volumes::mirror::{Check, Shared, failure};
use crate::volumes::mounts::resolve;
use crate::volumes::sole_writer::Data;
use crate::volumes::{ORDER_WAIT, Volumes, blocking};

const POLL: Duration = Duration::from_millis(100);
/// How long the engine may go on listing a container that has stopped.
const LIST_DELAY: Duration = Duration::from_secs(10);

/// The copies of a takeover, whose volumes no task or transfer can use meanwhile.
struct Copies(Shared<Vec<DataCopy>>);

impl Copies {
    /// Runs blocking work on each copy, and names the one for which it fails.
    async fn each<T: Send + 'static>(
        &self,
        work: impl Fn(&mut DataCopy, Check<'_>) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<Vec<T>, ApiError> {
        let for_all = move |all: &mut Vec<DataCopy>, check: Check<'_>| {
            let one = |copy: &mut DataCopy| {
                work(copy, check).map_err(|error| {
                    failure(format_args!("{}: {}", copy.original().display(), error.message))
                })
            };
            all.iter_mut().map(one).collect()
        };
        self.0.run(for_all).await
    }

    async fn engine_names(&self) -> Result<Vec<String>, ApiError> {
        self.each(|copy, _| Ok(copy.engine_name.clone())).await
    }

    /// Refuses copies that do not fit together. Returns the bytes of the originals.
    async fn stage(&self) -> Result<u64, ApiError> {
        let sizes = self.each(|copy, _| Ok((copy.stage()?, copy.disk()?))).await?;
        let mut missing_by_disk = BTreeMap::<u64, u64>::new();
        for ((_, missing), disk) in &sizes {
            *missing_by_disk.entry(*disk).or_default() += missing;
        }
        self.each(move |copy, _| copy.require_room(missing_by_disk.get(&copy.disk()?).copied().unwrap_or(0)))
            .await?;
        Ok(sizes.iter().map(|((total, _), _)| total).sum())
    }
}

impl Volumes {
    pub(super) async fn complete_phase(&self, record: &Record) -> Result<(), ApiError> {
        let next = match record.phase() {
            Phase::Preparing => Box::pin(self.prepare_takeover(record)).await.map(|()| Phase::Prepared)?,
            Phase::Switching => Box::pin(self.switch_to_stack(record)).await.map(|()| Phase::Switched)?,
            Phase::Reverting => Box::pin(self.revert_to_project(record)).await.map(|()| Phase::Reverted)?,
            _ => return Ok(()),
        };
        self.amend_takeover(record, |now| now.advance(next, self.clock.now())).await?;
        tracing::info!(project = record.project.name, phase = ?next, "a takeover has advanced");
        // Their status depends on the phase.
        for held in record.copies.iter().filter_map(|copy| self.volume_of(record, copy)) {
            self.after_import(&held.volume.engine_name()).await;
        }
        Ok(())
    }

    /// The volume of a copy. Once that is filled, a later volume of the same name does not count.
    fn volume_of(&self, record: &Record, copy: &TakeoverCopy) -> Option<Held> {
        let is_it = |held: &Held| {
            let is_named = held.volume.namespace == record.namespace && held.volume.name == copy.volume;
            let is_same = record.filled.is_empty() || record.filled.contains(&held.volume.engine_name());
            is_named && is_same && held.volume.copy.is_none() && !held.dormant
        };
        self.held.borrow().values().find(|held| is_it(held)).cloned()
    }

    async fn open_copies(&self, record: &Record) -> Result<Copies, ApiError> {
        let mut copies = Vec::new();
        let mut changes = self.held.subscribe();
        for copy in &record.copies {
            let ordered =
                async { while self.volume_of(record, copy).is_none() && changes.changed().await.is_ok() {} };
            within(&self.clock, ORDER_WAIT, ordered).await;
            let gone = || failure(format_args!("volume {} is not on this node", copy.volume));
            let held = self.volume_of(record, copy).ok_or_else(gone)?;
            let volume = Box::pin(self.open_for_takeover(&held.volume.engine_name())).await?;
            let original = (Box::pin(self.original_of(copy)).await?, copy.single_file);
            copies.push(DataCopy::new(self, &held, original, volume, self.takeovers.meter(&record.key())));
        }
        Ok(Copies(Shared::new(copies)))
    }

    async fn original_of(&self, copy: &TakeoverCopy) -> Result<PathBuf, ApiError> {
        let turn = self.turn(&copy.path).await;
        let path = PathBuf::from(&copy.path);
        let path = blocking(&turn, move || Ok(resolve(&path))).await.map_err(failure)?;
        if copy.docker_volume.is_empty() {
            self.require_copyable_path(&turn, &path).await.map_err(failure)?;
        }
        Ok(path)
    }

    /// Fails if a container writes any of `all`, unless it belongs to the project `except`.
    async fn require_no_writer(&self, all: Vec<Data>, except: Option<&str>) -> Result<(), ApiError> {
        let (all, mut others) = self.with_mounters(all).await.map_err(failure)?;
        others.retain(|other| Some(other.compose_project.as_str()) != except);
        for other in &others {
            if let Some(data) = all.iter().find(|data| data.is_written_by(other)) {
                return Err(failure(format_args!(
                    "container {} writes {}: stop it first",
                    other.name, data.title
                )));
            }
        }
        Ok(())
    }

    async fn prepare_takeover(&self, record: &Record) -> Result<(), ApiError> {
        Box::pin(self.require_no_writer(originals(record), Some(&record.project.name))).await?;
        let copies = Box::pin(self.open_copies(record)).await?;
        self.takeovers.meter(&record.key()).begin(copies.stage().await?);
        // The second pass has little to do, and leaves as little to the one that the switch begins with.
        for _ in 0..2 {
            copies.each(DataCopy::copy_live).await?;
        }
        copies
            .0
            .run(|all, _| {
                all.iter_mut().for_each(DataCopy::keep);
                Ok(())
            })
            .await
    }

    async fn switch_to_stack(&self, record: &Record) -> Result<(), ApiError> {
        let copies = Box::pin(self.open_copies(record)).await?;
        if record.filled.is_empty() {
            // The preparation may be long ago, or the agent may have restarted since.
            copies.stage().await?;
            copies.each(DataCopy::copy_live).await?;
            Box::pin(self.retire_project(record)).await?;
            Box::pin(self.await_end_of_project(record)).await?;
            Box::pin(self.require_no_writer(originals(record), None)).await?;
            copies.each(DataCopy::copy_at_rest).await?;
            // Someone may have started a container meanwhile.
            Box::pin(self.require_no_writer(originals(record), None)).await?;
            let filled = copies.engine_names().await?;
            self.amend_takeover(record, |now| now.filled = filled).await?;
        }
        copies.each(|copy, _| copy.discard_undo().and_then(|()| copy.install())).await.map(drop)
    }

    async fn retire_project(&self, record: &Record) -> Result<(), ApiError> {
        let found = self.engine.compose_project(&record.stack).await.map_err(failure)?;
        // What an interrupted attempt has recorded is how those containers were before it changed them.
        let mut containers = record.retired.clone();
        Box::pin(self.await_begun_stops(&containers)).await.map_err(failure)?;
        for container in found.unwrap_or_default().containers {
            if containers.iter().all(|known| known.id != container.id) {
                containers.push(container);
            }
        }
        self.amend_takeover(record, |now| now.retired.clone_from(&containers)).await?;
        self.retire(&containers, &record.container_names).await.map_err(failure)
    }

    /// The engine lists a container as running for a moment after it has confirmed its stop.
    async fn await_end_of_project(&self, record: &Record) -> Result<(), ApiError> {
        let has_ended = |container: &Mounter| container.compose_project != record.project.name;
        let ended = within(&self.clock, LIST_DELAY, Box::pin(self.await_containers(&has_ended))).await;
        ended.unwrap_or_else(|| Err(failure("a container of the project was started again")))
    }

    /// Waits until each container that can write anything `is_harmless`.
    async fn await_containers(
        &self,
        is_harmless: &(dyn Fn(&Mounter) -> bool + Sync),
    ) -> Result<(), ApiError> {
        while !self.ask(Box::pin(self.engine.mounters())).await.map_err(failure)?.iter().all(is_harmless) {
            self.clock.sleep(POLL).await;
        }
        Ok(())
    }

    async fn revert_to_project(&self, record: &Record) -> Result<(), ApiError> {
        // They may also write data that the project has in place. None of them starts again.
        let is_of_stack = |unit: &Unit| record.has_job(unit.namespace.as_str(), unit.job.as_str());
        Box::pin(self.await_containers(&|container| !container.unit.as_ref().is_some_and(is_of_stack)))
            .await?;
        if !record.is_carried_back {
            Box::pin(self.carry_back(record)).await?;
        }
        // The application must not wait for the tidying.
        let reinstated = Box::pin(self.reinstate(&record.retired)).await.map_err(failure);
        if !record.filled.is_empty() {
            let copies = Box::pin(self.open_copies(record)).await?;
            let attempt = record.attempt;
            let has_served = self.takeovers.get(&record.key()).is_some_and(|now| now.has_undo);
            let kept = copies.each(move |copy, _| copy.withdraw(has_served.then_some(attempt))).await?;
            // While the volumes are still open, so that their emptiness does not count as a loss.
            for name in &record.filled {
                self.after_import(name).await;
            }
            let paths = |wanted: Kept| {
                let of_kind = kept.iter().flatten().filter(|(kind, _)| *kind == wanted);
                of_kind.map(|(_, path)| path.to_string_lossy().into_owned()).collect()
            };
            let note = |now: &mut Record| {
                now.kept_paths = paths(Kept::BeforeSwitch);
                now.wiped_paths = paths(Kept::Wiped);
            };
            self.amend_takeover(record, note).await?;
        }
        reinstated
    }

    /// Leaves the volumes of an abandoned takeover as ordinary empty ones. The project has all the data.
    pub(super) async fn discard_copies(&self, record: &Record) -> Result<(), ApiError> {
        let mut remaining = record.clone();
        remaining.copies.retain(|copy| self.volume_of(record, copy).is_some());
        Box::pin(self.open_copies(&remaining)).await?.each(|copy, _| copy.discard()).await?;
        for held in remaining.copies.iter().filter_map(|copy| self.volume_of(record, copy)) {
            self.after_import(&held.volume.engine_name()).await;
        }
        Ok(())
    }

    /// Gives the project what the stack has written, so that no acknowledged write is lost.
    async fn carry_back(&self, record: &Record) -> Result<(), ApiError> {
        let copies = Box::pin(self.open_copies(record)).await?;
        let volumes =
            record.filled.iter().map(|name| Data { tasks: self.runs.tasks_on(name), ..Data::at(name) });
        Box::pin(self.require_no_writer(volumes.chain(originals(record)).collect(), None)).await?;
        if !record.has_undo {
            copies.each(DataCopy::save_undo).await?;
            self.amend_takeover(record, |now| now.has_undo = true).await?;
        }
        copies.each(DataCopy::carry_back).await?;
        self.amend_takeover(record, |now| now.is_carried_back = true).await
    }
}

fn originals(record: &Record) -> Vec<Data> {
    let of_copy = |copy: &TakeoverCopy| Data { volume: copy.docker_volume.clone(), ..Data::at(&copy.path) };
    record.copies.iter().map(of_copy).collect()
}
