//! The directories at one end of a mirror, with what is known about them. Every method blocks.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_archive::Root;
use quorate_archive::mirror::{
    self, Capture, LargeFile, Manifest, OpenFiles, Options, Output, Scan, Scope, Written,
};
use quorate_base::{Clock, Mono, Timestamp};
use quorate_model::quantity::memory;
use quorate_wire::agent::{MirrorMode, MirrorOrder};
use quorate_wire::status::ApiError;

use super::cache::{FULL_SCAN_INTERVAL, Kept, Key, Manifests, Purpose};
use super::failure;
use crate::volumes::Volumes;
use crate::volumes::classes::spare;
use crate::volumes::headroom::{Headroom, UNCHECKED_BYTES};

/// Covers the tick of the kernel's clock, and file systems that store only seconds.
const CLOCK_MARGIN: Duration = Duration::from_secs(1);

struct Tree {
    path: PathBuf,
    manifest: Option<Manifest>,
    /// Takes the place of the manifest between a pause and the pass that follows it.
    capture: Option<Capture>,
    needs_full_scan: bool,
}

pub(in crate::volumes) struct Trees {
    trees: Vec<Tree>,
    key: Key,
    cache: Manifests,
    /// The digests of the manifests that came from the cache.
    origin: Vec<u128>,
    /// Whether passes visit only what has changed, which a short pause and frequent updates need.
    is_tracked: bool,
    sends_pages: bool,
    finds_renames: bool,
    work_dir: PathBuf,
    clock: Clock,
    synced_at: Timestamp,
    full_scan_at: Mono,
}

impl Trees {
    /// Takes over the manifests that the last mirror of this purpose has kept. Those of a standby copy wait for [`Self::resume`].
    pub(in crate::volumes) fn new(
        volumes: &Volumes,
        first: &str,
        purpose: Purpose,
        paths: Vec<PathBuf>,
    ) -> Self {
        let tree = |path| Tree { path, manifest: None, capture: None, needs_full_scan: true };
        let mut trees = Self {
            trees: paths.into_iter().map(tree).collect(),
            key: (first.to_owned(), purpose),
            cache: volumes.manifests.clone(),
            origin: Vec::new(),
            is_tracked: purpose == Purpose::Backup,
            sends_pages: false,
            finds_renames: false,
            work_dir: volumes.root.clone(),
            clock: volumes.clock.clone(),
            synced_at: Timestamp::EPOCH,
            full_scan_at: volumes.clock.monotonic(),
        };
        if purpose != Purpose::Standby
            && let Some(kept) = trees.cache.take(&trees.key)
        {
            trees.adopt(kept);
        }
        trees
    }

    /// The trees of one end of a mirror between two nodes.
    pub(super) fn of_order(volumes: &Volumes, order: &MirrorOrder, paths: Vec<PathBuf>) -> Self {
        let is_standby = order.mode() == MirrorMode::Paused;
        let purpose = match (order.receive, is_standby) {
            (true, _) => Purpose::Copy,
            (false, true) => Purpose::Standby,
            (false, false) => Purpose::Move,
        };
        let first = order.volumes.first().map_or("", String::as_str);
        Self {
            is_tracked: is_standby,
            sends_pages: !order.receive,
            // Renames are made before the rest of a patch, so it must come from a journal.
            finds_renames: order.atomic,
            ..Self::new(volumes, first, purpose, paths)
        }
    }

    fn adopt(&mut self, kept: Kept) {
        if kept.manifests.len() != self.trees.len() {
            return;
        }
        let is_recent = self.clock.monotonic().since(kept.full_scan_at) < FULL_SCAN_INTERVAL;
        if is_recent {
            self.full_scan_at = kept.full_scan_at;
        }
        self.origin = kept.digests();
        for (tree, manifest) in self.trees.iter_mut().zip(kept.manifests) {
            tree.manifest = Some(manifest);
            tree.needs_full_scan = !is_recent;
        }
    }

    /// Continues from the kept manifests that match most of the other end's digests.
    pub(super) fn resume(&mut self, theirs: &[u128]) {
        let matches = |kept: &Kept| {
            let is_equal = |(own, theirs): &(&Manifest, &u128)| own.digest() == **theirs;
            kept.manifests
                .iter()
                .zip(theirs)
                .filter(is_equal)
                .map(|(own, _)| own.data_bytes().max(1))
                .sum::<u64>()
        };
        let candidates = self.cache.all(&self.key).into_iter().rev().map(|kept| (matches(&kept), kept));
        let best = candidates.filter(|(bytes, _)| *bytes > 0).max_by_key(|(bytes, _)| *bytes);
        let Some((_, kept)) = best else { return };
        self.adopt(kept);
    }

    /// Leaves the manifests to the next mirror.
    pub(in crate::volumes) fn keep(&mut self) {
        let mut manifests: Vec<_> = self.trees.iter().filter_map(|tree| tree.manifest.clone()).collect();
        // The next backup is hours away.
        if self.key.1 == Purpose::Backup {
            manifests.iter_mut().for_each(Manifest::stop_tracking);
        }
        let kept = Kept { manifests, full_scan_at: self.full_scan_at };
        self.cache.keep(&self.key, kept, &self.origin, self.clock.monotonic());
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
        // The kept manifests are those of another copy.
        self.origin.clear();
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

    /// Writes the trees to disk. The next pass can then trust the times of files that containers have not changed lately.
    pub(in crate::volumes) fn sync(&mut self) -> Result<(), ApiError> {
        let began = self.clock.now();
        self.indices().try_for_each(|index| mirror::sync(&self.root(index)?).map_err(failure))?;
        self.synced_at = began;
        Ok(())
    }

    fn settled_before(&self) -> i64 {
        (self.synced_at.saturating_sub(CLOCK_MARGIN).as_millis() / 1000) as i64
    }

    fn options<'a>(&self, scope: Scope<'a>) -> Options<'a> {
        Options {
            scope: if self.is_tracked { scope } else { Scope::Untracked },
            sends_pages: self.sends_pages,
            finds_renames: self.finds_renames,
            written: None,
        }
    }

    /// Fixes the moment that the next pass shows. `largest_read` gets the largest file that could not be cloned.
    pub(in crate::volumes) fn capture(
        &mut self,
        check: super::Check<'_>,
        open_files: OpenFiles<'_>,
        largest_read: &mut Option<LargeFile>,
    ) -> Result<(), ApiError> {
        let mut headroom = Headroom::new(Some(self.work_dir.clone()));
        let options = self.options(Scope::ChangedOrOpen(open_files));
        for index in self.indices() {
            let spool = self.scratch_file()?;
            let watched = spool.try_clone().map_err(failure)?;
            // Most of what is read has not changed, and a node that is running full needs its copies most.
            let is_small = || watched.metadata().is_ok_and(|found| found.len() < UNCHECKED_BYTES as u64);
            let progress = &mut |bytes: u64| {
                check()?;
                headroom.take(bytes as usize).or_else(|error| if is_small() { Ok(()) } else { Err(error) })
            };
            let root = self.root(index)?;
            let storage = self.scratch_file()?;
            let previous = self.trees[index].manifest.take();
            let settled_before = self.settled_before();
            let scan = Scan { root: &root, previous: previous.as_ref(), storage, settled_before, progress };
            let mut largest = None;
            let captured = mirror::capture(scan, options, spool, &mut largest);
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
        let Some(capture) = self.trees[index].capture.take() else {
            return self.scan(index, None, output, progress);
        };
        let storage = self.scratch_file()?;
        self.trees[index].manifest = Some(capture.finish(storage, output, progress).map_err(failure)?);
        Ok(())
    }

    fn scan(
        &mut self,
        index: usize,
        written: Option<&Written>,
        output: Output<'_>,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(), ApiError> {
        let is_full = std::mem::take(&mut self.trees[index].needs_full_scan);
        let options = Options { written, ..self.options(if is_full { Scope::Full } else { Scope::Changed }) };
        let storage = self.scratch_file()?;
        let settled_before = self.settled_before();
        let root = self.root(index)?;
        let previous = self.trees[index].manifest.take();
        let scan = Scan { root: &root, previous: previous.as_ref(), storage, settled_before, progress };
        self.trees[index].manifest = Some(mirror::scan_with(scan, options, output).map_err(failure)?);
        Ok(())
    }

    /// Reads back trees that only the agent writes.
    pub(in crate::volumes) fn describe(&mut self, check: super::Check<'_>) -> Result<(), ApiError> {
        self.describe_written(&[], check)
    }

    /// Like [`Self::describe`], with all that patches have written to each tree since the last such call.
    pub(super) fn describe_written(
        &mut self,
        written: &[Written],
        check: super::Check<'_>,
    ) -> Result<(), ApiError> {
        // Nothing maps their files into memory, so no sync is needed.
        self.synced_at = self.clock.now();
        let nothing = Written::default();
        let is_standby_copy = self.is_tracked;
        self.indices().try_for_each(|index| {
            let written = is_standby_copy.then(|| written.get(index).unwrap_or(&nothing));
            self.scan(index, written, Output::None, &mut |_| check())
        })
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
