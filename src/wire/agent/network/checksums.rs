//! The checksums by which a node that reconnects gets only the buckets of its map that differ.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::generated::agent::{MapEndpoint, MapPeer, MapService, NetworkMap};

/// Keeps entries of different kinds with the same ID apart.
#[derive(Clone, Copy)]
enum Kind {
    Peer,
    Service,
    Endpoint,
}

fn of_entry(kind: Kind, id: u64, entry: &impl prost::Message) -> u64 {
    xxh3_64_with_seed(&entry.encode_to_vec(), (id << 2) | kind as u64)
}

pub(super) fn of_peer(id: u32, peer: &MapPeer) -> u64 {
    of_entry(Kind::Peer, id.into(), peer)
}

pub(super) fn of_service(id: u32, service: &MapService) -> u64 {
    of_entry(Kind::Service, id.into(), service)
}

pub(super) fn of_endpoint(id: u64, endpoint: &MapEndpoint) -> u64 {
    of_entry(Kind::Endpoint, id, endpoint)
}

/// For each bucket, the sum of its entries' checksums.
#[derive(Debug)]
pub struct MapChecksums(Vec<u64>);

impl Default for MapChecksums {
    fn default() -> Self {
        Self(vec![0; NetworkMap::BUCKETS as usize])
    }
}

impl MapChecksums {
    /// The value of `NetworkHello.checksums` for a map with these entries.
    #[must_use]
    pub fn of<'m>(
        peers: impl Iterator<Item = (&'m u32, &'m MapPeer)>,
        services: impl Iterator<Item = (&'m u32, &'m MapService)>,
        endpoints: impl Iterator<Item = (&'m u64, &'m MapEndpoint)>,
    ) -> Vec<u64> {
        let mut sums = Self::default();
        for (id, peer) in peers {
            sums.add(*id, of_peer(*id, peer));
        }
        for (id, service) in services {
            sums.add(*id, of_service(*id, service));
        }
        for (id, endpoint) in endpoints {
            sums.add(endpoint.service, of_endpoint(*id, endpoint));
        }
        sums.0
    }

    /// Adds to the bucket of a peer or service.
    pub(super) fn add(&mut self, id: u32, checksum: u64) {
        if let Some(sum) = self.0.get_mut(NetworkMap::bucket(id) as usize) {
            *sum = sum.wrapping_add(checksum);
        }
    }

    /// The buckets for which `known` has another checksum or none, in ascending order.
    pub(super) fn differing(&self, known: &[u64]) -> Vec<u32> {
        let differs = |bucket: &u32| self.0.get(*bucket as usize) != known.get(*bucket as usize);
        (0..NetworkMap::BUCKETS).filter(differs).collect()
    }
}
