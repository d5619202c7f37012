//! A model of DRBD 8.4 with protocol C, after `drivers/block/drbd` in Linux. It knows nothing of orders or sessions.

mod connections;
mod files;
mod steps;

use std::collections::BTreeMap;

use quorate_model::disk::{Data, Device, Link, Peer};
use quorate_wire::agent::{DiskLink, DiskSeed};

use self::files::Files;
use super::{NODES, Writes};
use crate::counters::Sometimes;

/// The kernels and disks of all machines. A disk is named by its index.
#[derive(Default)]
pub(super) struct Kernel {
    pub(super) disks: Vec<Disk>,
    /// The directions in which no packet passes.
    pub(super) is_cut: [[bool; NODES]; NODES],
    /// The machines that do nothing at all.
    pub(super) is_frozen: [bool; NODES],
    /// What has happened since the world last asked.
    pub(super) log: Vec<(Sometimes, String)>,
    /// The source of unique generations and connections.
    serial: u64,
    /// Each generation after the first, with all that have led to it.
    histories: BTreeMap<u64, Vec<u64>>,
}

/// The files of a disk, which outlive a power cut.
#[derive(Clone)]
pub(super) struct Disk {
    pub(super) machine: usize,
    /// Empty once it is deleted.
    pub(super) id: String,
    pub(super) writes: Writes,
    /// What its metadata says. A failure does not change that.
    pub(super) data: Data,
    /// DRBD's generation IDs, oldest first. A disk begins a new one when its data can diverge from its peer's.
    generations: Vec<u64>,
    /// If not 0, the generation since which it has been written alone. It begins no other until a resync has ended.
    pub(super) parent: u64,
    /// DRBD's bitmap and activity log: the writes in which it may differ from its peer. A resync sends no others.
    unsent: Writes,
    /// Whether a comparison has put some there.
    differs: bool,
    pub(super) files: Files,
    /// Whether it stopped being the primary without a demotion, and has not been through a resync since.
    has_crashed: bool,
    pub(super) volatile: Volatile,
}

/// What a power cut or a detachment resets.
#[derive(Clone, Default)]
pub(super) struct Volatile {
    pub(super) is_attached: bool,
    pub(super) is_primary: bool,
    pub(super) is_mounted: bool,
    pub(super) is_guarded: bool,
    pub(super) has_failed: bool,
    /// Whether it has failed only because its agent has given it up.
    pub(super) is_aborted: bool,
    /// Whether a flush has failed, which DRBD shows as `wo:d`.
    pub(super) has_lost_writes: bool,
    /// Whether its file system has become read-only. The next mount repairs it.
    pub(super) has_file_system_error: bool,
    /// Whether another program has written a file since an agent last looked.
    pub(super) was_written: bool,
    pub(super) write_count: u64,
    /// What its file system has in memory, although the files have lost it.
    cached: Writes,
    is_suspended: bool,
    link: Option<DiskLink>,
    /// Whether its link was set up for a standby, which gives up its data in a split brain.
    discards_data: bool,
    connection: Option<Connection>,
    /// The writes that wait for the peer. They are on the local disk already.
    unconfirmed: Writes,
    /// Set for the target of a resync.
    resync_ends_at: Option<u64>,
}

/// What one end believes. The other may be long gone.
#[derive(Clone, Copy)]
struct Connection {
    serial: u64,
    peer: usize,
    is_peer_primary: bool,
    peer_data: Data,
    /// When this end gives up, unless packets pass again.
    times_out_at: Option<u64>,
}

impl Disk {
    /// The state of its data as the kernel shows it.
    fn shown_data(&self) -> Data {
        if self.volatile.has_failed { Data::Failed } else { self.data }
    }

    /// The same for all disks that have, or have had, the same data.
    pub(super) fn lineage(&self) -> Option<u64> {
        self.generations.first().copied()
    }

    pub(super) fn generation(&self) -> u64 {
        self.generations.last().copied().unwrap_or(0)
    }

    pub(super) fn has_file_system(&self) -> bool {
        self.writes.covers(&Writes::file_system())
    }

    /// What a standby could be built from now. A write stands for a MiB.
    pub(super) fn seed(&self) -> DiskSeed {
        let bounds_mib = vec![0, self.writes.end() as u64];
        DiskSeed { generation: self.generation(), bounds_mib, ..DiskSeed::default() }
    }

    /// Whether a reattachment would call it whole, although it has failed.
    pub(super) fn hides_failure(&self) -> bool {
        self.volatile.has_failed && !self.volatile.is_aborted && self.data == Data::UpToDate
    }

    pub(super) fn is_sync_source(&self) -> bool {
        self.volatile.connection.is_some_and(|connection| connection.peer_data == Data::Inconsistent)
    }

    fn reset(&mut self) {
        self.has_crashed |= self.volatile.is_primary;
        self.volatile = Volatile::default();
    }
}

impl Kernel {
    pub(super) fn find(&self, id: &str) -> Option<usize> {
        self.disks.iter().position(|disk| disk.id == id)
    }

    pub(super) fn disk(&self, id: &str) -> Option<&Disk> {
        self.disks.iter().find(|disk| disk.id == id)
    }

    pub(super) fn disk_mut(&mut self, id: &str) -> Option<&mut Disk> {
        self.disks.iter_mut().find(|disk| disk.id == id)
    }

    /// What an agent finds. `None` unless the disk is attached.
    pub(super) fn device(&self, index: usize, ordered: Option<&DiskLink>) -> Option<Device> {
        let disk = &self.disks[index];
        let volatile = &disk.volatile;
        let link = match volatile.connection {
            Some(connection) => Link::Connected(Peer {
                is_primary: connection.is_peer_primary,
                is_up_to_date: connection.peer_data == Data::UpToDate && !disk.differs,
                differs: connection.peer_data == Data::UpToDate && disk.differs,
            }),
            None if volatile.link.is_some() => Link::Connecting,
            None => Link::None,
        };
        volatile.is_attached.then(|| Device {
            is_primary: volatile.is_primary,
            data: disk.shown_data(),
            link,
            is_link_ordered: volatile.link.as_ref() == ordered,
            is_suspended: volatile.is_suspended,
            is_mounted: volatile.is_mounted,
        })
    }

    /// Whether a disk on one machine believes that it is connected to a disk on the other.
    pub(super) fn has_connection(&self, machine: usize, other: usize) -> bool {
        let own = self.disks.iter().filter(|disk| disk.machine == machine);
        own.filter_map(|disk| disk.volatile.connection).any(|one| self.disks[one.peer].machine == other)
    }

    pub(super) fn is_replicating(&self, index: usize) -> bool {
        let is_whole = |index: usize| self.disks[index].shown_data() == Data::UpToDate;
        is_whole(index) && self.live_peer(index).is_some_and(is_whole)
    }

    /// What a read of a mounted disk finds. One that has failed reads from its peer.
    pub(super) fn read(&self, index: usize) -> Option<Writes> {
        let is_whole = |index: &usize| self.disks[*index].shown_data() == Data::UpToDate;
        let source = Some(index).filter(is_whole).or_else(|| self.live_peer(index).filter(is_whole))?;
        let volatile = &self.disks[index].volatile;
        let mut found = volatile.is_mounted.then(|| self.disks[source].writes.clone())?;
        found.add(&volatile.cached);
        Some(found)
    }

    /// Begins a write to a mounted disk. Even a suspended one gets it locally.
    pub(super) fn write(&mut self, index: usize, writes: &Writes) {
        let disk = &mut self.disks[index];
        if disk.volatile.has_file_system_error {
            return;
        }
        if !disk.volatile.has_failed {
            disk.writes.add(writes);
            disk.unsent.add(writes);
            disk.volatile.write_count += 1;
        }
        disk.volatile.unconfirmed.add(writes);
    }

    /// Whether a write would now end, with or without an error.
    pub(super) fn can_complete(&self, index: usize) -> bool {
        let volatile = &self.disks[index].volatile;
        !volatile.is_suspended && (volatile.connection.is_none() || self.live_peer(index).is_some())
    }

    /// Sends what waits for the peer, and returns whether all writes have ended. They can arrive without a response.
    pub(super) fn flush(&mut self, index: usize) -> bool {
        let is_complete = self.can_complete(index);
        // The response of a peer whose disk has failed says so.
        if self.live_peer(index).is_some_and(|peer| self.disks[peer].volatile.has_failed) {
            self.hear_from_peer(index);
        }
        let unconfirmed = std::mem::take(&mut self.disks[index].volatile.unconfirmed);
        let receiver = self.listening_peer(index).filter(|peer| !self.disks[*peer].volatile.has_failed);
        if let Some(receiver) = receiver {
            self.disks[receiver].writes.add(&unconfirmed);
            self.disks[receiver].volatile.write_count += unconfirmed.count();
            if self.disks[index].volatile.has_failed {
                self.disks[receiver].unsent.add(&unconfirmed);
            } else if is_complete {
                self.disks[index].unsent.remove(&unconfirmed);
            }
        }
        if !is_complete {
            self.disks[index].volatile.unconfirmed = unconfirmed;
        }
        is_complete
    }

    /// An I/O error. It suspends nothing: the other disk carries on alone.
    pub(super) fn fail(&mut self, index: usize) {
        let disk = &mut self.disks[index];
        disk.has_crashed |= disk.volatile.is_primary;
        disk.volatile.has_failed = true;
        disk.volatile.resync_ends_at = None;
        if let Some(peer) = self.live_peer(index) {
            self.disks[peer].volatile.resync_ends_at = None;
            self.hear_from_peer(peer);
        }
    }

    pub(super) fn cut_power(&mut self, machine: usize) {
        for index in 0..self.disks.len() {
            let Disk { machine: home, volatile, .. } = &self.disks[index];
            if *home != machine {
                continue;
            }
            // Both ends tick off the blocks of a resync before they are flushed.
            if let Some(source) = volatile.resync_ends_at.and_then(|_| self.live_peer(index)) {
                self.disks[source].unsent = Writes::default();
                self.disks[index].unsent = Writes::default();
            }
            self.disks[index].reset();
        }
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn begin_generation(&mut self, index: usize) {
        let generation = self.next_serial();
        let disk = &mut self.disks[index];
        if disk.shown_data() == Data::UpToDate && disk.parent == 0 {
            disk.parent = disk.generation();
            disk.generations.push(generation);
            self.histories.insert(generation, disk.generations.clone());
        }
    }

    fn note(&mut self, index: usize, what: Sometimes) {
        let Disk { machine, id, .. } = &self.disks[index];
        self.log.push((what, format!("{id} on n{machine}")));
    }
}
