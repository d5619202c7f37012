//! The gRPC service for peers.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use openraft::errors::Fatal;
use prost::Message as _;
use quorate_base::ClusterId;
use quorate_base::sync::lock;
use quorate_storage::{HeaderStore, LogStore, SnapshotStore};
use quorate_wire::raft as pb;
use quorate_wire::raft::raft_service_server::RaftService;
use quorate_wire::raft::repeat_request::Call;
use quorate_wire::raft::repeat_response::Response as Answer;
use tokio::sync::{mpsc, watch};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use crate::codec::{
    Malformed, get_append, get_meta, get_transfer, get_vote, get_vote_request, put_append_result, put_log_id,
    put_member, put_transfer_response, put_vote, put_vote_response,
};
use crate::core::Core;
use crate::rollback::findings::CallerRole;
use crate::rollback::witness;
use crate::transport::fragments::{Assembly, PARTIAL};
use crate::transport::peers::{CallMetadata, caller, epoch_of, outdated};
use crate::transport::snapshot::Download;
use crate::types::{Snapshot, TypeConfig, seeded};

/// The least time between two reports that fragments are arriving.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// Transfers to this node, which outlive their calls so that they can resume.
#[derive(Debug, Default)]
pub(crate) struct Incoming {
    entries: Mutex<Assembly>,
    /// Locked by a call, so one snapshot at a time is received.
    snapshot: tokio::sync::Mutex<Download>,
}

/// The service of one node.
#[derive(Debug, Clone)]
pub struct Service {
    pub(crate) core: Arc<Core>,
    pub(crate) header: HeaderStore,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) log: LogStore,
    pub(crate) stall: Duration,
    pub(crate) incoming: Arc<Incoming>,
    /// Receives the sender's id when a replication stream ends.
    pub(crate) broken: mpsc::Sender<u64>,
}

/// A request extension that names the authenticated manager behind a call.
#[derive(Debug, Clone)]
pub struct Caller {
    /// Its name, the only one under which it may join.
    pub name: String,
    /// Whether it may become a member without being added by an operator.
    pub invited: bool,
}

/// Reports the end of a replication stream, however it came.
struct EndOfStream {
    from: u64,
    broken: mpsc::Sender<u64>,
}

impl Drop for EndOfStream {
    fn drop(&mut self) {
        // A full queue means that a check is already pending.
        let _ = self.broken.try_send(self.from);
    }
}

fn malformed(e: Malformed) -> Status {
    Status::invalid_argument(e.to_string())
}

pub(crate) fn stopped<E: std::fmt::Display>(e: E) -> Status {
    Status::unavailable(format!("this manager is stopping: {e}"))
}

impl Service {
    /// Resolves when a heartbeat has waited long enough for a flush to be answered without it.
    ///
    /// The Raft core does not respond while it stores a vote or truncates the log, so a slow disk would look like
    /// a lost quorum. The leader takes the response as a sign of life, never as progress of the log.
    async fn disk_is_slow(&self) {
        tokio::time::sleep(self.core.config.timers.heartbeat / 4).await;
    }

    /// Silences a member whose disk is stuck, so that the leader does not count on it. If the leader's disk stalls alike,
    /// that would only cause an election among equals.
    async fn wait_while_disk_is_stuck(&self, leader: u64) {
        let is_stuck = |flushing_for| {
            flushing_for >= self.core.timing.stuck_after()
                && self.core.conditions_of(leader).has_better_disk(flushing_for)
        };
        while is_stuck(self.log.stats().flushing_for) {
            tokio::time::sleep(self.core.config.timers.heartbeat).await;
        }
    }

    /// Admits a call that any member may make.
    async fn admit(&self, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        self.admit_as(CallerRole::Member, metadata).await
    }

    /// Admits a call unless it is misdirected, or one of its ends was rolled back.
    async fn admit_as(&self, role: CallerRole, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        let arrival = CallMetadata::read(metadata)?;
        // First, because the call may be for a Raft id that this manager had after its disk was copied.
        self.core.hear_caller(metadata).await?;
        let arrival = self.check_route(arrival, metadata).await?;
        self.core.check_caller(arrival.from, role, metadata)?;
        Ok(arrival)
    }

    fn download(&self) -> Result<tokio::sync::MutexGuard<'_, Download>, Status> {
        self.incoming
            .snapshot
            .try_lock()
            .map_err(|_| Status::unavailable("another snapshot is being received"))
    }

    /// A response that carries this member's promise.
    fn promising<T>(&self, message: T) -> Response<T> {
        self.core.peers.witness.respond(message)
    }

    /// Rejects calls for another member, cluster or epoch. A manager without a cluster adopts that of the
    /// first caller that uses its Raft id.
    async fn check_route(
        &self,
        arrival: CallMetadata,
        metadata: &MetadataMap,
    ) -> Result<CallMetadata, Status> {
        let me = self.header.get();
        let ours = epoch_of(me.epoch);
        // Check the epoch first: a caller from an earlier one uses obsolete Raft ids.
        if me.cluster == Some(arrival.cluster) && arrival.epoch < ours {
            return Err(outdated(arrival.epoch, ours));
        }
        if arrival.to != me.raft_id {
            if me.cluster != Some(arrival.cluster) || self.core.newcomer.load(Ordering::Relaxed) {
                self.core.note_claim(arrival.cluster, caller(metadata));
            }
            return Err(Status::failed_precondition(format!(
                "this is manager {} with Raft id {:016x}, the call is for {:016x}",
                me.node, me.raft_id, arrival.to
            )));
        }
        match me.cluster {
            Some(cluster) if cluster == arrival.cluster && arrival.epoch == ours => Ok(arrival),
            Some(cluster) if cluster != arrival.cluster => {
                tracing::warn!(from = format!("{:016x}", arrival.from), theirs = %arrival.cluster, ours = %cluster,
                    "a manager of another cluster called");
                Err(Status::failed_precondition(format!(
                    "manager {} belongs to cluster {cluster}, the caller to {}",
                    me.node, arrival.cluster
                )))
            }
            // A later epoch supersedes this manager unless its log is empty.
            Some(_) if self.core.raft.is_initialized().await.map_err(stopped)? => {
                self.core.peers.heard_of(arrival.epoch);
                let theirs = arrival.epoch;
                Err(Status::unavailable(format!(
                    "this manager is still in epoch {ours}, the caller in {theirs}"
                )))
            }
            _ => {
                let adopted = self.core.adopt(arrival.cluster, arrival.epoch).await;
                adopted.map(|()| arrival).map_err(|e| Status::unavailable(e.to_string()))
            }
        }
    }
}

impl Service {
    async fn on_append(
        &self,
        metadata: &MetadataMap,
        request: pb::AppendRequest,
    ) -> Result<pb::AppendResponse, Status> {
        self.admit_as(CallerRole::LeaderOrCandidate, metadata).await?;
        let request = get_append(request).map_err(malformed)?;
        self.core.check_leader(&request, &self.log)?;
        let previous = request.prev_log_id;
        let leader = request.vote.leader_id.voted_for;
        let is_current = self.core.heard(request.vote);
        let is_heartbeat = request.entries.is_empty();
        let response = tokio::select! {
            biased;
            response = self.core.raft.append_entries(request) => response.map_err(stopped)?,
            () = self.disk_is_slow(), if is_current && is_heartbeat => Ok(previous),
        };
        if response.is_ok() {
            self.wait_while_disk_is_stuck(leader).await;
        }
        Ok(put_append_result(&response))
    }

    async fn on_greet(
        &self,
        metadata: &MetadataMap,
        request: pb::GreetRequest,
    ) -> Result<pb::GreetResponse, Status> {
        let from = self.admit(metadata).await?.from;
        Ok(self.core.on_peer_status(from, request.greeting))
    }

    /// Each call of a stream is admitted anew, because either end may have been suspended since it opened.
    async fn on_repeated(
        &self,
        metadata: &MetadataMap,
        request: pb::RepeatRequest,
    ) -> Result<pb::RepeatResponse, Status> {
        let response = match request.call {
            Some(Call::Append(request)) => Answer::Append(self.on_append(metadata, request).await?),
            Some(Call::Greet(request)) => Answer::Greet(self.on_greet(metadata, request).await?),
            None => return Err(Status::unimplemented("this manager cannot repeat that call")),
        };
        Ok(pb::RepeatResponse { response: Some(response), promise: Some(self.core.peers.witness.promise()) })
    }
}

type RepeatStream = std::pin::Pin<Box<dyn Stream<Item = Result<pb::RepeatResponse, Status>> + Send>>;
type AppendStream = std::pin::Pin<Box<dyn Stream<Item = Result<pb::AppendResponse, Status>> + Send>>;

/// Adds reports that fragments are arriving to `responses`, until those end.
fn with_arrivals(
    responses: impl Stream<Item = Result<pb::AppendResponse, Status>> + Send + 'static,
    arrivals: watch::Receiver<()>,
) -> AppendStream {
    let reports = stream::unfold(arrivals, |mut arrivals| async move {
        arrivals.changed().await.ok()?;
        tokio::time::sleep(REPORT_INTERVAL).await;
        Some((Some(Ok(pb::AppendResponse { receiving: true, ..pb::AppendResponse::default() })), arrivals))
    });
    let responses = responses.map(Some).chain(stream::iter([None]));
    Box::pin(stream::select(responses, reports).scan((), |(), response| std::future::ready(response)))
}

#[quorate_service_macro::service]
impl RaftService for Service {
    type RepeatStream = RepeatStream;
    type StreamAppendStream = AppendStream;

    async fn append(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        Ok(self.promising(self.on_append(&metadata, request).await?))
    }

    async fn repeat(
        &self,
        request: Request<Streaming<pb::RepeatRequest>>,
    ) -> Result<Response<RepeatStream>, Status> {
        let (metadata, _, calls) = request.into_parts();
        let responses = stream::try_unfold(
            (self.clone(), metadata, calls),
            |(service, metadata, mut calls)| async move {
                let Some(call) = calls.message().await? else { return Ok(None) };
                let response = service.on_repeated(&metadata, call).await?;
                Ok(Some((response, (service, metadata, calls))))
            },
        );
        Ok(Response::new(Box::pin(responses)))
    }

    async fn stream_append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<AppendStream>, Status> {
        let from = self.admit_as(CallerRole::LeaderOrCandidate, request.metadata()).await?.from;
        let kept = lock(&self.incoming.entries).kept();
        let (fragment_arrived, arrivals) = watch::channel(());
        let incoming = self.incoming.clone();
        let requests = request.into_inner().filter_map(move |message| {
            let assembled = message.and_then(|message| lock(&incoming.entries).add(message)).transpose();
            if assembled.is_none() {
                fragment_arrived.send_replace(());
            }
            std::future::ready(assembled.map(|request| get_append(request?).map_err(malformed)))
        });
        // The stream ends at the first request that can't be read or followed.
        let log = self.log.clone();
        let requests = requests.scan(self.core.clone(), move |core, request| {
            let request = request.and_then(|request| core.check_leader(&request, &log).map(|()| request));
            let request =
                request.inspect_err(|status| tracing::debug!(%status, "replication stream ended")).ok();
            if let Some(request) = &request {
                core.heard(request.vote);
            }
            std::future::ready(request)
        });
        let end = EndOfStream { from, broken: self.broken.clone() };
        let raft = &self.core.raft;
        // Read this first: entries from the stream may be appended but unflushed at the first success.
        let before = self.core.last_log().await.flatten();
        let results = seeded(from, async { raft.stream_append(requests) }).await;
        let witness = self.core.peers.witness.clone();
        let incoming = self.incoming.clone();
        let mut has_accepted = false;
        let responses = results.then(move |result| {
            let _held = &end;
            // After a success, only this leader or a later one changes the log.
            let is_first_success = !has_accepted && matches!(result, Ok(Ok(_)));
            has_accepted |= is_first_success;
            if is_first_success && let Ok(mut download) = incoming.snapshot.try_lock() {
                // This leader has the entries, so no snapshot will resume.
                *download = Download::default();
            }
            // The leader takes the log as durable up to `end`, but a success covers only its own request.
            let report = is_first_success && witness.is_log_flushed();
            async move {
                let mut response = put_append_result(&result.map_err(stopped)?);
                if report {
                    response.end = before.as_ref().map(put_log_id);
                }
                Ok(response)
            }
        });
        let mut response = self.promising(with_arrivals(responses, arrivals));
        witness::put(response.metadata_mut(), PARTIAL, &kept);
        Ok(response)
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        self.admit_as(CallerRole::LeaderOrCandidate, request.metadata()).await?;
        let request = get_vote_request(request.into_inner()).map_err(malformed)?;
        self.core.refuse_forked_candidate(&request).await?;
        let response = self.core.on_vote(request).await?;
        let clock_ms = self.core.clock.now().as_millis();
        Ok(self.promising(pb::VoteResponse { clock_ms, ..put_vote_response(&response) }))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        self.admit_as(CallerRole::LeaderOrCandidate, request.metadata()).await?;
        let request = get_vote_request(request.into_inner()).map_err(malformed)?;
        self.core.refuse_forked_candidate(&request).await?;
        let response = self.core.on_pre_vote(request).await?;
        Ok(Response::new(put_vote_response(&response)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        self.admit_as(CallerRole::LeaderOrCandidate, request.metadata()).await?;
        let mut download = self.download()?;
        let stall = self.core.timing.extend(self.stall);
        let (head, snapshot) = download.receive(&self.snapshots, request.into_inner(), stall).await?;
        let vote = get_vote(head.vote).map_err(malformed)?;
        let meta = get_meta(snapshot.meta()).map_err(malformed)?;
        let installed = self.core.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        let response = installed.map_err(|e: Fatal<TypeConfig>| stopped(e))?;
        Ok(self.promising(pb::SnapshotResponse { vote: Some(put_vote(&response.vote)) }))
    }

    async fn snapshot_offset(
        &self,
        request: Request<pb::SnapshotOffsetRequest>,
    ) -> Result<Response<pb::SnapshotOffsetResponse>, Status> {
        self.admit_as(CallerRole::LeaderOrCandidate, request.metadata()).await?;
        let offset = self.download()?.offset(request.get_ref().file);
        Ok(Response::new(pb::SnapshotOffsetResponse { offset }))
    }

    async fn describe_log(
        &self,
        request: Request<pb::DescribeLogRequest>,
    ) -> Result<Response<pb::DescribeLogResponse>, Status> {
        Ok(Response::new(self.core.describe_log(request.into_inner()).await))
    }

    async fn test_links(
        &self,
        request: Request<pb::TestLinksRequest>,
    ) -> Result<Response<pb::TestLinksResponse>, Status> {
        let from = self.admit(request.metadata()).await?.from;
        let reached = self.core.test_links_without(from).await.into_iter().collect();
        Ok(Response::new(pb::TestLinksResponse { reached }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        self.admit(request.metadata()).await?;
        let request = get_transfer(request.into_inner()).map_err(malformed)?;
        self.core.release(*request.from_leader(), *request.to_node_id());
        let response = self.core.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(Response::new(put_transfer_response(&response)))
    }

    async fn leader_gone(
        &self,
        request: Request<pb::LeaderGoneRequest>,
    ) -> Result<Response<pb::LeaderGoneResponse>, Status> {
        self.admit(request.metadata()).await?;
        let leader = get_vote(request.into_inner().leader).map_err(malformed)?;
        Ok(Response::new(self.core.sees_gone(leader).await))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexResponse>, Status> {
        self.admit(request.metadata()).await?;
        if !self.core.peers.witness.may_serve() {
            return Err(Status::unavailable("this manager may have been rolled back"));
        }
        match self.core.confirm_leadership().await {
            Ok(led) => Ok(Response::new(pb::ReadIndexResponse { index: led.index })),
            Err(reason) => Err(Status::unavailable(format!("the read cannot be confirmed: {reason}"))),
        }
    }

    async fn last_term(
        &self,
        request: Request<pb::LastTermRequest>,
    ) -> Result<Response<pb::LastTermResponse>, Status> {
        self.admit(request.metadata()).await?;
        // A vote takes effect only once it is stored.
        let vote = self.log.vote().map(pb::Vote::decode).transpose();
        let vote = vote.map_err(|e| Status::internal(format!("the stored vote is damaged: {e}")))?;
        Ok(Response::new(pb::LastTermResponse { term: vote.map_or(0, |vote| vote.term) }))
    }

    async fn identify(
        &self,
        _request: Request<pb::IdentifyRequest>,
    ) -> Result<Response<pb::IdentifyResponse>, Status> {
        let me = self.header.get();
        let leader = self.core.leadership.borrow().leader.as_ref().map(|leader| leader.name.clone());
        let initialized = self.core.raft.is_initialized().await.map_err(stopped)?;
        Ok(Response::new(pb::IdentifyResponse {
            name: me.node,
            raft_id: me.raft_id,
            cluster: me.cluster.map(put_cluster).unwrap_or_default(),
            initialized,
            member: Some(put_member(me.raft_id, &self.core.peer)),
            clock_ms: self.core.clock.now().as_millis(),
            run: self.core.run,
            leader: leader.unwrap_or_default(),
        }))
    }

    async fn exchange_probes(
        &self,
        request: Request<pb::ExchangeProbesRequest>,
    ) -> Result<Response<pb::ExchangeProbesResponse>, Status> {
        let from = self.admit(request.metadata()).await?.from;
        self.core.record_probe_report(from, request.into_inner().report);
        Ok(Response::new(pb::ExchangeProbesResponse { report: Some(self.core.probe_report()) }))
    }

    async fn compare_state(
        &self,
        request: Request<pb::CompareStateRequest>,
    ) -> Result<Response<pb::CompareStateResponse>, Status> {
        let from = self.admit(request.metadata()).await?.from;
        Ok(Response::new(self.core.compare_state(from, &request.into_inner())))
    }

    async fn greet(&self, request: Request<pb::GreetRequest>) -> Result<Response<pb::GreetResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        Ok(self.promising(self.on_greet(&metadata, request).await?))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        if let (Some(caller), Some(member)) =
            (request.extensions().get::<Caller>(), &request.get_ref().member)
        {
            if caller.name != member.name {
                return Err(Status::failed_precondition(format!(
                    "the certificate of manager {} is not valid for {}",
                    caller.name, member.name
                )));
            }
            if caller.invited {
                self.core.add_invited(member).await?;
            }
        }
        if let Some(member) = &request.get_ref().member {
            self.core.check_joiner(member.id, request.metadata()).await?;
        }
        self.core.join(request.into_inner()).await.map(Response::new)
    }
}

/// A cluster id as messages carry it.
pub(crate) fn put_cluster(cluster: ClusterId) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&cluster.as_u128().to_be_bytes())
}

/// A cluster id from a message; empty means none.
pub(crate) fn get_cluster(bytes: &[u8]) -> Result<Option<ClusterId>, Status> {
    match <[u8; 16]>::try_from(bytes) {
        Ok(bytes) => Ok(Some(ClusterId::from_u128(u128::from_be_bytes(bytes)))),
        Err(_) if bytes.is_empty() => Ok(None),
        Err(_) => Err(Status::invalid_argument(format!("a cluster id has 16 bytes, not {}", bytes.len()))),
    }
}
