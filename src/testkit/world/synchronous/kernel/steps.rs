//! What the agent's steps do to a disk. A step that the kernel would refuse changes nothing.

use quorate_model::disk::{Data, DiskOrder, DiskRole, Promotion, Stamp, Step};

use super::{Disk, Files, Kernel, Volatile, Writes};

impl Kernel {
    /// Carries out a step. The caller ends the containers for [`Step::Evict`] and [`Step::Abort`].
    pub(in crate::world::synchronous) fn apply(&mut self, machine: usize, order: &DiskOrder, step: Step) {
        let Some(index) = self.find(&order.id) else {
            if step == Step::Create {
                self.disks.push(self.new_disk(machine, order));
            }
            return;
        };
        let is_unblocked = self.flush(index);
        let disk = &mut self.disks[index];
        let volatile = &mut disk.volatile;
        match step {
            Step::Create | Step::Revert if !volatile.is_attached => self.replace(index, order, step),
            Step::Attach => volatile.is_attached = true,
            Step::Detach if !volatile.is_mounted => disk.reset(),
            Step::Connect => {
                volatile.link.clone_from(&order.link);
                volatile.discards_data = order.role() == DiskRole::Standby;
            }
            Step::Disconnect => self.disconnect(index),
            Step::Promote(promotion) if is_unblocked => self.promote(index, promotion),
            Step::Demote if is_unblocked && !volatile.is_mounted => volatile.is_primary = false,
            Step::Mount if is_unblocked && volatile.is_primary && !volatile.has_failed => {
                volatile.is_guarded = true;
                volatile.is_mounted = true;
                volatile.has_file_system_error = false;
            }
            Step::Unmount | Step::Evict if is_unblocked => volatile.is_mounted = false,
            Step::Resume => self.resume(index),
            Step::Abort => {
                volatile.is_aborted |= !volatile.has_failed;
                self.disconnect(index);
                self.fail(index);
                self.resume(index);
            }
            Step::Outdate if disk.data == Data::UpToDate => disk.data = Data::Outdated,
            Step::Create
            | Step::Revert
            | Step::Detach
            | Step::Promote(_)
            | Step::Demote
            | Step::Mount
            | Step::Unmount
            | Step::Evict
            | Step::Outdate => {}
        }
    }

    /// Removes the files of a disk that is not attached.
    pub(in crate::world::synchronous) fn delete(&mut self, index: usize) {
        self.disks[index].id.clear();
    }

    fn new_disk(&self, machine: usize, order: &DiskOrder) -> Disk {
        let mut disk = Disk {
            machine,
            id: order.id.clone(),
            writes: Writes::default(),
            data: Data::Inconsistent,
            generations: Vec::new(),
            parent: 0,
            unsent: Writes::default(),
            differs: false,
            has_crashed: false,
            files: Files { stamp: Some(Stamp::first(order)), ..Files::default() },
            volatile: Volatile::default(),
        };
        if order.role() == DiskRole::Primary {
            disk.data = Data::UpToDate;
            disk.generations.push(if order.origin == 0 { u64::MAX - self.serial } else { order.origin });
            (disk.writes, disk.unsent) = (Writes::file_system(), Writes::file_system());
        } else if let Some(seed) = order.seed.as_ref().filter(|seed| seed.generation != 0) {
            let history = self.histories.get(&seed.generation).cloned();
            disk.generations = history.unwrap_or_else(|| vec![seed.generation]);
            disk.unsent = Writes::below(seed.bounds_mib.last().map_or(0, |end| *end as usize));
        }
        disk
    }

    /// Makes the files of a disk anew. The state from before a catch-up stays, or becomes its data.
    fn replace(&mut self, index: usize, order: &DiskOrder, step: Step) {
        let mut new = self.new_disk(self.disks[index].machine, order);
        let old = &mut self.disks[index];
        let older = old.files.older.take();
        if step == Step::Revert {
            new.writes = older.unwrap_or_default();
        } else {
            new.files = Files {
                is_unflushed: older.is_some(),
                may_catch_up: old.files.may_catch_up,
                older,
                ..new.files
            };
        }
        *old = new;
    }

    fn disconnect(&mut self, index: usize) {
        self.lose_connection(index);
        self.disks[index].volatile.link = None;
    }

    fn resume(&mut self, index: usize) {
        if std::mem::take(&mut self.disks[index].volatile.is_suspended) {
            self.begin_generation(index);
        }
    }

    fn promote(&mut self, index: usize, promotion: Promotion) {
        let peer = self.live_peer(index);
        let has_primary_peer = peer.is_some_and(|peer| self.disks[peer].volatile.is_primary);
        let has_peer_disk = peer.is_some_and(|peer| !self.disks[peer].volatile.has_failed);
        let disk = &mut self.disks[index];
        let is_allowed = match promotion {
            Promotion::Alone => disk.shown_data() == Data::UpToDate,
            Promotion::Guarded => disk.shown_data() == Data::UpToDate && peer.is_some(),
            Promotion::Forced => !disk.volatile.has_failed,
        };
        if has_primary_peer || !is_allowed {
            return;
        }
        disk.data = Data::UpToDate;
        disk.volatile.is_primary = true;
        disk.volatile.is_guarded = promotion == Promotion::Guarded;
        disk.volatile.discards_data = false;
        if !has_peer_disk {
            self.begin_generation(index);
        }
        if let Some(peer) = peer {
            self.hear_from_peer(peer);
        }
    }
}
