//! The end of a mirror that has the volumes. Every method but `open` blocks.

use quorate_archive::mirror::{LargeFile, Manifest, Output};
use quorate_wire::agent::{MirrorMode, MirrorOrder};
use quorate_wire::status::ApiError;
use tempfile::TempDir;

use super::{COMMIT, Check, PASS, Peer, Purpose, Trees, failure};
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
        let purpose = if order.mode() == MirrorMode::Paused { Purpose::Standby } else { Purpose::Move };
        let first = order.volumes.first().map_or("", String::as_str);
        Ok(Self { trees: Trees::new(volumes, first, purpose, paths), peer, _empty: empty, volumes: opened })
    }

    /// Learns what the receiver has. Returns about how many bytes it lacks, or 0 if it is nearly up to date.
    pub(crate) fn greet(&mut self, _check: Check<'_>) -> Result<u64, ApiError> {
        let mut unknown = Vec::new();
        for index in self.trees.indices() {
            if self.trees.digest(index) != Some(u128::from_le_bytes(self.peer.read()?)) {
                unknown.push(index);
            }
        }
        let mut own_bytes = 0;
        for index in self.trees.indices() {
            let is_unknown = unknown.contains(&index);
            let bytes = if is_unknown { self.trees.disk_usage(index)? } else { 0 };
            own_bytes += bytes;
            self.peer.write(&[u8::from(is_unknown)])?;
            self.peer.write(&bytes.to_le_bytes())?;
        }
        self.peer.flush()?;
        let mut their_bytes = 0;
        for index in unknown {
            let theirs =
                Manifest::read_from(&mut self.peer.input, self.trees.scratch_file()?).map_err(failure)?;
            their_bytes += theirs.data_bytes();
            self.trees.start_from(index, theirs);
        }
        Ok(own_bytes.saturating_sub(their_bytes))
    }

    /// Sends a pass while containers may write.
    pub(crate) fn send_live(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.trees.settle()?;
        self.send_at_rest(check)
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
        for index in self.trees.indices() {
            is_equal &= self.trees.digest(index) == Some(u128::from_le_bytes(self.peer.read()?));
        }
        self.trees.keep();
        Ok(is_equal)
    }
}

impl Source for Sender {
    fn volumes(&self) -> &[Opened] {
        &self.volumes
    }

    fn capture(&mut self, check: Check<'_>, largest_read: &mut Option<LargeFile>) -> Result<(), ApiError> {
        self.trees.capture(check, largest_read)
    }

    fn copy_captured(&mut self, check: Check<'_>) -> Result<(), ApiError> {
        self.send_at_rest(check)
    }
}
