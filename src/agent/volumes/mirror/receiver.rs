//! The end of a mirror that has the copies.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use quorate_archive::ErrorKind;
use quorate_archive::mirror::{self, Manifest, Written};
use quorate_model::quantity::memory;
use quorate_wire::agent::{MirrorMode, MirrorOrder};
use quorate_wire::status::{ApiError, Reason};

use super::{COMMIT, Check, PASS, Peer, Trees, WANTS_MANIFEST, failure, require_room};
use crate::volumes::headroom::{self, UNCHECKED_BYTES, WithHeadroom};
use crate::volumes::journal::{self, Journal};
use crate::volumes::transfers::is_update_stuck;
use crate::volumes::{Opened, Volumes, mirrored_trees, staging};

pub(crate) struct Receiver {
    order: MirrorOrder,
    trees: Trees,
    peer: Peer,
    copies: Vec<Opened>,
    /// For each tree, the position of its copy and its own among the trees of that.
    owners: Vec<(usize, usize)>,
    journals: PathBuf,
}

/// Tells the leader that the copy shows no moment any more, and must be made anew.
fn damaged(cause: impl Display) -> ApiError {
    ApiError::new(Reason::ArchiveInvalid, format!("the copy starts over: {cause}"))
}

/// Opening a copy completes its last update, which is pointless unless the copy was complete before.
async fn open_copy(volumes: &Volumes, name: &str, is_complete: bool) -> Result<Opened, ApiError> {
    let error = match Box::pin(volumes.open_as_copy(name)).await {
        Ok(copy) => return Ok(copy),
        Err(error) => error,
    };
    let journals = volumes.journals();
    let volume = name.to_owned();
    match (is_update_stuck(&error), is_complete) {
        (false, _) => Err(error),
        (true, true) => Err(damaged(error.message)),
        (true, false) => {
            tokio::task::spawn_blocking(move || journal::discard(&journals, &volume))
                .await
                .map_err(failure)?
                .map_err(failure)?;
            Box::pin(volumes.open_as_copy(name)).await
        }
    }
}

impl Receiver {
    pub(crate) async fn open(volumes: &Volumes, order: &MirrorOrder, peer: Peer) -> Result<Self, ApiError> {
        let mut copies = Vec::new();
        let mut paths = Vec::new();
        let mut owners = Vec::new();
        for (position, name) in order.volumes.iter().enumerate() {
            let copy = Box::pin(open_copy(volumes, name, order.atomic)).await?;
            for (part, path) in mirrored_trees(&copy.data).into_iter().enumerate() {
                paths.push(path);
                owners.push((position, part));
            }
            copies.push(copy);
        }
        let trees = Trees::of_order(volumes, order, paths);
        Ok(Self { order: order.clone(), trees, peer, copies, owners, journals: volumes.journals() })
    }

    /// Blocks until the mirror is complete and on disk.
    pub(crate) fn serve(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.trees
            .indices()
            .try_for_each(|index| std::fs::create_dir_all(self.trees.path(index)))
            .map_err(failure)?;
        self.complete_journals()?;
        // The tasks of a move are waiting, and reading the copy back at the end shows any change.
        let is_known = self.trees.digest(0).is_some();
        if !(is_known && self.order.mode() == MirrorMode::Stopped) {
            self.trees.describe(check)?;
        }
        // An update that fails leaves the copy as it is, and the next one need not read all of it again.
        if self.order.atomic {
            self.trees.keep();
        }
        self.send_digests()?;
        self.send_manifests()?;

        let mut journal =
            self.order.atomic.then(|| Journal::begin(&self.journals)).transpose().map_err(failure)?;
        loop {
            match self.peer.read()? {
                [PASS] => self.receive_pass(journal.as_mut())?,
                [COMMIT] => break,
                _ => return Err(failure("the other node has sent an unknown record: upgrade this agent")),
            }
        }
        let mut written = Vec::new();
        if let Some(journal) = journal {
            self.require_room_for(&journal)?;
            journal.commit().map_err(failure)?;
            written = self.complete_journals()?;
        }
        self.trees.sync()?;
        self.trees.describe_written(&written, check)?;
        self.send_digests()?;
        self.trees.keep();
        Ok(())
    }

    /// Refuses an update that does not fit, while the copies still show the last one.
    fn require_room_for(&self, journal: &Journal) -> Result<(), ApiError> {
        let mut by_device = BTreeMap::<u64, u64>::new();
        for (index, &(position, part)) in self.owners.iter().enumerate() {
            let root = self.trees.root(index)?;
            let growth = journal.demand(&self.order.volumes[position], part, &root).map_err(failure)?;
            if growth == 0 {
                continue;
            }
            let directory = self.trees.path(index);
            let bytes = by_device.entry(directory.metadata().map_err(failure)?.dev()).or_default();
            *bytes = bytes.saturating_add(growth);
            let (free_bytes, _) = headroom::space(directory).map_err(failure)?;
            let needs_headroom = self.copies[position].shares_disk && *bytes >= UNCHECKED_BYTES as u64;
            if *bytes > free_bytes
                || (needs_headroom && !headroom::fits(directory, *bytes).map_err(failure)?)
            {
                let remedy = if self.copies[position].shares_disk {
                    "free some space"
                } else {
                    "give the volume a larger size"
                };
                return Err(failure(format_args!(
                    "the update needs {} in {}, which is nearly full, so the copy stays as it was: {remedy}",
                    memory(bytes.next_multiple_of(1 << 20)),
                    directory.display()
                )));
            }
        }
        Ok(())
    }

    /// Returns what was written to each tree.
    fn complete_journals(&self) -> Result<Vec<Written>, ApiError> {
        let mut written = Vec::new();
        for (name, copy) in self.order.volumes.iter().zip(&self.copies) {
            match journal::replay(&self.journals, name, &copy.data) {
                Ok(of_trees) => written.extend(of_trees),
                Err(error) if journal::is_stuck(&error) => return Err(damaged(error)),
                // The journal stays, and completes the copy later.
                Err(error) => return Err(failure(error)),
            }
        }
        Ok(written)
    }

    fn send_digests(&mut self) -> Result<(), ApiError> {
        for index in self.trees.indices() {
            self.peer.write(&self.trees.digest(index).unwrap_or_default().to_le_bytes())?;
        }
        self.peer.flush()
    }

    /// A directory on the file system that a tree fills, unless its volume has one of its own.
    fn shared_disk(&self, index: usize) -> Option<PathBuf> {
        let copy = &self.copies[self.owners[index].0];
        if copy.is_on_disk {
            return Some(copy.outer_dir.clone());
        }
        copy.shares_disk.then(|| self.trees.path(index).to_owned())
    }

    fn send_manifests(&mut self) -> Result<(), ApiError> {
        let mut wanted = Vec::new();
        let mut missing_bytes = 0_u64;
        for index in self.trees.indices() {
            let [flags] = self.peer.read()?;
            if flags & WANTS_MANIFEST != 0 {
                wanted.push(index);
            }
            let their_bytes = u64::from_le_bytes(self.peer.read()?);
            let Some(directory) = self.shared_disk(index) else { continue };
            let own_bytes = self.trees.manifest(index).map_or(0, Manifest::data_bytes);
            missing_bytes = missing_bytes.saturating_add(their_bytes.saturating_sub(own_bytes));
            require_room(&directory, missing_bytes, "the copy")?;
        }
        for manifest in wanted.into_iter().filter_map(|index| self.trees.manifest(index)) {
            manifest.write_to(&mut self.peer.output).map_err(failure)?;
        }
        self.peer.flush()
    }

    /// Changes a copy that is incomplete anyway.
    fn apply_directly(&mut self, index: usize) -> Result<(), ApiError> {
        let disk = self.shared_disk(index);
        let has_own_disk = disk.is_none();
        let mut patch = WithHeadroom::new(&mut self.peer.input, disk);
        let Err(error) = mirror::apply(&self.trees.root(index)?, &mut patch) else { return Ok(()) };
        if !(has_own_disk && error.kind == ErrorKind::NoSpace) {
            return Err(failure(error));
        }
        // The volume itself fits, so files that it no longer has are in the way.
        let path = self.trees.path(index);
        staging::remove(path).and_then(|()| std::fs::create_dir(path)).map_err(failure)?;
        Err(damaged(error))
    }

    fn receive_pass(&mut self, mut journal: Option<&mut Journal>) -> Result<(), ApiError> {
        for index in self.trees.indices() {
            let Some(journal) = &mut journal else {
                self.apply_directly(index)?;
                continue;
            };
            let (position, part) = self.owners[index];
            let mut file = journal.add(&self.order.volumes[position], part).map_err(failure)?;
            let mut patch = WithHeadroom::new(&mut self.peer.input, Some(self.journals.clone()));
            mirror::copy_stream(&mut patch, &mut file).map_err(failure)?;
            file.flush().and_then(|()| file.get_ref().sync_all()).map_err(failure)?;
        }
        Ok(())
    }
}
