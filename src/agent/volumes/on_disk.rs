//! Volumes whose data is a directory on a synchronous disk.
//!
//! Nothing looks at that data unless a task or a transfer needs it, because the look would hang while the writes are suspended.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_runtime::Fault;
use quorate_wire::agent::{DiskPart, DiskRole, NodeVolume};
use quorate_wire::common::CopyRole;

use super::classes::bind_options;
use super::disk::private_dir;
use super::inventory::Held;
use super::synchronous::{Condition, is_file_name};
use super::{Turn, Volumes, blocking, staging};

/// What belongs to a volume. Beside its data, that is the record of its project files.
fn directory(disk: &Condition, part: &DiskPart) -> Result<PathBuf, Fault> {
    let name = Some(&part.directory).filter(|name| is_file_name(name));
    Ok(disk.mount_point().join(name.ok_or_else(|| Fault::permanent("its directory has no valid name"))?))
}

/// The data would seem to be empty if somebody has unmounted the disk while a container keeps it.
fn require_mounted(disk: &Condition) -> io::Result<()> {
    let mount_point = disk.mount_point();
    if fs::metadata(&mount_point)?.dev() == fs::metadata(&disk.directory)?.dev() {
        let point = mount_point.display();
        return Err(io::Error::other(format!(
            "{point} was unmounted: stop the containers that still use it"
        )));
    }
    Ok(())
}

fn create_data(data: &Path) -> io::Result<()> {
    if data.exists() {
        return Ok(());
    }
    fs::create_dir_all(data)?;
    fs::set_permissions(data, fs::Permissions::from_mode(0o755))
}

impl Volumes {
    /// Waits for the disk of a volume, and makes its data available as the volume's role requires.
    pub(super) async fn provide_on_disk(
        &self,
        turn: &Turn,
        held: &mut Held,
        part: &DiskPart,
    ) -> Result<(), Fault> {
        if held.volume.copy.is_some() {
            self.unbind(turn, held, part).await?;
        }
        let is_standby = held.volume.role() == Some(CopyRole::Standby);
        let is_ready: fn(&Condition) -> bool =
            if is_standby { |disk| disk.exists } else { |disk| disk.is_serving };
        let waited = self.disks.wait_for(&part.disk_id, is_ready).await;
        let condition = self.disks.condition(&part.disk_id).unwrap_or_default();
        held.lost = condition.is_lost;
        // An error would replace a standby copy, or end a move, for which a slow start is no reason.
        let can_wait = is_standby || (held.volume.role() == Some(CopyRole::Incoming) && !held.created);
        if can_wait && waited.is_err() && condition.error().is_none() {
            return Ok(());
        }
        let disk = waited?;
        let data = directory(&disk, part)?.join("data");
        let outer_dir = disk.directory.join(held.volume.engine_name());
        held.driver = "local".to_owned();
        held.options = bind_options(&data.to_string_lossy());
        held.dir = outer_dir.to_string_lossy().into_owned();
        if is_standby {
            held.path.clear();
            held.created = true;
            return self.prepare_standby(turn, held).await;
        }
        let created = data.clone();
        let create = move || {
            require_mounted(&disk)?;
            private_dir(&outer_dir)?;
            create_data(&created)
        };
        blocking(turn, create).await?;
        if !held.at_location {
            held.path = data.to_string_lossy().into_owned();
        }
        if !held.is_location() {
            return self.provide_in_engine(turn, held).await;
        }
        held.created = true;
        if held.volume.copy.is_none() {
            return Box::pin(self.bind(turn, held, part, data)).await;
        }
        Box::pin(self.require_place(turn, held)).await
    }

    /// Does what can be done before a promotion.
    async fn prepare_standby(&self, turn: &Turn, held: &mut Held) -> Result<(), Fault> {
        if held.is_location() {
            return Box::pin(self.require_place(turn, held)).await;
        }
        // A copy with an error would be replaced, although its disk needs no engine.
        let _done_by_the_promotion = self.provide_in_engine(turn, held).await;
        Ok(())
    }

    /// Brings the status of a volume up to date with its disk, and puts a path back in place after a boot.
    pub(super) async fn follow_disk(&self, turn: &Turn, held: Held, part: &DiskPart) {
        let Some(disk) = self.disks.condition(&part.disk_id) else { return };
        let is_unbound = disk.is_serving && held.at_location && !held.is_bound(part);
        let is_awaited = !held.created && held.error.is_empty() && (disk.exists || disk.error().is_some());
        if is_unbound || is_awaited || disk.is_lost != held.lost {
            let _reported = self.settle(turn, held).await;
            return;
        }
        let checked = Held { disk_failed: disk.has_failed, ..held };
        // The record may be on the file system that has failed.
        if self.record(turn, &checked).await.is_err() {
            self.announce(checked);
        }
    }

    /// Deletes what the node has of a volume, except for its record. `order` says what it was last.
    pub(super) async fn release_on_disk(
        &self,
        turn: &Turn,
        order: &NodeVolume,
        part: &DiskPart,
    ) -> Result<(), Fault> {
        let name = order.engine_name();
        if order.location.is_empty() {
            Box::pin(self.remove_from_engine(turn, &name)).await?;
        } else if let Some(mut held) = self.get(&name) {
            self.unbind(turn, &mut held, part).await?;
            let work_dir = held.work_dir(&self.root);
            blocking(turn, move || staging::remove(&work_dir)).await?;
        }
        // A standby copy shares its directory with the volume, and a disk that is deleted takes everything along.
        let has_own_data =
            |disk: &Condition| disk.role == DiskRole::Primary && !disk.is_being_deleted && !disk.is_lost;
        let disk = self.disks.condition(&part.disk_id).filter(has_own_data);
        let Some(disk) = disk.filter(|_| order.role() != Some(CopyRole::Standby)) else { return Ok(()) };
        if !disk.is_serving {
            return Err(Fault::unavailable("waiting for its synchronous disk"));
        }
        let directory = directory(&disk, part)?;
        blocking(turn, move || staging::remove(&directory)).await
    }

    /// Has the disk of a volume without a size make room for `bytes`.
    pub(super) async fn reserve_on_disk(&self, name: &str, bytes: u64) {
        let held = self.get(name).filter(|held| held.volume.size_bytes == 0);
        if let Some(part) = held.and_then(|held| held.volume.disk) {
            self.disks.reserve(&part.disk_id, bytes).await;
        }
    }
}
