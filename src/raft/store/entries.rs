//! Log inspection for operators.

use bytes::Bytes;
use quorate_model::{Revision, Term};
use quorate_state::{Envelope, Halt};
use quorate_storage::StorageError;
use quorate_wire::store::decode_batch;

use openraft::entry::EntryPayload;

use crate::Node;
use crate::codec::decode_entry;
use crate::types::{Commands, term_of};

/// What an entry holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// Nothing: the first entry of a leader.
    Blank,
    /// A membership change.
    Members {
        /// The voters; of both configurations during joint consensus.
        voters: Vec<String>,
        /// The learners.
        learners: Vec<String>,
    },
    /// Commands on the state.
    Commands(Vec<Envelope>),
    /// Something that this binary cannot read, and why.
    Unreadable(Halt),
}

/// One entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Its index.
    pub index: Revision,
    /// The term of the leader that made it.
    pub term: Term,
    /// Its size as it is stored.
    pub bytes: usize,
    /// What it holds.
    pub content: Content,
}

/// A page of entries and the log's bounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPart {
    /// The entries, in order.
    pub entries: Vec<LogEntry>,
    /// First index of the log; earlier entries were purged.
    pub first: Revision,
    /// One past its last index.
    pub end: Revision,
}

impl Node {
    /// Reads up to `count` entries and `bytes` bytes (at least one entry) from `first`, including uncommitted
    /// ones. Indexes outside the log are skipped.
    ///
    /// # Errors
    /// The store fails.
    pub async fn log_entries(
        &self,
        first: Revision,
        count: u64,
        bytes: usize,
    ) -> Result<LogPart, StorageError> {
        let log = &self.storage.log;
        let start = first.0.max(log.bounds().start);
        let (at, stored) = log.read(start..start.saturating_add(count), bytes).await?;
        let entries = (at..).zip(stored).map(|(index, stored)| entry(index, stored)).collect();
        let bounds = log.bounds();
        Ok(LogPart { entries, first: Revision(bounds.start), end: Revision(bounds.end) })
    }
}

fn entry(index: u64, stored: Bytes) -> LogEntry {
    let index = Revision(index);
    let bytes = stored.len();
    let entry = match decode_entry(stored) {
        Ok(entry) => entry,
        Err(malformed) => {
            let halt = Halt::Undecodable { what: format!("log entry {index}"), why: malformed.to_string() };
            return LogEntry { index, term: Term(0), bytes, content: Content::Unreadable(halt) };
        }
    };
    let content = match &entry.payload {
        EntryPayload::Blank => Content::Blank,
        EntryPayload::Normal(Commands(commands)) => {
            decode_batch(commands, index).map_or_else(Content::Unreadable, Content::Commands)
        }
        EntryPayload::Membership(members) => {
            let voters: Vec<u64> = members.voter_ids().collect();
            let named = |vote: bool| {
                let some = members.nodes().filter(|(id, _)| voters.contains(id) == vote);
                let mut names: Vec<String> = some.map(|(_, peer)| peer.name.clone()).collect();
                names.sort();
                names
            };
            Content::Members { voters: named(true), learners: named(false) }
        }
    };
    LogEntry { index, term: Term(term_of(&entry.log_id)), bytes, content }
}
