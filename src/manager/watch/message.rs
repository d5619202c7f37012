//! Builds gRPC-framed watch messages from pre-encoded objects.

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint},
};
use quorate_state::access::Grants;
use quorate_wire::{api as pb, common::timestamp};

use super::{MAX_BYTES, MAX_CHANGES};
use crate::watch::hub::{filter::Filter, ring::Entry};

/// The field number of `WatchResponse.changes`.
const CHANGES: u32 = 2;
/// Capacity reserved for the other fields.
const HEAD: usize = 32;

/// Length of the gRPC frame header: a compression flag (always zero) and a 4-byte length.
pub(super) const PREFIX: usize = 5;

/// A change as a watcher sees it: its kind and its encoded object.
type Seen<'a> = (pb::ChangeKind, &'a Bytes);

/// A message with its prefix.
pub(super) fn encoded(message: &pb::WatchResponse) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX + message.encoded_len());
    bytes.put_bytes(0, PREFIX);
    message.encode_raw(&mut bytes);
    sealed(bytes)
}

/// Fills in the frame header reserved at the start of `bytes`.
fn sealed(mut bytes: BytesMut) -> Bytes {
    // Messages are bounded far below four gigabytes.
    let length = u32::try_from(bytes.len().saturating_sub(PREFIX)).unwrap_or(u32::MAX);
    if let Some(room) = bytes.get_mut(1..PREFIX) {
        room.copy_from_slice(&length.to_be_bytes());
    }
    bytes.freeze()
}

/// The shared, cached message for the common case: a revision with one change that the filter passes unaltered.
pub(super) fn whole(entry: &Entry, filter: &Filter, grants: &Grants) -> Option<Bytes> {
    let [only] = entry.changes.as_slice() else { return None };
    let kind = filter.sees(only).filter(|kind| *kind == only.kind && !only.object.is_redacted(grants))?;
    Some(entry.whole.get_or_init(|| message(entry, &[(kind, only.object.encoded(grants))], false)).clone())
}

/// Encodes a revision's matching changes as zero or more [`pb::WatchResponse`] messages.
pub(super) fn of(entry: &Entry, filter: &Filter, grants: &Grants) -> Vec<Bytes> {
    let changes = entry.changes.iter();
    let seen: Vec<Seen<'_>> =
        changes.filter_map(|tagged| Some((filter.sees(tagged)?, tagged.object.encoded(grants)))).collect();
    let mut messages = Vec::new();
    let mut rest = seen.as_slice();
    while !rest.is_empty() {
        let (part, others) = rest.split_at(fitting(rest));
        messages.push(message(entry, part, !others.is_empty()));
        rest = others;
    }
    messages
}

/// How many changes fit in the next message. Always at least one.
fn fitting(seen: &[Seen<'_>]) -> usize {
    let mut bytes = 0;
    let fits = |(_, object): &&Seen<'_>| {
        let fits = bytes < MAX_BYTES;
        bytes += object.len();
        fits
    };
    seen.iter().take(MAX_CHANGES).take_while(fits).count()
}

fn message(entry: &Entry, changes: &[Seen<'_>], partial: bool) -> Bytes {
    let length = changes.iter().map(|(_, object)| HEAD + object.len()).sum::<usize>();
    let mut message = BytesMut::with_capacity(PREFIX + HEAD + length);
    message.put_bytes(0, PREFIX);
    for (kind, object) in changes {
        // Concatenated protobuf fields merge, so the per-watcher kind can precede the shared object.
        let kind = pb::Change { kind: (*kind).into(), object: None };
        let length = (kind.encoded_len() + object.len()) as u64;
        encode_key(CHANGES, WireType::LengthDelimited, &mut message);
        encode_varint(length, &mut message);
        kind.encode_raw(&mut message);
        message.put_slice(object);
    }
    let head = pb::WatchResponse {
        revision: entry.revision.0,
        partial,
        time: Some(timestamp(entry.time)),
        ..pb::WatchResponse::default()
    };
    head.encode_raw(&mut message);
    sealed(message)
}
