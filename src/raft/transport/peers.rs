//! Connections to the other managers: three per peer, so that neither appends
//! nor snapshots ever delay a heartbeat.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{ClusterId, Mono};
use quorate_pki::{EndpointError, Profile, Security};
use quorate_storage::HeaderStore;
use quorate_wire::raft::Evidence;
use quorate_wire::raft::raft_service_client::RaftServiceClient;
use tokio::sync::watch;
use tonic::codegen::InterceptedService;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::membership::bootstrap::FORMED;
use crate::rollback::witness::{self, EVIDENCE, Witness};
use crate::status::PeerCalls;
use crate::types::LogId;

/// Metadata of every call but Identify and Join.
const CLUSTER: &str = "quorate-cluster";
const FROM: &str = "quorate-from";
const TO: &str = "quorate-to";
/// `host:port` of the caller's own Raft listener.
const AT: &str = "quorate-at";
/// The caller's epoch; in a rejection, the callee's.
const EPOCH: &str = "quorate-epoch";

/// Message size limit. An append is about 1 MiB unless a single entry is larger.
pub(crate) const MESSAGE_BYTES: usize = 64 << 20;

/// Peer tables are cleared at this size, to drop old addresses.
const POOLED: usize = 64;

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Replication.
    Append,
    /// Heartbeats, votes, read index, identification.
    Control,
    /// Snapshots.
    Bulk,
}

#[derive(Debug, Clone)]
struct Channels {
    append: Channel,
    control: Channel,
    bulk: Channel,
}

pub(crate) type Client = RaftServiceClient<InterceptedService<Channel, Route>>;

/// The pool of connections. They open on first use and again after a failure.
#[derive(Debug)]
pub(crate) struct Peers {
    security: Security,
    header: HeaderStore,
    me: u64,
    /// `host:port` of this manager's Raft listener.
    addr: String,
    pool: Mutex<BTreeMap<String, Channels>>,
    /// Current member addresses, which existing links follow.
    addresses: Mutex<BTreeMap<u64, Address>>,
    calls: Mutex<BTreeMap<u64, PeerCalls>>,
    /// The last index of each snapshot in flight, by recipient.
    snapshots: Mutex<BTreeMap<u64, u64>>,
    /// When each member last reported that fragments of entries are arriving.
    receiving: Mutex<BTreeMap<u64, Mono>>,
    /// A later epoch reported by a peer.
    later: watch::Sender<Option<u64>>,
    pub(crate) witness: Arc<Witness>,
}

/// A member's address.
#[derive(Debug, Default)]
struct Address {
    /// The address in the membership when the current one was discovered.
    listed: String,
    now: String,
}

impl Peers {
    pub(crate) fn new(security: Security, header: HeaderStore, addr: String, witness: Arc<Witness>) -> Peers {
        let me = header.get().raft_id;
        let pool = Mutex::default();
        let addresses = Mutex::default();
        let calls = Mutex::default();
        let snapshots = Mutex::default();
        let later = watch::Sender::new(None);
        let receiving = Mutex::default();
        Peers { security, header, me, addr, pool, addresses, calls, snapshots, receiving, later, witness }
    }

    /// Overrides the `listed` address of member `id` with `addr`.
    pub(crate) fn is_at(&self, id: u64, listed: &str, addr: &str) {
        let mut addresses = lock(&self.addresses);
        if addresses.len() >= POOLED && !addresses.contains_key(&id) {
            addresses.clear();
        }
        addresses.insert(id, Address { listed: listed.to_owned(), now: addr.to_owned() });
    }

    /// Records the membership's address for `id`, unless that address is already overridden.
    pub(crate) fn is_listed_at(&self, id: u64, addr: &str) {
        if lock(&self.addresses).get(&id).is_none_or(|place| place.listed != addr) {
            self.is_at(id, addr, addr);
        }
    }

    /// The current address of `id`; `None` means to use the membership's.
    pub(crate) fn address(&self, id: u64) -> Option<String> {
        lock(&self.addresses).get(&id).map(|place| place.now.clone())
    }

    /// The current address of `id`, which the membership has at `listed`.
    pub(crate) fn locate(&self, id: u64, listed: &str) -> String {
        self.is_listed_at(id, listed);
        self.address(id).unwrap_or_else(|| listed.to_owned())
    }

    /// Records that fragments of entries are arriving at `member`.
    pub(crate) fn record_receiving(&self, member: u64, now: Mono) {
        let mut receiving = lock(&self.receiving);
        if receiving.len() >= POOLED {
            receiving.clear();
        }
        receiving.insert(member, now);
    }

    /// When fragments of entries last arrived at `member`.
    pub(crate) fn receiving_at(&self, member: u64) -> Option<Mono> {
        lock(&self.receiving).get(&member).copied()
    }

    /// Checks a rejection for a later epoch or a broken promise.
    pub(crate) fn refused(&self, status: &Status) {
        self.witness.check_rejection(status);
        let reported = status.metadata().get(EPOCH).and_then(|epoch| epoch.to_str().ok()?.parse().ok());
        if let Some(epoch) = reported.filter(|epoch| *epoch > epoch_of(self.header.epoch())) {
            self.heard_of(epoch);
        }
    }

    /// Records that the cluster is in a later epoch.
    pub(crate) fn heard_of(&self, epoch: u64) {
        self.later.send_replace(Some(epoch));
    }

    /// Resolves when a later epoch is reported.
    pub(crate) async fn superseded(&self) -> u64 {
        let mut later = self.later.subscribe();
        loop {
            if let Some(epoch) = *later.borrow_and_update() {
                return epoch;
            }
            // The sender lives in `self`: this can't end early.
            let _ = later.changed().await;
        }
    }

    /// Registers a snapshot transfer to `to` until the guard is dropped.
    pub(crate) fn sends_snapshot(&self, to: u64, last: Option<LogId>) -> SnapshotTransfer<'_> {
        lock(&self.snapshots).insert(to, last.map_or(0, |id| id.index));
        SnapshotTransfer { peers: self, to }
    }

    /// The last index of each snapshot in flight, by recipient.
    pub(crate) fn snapshots(&self) -> BTreeMap<u64, u64> {
        lock(&self.snapshots).clone()
    }

    /// RPC statistics by Raft id.
    pub(crate) fn calls(&self) -> BTreeMap<u64, PeerCalls> {
        lock(&self.calls).clone()
    }

    /// A heartbeat was answered.
    pub(crate) fn answered(&self, by: u64, took: Duration) {
        self.note(by, |calls| calls.round_trip = Some(took));
    }

    /// A call failed.
    pub(crate) fn failed(&self, to: u64) {
        self.note(to, |calls| calls.failures += 1);
    }

    fn note(&self, id: u64, what: impl FnOnce(&mut PeerCalls)) {
        let mut calls = lock(&self.calls);
        if calls.len() >= POOLED && !calls.contains_key(&id) {
            calls.clear();
        }
        what(calls.entry(id).or_default());
    }

    /// A client for calls to member `to`, which the membership has at `listed`.
    pub(crate) fn member(&self, to: u64, listed: &str) -> Result<Client, EndpointError> {
        self.client(to, &self.locate(to, listed), Lane::Control)
    }

    /// A client for calls to member `to` at `addr`.
    pub(crate) fn client(&self, to: u64, addr: &str, lane: Lane) -> Result<Client, EndpointError> {
        self.client_on(self.route(to, self.witness.evidence(Some(to))), addr, lane)
    }

    /// A client whose calls have the metadata of `route`.
    pub(crate) fn client_on(&self, route: Route, addr: &str, lane: Lane) -> Result<Client, EndpointError> {
        Ok(routed(self.channel(addr, lane)?, route))
    }

    /// Like [`Self::client`], but whoever is at `addr` gets the call, with the given `evidence`.
    pub(crate) fn unverified(
        &self,
        to: u64,
        addr: &str,
        evidence: Evidence,
    ) -> Result<Client, EndpointError> {
        let channel = self.security.dialer(Profile::Peer, addr)?.unverified().connect_lazy();
        Ok(routed(channel, self.route(to, evidence)))
    }

    /// The metadata of a message to member `to`.
    pub(crate) fn route(&self, to: u64, evidence: Evidence) -> Route {
        let route = Route::new(self.header.cluster(), self.header.epoch(), self.me, to);
        Route { at: self.addr.parse().ok(), evidence, may_call: self.witness.may_call(), ..route }
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.security.tls().is_some()
    }

    /// Lets this node renew its certificate at the agent port of a leader that its state does not know.
    pub(crate) fn learn_leader(&self, address: &str) {
        if let Some(tls) = self.security.tls() {
            tls.learn_leader(address);
        }
    }

    /// Whether `addr` is valid, and the security mode allows connections to it.
    pub(crate) fn may_dial(&self, addr: &str) -> bool {
        self.security.dialer(Profile::Peer, addr).is_ok()
    }

    /// A client for Identify and Join, before the peer's Raft id is known.
    pub(crate) fn non_member(&self, addr: &str) -> Result<RaftServiceClient<Channel>, EndpointError> {
        Ok(RaftServiceClient::new(self.channel(addr, Lane::Control)?))
    }

    /// A client for Identify that reaches whoever the other machines reach at `addr`, even if this manager advertises it.
    pub(crate) fn without_local_route(
        &self,
        addr: &str,
    ) -> Result<RaftServiceClient<Channel>, EndpointError> {
        let dialer = self.security.dialer(Profile::Peer, addr)?;
        Ok(RaftServiceClient::new(dialer.without_local_route().connect_lazy()))
    }

    /// Opens the replication connection to `addr` ahead of need, so that a new leader does not wait for a TLS
    /// handshake.
    pub(crate) async fn warm(&self, addr: &str, limit: Duration) {
        if self.uses_tls()
            && let Ok(channel) = self.channel(addr, Lane::Append)
        {
            let mut client = RaftServiceClient::new(channel);
            let call = client.identify(quorate_wire::raft::IdentifyRequest::default());
            let _best_effort = tokio::time::timeout(limit, call).await;
        }
    }

    fn channel(&self, addr: &str, lane: Lane) -> Result<Channel, EndpointError> {
        let mut pool = lock(&self.pool);
        let channels = match pool.get(addr) {
            Some(channels) => channels.clone(),
            None => {
                let dialer = self.security.dialer(Profile::Peer, addr)?;
                let open = || dialer.connect_lazy();
                let channels = Channels { append: open(), control: open(), bulk: open() };
                if pool.len() >= POOLED {
                    pool.clear();
                }
                pool.insert(addr.to_owned(), channels.clone());
                channels
            }
        };
        Ok(match lane {
            Lane::Append => channels.append,
            Lane::Control => channels.control,
            Lane::Bulk => channels.bulk,
        })
    }
}

fn routed(channel: Channel, route: Route) -> Client {
    let client = RaftServiceClient::with_interceptor(channel, route);
    client.max_decoding_message_size(MESSAGE_BYTES).max_encoding_message_size(MESSAGE_BYTES)
}

/// Guard for a snapshot in flight.
pub(crate) struct SnapshotTransfer<'a> {
    peers: &'a Peers,
    to: u64,
}

impl Drop for SnapshotTransfer<'_> {
    fn drop(&mut self) {
        lock(&self.peers.snapshots).remove(&self.to);
    }
}

/// Adds cluster, epoch, sender and recipient metadata to each call.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Route {
    cluster: Option<MetadataValue<Ascii>>,
    from: Option<MetadataValue<Ascii>>,
    to: Option<MetadataValue<Ascii>>,
    at: Option<MetadataValue<Ascii>>,
    epoch: MetadataValue<Ascii>,
    evidence: Evidence,
    /// See [`Witness::may_call`].
    may_call: bool,
}

impl Route {
    fn new(cluster: Option<ClusterId>, epoch: u64, from: u64, to: u64) -> Route {
        // Hexadecimal digits and ULIDs are always valid metadata.
        let id = |id: u64| format!("{id:016x}").parse().ok();
        let cluster = cluster.and_then(|c| c.to_string().parse().ok());
        Route {
            cluster,
            from: id(from),
            to: id(to),
            at: None,
            epoch: epoch_of(epoch).into(),
            evidence: Evidence::default(),
            may_call: true,
        }
    }

    pub(crate) fn write(&self, metadata: &mut MetadataMap) {
        witness::put(metadata, EVIDENCE, &self.evidence);
        for (name, value) in [(CLUSTER, &self.cluster), (FROM, &self.from), (TO, &self.to), (AT, &self.at)] {
            if let Some(value) = value {
                metadata.insert(name, value.clone());
            }
        }
        metadata.insert(EPOCH, self.epoch.clone());
    }
}

/// A cluster that is being formed is in its first epoch.
pub(crate) fn epoch_of(stored: u64) -> u64 {
    stored.max(FORMED)
}

/// The rejection for a caller from an earlier epoch.
pub(crate) fn outdated(theirs: u64, ours: u64) -> Status {
    let mut status = Status::failed_precondition(format!(
        "the cluster was recovered in epoch {ours}; the caller's data from epoch {theirs} is obsolete"
    ));
    status.metadata_mut().insert(EPOCH, ours.into());
    status
}

impl Interceptor for Route {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if !self.may_call {
            return Err(Status::unavailable("this manager may have been rolled back"));
        }
        self.write(request.metadata_mut());
        Ok(request)
    }
}

/// The caller's Raft address, if present.
pub(crate) fn caller(metadata: &MetadataMap) -> Option<&str> {
    metadata.get(AT)?.to_str().ok()
}

/// The routing metadata of an incoming call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CallMetadata {
    pub(crate) cluster: ClusterId,
    pub(crate) epoch: u64,
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl CallMetadata {
    pub(crate) fn read(metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        let text = |name: &'static str| {
            let value = metadata.get(name).and_then(|v| v.to_str().ok());
            value.ok_or_else(|| {
                Status::invalid_argument(format!(
                    "metadata {name} is missing: this port is for Raft traffic between managers"
                ))
            })
        };
        let id = |name: &'static str| {
            let text = text(name)?;
            u64::from_str_radix(text, 16)
                .map_err(|_| Status::invalid_argument(format!("metadata {name}: invalid Raft id {text:?}")))
        };
        let cluster = text(CLUSTER)?
            .parse()
            .map_err(|e| Status::invalid_argument(format!("metadata {CLUSTER}: {e}")))?;
        // A missing epoch means the first one.
        let epoch = match text(EPOCH) {
            Ok(epoch) => epoch.parse().map_err(|_| {
                Status::invalid_argument(format!("metadata {EPOCH}: invalid number {epoch:?}"))
            })?,
            Err(_) => FORMED,
        };
        Ok(CallMetadata { cluster, epoch, from: id(FROM)?, to: id(TO)? })
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Rng;
    use quorate_storage::{LogOptions, MemoryDisk, Storage};

    use super::*;

    fn peers() -> Peers {
        let opened =
            Storage::open_memory(&MemoryDisk::new(), "m1", LogOptions::default(), &mut Rng::seeded(1));
        let storage = opened.unwrap().storage;
        let witness = Arc::new(Witness::new(&storage, 1));
        Peers::new(Security::PlaintextLoopback, storage.header, String::new(), witness)
    }

    #[test]
    fn a_member_is_where_it_was_found_until_the_membership_says_something_new() {
        let peers = peers();
        peers.is_listed_at(2, "old:1");
        peers.is_at(2, "old:1", "new:1");
        peers.is_listed_at(2, "old:1");
        assert_eq!(peers.address(2).unwrap(), "new:1");
        peers.is_listed_at(2, "newest:1");
        assert_eq!(peers.address(2).unwrap(), "newest:1");
    }

    #[tokio::test]
    async fn calls_follow_a_member_that_moved() {
        let peers = peers();
        peers.is_at(2, "127.0.0.1:1", "127.0.0.1:2");
        drop(peers.member(2, "127.0.0.1:1").unwrap());
        assert_eq!(lock(&peers.pool).keys().collect::<Vec<_>>(), ["127.0.0.1:2"]);
    }

    #[test]
    fn a_route_arrives_as_it_was_sent() {
        let cluster = ClusterId::from_u128(77);
        let request = Route::new(Some(cluster), 7, 1, u64::MAX).call(Request::new(())).unwrap();
        let arrival = CallMetadata::read(request.metadata()).unwrap();
        assert_eq!(arrival, CallMetadata { cluster, epoch: 7, from: 1, to: u64::MAX });
    }

    #[test]
    fn a_call_without_a_route_is_refused() {
        let refused = CallMetadata::read(&MetadataMap::new()).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
        let mut metadata = MetadataMap::new();
        metadata.insert(CLUSTER, "no".parse().unwrap());
        assert!(CallMetadata::read(&metadata).unwrap_err().message().contains("not a ULID"));
    }
}
