//! openraft's network over gRPC.

mod replication;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::Stream;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use quorate_base::sync::lock;
use quorate_base::{Clock, Timestamp};
use quorate_storage::{LogStore, SnapshotFile};
use quorate_wire::raft as pb;
use tonic::{Code, Request, Status};

use self::replication::Voters;
use crate::codec::{
    Malformed, get_append_result, get_transfer_response, get_vote, get_vote_response, put_append,
    put_transfer, put_vote, put_vote_request,
};
use crate::monitor::clocks::PeerClocks;
use crate::timing::Timing;
use crate::transport::heartbeats::{Heartbeats, MAX_INTERVALS};
use crate::transport::peers::{Client, Lane, Peers};
use crate::transport::repeat::Repeater;
use crate::transport::snapshot;
use crate::types::{LogId, Peer, Snapshot, TypeConfig, Vote};

type RpcError = RPCError<TypeConfig>;

/// Creates links to members.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub(crate) peers: Arc<Peers>,
    pub(crate) me: u64,
    /// Timeout for a stream that makes no progress.
    pub(crate) stall: Duration,
    pub(crate) timing: Arc<Timing>,
    /// The local log.
    pub(crate) log: LogStore,
    /// Last log ids of the members that voted for this node.
    pub(crate) voters: Arc<Mutex<Voters>>,
    pub(crate) clock: Clock,
    pub(crate) peer_clocks: Arc<Mutex<PeerClocks>>,
}

impl Network {
    fn link(&self, target: u64, peer: &Peer, lane: Lane) -> Link {
        self.peers.is_listed_at(target, &peer.addr);
        Link {
            network: self.clone(),
            target,
            addr: peer.addr.clone(),
            lane,
            shared: Mutex::default(),
            heartbeats: tokio::sync::Mutex::default(),
            repeater: Arc::default(),
        }
    }

    /// Timeout for a stream that makes no progress, at the cluster's current speed.
    fn stall(&self) -> Duration {
        self.timing.extend(self.stall)
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, peer: &Peer) -> Link {
        self.link(target, peer, Lane::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, peer: &Peer) -> Link {
        self.link(target, peer, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, peer: &Peer) -> Link {
        self.link(target, peer, Lane::Bulk)
    }
}

/// A link to one member on one lane.
#[derive(Debug)]
pub(crate) struct Link {
    network: Network,
    target: u64,
    addr: String,
    lane: Lane,
    /// The last entry that its log is known to share with this one.
    shared: Mutex<Option<LogId>>,
    heartbeats: tokio::sync::Mutex<Heartbeats>,
    repeater: Arc<Repeater>,
}

impl Link {
    fn client(&self, lane: Lane) -> Result<Client, Unreachable<TypeConfig>> {
        self.network.peers.client(self.target, &self.address(), lane).map_err(|e| Unreachable::new(&e))
    }

    /// Where the member is now.
    fn address(&self) -> String {
        self.network.peers.address(self.target).unwrap_or_else(|| self.addr.clone())
    }

    fn timeout(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout { action, id: self.network.me, target: self.target, timeout }
    }

    /// Makes a unary call.
    async fn call<T>(
        &self,
        action: RPCTypes,
        deadline: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        let response = self.within(action, deadline, call).await?;
        self.network.peers.witness.record_response(self.target, &response);
        Ok(response.into_inner())
    }

    /// Limits the time of a call, and counts its failure.
    async fn within<T>(
        &self,
        action: RPCTypes,
        deadline: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, RpcError> {
        match tokio::time::timeout(deadline, call).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(status)) => Err(self.failed(self.rpc_error(&status))),
            Err(_) => Err(self.failed(RPCError::Timeout(self.timeout(action, deadline)))),
        }
    }

    /// Sends one append request and waits for its response.
    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        deadline: Duration,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let mut client = self.client(self.lane)?;
        let response =
            self.call(RPCTypes::AppendEntries, deadline, client.append(put_append(request))).await?;
        get_append_result(response).map_err(bad_response)
    }

    /// A heartbeat call that does not borrow this link, so that it can stay in flight.
    fn heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        deadline: Duration,
    ) -> impl Future<Output = Result<AppendResult<TypeConfig>, RpcError>> + Send + use<> {
        let link = Link {
            network: self.network.clone(),
            addr: self.addr.clone(),
            shared: Mutex::default(),
            heartbeats: tokio::sync::Mutex::default(),
            repeater: self.repeater.clone(),
            ..*self
        };
        async move {
            let clock = Clock::system();
            let started = clock.monotonic();
            let addr = link.address();
            let call = link.repeater.call(&link.network.peers, (link.target, &addr), put_append(request));
            let response = link.within(RPCTypes::AppendEntries, deadline, call).await?;
            let response = get_append_result(response).map_err(bad_response)?;
            let took = clock.monotonic().since(started);
            // A response that waited out a pause of this process says nothing about the present.
            if took > deadline {
                return Err(RPCError::Timeout(link.timeout(RPCTypes::AppendEntries, deadline)));
            }
            link.network.peers.answered(link.target, took);
            Ok(response)
        }
    }

    /// Maps a status to an openraft error. All but timeouts cause a backoff.
    fn rpc_error(&self, status: &Status) -> RpcError {
        self.network.peers.refused(status);
        match status.code() {
            Code::Cancelled | Code::DeadlineExceeded => RPCError::Network(NetworkError::new(status)),
            _ => RPCError::Unreachable(Unreachable::new(status)),
        }
    }

    /// Records that the process which made `promise` has acknowledged the log up to `last`. This must precede openraft's
    /// learning of it, so that a member which loses those entries is never asked to append after them.
    fn acknowledged(&self, promise: Option<pb::Promise>, vote: &Vote, last: Option<LogId>) {
        if let (Some(promise), Some(last)) = (promise, last) {
            self.network.peers.witness.record_acknowledgement(
                self.target,
                promise.run,
                vote.leader_id.term,
                last,
            );
        }
    }

    /// Counts a failure.
    fn failed(&self, error: RpcError) -> RpcError {
        self.network.peers.failed(self.target);
        error
    }
}

fn bad_response(e: Malformed) -> RpcError {
    RPCError::Unreachable(Unreachable::new(&e))
}

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let interval = option.hard_ttl();
        if self.lane != Lane::Control || !request.entries.is_empty() {
            return self.append(request, interval).await;
        }
        let previous = request.prev_log_id;
        let call = self.heartbeat(request, interval.saturating_mul(MAX_INTERVALS));
        // Return before the next heartbeat is due.
        match self.heartbeats.get_mut().send(previous, call, option.soft_ttl()).await {
            Some(outcome) => outcome,
            None => Err(RPCError::Timeout(self.timeout(RPCTypes::AppendEntries, interval))),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.lane == Lane::Control {
            return stream_append_sequential(self, input, option);
        }
        self.pipeline(input)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Lane::Control)?;
        let call = client.vote(put_vote_request(&request));
        let response = self.call(RPCTypes::Vote, option.hard_ttl(), call).await?;
        if response.clock_ms > 0 {
            let shown = Timestamp::from_millis(response.clock_ms);
            let mut peer_clocks = lock(&self.network.peer_clocks);
            peer_clocks.record_role(self.target, true);
            peer_clocks.record_first(self.target, shown, self.network.clock.monotonic());
        }
        let response = get_vote_response(response).map_err(bad_response)?;
        if response.vote_granted
            && let Some(end) = response.last_log_id
        {
            lock(&self.network.voters).note(request.vote.leader_id.term, self.target, end);
        }
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Lane::Control)?;
        let call = client.pre_vote(put_vote_request(&request));
        get_vote_response(self.call(RPCTypes::PreVote, option.hard_ttl(), call).await?).map_err(bad_response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client(Lane::Bulk)?;
        let _sending = self.network.peers.sends_snapshot(self.target, snapshot.meta.last_log_id);
        let file = snapshot::file_id(&snapshot.snapshot, self.network.peers.witness.run);
        let asked = client.snapshot_offset(pb::SnapshotOffsetRequest { file });
        let start = match tokio::time::timeout(self.network.stall(), asked).await {
            Ok(Ok(response)) => response.into_inner().offset,
            Ok(Err(status)) => return Err(self.rpc_error(&status).into()),
            Err(_) => {
                return Err(StreamingError::Timeout(
                    self.timeout(RPCTypes::InstallSnapshot, self.network.stall()),
                ));
            }
        };
        let bytes = snapshot.snapshot.file_len();
        let head = pb::snapshot_chunk::Head { vote: Some(put_vote(&vote)), bytes, file };
        let (chunks, stalled) = snapshot::send(head, snapshot.snapshot, start, self.network.stall());
        let call = client.install_snapshot(Request::new(chunks));
        let response = tokio::select! {
            closed = cancel => return Err(StreamingError::Closed(closed)),
            () = stalled => {
                let timeout = self.timeout(RPCTypes::InstallSnapshot, self.network.stall());
                return Err(StreamingError::Timeout(timeout));
            }
            response = call => response,
        };
        let response = response.map_err(|status| StreamingError::from(self.rpc_error(&status)))?;
        let promise = self.network.peers.witness.record_response(self.target, &response);
        let theirs =
            get_vote(response.into_inner().vote).map_err(|e| StreamingError::from(bad_response(e)))?;
        if theirs == vote {
            self.acknowledged(promise, &vote, snapshot.meta.last_log_id);
        }
        Ok(SnapshotResponse::new(theirs))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Lane::Control)?;
        let call = client.transfer_leader(put_transfer(&request));
        let response = self.call(RPCTypes::TransferLeader, option.hard_ttl(), call).await?;
        get_transfer_response(&request, response).map_err(bad_response)
    }
}
