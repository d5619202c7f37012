//! The end of a mirror that has the volumes. Every method but `open` blocks.

use quorate_archive::mirror::{LargeFile, Manifest, OpenFiles, Output};
use quorate_wire::agent::MirrorOrder;
use quorate_wire::status::ApiError;
use tempfile::TempDir;

use super::{COMMIT, COMPACT, Check, PASS, Peer, Trees, WANTS_MANIFEST, failure};
use crate::volumes::pause::Source;
use crate::volumes::{Opened, Volumes};

pub(crate) struct Sender {
    trees: Trees,
    peer: Peer,
    /// Stands in for the delivery records of a volume that has none.
    _empty: TempDir,
    volumes: Vec<Opened>,
}

impl Sender {
    pub(crate) async fn open(volumes: &Volumes, order: &MirrorOrder, peer: Peer) -> Result<Self, ApiError> {
        let empty = volumes.scratch_dir()?;
        let mut opened = Vec::new();
        let mut paths = Vec::new();
        for name in &order.volumes {
            let volume = Box::pin(volumes.open_as_source(name)).await?;
            let records = volume.delivery_records().filter(|records| records.exists());
            paths.extend([volume.data.clone(), records.unwrap_or_else(|| empty.path().to_owned())]);
            opened.push(volume);
        }
        let trees = Trees::of_order(volumes, order, paths);
        Ok(Self { trees, peer, _empty: empty, volumes: opened })
    }

    /// Learns what the receiver has. Returns about how many bytes it lacks, or 0 if it is nearly up to date.
    pub(crate) fn greet(&mut self, _check: Check<'_>) -> Result<u64, ApiError> {
        let digests = self.read_digests()?;
        self.trees.resume(&digests);
        let mut unknown = Vec::new();
        for index in self.trees.indices() {
            if self.trees.digest(index) != Some(digests[index]) {
                unknown.push(index);
            }
        }
        let mut own_bytes = 0;
        for index in self.trees.indices() {
            let is_unknown = unknown.contains(&index);
            let bytes = if is_unknown { self.trees.disk_usage(index)? } else { 0 };
            own_bytes += bytes;
            let request = if is_unknown { WANTS_MANIFEST } else { 0 };
            self.peer.write(&[request | COMPACT])?;
            self.peer.write(&bytes.to_le_bytes())?;
        }
        self.peer.flush()?;
        let mut their_bytes = 0;
        for index in unknown {
            let theirs =
                Manifest::read_from(&mut self.peer.input, self.trees.scratch_file()?).map_err(failure)?;
            if theirs.digest() != digests[index] {
                return Err(failure("the other node's list of files does not match its digest: try again"));
            }
            their_bytes += theirs.data_bytes();
            self.trees.start_from(index, theirs);
        }
        Ok(own_bytes.saturating_sub(their_bytes))
    }

    fn read_digests(&mut self) -> Result<Vec<u128>, ApiError> {
        self.trees.indices().map(|_| self.peer.read().map(u128::from_le_bytes)).collect()
    }

    /// Sends a pass while containers may write.
    pub(crate) fn send_live(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.trees.sync()?;
        self.send_at_rest(check)
    }

    /// Whether a pause would have to visit every file, only because too much has changed on a file system since the last pass.
    pub(crate) fn has_lost_track(&mut self, _check: Check<'_>) -> Result<bool, ApiError> {
        let mut manifests = self.trees.indices().filter_map(|index| self.trees.manifest(index));
        Ok(manifests.any(Manifest::has_lost_track))
    }

    /// Sends a pass without waiting for the disk first.
    pub(crate) fn send_at_rest(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.peer.write(&[PASS])?;
        for index in self.trees.indices() {
            self.trees.pass(index, Output::Patch(&mut self.peer.output), &mut |_| check())?;
        }
        Ok(())
    }

    /// Has the receiver store the passes. Returns whether it has read back what was sent.
    pub(crate) fn commit(&mut self, _check: Check<'_>) -> Result<bool, ApiError> {
        self.peer.write(&[COMMIT])?;
        self.peer.flush()?;
        let mut is_equal = true;
        for (index, theirs) in self.read_digests()?.into_iter().enumerate() {
            is_equal &= self.trees.digest(index) == Some(theirs);
        }
        self.trees.keep();
        Ok(is_equal)
    }
}

impl Source for Sender {
    fn volumes(&self) -> &[Opened] {
        &self.volumes
    }

    fn capture(
        &mut self,
        check: Check<'_>,
        open_files: OpenFiles<'_>,
        largest_read: &mut Option<LargeFile>,
    ) -> Result<(), ApiError> {
        self.trees.capture(check, open_files, largest_read)
    }

    fn copy_captured(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.send_at_rest(check)
    }
}
