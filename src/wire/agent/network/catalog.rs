//! The entries of the current map in encoded form. Each is encoded when the first node needs it, and shared by all.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model::{JobId, NodeId};
use quorate_state::State;

use super::{checksums, last_known::MapEndpoints, parts::fragment, peers, service};
use crate::generated::agent::{NetworkMap, NetworkMapUpdate};

/// Entries of one bucket.
#[derive(Clone, Debug)]
pub(super) struct Encoded {
    pub(super) bucket: u32,
    pub(super) checksum: u64,
    pub(super) bytes: Bytes,
}

impl Encoded {
    /// `id` is that of a peer or service among the `entries`.
    fn new(id: u32, entries: NetworkMapUpdate) -> Self {
        let peers = entries.peers.iter().map(|(id, peer)| checksums::of_peer(*id, peer));
        let services = entries.services.iter().map(|(id, service)| checksums::of_service(*id, service));
        let endpoints = entries.endpoints.iter().map(|(id, endpoint)| checksums::of_endpoint(*id, endpoint));
        let checksum = peers.chain(services).chain(endpoints).fold(0, u64::wrapping_add);
        Self { bucket: NetworkMap::bucket(id), checksum, bytes: fragment(entries) }
    }
}

/// A cache. Whatever changes in the state must be forgotten before the next lookup.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    peers: Option<Vec<Encoded>>,
    services: BTreeMap<u32, Encoded>,
    /// By service.
    endpoints: BTreeMap<u32, Encoded>,
}

impl Catalog {
    pub(super) fn forget_peers(&mut self) {
        self.peers = None;
    }

    pub(super) fn forget_service(&mut self, id: u32) {
        self.services.remove(&id);
        self.endpoints.remove(&id);
    }

    pub(super) fn peers(&mut self, state: &State) -> &[Encoded] {
        self.peers.get_or_insert_with(|| {
            let mut buckets = BTreeMap::<u32, NetworkMapUpdate>::new();
            for (id, peer) in peers(state) {
                buckets.entry(NetworkMap::bucket(id)).or_default().peers.insert(id, peer);
            }
            buckets.into_iter().map(|(bucket, entries)| Encoded::new(bucket, entries)).collect()
        })
    }

    fn service(&mut self, state: &State, id: u32) -> Encoded {
        let encode = || {
            let services = service(state, id).map(|service| (id, service)).into_iter().collect();
            Encoded::new(id, NetworkMapUpdate { services, ..NetworkMapUpdate::default() })
        };
        self.services.entry(id).or_insert_with(encode).clone()
    }

    /// A service with all its endpoints.
    pub(super) fn whole(&mut self, state: &State, id: u32) -> [Encoded; 2] {
        let encode = || {
            let mut all = MapEndpoints::of(state);
            let tasks = state.tasks_of(JobId(id));
            let endpoints = tasks.filter_map(|task| Some((task.id.0, all.get(task.id.0)?))).collect();
            Encoded::new(id, NetworkMapUpdate { endpoints, ..NetworkMapUpdate::default() })
        };
        let endpoints = self.endpoints.entry(id).or_insert_with(encode).clone();
        [self.service(state, id), endpoints]
    }

    /// Services with only their endpoints on `node`. No other node needs those, so they are not kept.
    pub(super) fn own(&mut self, state: &State, node: u32, services: &BTreeSet<u32>) -> Vec<Encoded> {
        if services.is_empty() {
            return Vec::new();
        }
        let mut all = MapEndpoints::of(state);
        let mut by_service = BTreeMap::<u32, NetworkMapUpdate>::new();
        for task in state.tasks_on(NodeId(node)).filter(|task| services.contains(&task.job.0)) {
            if let Some(endpoint) = all.get(task.id.0) {
                by_service.entry(endpoint.service).or_default().endpoints.insert(task.id.0, endpoint);
            }
        }
        by_service
            .into_iter()
            .flat_map(|(id, own)| [self.service(state, id), Encoded::new(id, own)])
            .collect()
    }
}
