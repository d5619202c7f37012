//! The files below DRBD, and what can be done to them behind its back.

use quorate_model::disk::{Data, Seal, Stamp};

use super::{Disk, Writes};

/// What a disk's directory has besides the data and DRBD's metadata.
#[derive(Clone, Default)]
pub(in crate::world::synchronous) struct Files {
    pub(in crate::world::synchronous) stamp: Option<Stamp>,
    /// The kernel keeps those that it has open.
    pub(in crate::world::synchronous) are_removed: bool,
    pub(in crate::world::synchronous) is_cut_short: bool,
    /// The marker of a disk that may lack blocks which DRBD has ticked off.
    pub(in crate::world::synchronous) is_unflushed: bool,
    /// Without this, the kernel's handler refuses a catch-up.
    pub(in crate::world::synchronous) may_catch_up: bool,
    /// The whole state from before a catch-up.
    pub(in crate::world::synchronous) older: Option<Writes>,
}

impl Disk {
    /// What a snapshot of its machine has.
    pub(in crate::world::synchronous) fn image(&self) -> Self {
        let mut image = self.clone();
        image.reset();
        image
    }

    /// The kernel has its own copy of the metadata, so only the data and the stamp of an attached disk go back.
    pub(in crate::world::synchronous) fn roll_back(&mut self, image: Self) {
        if self.volatile.is_attached {
            self.overwrite(image.writes);
            self.files.stamp = image.files.stamp;
        } else {
            *self = image;
        }
    }

    /// Another program leaves only these writes in the data file.
    pub(in crate::world::synchronous) fn overwrite(&mut self, left: Writes) {
        self.lose_all_but(left);
        self.volatile.was_written = self.volatile.is_attached;
        if let Some(stamp) = self.files.stamp.as_mut().filter(|stamp| stamp.seal == Seal::Intact) {
            stamp.seal = Seal::Broken;
        }
    }

    /// A mounted file system still has the others in its cache.
    pub(in crate::world::synchronous) fn lose_all_but(&mut self, left: Writes) {
        let before = std::mem::replace(&mut self.writes, left);
        if self.volatile.is_mounted {
            self.volatile.cached.add(&before);
        }
    }

    /// Has it get a full copy.
    pub(in crate::world::synchronous) fn invalidate(&mut self) {
        self.data = Data::Inconsistent;
        self.generations.clear();
        self.parent = 0;
    }

    /// Lets it catch up, and keeps its state if that is whole.
    pub(in crate::world::synchronous) fn prepare_catch_up(&mut self) {
        if self.data != Data::Inconsistent {
            self.files.older.get_or_insert_with(|| self.writes.clone());
        }
        self.files.may_catch_up = true;
    }
}
