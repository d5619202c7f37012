//! Carries a message of the network stream in parts, so that no size limit applies to the map or the certificates.

use bytes::Bytes;
use prost::Message as _;

use crate::generated::agent::{NetworkMessagePart, SyncNetworkResponse, sync_network_response::Body};

const MAX_PART_BYTES: usize = 1 << 20;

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
    use crate::generated::agent::NetworkMap;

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
}
