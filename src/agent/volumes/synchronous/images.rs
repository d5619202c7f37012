//! The two open image files of a disk, and the stamp at the end of each. Every function blocks.
//!
//! A stamp is shorter than a sector, so the loop device does not have it. Being in the file, it goes back in time with the data.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quorate_model::disk::{DiskFault, DiskOrder, DiskStamp, Seal, Stamp};
use rustix::fs::FallocateFlags;
use serde::{Deserialize, Serialize};

use super::extents::MIB;
use super::metadata::{self, Header};

const STAMP_BYTES: usize = 256;
/// A sealed file gets a time this far back, so that a write in the same second still changes it.
const BACKDATING: Duration = Duration::from_secs(2);

/// A stamp as it is stored: JSON, padded with spaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    disk: String,
    number: u64,
    doubted: u64,
    seed: u64,
    /// The modification time that the data file was left with, in seconds.
    sealed_at: Option<u64>,
}

#[derive(Debug)]
struct Image {
    path: PathBuf,
    file: File,
}

impl Image {
    fn open(path: &Path, may_create: bool) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(may_create).truncate(false).mode(0o600);
        Ok(Self { path: path.to_owned(), file: options.open(path)? })
    }

    /// Without the stamp.
    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len() / MIB * MIB)
    }

    fn stored(&self) -> io::Result<Option<Stored>> {
        let mut bytes = [0; STAMP_BYTES];
        let count = self.file.read_at(&mut bytes, self.size_bytes()?)?;
        Ok(serde_json::from_slice(&bytes[..count]).ok())
    }

    fn store(&self, stored: &Stored, offset: u64) -> io::Result<()> {
        let text = format!("{:STAMP_BYTES$}", serde_json::to_string(stored)?);
        self.file.write_all_at(text.as_bytes(), offset)?;
        self.file.sync_data()
    }

    /// Never shrinks it. The stamp is at the new end before it leaves the old one.
    fn extend(&self, bytes: u64) -> io::Result<()> {
        let old_bytes = self.size_bytes()?;
        if bytes <= old_bytes {
            return Ok(());
        }
        match self.stored()? {
            Some(stored) => {
                self.store(&stored, bytes)?;
                self.file.write_all_at(&[0; STAMP_BYTES], old_bytes)?;
            }
            None => self.file.set_len(bytes)?,
        }
        self.file.sync_all()
    }
}

/// The data and the metadata of a disk.
#[derive(Debug)]
pub(super) struct Images {
    id: String,
    data: Image,
    metadata: Image,
    /// The stamp that they are known to have.
    stamp: Option<Stamp>,
}

impl Images {
    pub(super) fn open(id: &str, [data, metadata]: &[PathBuf; 2], may_create: bool) -> io::Result<Self> {
        let (data, metadata) = (Image::open(data, may_create)?, Image::open(metadata, may_create)?);
        Ok(Self { id: id.to_owned(), data, metadata, stamp: None })
    }

    const fn both(&self) -> [&Image; 2] {
        [&self.data, &self.metadata]
    }

    pub(super) const fn data(&self) -> &File {
        &self.data.file
    }

    pub(super) const fn stamp(&self) -> Option<Stamp> {
        self.stamp
    }

    pub(super) fn inodes(&self) -> io::Result<[u64; 2]> {
        Ok([self.data.file.metadata()?.ino(), self.metadata.file.metadata()?.ino()])
    }

    pub(super) fn header(&self) -> io::Result<Header> {
        Header::read(&self.metadata.file)
    }

    /// The earlier of the two stamps.
    fn read_stamp(&self) -> io::Result<Option<Stamp>> {
        let own = |stored: Option<Stored>| stored.filter(|stored| stored.disk == self.id);
        let Some((data, metadata)) = own(self.data.stored()?).zip(own(self.metadata.stored()?)) else {
            return Ok(None);
        };
        let modified = u64::try_from(self.data.file.metadata()?.mtime()).ok();
        let seal = match data.sealed_at.filter(|_| data == metadata) {
            None => Seal::Open,
            sealed_at if sealed_at == modified => Seal::Intact,
            Some(_) => Seal::Broken,
        };
        let Stored { number, doubted, seed, .. } = std::cmp::min_by_key(data, metadata, |one| one.number);
        Ok(Some(Stamp { record: DiskStamp { number, doubted, seed }, seal }))
    }

    /// What is wrong with the files.
    pub(super) fn examine(&mut self, order: &DiskOrder) -> io::Result<DiskFault> {
        for image in self.both() {
            let inode = image.file.metadata()?.ino();
            match fs::metadata(&image.path) {
                Ok(found) if found.ino() == inode => {}
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => return Ok(DiskFault::Removed),
            }
        }
        if self.metadata.size_bytes()? == 0 || self.data.size_bytes()? < self.header()?.size_bytes {
            return Ok(DiskFault::Truncated);
        }
        let found = self.read_stamp()?;
        let fault = match (self.stamp, found) {
            (Some(_), None) => DiskFault::Truncated,
            (Some(known), Some(found)) if found.record.number < known.record.number => DiskFault::RolledBack,
            _ => Stamp::fault(found, order),
        };
        if matches!(fault, DiskFault::Unspecified | DiskFault::Altered) {
            self.stamp = found;
        }
        Ok(fault)
    }

    /// A stamp with an intact seal is for files that the kernel no longer has.
    pub(super) fn write_stamp(&mut self, stamp: Stamp) -> io::Result<()> {
        let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(BACKDATING);
        let sealed_at = (stamp.seal == Seal::Intact).then_some(since_epoch.as_secs());
        let DiskStamp { number, doubted, seed } = stamp.record;
        let stored = Stored { disk: self.id.clone(), number, doubted, seed, sealed_at };
        // The seal counts only once both files have it, so the data is flushed and dated by then.
        self.data.store(&stored, self.data.size_bytes()?)?;
        if let Some(seconds) = sealed_at {
            self.data.file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))?;
            self.both().iter().try_for_each(|image| image.file.sync_all())?;
        }
        self.metadata.store(&stored, self.metadata.size_bytes()?)?;
        self.stamp = Some(stamp);
        Ok(())
    }

    /// The data stays sparse. The metadata does not, because it must be writable on a full file system.
    pub(super) fn grow(&self, bytes: u64) -> io::Result<()> {
        let metadata_bytes = metadata::size_for(bytes);
        let allocated =
            rustix::fs::fallocate(&self.metadata.file, FallocateFlags::KEEP_SIZE, 0, metadata_bytes);
        if allocated == Err(rustix::io::Errno::NOSPC) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.metadata.extend(metadata_bytes)?;
        self.data.extend(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sealed files of 8 MiB whose stamp the cluster has recorded.
    struct Disk {
        directory: tempfile::TempDir,
        order: DiskOrder,
    }

    impl Disk {
        fn new() -> Self {
            let order = DiskOrder { stamp: 5, has_peer: true, ..DiskOrder::default() };
            let disk = Self { directory: tempfile::tempdir().unwrap(), order };
            let mut images = disk.open();
            images.grow(8 * MIB).unwrap();
            images.metadata.file.write_all_at(&(8 * MIB / 512).to_be_bytes(), 0).unwrap();
            images.write_stamp(Stamp::first(&disk.order)).unwrap();
            disk
        }

        fn paths(&self) -> [PathBuf; 2] {
            ["data", "metadata"].map(|name| self.directory.path().join(name))
        }

        fn open(&self) -> Images {
            Images::open("a", &self.paths(), true).unwrap()
        }

        fn fault(&self) -> DiskFault {
            self.open().examine(&self.order).unwrap()
        }
    }

    #[test]
    fn files_that_were_left_alone_are_intact() {
        let disk = Disk::new();
        let mut images = disk.open();
        assert_eq!(images.examine(&disk.order).unwrap(), DiskFault::Unspecified);
        assert_eq!(images.stamp(), Some(Stamp::first(&disk.order)));
    }

    #[test]
    fn either_file_from_an_earlier_time_is_noticed() {
        for which in [0, 1] {
            let mut disk = Disk::new();
            let path = &disk.paths()[which];
            let earlier = fs::read(path).unwrap();
            let mut running = disk.open();
            running.write_stamp(Stamp::first(&disk.order).opened(&disk.order)).unwrap();
            fs::write(path, earlier).unwrap();
            assert_eq!(running.examine(&disk.order).unwrap(), DiskFault::RolledBack);
            disk.order.stamp += 1;
            assert_eq!(disk.fault(), DiskFault::RolledBack);
        }
    }

    #[test]
    fn a_write_to_sealed_files_and_a_cut_are_noticed() {
        let disk = Disk::new();
        disk.open().data().write_all_at(b"x", MIB).unwrap();
        assert_eq!(disk.fault(), DiskFault::Altered);
        disk.open().data().set_len(MIB).unwrap();
        assert_eq!(disk.fault(), DiskFault::Truncated);
        disk.open().data().set_len(8 * MIB + STAMP_BYTES as u64).unwrap();
        assert_eq!(disk.fault(), DiskFault::Removed);
    }

    #[test]
    fn another_file_at_the_path_and_another_disks_files_are_noticed() {
        let disk = Disk::new();
        let mut running = disk.open();
        let other = disk.directory.path().join("other");
        fs::copy(&disk.paths()[0], &other).unwrap();
        fs::rename(other, &disk.paths()[0]).unwrap();
        assert_eq!(running.examine(&disk.order).unwrap(), DiskFault::Removed);
        let mut foreign = Images::open("b", &disk.paths(), false).unwrap();
        assert_eq!(foreign.examine(&disk.order).unwrap(), DiskFault::Removed);
    }

    #[test]
    fn files_without_stamps_get_one_behind_their_data_and_are_compared() {
        let mut disk = Disk::new();
        disk.order.stamp = 0;
        let contents = vec![7; 8 * MIB as usize];
        fs::write(&disk.paths()[0], &contents).unwrap();
        let mut images = disk.open();
        images.metadata.file.set_len(metadata::size_for(8 * MIB)).unwrap();
        assert_eq!(images.examine(&disk.order).unwrap(), DiskFault::Unspecified);
        let opened = images.stamp().unwrap_or_default().opened(&disk.order);
        images.write_stamp(opened).unwrap();
        assert_eq!(opened.record, DiskStamp { number: 1, doubted: 1, seed: 0 });
        let stamped = fs::read(&disk.paths()[0]).unwrap();
        assert!(stamped.starts_with(&contents) && stamped.len() < contents.len() + 512);
    }

    #[test]
    fn the_stamp_moves_with_the_end_and_leaves_zeros() {
        let disk = Disk::new();
        let mut images = disk.open();
        images.write_stamp(Stamp::first(&disk.order).opened(&disk.order)).unwrap();
        images.grow(16 * MIB).unwrap();
        assert_eq!(disk.fault(), DiskFault::Unspecified);
        let data = fs::read(&disk.paths()[0]).unwrap();
        assert_eq!(data.iter().position(|byte| *byte != 0), Some(16 * MIB as usize));
    }
}
