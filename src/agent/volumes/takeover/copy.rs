//! Copies one directory or file of a Compose project into a volume, and back. Every method but `new` blocks.
//!
//! The copy is made in the volume's staging area, as for an import, so that no task starts on the volume before it is complete.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_archive::Root;
use quorate_archive::mirror::{self, Output};
use quorate_base::durable::{error_text, sync_directory, sync_parent};
use quorate_model::files::SINGLE_FILE;
use quorate_model::quantity::memory;
use quorate_wire::common::TakeoverStatus;
use quorate_wire::status::ApiError;

use crate::volumes::disk::private_dir;
use crate::volumes::headroom::{self, Headroom};
use crate::volumes::import::{commit, staging_area};
use crate::volumes::inventory::Held;
use crate::volumes::mirror::{Check, Purpose, Trees, failure};
use crate::volumes::mounts::{has_entries, resolve};
use crate::volumes::{Opened, Volumes, staging};

/// The entry of the staging area that has the copy.
const STAGED: &str = "takeover";

/// The progress of a takeover's copies.
#[derive(Debug, Default)]
pub(super) struct Meter {
    read_bytes: AtomicU64,
    total_bytes: AtomicU64,
}

impl Meter {
    pub(super) fn begin(&self, total_bytes: u64) {
        self.read_bytes.store(0, Relaxed);
        self.total_bytes.store(total_bytes, Relaxed);
    }

    pub(super) fn fill_in(&self, status: TakeoverStatus) -> TakeoverStatus {
        TakeoverStatus {
            read_bytes: self.read_bytes.load(Relaxed),
            total_bytes: self.total_bytes.load(Relaxed),
            ..status
        }
    }
}

/// What a return to the project has set aside beside a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kept {
    /// The project's data as it was at the switch.
    BeforeSwitch,
    /// What is left of a volume that the stack has wiped.
    Wiped,
}

impl Kept {
    const fn prefix(self) -> &'static str {
        match self {
            Self::BeforeSwitch => "before-takeover",
            Self::Wiped => "left-by-stack",
        }
    }
}

/// A tree that is kept equal to another one.
struct Pair {
    source: Trees,
    copy: Trees,
}

impl Pair {
    /// Makes the next pass start from what the copy has.
    fn align(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.copy.describe(check)?;
        let theirs = self.copy.manifest(0).filter(|theirs| self.source.digest(0) != Some(theirs.digest()));
        if let Some(theirs) = theirs {
            let theirs = theirs.copy_to(self.source.scratch_file()?).map_err(failure)?;
            self.source.start_from(0, theirs);
        }
        Ok(())
    }

    fn pass(&mut self, progress: &mut dyn FnMut(u64) -> io::Result<()>) -> Result<(), ApiError> {
        self.source.pass(0, Output::Tree(&self.copy.root(0)?), progress)?;
        self.copy.sync()
    }

    /// Reads back what has changed in the copy.
    fn verify(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.copy.describe(check)?;
        if self.source.digest(0) == self.copy.digest(0) {
            return Ok(());
        }
        Err(failure(format_args!("{} differs from what was written there", self.copy.path(0).display())))
    }
}

/// The data of a project, and the volume that takes its place.
pub(super) struct DataCopy {
    pub(super) engine_name: String,
    /// The project's directory or file.
    original: PathBuf,
    is_single_file: bool,
    /// Whether the node has seen the volume's data vanish.
    has_vanished: bool,
    volume: Opened,
    /// Turns the volume's data into what the project had at the switch.
    undo: PathBuf,
    forward: Pair,
    backward: Pair,
    meter: Arc<Meter>,
}

/// Copies a file in place, so that whoever has it mounted sees the new content.
fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    let found = source.metadata()?;
    let mut copy = File::create(to)?;
    io::copy(&mut source, &mut copy)?;
    fchown(&copy, Some(found.uid()), Some(found.gid()))?;
    copy.set_permissions(found.permissions())?;
    copy.set_modified(found.modified()?)?;
    copy.sync_all()?;
    sync_parent(to)
}

fn io_failure(error: io::Error) -> ApiError {
    failure(error_text(&error))
}

impl DataCopy {
    pub(super) fn new(
        volumes: &Volumes,
        held: &Held,
        (original, is_single_file): (PathBuf, bool),
        volume: Opened,
        meter: Arc<Meter>,
    ) -> Self {
        let engine_name = held.volume.engine_name();
        let trees =
            |name: &str, purpose, path: &Path| Trees::new(volumes, name, purpose, vec![path.to_owned()]);
        let staged = staging_area(&volume.data).join(STAGED);
        Self {
            forward: Pair {
                source: trees(&engine_name, Purpose::Takeover, &original),
                copy: trees(&engine_name, Purpose::Copy, &staged),
            },
            // Nothing is kept under the empty name.
            backward: Pair {
                source: trees("", Purpose::Takeover, &volume.data),
                copy: trees("", Purpose::Copy, &original),
            },
            undo: volume.outer_dir.join("quorate-undo"),
            engine_name,
            original,
            is_single_file,
            has_vanished: held.lost || held.emptied,
            volume,
            meter,
        }
    }

    pub(super) fn original(&self) -> &Path {
        &self.original
    }

    fn staged(&self) -> &Path {
        self.forward.copy.path(0)
    }

    /// Marks the volume as unfinished, and returns the bytes of the original and how many of them the copy lacks.
    pub(super) fn stage(&mut self) -> Result<(u64, u64), ApiError> {
        if has_entries(&self.volume.data) {
            return Err(failure("its volume has data already: delete that with quorate volume rm"));
        }
        private_dir(self.staged()).map_err(io_failure)?;
        self.staged().ancestors().skip(1).take(2).try_for_each(sync_directory).map_err(io_failure)?;
        let total = self.forward.source.disk_usage(0)?;
        Ok((total, total.saturating_sub(self.forward.copy.disk_usage(0)?)))
    }

    /// The device of the volume's disk.
    pub(super) fn disk(&self) -> Result<u64, ApiError> {
        Ok(fs::metadata(self.staged()).map_err(io_failure)?.dev())
    }

    pub(super) fn require_room(&self, bytes: u64) -> Result<(), ApiError> {
        let (free, _) = headroom::space(self.staged()).map_err(io_failure)?;
        let fits = if self.volume.shares_disk {
            headroom::fits(self.staged(), bytes).map_err(io_failure)?
        } else {
            bytes <= free
        };
        if fits || bytes == 0 {
            return Ok(());
        }
        let remedy =
            if self.volume.shares_disk { "free some space" } else { "give the volume a larger size" };
        let in_mebibytes = |bytes: u64| memory(bytes >> 20 << 20);
        Err(failure(format_args!(
            "the copies need {} in {}, which has {} free and must not run full: {remedy}",
            memory(bytes.next_multiple_of(1 << 20)),
            resolve(&self.volume.outer_dir).display(),
            in_mebibytes(free),
        )))
    }

    /// Copies while the project may write.
    pub(super) fn copy_live(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        if !self.is_single_file {
            self.forward.align(check)?;
            self.forward.source.sync()?;
        }
        self.copy_at_rest(check)
    }

    /// Copies what has changed since [`Self::copy_live`].
    pub(super) fn copy_at_rest(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        if self.is_single_file {
            return copy_file(&self.original, &self.staged().join(SINGLE_FILE)).map_err(io_failure);
        }
        let mut headroom = Headroom::new(self.volume.shares_disk.then(|| self.staged().to_owned()));
        let meter = Arc::clone(&self.meter);
        self.forward.pass(&mut |bytes| {
            meter.read_bytes.fetch_add(bytes, Relaxed);
            check().and_then(|()| headroom.take(bytes as usize))
        })?;
        self.forward.verify(check)
    }

    /// Leaves what is known about both trees to the next pass.
    pub(super) fn keep(&mut self) {
        self.forward.source.keep();
        self.forward.copy.keep();
    }

    /// Makes the copy the volume's data, unless it is that already.
    pub(super) fn install(&self) -> Result<(), ApiError> {
        let area = staging_area(&self.volume.data);
        let installed = match (self.staged().exists(), area.exists()) {
            (true, _) => commit(&self.volume.data, &area, self.staged()),
            (false, true) => fs::remove_dir(area),
            (false, false) => Ok(()),
        };
        installed.map_err(io_failure)
    }

    /// A stack that has wiped its volume must not take the project's data with it.
    fn is_wiped(&self) -> bool {
        self.has_vanished || !has_entries(&self.volume.data)
    }

    /// Records how the original differs from the volume, before [`Self::carry_back`] overwrites it.
    pub(super) fn save_undo(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        if self.is_wiped() {
            return Ok(());
        }
        if self.is_single_file {
            return copy_file(&self.original, &self.undo).map_err(io_failure);
        }
        // The same comparison in the other direction.
        std::mem::swap(&mut self.backward.source, &mut self.backward.copy);
        let mut patch = BufWriter::new(File::create(&self.undo).map_err(io_failure)?);
        let scanned = self.backward.align(check).and_then(|()| {
            self.backward.source.sync()?;
            self.backward.source.pass(0, Output::Patch(&mut patch), &mut |_| check())
        });
        std::mem::swap(&mut self.backward.source, &mut self.backward.copy);
        scanned?;
        let file = patch.into_inner().map_err(failure)?;
        file.sync_all().and_then(|()| sync_parent(&self.undo)).map_err(io_failure)
    }

    /// Gives the project what the stack has written, if [`Self::save_undo`] has allowed that.
    pub(super) fn carry_back(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        if !self.undo.exists() {
            return Ok(());
        }
        if self.is_single_file {
            return copy_file(&self.volume.data.join(SINGLE_FILE), &self.original).map_err(io_failure);
        }
        self.backward.align(check)?;
        self.backward.pass(&mut |_| check())?;
        self.backward.verify(check)
    }

    /// Empties the volume, and marks it as unfinished again. If the stack has run, its data is kept under the number of that
    /// attempt, where no later one overwrites it. Otherwise it returns to the staging area, for the next attempt.
    pub(super) fn withdraw(&self, served_in: Option<u64>) -> Result<Option<(Kept, PathBuf)>, ApiError> {
        let data = &self.volume.data;
        let kept =
            |kind: Kept| Some((kind, data.with_file_name(format!("{}-{}", kind.prefix(), served_in?))));
        // What an interrupted call has kept already.
        let earlier =
            [Kept::BeforeSwitch, Kept::Wiped].into_iter().filter_map(kept).find(|(_, path)| path.exists());
        let kept =
            earlier.or_else(|| kept(if self.undo.exists() { Kept::BeforeSwitch } else { Kept::Wiped }));
        let target = kept.as_ref().map_or(self.staged(), |(_, path)| path);
        private_dir(&staging_area(data)).map_err(io_failure)?;
        if !target.exists() {
            fs::rename(data, target).map_err(io_failure)?;
        }
        fs::create_dir_all(data).and_then(|()| sync_parent(data)).map_err(io_failure)?;
        if self.undo.exists() {
            self.apply_undo(target)?;
            self.discard_undo()?;
        }
        // A volume that was empty all along is not worth a mention.
        Ok(kept.filter(|(_, path)| has_entries(path)))
    }

    fn apply_undo(&self, directory: &Path) -> Result<(), ApiError> {
        if self.is_single_file {
            return copy_file(&self.undo, &directory.join(SINGLE_FILE)).map_err(io_failure);
        }
        let root = Root::open(directory).map_err(io_failure)?;
        let mut patch = BufReader::new(File::open(&self.undo).map_err(io_failure)?);
        mirror::apply(&root, &mut patch).and_then(|()| mirror::sync(&root)).map_err(failure)
    }

    /// Deletes the unfinished copy.
    pub(super) fn discard(&self) -> Result<(), ApiError> {
        staging::remove(&staging_area(&self.volume.data)).map_err(io_failure)
    }

    pub(super) fn discard_undo(&self) -> Result<(), ApiError> {
        match fs::remove_file(&self.undo) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_failure(error)),
            _ => Ok(()),
        }
    }
}
