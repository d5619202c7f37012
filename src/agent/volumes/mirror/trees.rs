//! The directories at one end of a mirror, with what is known about them. Every method blocks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_archive::Root;
use quorate_archive::mirror::{self, Capture, LargeFile, Manifest, Output, Scan};
use quorate_base::sync::lock;
use quorate_base::{Clock, Timestamp};
use quorate_model::quantity::memory;
use quorate_wire::status::ApiError;

use super::failure;
use crate::volumes::Volumes;
use crate::volumes::classes::spare;
use crate::volumes::headroom::Headroom;

/// Covers the tick of the kernel's clock, and file systems that store only seconds.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);
/// A pass that follows this soon after a sync needs none. It only reads a few more files.
const SYNC_INTERVAL: Duration = Duration::from_secs(30);

/// What a manifest describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::volumes) enum Purpose {
    /// A volume, as its move has sent it.
    Move,
    /// A volume, as its standby copy has it.
    Standby,
    /// A volume, as its staging copy has it.
    Backup,
    /// The staging copy.
    Staging,
    /// A copy that this node receives.
    Copy,
    /// The data of a Compose project, as its takeover has copied it.
    Takeover,
}

/// The name that the engine has for the first volume of a mirror, and what the mirror is for.
type Key = (String, Purpose);

/// The manifests between two mirrors. Without them, every file is read again.
#[derive(Debug, Clone, Default)]
pub(in crate::volumes) struct Manifests(Arc<Mutex<BTreeMap<Key, Vec<Manifest>>>>);

impl Manifests {
    pub(in crate::volumes) fn forget(&self, volume: &str) {
        lock(&self.0).retain(|(name, _), _| name != volume);
    }
}

struct Tree {
    path: PathBuf,
    manifest: Option<Manifest>,
    /// Takes the place of the manifest between a pause and the pass that follows it.
    capture: Option<Capture>,
}

pub(in crate::volumes) struct Trees {
    trees: Vec<Tree>,
    key: (String, Purpose),
    cache: Manifests,
    work_dir: PathBuf,
    clock: Clock,
    synced_at: Timestamp,
}

impl Trees {
    /// Takes over the manifests that the last mirror of this purpose has kept.
    pub(in crate::volumes) fn new(
        volumes: &Volumes,
        first: &str,
        purpose: Purpose,
        paths: Vec<PathBuf>,
    ) -> Self {
        let key = (first.to_owned(), purpose);
        let kept = lock(&volumes.manifests.0).remove(&key).filter(|kept| kept.len() == paths.len());
        let mut kept = kept.into_iter().flatten();
        Self {
            trees: paths
                .into_iter()
                .map(|path| Tree { path, manifest: kept.next(), capture: None })
                .collect(),
            key,
            cache: volumes.manifests.clone(),
            work_dir: volumes.root.clone(),
            clock: volumes.clock.clone(),
            synced_at: Timestamp::EPOCH,
        }
    }

    /// Leaves the manifests to the next mirror.
    pub(in crate::volumes) fn keep(&mut self) {
        let manifests = self.trees.iter_mut().filter_map(|tree| tree.manifest.take()).collect();
        lock(&self.cache.0).insert(self.key.clone(), manifests);
    }

    pub(in crate::volumes) fn indices(&self) -> std::ops::Range<usize> {
        0..self.trees.len()
    }

    pub(in crate::volumes) fn path(&self, index: usize) -> &Path {
        &self.trees[index].path
    }

    pub(in crate::volumes) fn root(&self, index: usize) -> Result<Root, ApiError> {
        let path = self.path(index);
        let root = if path.is_file() { Root::open_file(path) } else { Root::open(path) };
        root.map_err(|error| failure(format_args!("cannot open {}: {error}", path.display())))
    }

    pub(in crate::volumes) fn manifest(&self, index: usize) -> Option<&Manifest> {
        self.trees[index].manifest.as_ref()
    }

    pub(in crate::volumes) fn digest(&self, index: usize) -> Option<u128> {
        self.manifest(index).map(Manifest::digest)
    }

    /// Makes the next pass start from what the other end has.
    pub(in crate::volumes) fn start_from(&mut self, index: usize, theirs: Manifest) {
        self.trees[index].manifest = Some(theirs);
    }

    /// A file without a name, which is gone once it is closed.
    pub(in crate::volumes) fn scratch_file(&self) -> Result<File, ApiError> {
        let cannot =
            |error| failure(format_args!("cannot create a file in {}: {error}", self.work_dir.display()));
        tempfile::tempfile_in(&self.work_dir).map_err(cannot)
    }

    pub(in crate::volumes) fn disk_usage(&self, index: usize) -> Result<u64, ApiError> {
        mirror::disk_usage(&self.root(index)?).map_err(failure)
    }

    /// Writes the trees to disk.
    pub(in crate::volumes) fn sync(&mut self) -> Result<(), ApiError> {
        let began = self.clock.now();
        self.indices().try_for_each(|index| mirror::sync(&self.root(index)?).map_err(failure))?;
        self.synced_at = began;
        Ok(())
    }

    /// Lets the next pass trust the times of files that containers have not changed lately.
    pub(in crate::volumes) fn settle(&mut self) -> Result<(), ApiError> {
        if self.clock.now().since(self.synced_at) < SYNC_INTERVAL { Ok(()) } else { self.sync() }
    }

    fn settled_before(&self) -> i64 {
        (self.synced_at.saturating_sub(CLOCK_MARGIN).as_millis() / 1000) as i64
    }

    /// Fixes the moment that the next pass shows. `largest_read` gets the largest file that could not be cloned.
    pub(in crate::volumes) fn capture(
        &mut self,
        check: super::Check<'_>,
        largest_read: &mut Option<LargeFile>,
    ) -> Result<(), ApiError> {
        let mut headroom = Headroom::new(Some(self.work_dir.clone()));
        let progress = &mut |bytes| check().and_then(|()| headroom.take(bytes as usize));
        for index in self.indices() {
            let root = self.root(index)?;
            let storage = self.scratch_file()?;
            let previous = self.trees[index].manifest.take();
            let settled_before = self.settled_before();
            let scan = Scan { root: &root, previous: previous.as_ref(), storage, settled_before, progress };
            let mut largest = None;
            let captured = mirror::capture(scan, self.scratch_file()?, &mut largest);
            *largest_read = largest_read.take().into_iter().chain(largest).max_by_key(|file| file.bytes);
            self.trees[index].capture = Some(captured.map_err(failure)?);
        }
        Ok(())
    }

    /// Sends what has changed since a tree's manifest, up to its capture or else up to now.
    pub(in crate::volumes) fn pass(
        &mut self,
        index: usize,
        output: Output<'_>,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(), ApiError> {
        let storage = self.scratch_file()?;
        if let Some(capture) = self.trees[index].capture.take() {
            self.trees[index].manifest = Some(capture.finish(storage, output, progress).map_err(failure)?);
            return Ok(());
        }
        let settled_before = self.settled_before();
        let root = self.root(index)?;
        let previous = self.trees[index].manifest.take();
        let scan = Scan { root: &root, previous: previous.as_ref(), storage, settled_before, progress };
        self.trees[index].manifest = Some(mirror::scan(scan, output).map_err(failure)?);
        Ok(())
    }

    /// Reads back trees that only the agent writes.
    pub(in crate::volumes) fn describe(&mut self, check: super::Check<'_>) -> Result<(), ApiError> {
        // Nothing maps their files into memory, so no sync is needed.
        self.synced_at = self.clock.now();
        self.indices().try_for_each(|index| self.pass(index, Output::None, &mut |_| check()))
    }
}

/// Refuses a copy that would put a node under disk pressure.
pub(in crate::volumes) fn require_room(directory: &Path, bytes: u64, what: &str) -> Result<(), ApiError> {
    let spare = spare(directory);
    if bytes <= spare {
        return Ok(());
    }
    let directory = directory.display();
    let rounded = |bytes: u64| memory(bytes.next_multiple_of(1 << 20));
    Err(failure(format_args!(
        "{what} needs {} in {directory}, where {} can be spared: free some space",
        rounded(bytes),
        rounded(spare)
    )))
}
