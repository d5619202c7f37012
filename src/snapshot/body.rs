//! The body of a snapshot: the records of a state.

use std::io::{self, Read, Write};

use prost::Message as _;
use quorate_state::{Builder, Halt, State};
use quorate_storage::{SnapshotFile, StorageError};
use quorate_wire::raft::ImageHead;
use quorate_wire::store::{ReadError, RecordReader, write_record};

/// Writes the body of a snapshot.
///
/// # Errors
/// Writing to `out` fails.
pub fn write_state(state: &State, mut out: &mut dyn Write) -> io::Result<()> {
    state.records().try_for_each(|record| write_record(&record, &mut out))
}

/// Rebuilds the state from a snapshot, and checks that its head and content agree. Blocks.
///
/// # Errors
/// The snapshot is damaged, or a later release wrote it.
pub fn read_state(snapshot: &SnapshotFile) -> Result<State, StorageError> {
    let last = head(snapshot)?.last;
    let state = snapshot.read(|body| match rebuild(body) {
        // Nothing is wrong with the snapshot.
        Err(ReadError::Halt(halt @ Halt::NewerState { .. })) => Ok(Err(halt)),
        rebuilt => rebuilt.map(Ok).map_err(io::Error::other),
    })?;
    let state =
        state.map_err(|halt| StorageError::io("reading the newest snapshot", io::Error::other(halt)))?;
    let content = state.applied();
    if last.map_or((0, 0), |id| (id.term, id.index)) != (content.term.0, content.index.0) {
        return Err(damaged(snapshot, format!("its head says {last:?}, its content {content:?}")));
    }
    Ok(state)
}

pub(crate) fn head(snapshot: &SnapshotFile) -> Result<ImageHead, StorageError> {
    let bytes: &[u8] = snapshot.meta();
    ImageHead::decode(bytes).map_err(|error| damaged(snapshot, format!("malformed snapshot head: {error}")))
}

fn damaged(snapshot: &SnapshotFile, reason: String) -> StorageError {
    StorageError::damaged(format!("snapshot {:?}", snapshot.id()), reason)
}

fn rebuild(body: &mut dyn Read) -> Result<State, ReadError> {
    let mut builder = Builder::default();
    for record in RecordReader::new(io::BufReader::new(body)) {
        builder.push(record?)?;
    }
    Ok(builder.finish()?)
}
