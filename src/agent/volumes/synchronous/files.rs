//! The files of a disk. They are sparse, except for DRBD's metadata, which must be writable on a full file system.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use quorate_base::durable;
use quorate_model::disk::{DiskOrder, DiskRole};
use rustix::fs::FallocateFlags;

use super::tools::{Failure, run, run_with};
use crate::volumes::disk::private_dir;

/// Loop devices and file systems have whole blocks, and DRBD's bitmap has whole bytes.
const ALIGNMENT: u64 = 1 << 20;
/// The bitmap has a bit for each 4 KiB.
const BYTES_PER_BITMAP_BYTE: u64 = 8 * 4096;
/// The exit code of `drbdmeta outdate` for a disk that is not even whole.
const INCONSISTENT: i32 = 5;
/// In DRBD's metadata, the flags of a disk that is whole and was up to date.
const UP_TO_DATE_FLAGS: u32 = 0x11;

const DATA: &str = "data.img";
/// Exists while the data file may have blocks from a catch-up that are not flushed. DRBD ticks those off without a flush, so
/// after a power cut nothing else shows that the disk lacks them.
const UNFLUSHED: &str = "unflushed";
/// Its name while the agent flushes, so that the agent never removes the marker of a catch-up that begins meanwhile.
const FLUSHING: &str = "flushing";

/// What the kernel runs in a disk's directory before it catches up.
pub(super) fn before_catch_up() -> String {
    format!("touch {UNFLUSHED} && sync {UNFLUSHED} .")
}

/// The same afterwards. It does what [`Files::flush_catch_up`] does, and needs no agent.
pub(super) fn after_catch_up() -> String {
    format!("sync {DATA} && rm -f {UNFLUSHED} {FLUSHING} && sync .")
}

/// The directory of one disk.
#[derive(Debug, Clone)]
pub(super) struct Files(PathBuf);

/// The size that a disk gets for an order.
pub(super) fn aligned_size(order: &DiskOrder) -> u64 {
    order.size_bytes.next_multiple_of(ALIGNMENT)
}

fn open(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Never shrinks either file.
fn extend(data: &Path, metadata: &Path, bytes: u64) -> io::Result<()> {
    let file = open(metadata)?;
    let metadata_bytes = (bytes / BYTES_PER_BITMAP_BYTE).next_multiple_of(ALIGNMENT) + ALIGNMENT;
    if rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, metadata_bytes)
        == Err(rustix::io::Errno::NOSPC)
    {
        return Err(io::ErrorKind::StorageFull.into());
    }
    for (file, bytes) in [(file, metadata_bytes), (open(data)?, bytes)] {
        file.set_len(bytes.max(file.metadata()?.len()))?;
        file.sync_all()?;
    }
    Ok(())
}

fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

async fn blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Result<(), Failure> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(io::Error::from)??)
}

/// What `drbdmeta restore-md` reads. With the size on record, the first attachment marks no block as changed.
fn first_metadata(order: &DiskOrder) -> String {
    let flags = if order.role() == DiskRole::Primary { UP_TO_DATE_FLAGS } else { 0 };
    let generation = order.origin.max(ALIGNMENT);
    let sectors = aligned_size(order) / 512;
    let unused = "0x0000000000000000;";
    format!(
        "version \"v08\";\nuuid {{ 0x{generation:016X}; {unused} {unused} {unused} flags 0x{flags:08X}; }}\n\
         la-size-sect {sectors};\nbm-byte-per-bit 4096;\ndevice-uuid 0x{generation:016X};\nla-peer-max-bio-size 0;\n\
         al-stripes 1;\nal-stripe-size-4k 8;\nbm {{ }}\n"
    )
}

impl Files {
    pub(super) fn new(class_directory: &Path, id: &str) -> Self {
        Self(class_directory.join("disks").join(id))
    }

    pub(super) fn at(directory: PathBuf) -> Self {
        Self(directory)
    }

    pub(super) fn directory(&self) -> &Path {
        &self.0
    }

    pub(super) fn data(&self) -> PathBuf {
        self.0.join(DATA)
    }

    pub(super) fn metadata(&self) -> PathBuf {
        self.0.join("drbd.img")
    }

    pub(super) fn mount_point(&self) -> PathBuf {
        Self::mount_point_in(&self.0)
    }

    pub(super) fn mount_point_in(directory: &Path) -> PathBuf {
        directory.join("mnt")
    }

    /// Exists until a new primary has its file system.
    fn unformatted(&self) -> PathBuf {
        self.0.join("unformatted")
    }

    /// Has the time of the last change of roles, and whether that has made this disk the primary.
    fn role(&self) -> PathBuf {
        self.0.join("role")
    }

    pub(super) fn exist(&self) -> bool {
        self.data().exists() && self.metadata().exists()
    }

    fn markers(&self) -> [PathBuf; 2] {
        [UNFLUSHED, FLUSHING].map(|name| self.0.join(name))
    }

    pub(super) fn has_unflushed_catch_up(&self) -> bool {
        self.markers().iter().any(|marker| marker.exists())
    }

    /// Removes the marker that a failed handler has left, or a catch-up that never began. It stays unless the disk `is_whole`.
    pub(super) async fn flush_catch_up(
        &self,
        is_whole: impl Fn() -> bool + Send + 'static,
    ) -> Result<(), Failure> {
        if !self.has_unflushed_catch_up() || !is_whole() {
            return Ok(());
        }
        let data = self.data();
        let [unflushed, flushing] = self.markers();
        blocking(move || {
            unless_absent(fs::rename(unflushed, &flushing))?;
            // A catch-up may have begun before the marker was renamed.
            if !is_whole() {
                return Ok(());
            }
            File::open(data)?.sync_all()?;
            unless_absent(fs::remove_file(&flushing))?;
            durable::sync_parent(&flushing)
        })
        .await
    }

    pub(super) fn size_bytes(&self) -> u64 {
        fs::metadata(self.data()).map_or(0, |found| found.len())
    }

    /// The metadata gets its name last, so an attempt that was interrupted counts for nothing.
    pub(super) async fn create(&self, order: &DiskOrder) -> Result<(), Failure> {
        let is_primary = order.role() == DiskRole::Primary;
        let new_metadata = self.0.join("drbd.new");
        let files = self.clone();
        let new = new_metadata.clone();
        let bytes = aligned_size(order);
        blocking(move || {
            private_dir(&files.mount_point())?;
            let earlier = [files.metadata(), files.data(), new.clone()];
            for file in earlier.into_iter().chain(files.markers()).filter(|file| file.exists()) {
                fs::remove_file(file)?;
            }
            if is_primary {
                File::create(files.unformatted())?;
            }
            extend(&files.data(), &new, bytes)
        })
        .await?;
        metadata_command(&new_metadata, &["create-md".as_ref()]).await?;
        if is_primary || order.origin != 0 {
            // It is read twice, which a pipe does not allow.
            let text = tempfile::NamedTempFile::new_in(&self.0)?;
            fs::write(&text, first_metadata(order))?;
            metadata_command(&new_metadata, &["restore-md".as_ref(), text.path().as_os_str()]).await?;
        }
        let files = self.clone();
        blocking(move || {
            open(&new_metadata)?.sync_all()?;
            fs::rename(new_metadata, files.metadata())?;
            files.0.ancestors().take(3).try_for_each(durable::sync_directory)
        })
        .await
    }

    pub(super) async fn grow(&self, bytes: u64) -> Result<(), Failure> {
        let files = self.clone();
        blocking(move || extend(&files.data(), &files.metadata(), bytes)).await
    }

    /// Gives a new primary its file system, through the device so that the standby gets it too.
    pub(super) async fn format_if_new(&self, device: &Path) -> Result<(), Failure> {
        let marker = self.unformatted();
        if !marker.exists() {
            return Ok(());
        }
        // The file is all zeros, which ext4 need not write again. Before e2fsprogs 1.47, it can only put that off.
        let format = "mkfs.ext4 -F -q -m0 -T default -b 4096 -E nodiscard";
        if run(&format!("{format},assume_storage_prezeroed=1"), &[device]).await.is_err() {
            run(&format!("{format},lazy_itable_init=1,lazy_journal_init=1"), &[device]).await?;
        }
        blocking(move || fs::remove_file(&marker).and_then(|()| durable::sync_parent(&marker))).await
    }

    /// Marks the blocks that a crashed primary may have been writing, which the kernel requires.
    pub(super) async fn apply_activity_log(&self) -> Result<(), Failure> {
        metadata_command(&self.metadata(), &["apply-al".as_ref()]).await
    }

    pub(super) async fn outdate(&self) -> Result<(), Failure> {
        match metadata_command(&self.metadata(), &["outdate".as_ref()]).await {
            Err(failure) if failure.code != Some(INCONSISTENT) => Err(failure),
            _ => Ok(()),
        }
    }

    pub(super) async fn remove(&self) -> Result<(), Failure> {
        let directory = self.0.clone();
        blocking(move || if directory.exists() { fs::remove_dir_all(directory) } else { Ok(()) }).await
    }

    /// When the roles last changed, and whether this disk has been the primary since.
    pub(super) fn last_role(&self) -> Option<(u64, bool)> {
        let text = fs::read_to_string(self.role()).ok()?;
        let (changed_ms, is_primary) = text.trim().split_once(' ')?;
        changed_ms.parse().ok().zip(is_primary.parse().ok())
    }

    pub(super) async fn save_role(&self, (changed_ms, is_primary): (u64, bool)) -> Result<(), Failure> {
        let file = self.role();
        blocking(move || durable::replace(&file, format!("{changed_ms} {is_primary}\n").as_bytes())).await
    }
}

async fn metadata_command(file: &Path, words: &[&OsStr]) -> Result<(), Failure> {
    let arguments = [&[file.as_os_str(), "flex-external".as_ref()], words].concat();
    run_with("drbdmeta --force - v08", &arguments, "").await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    fn run_handler(files: &Files, script: &str) {
        let status = std::process::Command::new("sh").args(["-c", script]).current_dir(&files.0).status();
        assert!(status.unwrap().success());
    }

    #[tokio::test]
    async fn a_catch_up_counts_as_unflushed_until_the_whole_disk_is_flushed() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::at(directory.path().to_owned());
        File::create(files.data()).unwrap();
        run_handler(&files, &before_catch_up());
        files.flush_catch_up(|| false).await.unwrap();
        assert!(files.has_unflushed_catch_up());

        let was_whole = AtomicBool::new(true);
        files.flush_catch_up(move || was_whole.swap(false, Ordering::Relaxed)).await.unwrap();
        assert!(files.has_unflushed_catch_up());
        run_handler(&files, &after_catch_up());
        assert!(!files.has_unflushed_catch_up());

        run_handler(&files, &before_catch_up());
        files.flush_catch_up(|| true).await.unwrap();
        assert!(!files.has_unflushed_catch_up());
    }
}
