//! Carries a message of the network stream in parts, so that no size limit applies to the map or the certificates.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use prost::Message as _;

use crate::generated::agent::{
    NetworkMapUpdate, NetworkMessagePart, SyncNetworkResponse, sync_network_response::Body,
};

const MAX_PART_BYTES: usize = 1 << 20;
/// Fragments are copied only as their stream takes them. Thousands of streams may each hold a few such parts.
const FRAGMENT_PART_BYTES: usize = 16 << 10;

/// A map or an update for one node. Its contents are shared with the messages of other nodes.
#[derive(Clone, Debug)]
pub enum MapMessage {
    /// For a node that takes the whole map.
    Whole(Arc<Body>),
    /// Encoded updates. Protobuf decodes their concatenation as one update with the entries of all.
    Fragments(Vec<Bytes>),
}

/// Encodes an element of [`MapMessage::Fragments`].
pub(super) fn fragment(update: NetworkMapUpdate) -> Bytes {
    SyncNetworkResponse { body: Some(Body::Update(update)) }.encode_to_vec().into()
}

impl MapMessage {
    /// The messages that carry it. Fragments always travel as parts.
    pub fn into_bodies(self) -> Box<dyn Iterator<Item = Body> + Send> {
        match self {
            Self::Whole(body) => Box::new(split_response(Arc::unwrap_or_clone(body)).into_iter()),
            Self::Fragments(fragments) => {
                let mut rest = VecDeque::from(fragments);
                Box::new(std::iter::from_fn(move || (!rest.is_empty()).then(|| next_part(&mut rest))))
            }
        }
    }
}

fn next_part(rest: &mut VecDeque<Bytes>) -> Body {
    let mut data = Vec::new();
    while data.len() < FRAGMENT_PART_BYTES
        && let Some(mut first) = rest.pop_front()
    {
        data.extend_from_slice(&first.split_to(first.len().min(FRAGMENT_PART_BYTES - data.len())));
        if !first.is_empty() {
            rest.push_front(first);
        }
    }
    Body::Part(NetworkMessagePart { data: data.into(), last: rest.is_empty() })
}

/// The messages that carry `body`: itself if it is small.
#[must_use]
pub fn split_response(body: Body) -> Vec<Body> {
    if body.encoded_len() <= MAX_PART_BYTES {
        return vec![body];
    }
    let mut rest = Bytes::from(SyncNetworkResponse { body: Some(body) }.encode_to_vec());
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let data = rest.split_to(rest.len().min(MAX_PART_BYTES));
        parts.push(Body::Part(NetworkMessagePart { data, last: rest.is_empty() }));
    }
    parts
}

/// Reverses [`split_response`] for one stream.
#[derive(Default)]
pub struct PartJoiner(Vec<u8>);

impl PartJoiner {
    /// Returns the message that `response` is or completes.
    ///
    /// # Errors
    /// The parts do not make up a message.
    pub fn join(&mut self, response: SyncNetworkResponse) -> Result<Option<Body>, prost::DecodeError> {
        let Some(Body::Part(part)) = &response.body else { return Ok(response.body) };
        self.0.extend_from_slice(&part.data);
        if !part.last {
            return Ok(None);
        }
        Ok(SyncNetworkResponse::decode(std::mem::take(&mut self.0).as_slice())?.body)
    }
}

/// The bytes may hold private keys.
impl std::fmt::Debug for PartJoiner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartJoiner").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::agent::{MapPeer, NetworkMap};

    #[test]
    fn a_message_of_any_size_arrives_whole_and_once() {
        let mut joiner = PartJoiner::default();
        for (size, count) in [(3 * MAX_PART_BYTES, 4), (10, 1), (MAX_PART_BYTES, 2)] {
            let body = Body::Complete(NetworkMap { cluster_id: "x".repeat(size), ..NetworkMap::default() });
            let parts = split_response(body.clone());
            assert_eq!(parts.len(), count);
            let join = |part| joiner.join(SyncNetworkResponse { body: Some(part) }).unwrap();
            assert!(parts.into_iter().filter_map(join).eq([body]));
        }
    }

    #[test]
    fn fragments_of_any_size_arrive_as_one_update() {
        let peer = |size| MapPeer { name: "x".repeat(size), ..MapPeer::default() };
        let peers = [(1, peer(5)), (2, peer(2 * FRAGMENT_PART_BYTES)), (3, peer(5))];
        let mut fragments = vec![fragment(NetworkMapUpdate { revision: 7, ..NetworkMapUpdate::default() })];
        for entry in peers.clone() {
            fragments
                .push(fragment(NetworkMapUpdate { peers: [entry].into(), ..NetworkMapUpdate::default() }));
        }
        let parts: Vec<_> = MapMessage::Fragments(fragments).into_bodies().collect();
        assert_eq!(parts.len(), 3);
        let mut joiner = PartJoiner::default();
        let join = |part| joiner.join(SyncNetworkResponse { body: Some(part) }).unwrap();
        let whole = NetworkMapUpdate { revision: 7, peers: peers.into(), ..NetworkMapUpdate::default() };
        assert!(parts.into_iter().filter_map(join).eq([Body::Update(whole)]));
    }
}
