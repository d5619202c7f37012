//! The data that containers and moves read and write, and the record of what was acknowledged.

use std::collections::BTreeMap;

use quorate_model::{TaskId, TaskState};
use quorate_orchestrator::volumes::mirror::End;
use quorate_state::{State, pb::VolumeRecord};

use super::{NODES, Workload, World, Writes, checks::LOST_WRITE, volume_of};

/// A database that has acknowledged nothing for this long is not serving, in milliseconds.
const SILENCE_MS: u64 = 1_000;

/// Where the data of a volume or a copy is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Place {
    /// In an ordinary directory, by the ID of its volume.
    Plain(String),
    /// On a synchronous disk, by its ID.
    Disk(String),
}

impl Place {
    pub(super) fn of(record: &VolumeRecord) -> Self {
        let volume = record.spec();
        volume.disk_id().map_or_else(|| Self::Plain(volume.id.clone()), |id| Self::Disk(id.to_owned()))
    }
}

/// Has every running container write and sync, one write at a time.
#[derive(Default)]
pub(super) struct Client {
    pub(super) acknowledged: Writes,
    acknowledged_at: u64,
    /// The number of writes that have begun.
    begun: usize,
    in_flight: BTreeMap<TaskId, Writes>,
    mounts: BTreeMap<TaskId, Place>,
    plain: BTreeMap<String, Writes>,
}

impl Client {
    pub(super) fn is_served(&self, now: u64) -> bool {
        now < self.acknowledged_at + SILENCE_MS
    }
}

impl World {
    /// The containers that run, with their machines. Those on a frozen machine do not.
    pub(super) fn running_tasks(&self) -> Vec<(usize, TaskId)> {
        let awake = (0..NODES).filter(|machine| !self.synchronous.kernel.is_frozen[*machine]);
        awake.flat_map(|machine| self.running_on(machine).map(move |task| (machine, task))).collect()
    }

    pub(super) fn running_on(&self, machine: usize) -> impl Iterator<Item = TaskId> + '_ {
        let containers = self.agents[machine].containers.iter();
        containers.filter(|(_, container)| container.phase == TaskState::Running).map(|(task, _)| *task)
    }

    pub(super) fn users_of_disk(&self, machine: usize, id: &str) -> Vec<TaskId> {
        let place = Place::Disk(id.to_owned());
        self.running_on(machine)
            .filter(|task| self.synchronous.client.mounts.get(task) == Some(&place))
            .collect()
    }

    /// What a container reads. `None` if that fails.
    pub(super) fn read_by(&self, task: TaskId) -> Option<Writes> {
        self.read(self.synchronous.client.mounts.get(&task)?)
    }

    fn read(&self, place: &Place) -> Option<Writes> {
        let kernel = &self.synchronous.kernel;
        match place {
            Place::Plain(id) => Some(self.synchronous.client.plain.get(id).cloned().unwrap_or_default()),
            Place::Disk(id) => kernel.read(kernel.find(id)?),
        }
    }

    fn begin_write(&mut self, place: &Place, writes: &Writes) {
        let kernel = &mut self.synchronous.kernel;
        match place {
            Place::Plain(id) => self.synchronous.client.plain.entry(id.clone()).or_default().add(writes),
            Place::Disk(id) => {
                if let Some(index) = kernel.find(id).filter(|index| kernel.disks[*index].volatile.is_mounted)
                {
                    kernel.write(index, writes);
                }
            }
        }
    }

    /// Whether a write has succeeded. `None` while it waits.
    fn sync(&mut self, place: &Place, writes: &Writes) -> Option<bool> {
        let kernel = &mut self.synchronous.kernel;
        let has_ended = match place {
            Place::Plain(_) => true,
            Place::Disk(id) => kernel.find(id).is_none_or(|index| kernel.flush(index)),
        };
        has_ended.then(|| self.read(place).is_some_and(|found| found.covers(writes)))
    }

    pub(super) fn run_client(&mut self) {
        let running = self.running_tasks();
        let agents = &self.agents;
        let runs = |task: &TaskId| {
            agents
                .iter()
                .any(|agent| agent.containers.get(task).is_some_and(|one| one.phase == TaskState::Running))
        };
        self.synchronous.client.in_flight.retain(|task, _| runs(task));
        for (machine, task) in running {
            let Some(place) = self.synchronous.client.mounts.get(&task).cloned() else { continue };
            let write = self.synchronous.client.in_flight.remove(&task).unwrap_or_else(|| {
                self.synchronous.client.begun += 1;
                let write = Writes::one(self.synchronous.client.begun);
                self.begin_write(&place, &write);
                write
            });
            match self.sync(&place, &write) {
                None => _ = self.synchronous.client.in_flight.insert(task, write),
                Some(true) => self.acknowledge_write(machine, task, &write),
                Some(false) => {}
            }
        }
    }

    /// A write counts even if the fence keeps its acknowledgement from the client.
    fn acknowledge_write(&mut self, machine: usize, task: TaskId, write: &Writes) {
        let found = self.read_by(task).unwrap_or_default();
        let client = &mut self.synchronous.client;
        client.acknowledged.add(write);
        client.acknowledged_at = self.now;
        if let Some(number) = found.first_missing(&client.acknowledged) {
            self.fail(Some((LOST_WRITE, format!("{task} writes on n{machine}, which lacks write {number}"))));
        }
    }

    /// Whether a container must wait for its volume. A restarted one keeps the data that it had.
    pub(in crate::world) fn awaits_volume(&mut self, machine: usize, task: TaskId) -> bool {
        if self.workload != Workload::Synchronous {
            return false;
        }
        self.check_predecessors(task);
        let is_here = |record: &&VolumeRecord| record.home() == Some(self.agents[machine].name.as_str());
        let known = self.synchronous.client.mounts.get(&task).cloned();
        let Some(place) = known.or_else(|| volume_of(&self.state).filter(is_here).map(Place::of)) else {
            return true;
        };
        let is_offered = match &place {
            Place::Plain(_) => true,
            Place::Disk(id) => self.offers_disk(machine, id),
        };
        let is_ready =
            is_offered && self.read(&place).is_some() && !self.synchronous.kernel.is_frozen[machine];
        self.synchronous.client.mounts.insert(task, place);
        !is_ready
    }

    /// The promotion of an asynchronous copy gives up the writes that this lacks.
    pub(super) fn forgive_lost_writes(&mut self, before: &State) {
        let [old, new] = [before, &self.state].map(|state| volume_of(state).map(Place::of));
        if let (Some(Place::Plain(_)), Some(new @ Place::Plain(_))) = (old, new) {
            let kept = self.read(&new).unwrap_or_default();
            self.synchronous.client.acknowledged.limit_to(&kept);
        }
    }

    fn place_of_end(&self, end: &End) -> Option<Place> {
        let is_named = |record: &&VolumeRecord| end.order.volumes.contains(&record.spec().engine_name());
        self.state.list::<VolumeRecord>("").find(is_named).map(Place::of)
    }

    /// What the sender of a mirror reads. `None` if it cannot.
    pub(in crate::world) fn read_for_mirror(&self, sender: &End) -> Option<Writes> {
        self.read(&self.place_of_end(sender)?)
    }

    /// Returns whether the receiver of a mirror has stored and synced what was sent.
    pub(in crate::world) fn write_for_mirror(&mut self, receiver: &End, writes: Option<&Writes>) -> bool {
        let Some((place, writes)) = self.place_of_end(receiver).zip(writes) else { return false };
        self.begin_write(&place, writes);
        self.sync(&place, writes) == Some(true)
    }
}
