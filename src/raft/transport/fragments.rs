//! Sends large entries in pieces, so that their progress shows on a narrow link and an interrupted transfer resumes. Pure.
//!
//! A leader only appends to its log. Its entries after a given one are therefore the same bytes in every attempt, however
//! many of them an attempt has.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use quorate_wire::raft::{AppendRequest, Fragment, LogId, PartialAppend};
use tonic::Status;

use crate::transport::peers::MESSAGE_BYTES;

/// Metadata of a replication stream's response: a [`PartialAppend`]. Members that take no fragments send none.
pub(crate) const PARTIAL: &str = "quorate-partial-bin";
/// The size of a piece. It is that of a TLS record, of which nothing is readable before all has arrived.
pub(crate) const PIECE_BYTES: usize = 16 << 10;

pub(crate) fn is_large(request: &AppendRequest) -> bool {
    request.encoded_len() > 2 * PIECE_BYTES
}

/// The term and the preceding entry, which identify the bytes.
fn key(request: &AppendRequest) -> (u64, Option<LogId>) {
    (request.vote.map_or(0, |vote| vote.term), request.previous)
}

/// The messages that carry `request` to a member which has `kept` part of an earlier attempt.
pub(crate) fn split(mut request: AppendRequest, kept: PartialAppend) -> Vec<AppendRequest> {
    let entries = std::mem::take(&mut request.entries);
    let encoded = Bytes::from(AppendRequest { entries, ..AppendRequest::default() }.encode_to_vec());
    let total = encoded.len();
    let received = if key(&request) == (kept.term, kept.previous) { kept.received } else { 0 };
    // At least one piece is needed to complete the request.
    let start = usize::try_from(received).unwrap_or(0).min(total.saturating_sub(1));
    let piece = |offset: usize| {
        let data = encoded.slice(offset..total.min(offset + PIECE_BYTES));
        let fragment = Fragment { offset: offset as u64, total: total as u64, data };
        AppendRequest { fragment: Some(fragment), ..request.clone() }
    };
    (start..total).step_by(PIECE_BYTES).map(piece).collect()
}

/// The pieces that a member has received. They outlive their stream.
#[derive(Debug, Default)]
pub(crate) struct Assembly {
    key: (u64, Option<LogId>),
    bytes: BytesMut,
}

impl Assembly {
    pub(crate) fn kept(&self) -> PartialAppend {
        let (term, previous) = self.key;
        PartialAppend { term, previous, received: self.bytes.len() as u64 }
    }

    /// Returns the request that `message` is or completes.
    ///
    /// # Errors
    /// A piece is out of place, or the pieces are no request.
    pub(crate) fn add(&mut self, mut message: AppendRequest) -> Result<Option<AppendRequest>, Status> {
        let Some(Fragment { offset, total, data }) = message.fragment.take() else {
            let index = |id: Option<LogId>| id.map(|id| id.index);
            let is_overtaken = !message.entries.is_empty() && index(message.previous) >= index(self.key.1);
            if is_overtaken {
                *self = Assembly::default();
            }
            return Ok(Some(message));
        };
        if key(&message) != self.key && offset == 0 {
            *self = Assembly { key: key(&message), bytes: BytesMut::new() };
        }
        let end = offset.saturating_add(data.len() as u64);
        let fits = end <= total && total <= MESSAGE_BYTES as u64;
        // A stream that is being replaced may still deliver what its successor repeats.
        let repeated =
            (self.bytes.len() as u64).checked_sub(offset).filter(|_| fits && key(&message) == self.key);
        let Some(repeated) = repeated else {
            return Err(Status::invalid_argument(format!(
                "the fragment at {offset} of {total} bytes is out of place"
            )));
        };
        self.bytes.extend_from_slice(data.get(repeated as usize..).unwrap_or_default());
        if end < total {
            return Ok(None);
        }
        let encoded = std::mem::take(self).bytes.freeze().slice(..total as usize);
        let decoded =
            AppendRequest::decode(encoded).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Some(AppendRequest { entries: decoded.entries, ..message }))
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::raft::log_entry::Payload;
    use quorate_wire::raft::{LogEntry, Vote};

    use super::*;

    /// Entries of 50,000 bytes, from the leader of `term`.
    fn request(term: u64, entries: u8) -> AppendRequest {
        let entry = |number: u8| {
            let payload = Some(Payload::Commands(vec![number; 50_000].into()));
            LogEntry { term, index: 8 + u64::from(number), payload, needs: 0 }
        };
        AppendRequest {
            vote: Some(Vote { term, node: 1, committed: true }),
            previous: Some(LogId { term: 1, index: 7 }),
            entries: (0..entries).map(entry).collect(),
            ..AppendRequest::default()
        }
    }

    #[test]
    fn an_interrupted_transfer_resumes_whatever_the_length_of_the_retry() {
        for (retry, pieces) in
            [(request(2, 2), 2), (request(2, 3), 5), (request(2, 1), 1), (request(3, 2), 7)]
        {
            let mut assembly = Assembly::default();
            for piece in split(request(2, 2), assembly.kept()).into_iter().take(5) {
                assert_eq!(assembly.add(piece).unwrap(), None);
            }
            let rest = split(retry.clone(), assembly.kept());
            assert_eq!(rest.len(), pieces);
            let completed: Vec<_> =
                rest.into_iter().filter_map(|piece| assembly.add(piece).unwrap()).collect();
            assert_eq!(completed, [retry]);
            assert_eq!(assembly.kept().received, 0);
        }
    }

    #[test]
    fn a_piece_after_a_gap_or_beyond_the_limit_is_refused() {
        let pieces = split(request(2, 2), PartialAppend::default());
        let mut assembly = Assembly::default();
        assembly.add(pieces[0].clone()).unwrap();
        assert!(assembly.add(pieces[2].clone()).is_err());
        let mut huge = pieces[1].clone();
        huge.fragment.as_mut().unwrap().total = u64::MAX;
        assert!(assembly.add(huge).is_err());
    }
}
