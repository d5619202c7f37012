//! The directory of a disk, and how its files come to be.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_base::durable;
use quorate_model::disk::{DiskFault, DiskOrder, DiskRole, Stamp};

use super::extents::MIB;
use super::images::Images;
use super::metadata::{self, Beginning};
use super::room;
use super::tools::{Failure, run_patiently};
use crate::volumes::disk::private_dir;
use crate::volumes::headroom;

pub(super) const DATA: &str = "data.img";
const METADATA: &str = "drbd.img";
/// The metadata gets its name last, so an attempt that was interrupted counts for nothing.
const NEW_METADATA: &str = "drbd.new";
/// Exists until a new primary has its file system.
const UNFORMATTED: &str = "unformatted";
/// Has the time of the last change of roles, and whether that has made this disk the primary.
const ROLE: &str = "role";
/// From this size on, `mkfs.ext4` would make the journal larger than 64 MiB. Each copy and comparison reads all of it.
const LARGE_BYTES: u64 = 8 << 30;

/// The directory of one disk.
#[derive(Debug, Clone)]
pub(super) struct Files(PathBuf);

/// The size that a disk gets for an order. Loop devices and file systems have whole blocks, and DRBD's bitmap has whole words.
pub(super) const fn aligned_size(order: &DiskOrder) -> u64 {
    order.size_bytes.next_multiple_of(MIB)
}

pub(super) fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(io::Error::from)??)
}

/// The metadata of a primary that has all its data.
fn whole(order: &DiskOrder, size_bytes: u64) -> Beginning {
    // DRBD gives small generations a meaning.
    Beginning { generation: order.origin.max(MIB), size_bytes, missing: None }
}

/// The metadata of a new standby. `fault` is what was wrong with the files that it had.
fn empty(order: &DiskOrder, fault: DiskFault) -> Option<Beginning> {
    if let Some(seed) = order.seed.as_ref().filter(|seed| seed.generation != 0) {
        let missing = Some(seed.bounds_mib.clone());
        return Some(Beginning { generation: seed.generation, size_bytes: seed.size_bytes, missing });
    }
    let has_never_connected = order.origin != 0 && !order.keeps_evidence && !fault.is_damage();
    has_never_connected.then(|| Beginning { missing: Some(Vec::new()), ..whole(order, aligned_size(order)) })
}

impl Files {
    pub(super) fn new(class_directory: &Path, id: &str) -> Self {
        Self(class_directory.join("disks").join(id))
    }

    pub(super) const fn at(directory: PathBuf) -> Self {
        Self(directory)
    }

    pub(super) fn directory(&self) -> &Path {
        &self.0
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    pub(super) fn data(&self) -> PathBuf {
        self.path(DATA)
    }

    pub(super) fn metadata(&self) -> PathBuf {
        self.path(METADATA)
    }

    pub(super) fn images(&self) -> [PathBuf; 2] {
        [self.data(), self.metadata()]
    }

    pub(super) fn mount_point(&self) -> PathBuf {
        Self::mount_point_in(&self.0)
    }

    pub(super) fn mount_point_in(directory: &Path) -> PathBuf {
        directory.join("mnt")
    }

    pub(super) fn exist(&self) -> bool {
        self.images().iter().all(|image| image.exists())
    }

    pub(super) fn size_bytes(&self) -> u64 {
        fs::metadata(self.data()).map_or(0, |found| found.len() / MIB * MIB)
    }

    /// The room that the data takes on this machine.
    pub(super) fn allocated_bytes(&self) -> u64 {
        fs::metadata(self.data()).map_or(0, |found| found.blocks() * 512)
    }

    /// Makes empty files, in place of any that have this `fault`.
    pub(super) async fn create(&self, order: &DiskOrder, fault: DiskFault) -> Result<(), Failure> {
        let is_primary = order.role() == DiskRole::Primary;
        let needed_bytes = order.seed.as_ref().map_or(0, |seed| seed.allocated_bytes);
        let files = self.clone();
        let free_bytes = blocking(move || {
            private_dir(&files.mount_point())?;
            unless_absent(fs::remove_file(files.metadata()))?;
            // Such data is still better than none, should the primary be lost meanwhile.
            if matches!(fault, DiskFault::RolledBack | DiskFault::Altered | DiskFault::LostWrites) {
                files.move_to_older(needed_bytes)?;
            }
            unless_absent(fs::remove_file(files.data()))?;
            if !headroom::fits(&files.0, needed_bytes)? {
                let needed_mib = needed_bytes.div_ceil(MIB);
                return Err(io::Error::other(format!(
                    "the node has no room for {needed_mib}MiB: free some space"
                )));
            }
            if files.has_older() {
                files.mark_unflushed()?;
            } else {
                files.remove_markers()?;
            }
            if is_primary {
                File::create(files.path(UNFORMATTED))?;
            }
            Ok(headroom::space(&files.0)?.0)
        })
        .await?;
        let own_bytes = if order.may_grow && order.keeps_evidence { room::first_size(free_bytes) } else { 0 };
        let bytes = aligned_size(order).max(own_bytes / MIB * MIB);
        self.complete(order, bytes, if is_primary { Some(whole(order, bytes)) } else { empty(order, fault) })
            .await
    }

    /// Gives up an unfinished catch-up for the whole state from before it.
    pub(super) async fn revert(&self, order: &DiskOrder) -> Result<(), Failure> {
        let files = self.clone();
        blocking(move || files.link_older()).await?;
        let bytes = aligned_size(order).max(self.size_bytes());
        self.complete(order, bytes, Some(whole(order, bytes))).await?;
        let files = self.clone();
        blocking(move || files.remove_markers()).await?;
        self.clone().end_catch_up().await
    }

    /// Gives the data file its size, new metadata and a stamp.
    async fn complete(
        &self,
        order: &DiskOrder,
        bytes: u64,
        beginning: Option<Beginning>,
    ) -> Result<(), Failure> {
        let new = self.path(NEW_METADATA);
        let (id, paths) = (order.id.clone(), [self.data(), new.clone()]);
        let mut images = blocking(move || {
            let [_, new] = &paths;
            unless_absent(fs::remove_file(new))?;
            let images = Images::open(&id, &paths, true)?;
            images.grow(bytes).map(|()| images)
        })
        .await?;
        metadata::create(&new, beginning).await?;
        let (files, stamp) = (self.clone(), order.keeps_evidence.then(|| Stamp::first(order)));
        blocking(move || {
            stamp.map_or(Ok(()), |stamp| images.write_stamp(stamp))?;
            File::open(&new)?.sync_all()?;
            fs::rename(new, files.metadata())?;
            files.0.ancestors().take(3).try_for_each(durable::sync_directory)
        })
        .await
    }

    /// Gives a new primary its file system, through the device so that the standby gets it too.
    pub(super) async fn format_if_new(&self, device: &Path) -> Result<(), Failure> {
        let marker = self.path(UNFORMATTED);
        if !marker.exists() {
            return Ok(());
        }
        let journal = if self.size_bytes() >= LARGE_BYTES { "-J size=64" } else { "" };
        // The file is all zeros, which ext4 need not write again. Before e2fsprogs 1.47, it can only put that off.
        let format = format!("mkfs.ext4 -F -q -m0 -T default -b 4096 {journal} -E nodiscard");
        if run_patiently(&format!("{format},assume_storage_prezeroed=1"), &[device]).await.is_err() {
            run_patiently(&format!("{format},lazy_itable_init=1,lazy_journal_init=1"), &[device]).await?;
        }
        blocking(move || fs::remove_file(&marker).and_then(|()| durable::sync_parent(&marker))).await
    }

    pub(super) async fn remove(&self) -> Result<(), Failure> {
        let directory = self.0.clone();
        blocking(move || if directory.exists() { fs::remove_dir_all(directory) } else { Ok(()) }).await
    }

    /// When the roles last changed, and whether this disk has been the primary since.
    pub(super) fn last_role(&self) -> Option<(u64, bool)> {
        let text = fs::read_to_string(self.path(ROLE)).ok()?;
        let (changed_ms, is_primary) = text.trim().split_once(' ')?;
        changed_ms.parse().ok().zip(is_primary.parse().ok())
    }

    pub(super) async fn save_role(&self, (changed_ms, is_primary): (u64, bool)) -> Result<(), Failure> {
        let file = self.path(ROLE);
        blocking(move || durable::replace(&file, format!("{changed_ms} {is_primary}\n").as_bytes())).await
    }
}
