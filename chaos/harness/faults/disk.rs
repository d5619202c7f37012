//! An in-memory disk with injectable faults: lost unsynced data, torn writes, failed or slow syncs, and no space.
//!
//! This is the model; `mount` exposes it as a file system. Names are durable at once, contents only after `fsync` or
//! `fdatasync`.

mod mount;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::time::Duration;

use quorate_base::Rng;

pub use self::mount::Disk;

/// The root directory.
const ROOT: u64 = 1;
/// The unit of atomic writes, in bytes.
const SECTOR: u64 = 512;

/// Why an operation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    /// The entry does not exist or has the wrong type.
    Missing,
    /// The entry already exists.
    Exists,
    /// The directory is not empty.
    NotEmpty,
    /// No space is left.
    Full,
    /// The device failed.
    Broken,
}

/// The active faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct DiskFaults {
    /// Syncs fail and lose the unsynced data.
    syncs_fail: bool,
    /// Files cannot grow.
    full: bool,
    /// How long each sync takes.
    delay: Duration,
}

/// An unsynced change to a file.
#[derive(Clone, Debug)]
enum Change {
    Write { at: usize, bytes: Vec<u8> },
    Length(usize),
}

impl Change {
    fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Self::Write { at, bytes } => {
                let end = at + bytes.len();
                if to.len() < end {
                    to.resize(end, 0);
                }
                if let Some(place) = to.get_mut(*at..end) {
                    place.copy_from_slice(bytes);
                }
            }
            Self::Length(length) => to.resize(*length, 0),
        }
    }

    /// The part that survives a power loss during the write: nothing, all, or up to the end of a sector of the file.
    fn torn(self, rng: &mut Rng) -> Self {
        match self {
            Self::Write { at, mut bytes } => {
                let start = at as u64;
                let end = start + bytes.len() as u64;
                let tear = rng.between(start / SECTOR, end.div_ceil(SECTOR)) * SECTOR;
                bytes.truncate(usize::try_from(tear.saturating_sub(start)).unwrap_or_default());
                Self::Write { at, bytes }
            }
            other @ Self::Length(_) => other,
        }
    }
}

/// A file as processes see it, and as it would be after a power cut.
#[derive(Debug, Default)]
struct Content {
    live: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
}

impl Content {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.live);
        self.pending.push(change);
    }

    fn sync(&mut self) {
        self.pending.drain(..).for_each(|change| change.apply(&mut self.durable));
    }

    /// Keeps a random subset of the unsynced changes, in any order, one of them torn.
    fn lose_power(&mut self, rng: &mut Rng) {
        let kept = rng.between(0, 100);
        let torn = rng.below(self.pending.len() as u64);
        for (number, change) in (0..).zip(std::mem::take(&mut self.pending)) {
            if number == torn {
                change.torn(rng).apply(&mut self.durable);
            } else if rng.below(100) < kept {
                change.apply(&mut self.durable);
            }
        }
        self.live.clone_from(&self.durable);
    }
}

#[derive(Debug)]
enum Node {
    Directory(BTreeMap<OsString, u64>),
    File(Content),
}

/// The contents of a disk. Unlinked files are kept, since they may still be open.
#[derive(Debug)]
struct Contents {
    nodes: BTreeMap<u64, Node>,
    trouble: DiskFaults,
    /// Number of operations that failed for lack of space.
    refused: u64,
}

impl Contents {
    fn new() -> Self {
        let nodes = BTreeMap::from([(ROOT, Node::Directory(BTreeMap::new()))]);
        Self { nodes, trouble: DiskFaults::default(), refused: 0 }
    }

    fn directory(&mut self, id: u64) -> Result<&mut BTreeMap<OsString, u64>, Refusal> {
        match self.nodes.get_mut(&id) {
            Some(Node::Directory(names)) => Ok(names),
            _ => Err(Refusal::Missing),
        }
    }

    fn file(&mut self, id: u64) -> Result<&mut Content, Refusal> {
        match self.nodes.get_mut(&id) {
            Some(Node::File(content)) => Ok(content),
            _ => Err(Refusal::Missing),
        }
    }

    fn find(&mut self, directory: u64, name: &OsStr) -> Result<u64, Refusal> {
        self.directory(directory)?.get(name).copied().ok_or(Refusal::Missing)
    }

    fn add(&mut self, directory: u64, name: &OsStr, node: Node) -> Result<u64, Refusal> {
        let id = self.nodes.last_key_value().map_or(ROOT, |(id, _)| *id) + 1;
        let full = self.trouble.full;
        let names = self.directory(directory)?;
        if names.contains_key(name) {
            return Err(Refusal::Exists);
        }
        if full {
            return Err(Refusal::Full);
        }
        names.insert(name.to_owned(), id);
        self.nodes.insert(id, node);
        Ok(id)
    }

    fn remove(&mut self, directory: u64, name: &OsStr) -> Result<(), Refusal> {
        let id = self.find(directory, name)?;
        if self.directory(id).is_ok_and(|names| !names.is_empty()) {
            return Err(Refusal::NotEmpty);
        }
        self.directory(directory)?.remove(name);
        Ok(())
    }

    fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), Refusal> {
        let id = self.find(from.0, from.1)?;
        if self.find(to.0, to.1).is_ok_and(|there| self.directory(there).is_ok_and(|names| !names.is_empty()))
        {
            return Err(Refusal::NotEmpty);
        }
        self.directory(to.0)?.insert(to.1.to_owned(), id);
        self.directory(from.0)?.remove(from.1);
        Ok(())
    }

    fn read(&mut self, id: u64, at: u64, most: u32) -> Result<&[u8], Refusal> {
        let live = &self.file(id)?.live;
        let at = usize::try_from(at).unwrap_or(usize::MAX).min(live.len());
        let end = at.saturating_add(most as usize).min(live.len());
        Ok(live.get(at..end).unwrap_or_default())
    }

    fn write(&mut self, id: u64, at: u64, bytes: &[u8]) -> Result<(), Refusal> {
        let full = self.trouble.full;
        let file = self.file(id)?;
        let at = usize::try_from(at).map_err(|_| Refusal::Full)?;
        if full && at + bytes.len() > file.live.len() {
            return Err(Refusal::Full);
        }
        file.change(Change::Write { at, bytes: bytes.to_owned() });
        Ok(())
    }

    fn resize(&mut self, id: u64, length: u64) -> Result<(), Refusal> {
        let full = self.trouble.full;
        let file = self.file(id)?;
        let length = usize::try_from(length).map_err(|_| Refusal::Full)?;
        if full && length > file.live.len() {
            return Err(Refusal::Full);
        }
        file.change(Change::Length(length));
        Ok(())
    }

    fn sync(&mut self, id: u64) -> Result<(), Refusal> {
        let fails = self.trouble.syncs_fail;
        let Ok(file) = self.file(id) else { return Ok(()) };
        if fails {
            // As Linux does it: the pages count as clean from now on.
            file.pending.clear();
            return Err(Refusal::Broken);
        }
        file.sync();
        Ok(())
    }

    fn lose_power(&mut self, rng: &mut Rng) {
        for node in self.nodes.values_mut() {
            if let Node::File(content) = node {
                content.lose_power(rng);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(disk: &mut Contents, name: &str) -> u64 {
        disk.add(ROOT, OsStr::new(name), Node::File(Content::default())).unwrap()
    }

    #[test]
    fn a_power_cut_takes_only_what_was_not_synced() {
        let mut lost = 0;
        let mut kept = 0;
        let mut torn = 0;
        for seed in 0..200 {
            let mut disk = Contents::new();
            let id = file(&mut disk, "a");
            disk.write(id, 0, &[1; 1024]).unwrap();
            disk.sync(id).unwrap();
            disk.write(id, 1024, &[2; 1024]).unwrap();
            disk.write(id, 2048, &[3; 1024]).unwrap();
            assert_eq!(disk.read(id, 0, 9_999).unwrap().len(), 3072);
            disk.lose_power(&mut Rng::seeded(seed));
            let left = disk.read(id, 0, 9_999).unwrap();
            assert_eq!(left[..1024], [1; 1024]);
            match left.len() {
                1024 => lost += 1,
                3072 if left[1024] == 2 => kept += 1,
                _ => torn += 1,
            }
        }
        assert!(lost > 0 && kept > 0 && torn > 0, "{lost} {kept} {torn}");
    }

    #[test]
    fn a_write_tears_between_sectors_of_the_file() {
        let ends: std::collections::BTreeSet<usize> = (0..100)
            .map(|seed| {
                let mut file = vec![0; 500];
                Change::Write { at: 500, bytes: vec![1; 600] }.torn(&mut Rng::seeded(seed)).apply(&mut file);
                file.len()
            })
            .collect();
        assert_eq!(ends, [500, 512, 1024, 1100].into());
    }

    #[test]
    fn a_failed_sync_is_told_and_loses_the_bytes() {
        let mut disk = Contents::new();
        let id = file(&mut disk, "a");
        disk.write(id, 0, b"old").unwrap();
        disk.sync(id).unwrap();
        disk.write(id, 0, b"new").unwrap();
        disk.trouble.syncs_fail = true;
        assert_eq!(disk.sync(id), Err(Refusal::Broken));
        disk.trouble = DiskFaults::default();
        disk.sync(id).unwrap();
        disk.lose_power(&mut Rng::seeded(1));
        assert_eq!(disk.read(id, 0, 9).unwrap(), b"old");
    }

    #[test]
    fn a_full_disk_takes_what_needs_no_room() {
        let mut disk = Contents::new();
        let id = file(&mut disk, "a");
        disk.write(id, 0, b"four").unwrap();
        disk.trouble.full = true;
        disk.write(id, 1, b"our").unwrap();
        assert_eq!(disk.write(id, 2, b"more"), Err(Refusal::Full));
        assert_eq!(disk.resize(id, 5), Err(Refusal::Full));
        assert_eq!(disk.add(ROOT, OsStr::new("b"), Node::File(Content::default())), Err(Refusal::Full));
        disk.resize(id, 1).unwrap();
        disk.remove(ROOT, OsStr::new("a")).unwrap();
    }

    #[test]
    fn names_move_and_directories_with_something_in_them_stay() {
        let mut disk = Contents::new();
        let directory = disk.add(ROOT, OsStr::new("f"), Node::Directory(BTreeMap::new())).unwrap();
        let id = file(&mut disk, "a");
        disk.rename((ROOT, OsStr::new("a")), (directory, OsStr::new("b"))).unwrap();
        assert_eq!(
            (disk.find(directory, OsStr::new("b")), disk.find(ROOT, OsStr::new("a"))),
            (Ok(id), Err(Refusal::Missing))
        );
        assert_eq!(disk.remove(ROOT, OsStr::new("f")), Err(Refusal::NotEmpty));
    }
}
