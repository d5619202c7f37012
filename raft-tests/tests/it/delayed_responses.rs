//! Delayed responses from mock members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use quorate_base::{TaskGroup, TaskKind};
use quorate_pki::{Profile, Security};
use quorate_wire::raft::append_response::{self, Accepted};
use quorate_wire::raft::raft_service_server::{RaftService, RaftServiceServer};
use quorate_wire::raft::*;
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::{Cluster, config, put};

/// What happens, as the test has it.
#[derive(Debug, Default, Clone, Copy)]
struct Scene {
    /// The leader is cut off: what it sends is answered late or never, and the others have voted in a later term.
    cut_off: bool,
    /// Members that have the entry which came last before that.
    have_it: usize,
    /// Questions of the leader since then.
    asked: usize,
    /// The first answer gets through.
    over: bool,
}

#[derive(Clone)]
struct Follower {
    name: &'static str,
    id: u64,
    addr: String,
    scene: Arc<watch::Sender<Scene>>,
}

fn accepted(last: Option<LogId>) -> AppendResponse {
    AppendResponse {
        result: Some(append_response::Result::Accepted(Accepted { last })),
        ..AppendResponse::default()
    }
}

/// The place of the last entry that a request has or follows.
fn end(request: &AppendRequest) -> Option<LogId> {
    let last = request.entries.last().map(|entry| LogId { term: entry.term, index: entry.index });
    last.or(request.previous)
}

impl Follower {
    /// What it answers to a part of the log; `held` is its answer to the entry before the cut.
    async fn answer(
        &self,
        request: AppendRequest,
        held: &mut Option<AppendResponse>,
    ) -> Option<AppendResponse> {
        if !self.scene.borrow().cut_off {
            return Some(accepted(end(&request)));
        }
        if request.entries.is_empty() {
            // The one that m3 gave to the request before, while this one is on its way.
            return held.take();
        }
        self.scene.send_modify(|scene| scene.have_it += 1);
        let answer = accepted(end(&request));
        if self.name == "m3" {
            *held = Some(answer);
            return None;
        }
        self.scene.subscribe().wait_for(|scene| scene.over).await.ok()?;
        Some(answer)
    }
}

#[tonic::async_trait]
impl RaftService for Follower {
    type RepeatStream = Pin<Box<dyn Stream<Item = Result<RepeatResponse, Status>> + Send>>;
    type StreamAppendStream = Pin<Box<dyn Stream<Item = Result<AppendResponse, Status>> + Send>>;

    async fn identify(&self, _: Request<IdentifyRequest>) -> Result<Response<IdentifyResponse>, Status> {
        let name = self.name.to_owned();
        let addr = self.addr.clone();
        let member = Some(Member { id: self.id, name: name.clone(), addr, follows: 1, ..Member::default() });
        Ok(Response::new(IdentifyResponse { name, raft_id: self.id, member, ..IdentifyResponse::default() }))
    }

    async fn pre_vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteResponse>, Status> {
        self.vote(request).await
    }

    async fn vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteResponse>, Status> {
        Ok(Response::new(VoteResponse {
            vote: request.into_inner().vote,
            granted: true,
            ..VoteResponse::default()
        }))
    }

    async fn append(&self, request: Request<AppendRequest>) -> Result<Response<AppendResponse>, Status> {
        if self.scene.borrow().cut_off {
            self.scene.send_modify(|scene| scene.asked += 1);
            return std::future::pending().await;
        }
        Ok(Response::new(accepted(end(request.get_ref()))))
    }

    async fn stream_append(
        &self,
        request: Request<Streaming<AppendRequest>>,
    ) -> Result<Response<Self::StreamAppendStream>, Status> {
        let answers = stream::unfold((request.into_inner(), self.clone(), None), async |mut state| {
            let (requests, follower, held) = &mut state;
            loop {
                let request = requests.next().await?.ok()?;
                if let Some(answer) = follower.answer(request, held).await {
                    return Some((Ok(answer), state));
                }
            }
        });
        let answers: BoxStream<'static, _> = Box::pin(answers);
        Ok(Response::new(answers))
    }

    async fn last_term(&self, _: Request<LastTermRequest>) -> Result<Response<LastTermResponse>, Status> {
        let cut_off = self.scene.borrow().cut_off;
        self.scene.send_modify(|scene| scene.asked += 1);
        Ok(Response::new(LastTermResponse { term: if cut_off { 99 } else { 0 } }))
    }

    async fn install_snapshot(
        &self,
        _: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<SnapshotResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn snapshot_offset(
        &self,
        _: Request<SnapshotOffsetRequest>,
    ) -> Result<Response<SnapshotOffsetResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn describe_log(
        &self,
        _: Request<DescribeLogRequest>,
    ) -> Result<Response<DescribeLogResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn repeat(
        &self,
        _: Request<Streaming<RepeatRequest>>,
    ) -> Result<Response<Self::RepeatStream>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn test_links(&self, _: Request<TestLinksRequest>) -> Result<Response<TestLinksResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn transfer_leader(
        &self,
        _: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn leader_gone(
        &self,
        _: Request<LeaderGoneRequest>,
    ) -> Result<Response<LeaderGoneResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn read_index(&self, _: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn compare_state(
        &self,
        _: Request<CompareStateRequest>,
    ) -> Result<Response<CompareStateResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn exchange_probes(
        &self,
        _: Request<ExchangeProbesRequest>,
    ) -> Result<Response<ExchangeProbesResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }

    async fn greet(&self, _: Request<GreetRequest>) -> Result<Response<GreetResponse>, Status> {
        Err(Status::unimplemented("not played"))
    }
}

/// A response confirms only its own request, never a later one with the same content.
#[tokio::test]
async fn a_delayed_response_does_not_confirm_a_newer_read() {
    let scene = Arc::new(watch::Sender::new(Scene::default()));
    let group = TaskGroup::new("followers", |failure| eprintln!("{failure}"));
    let mut cluster = Cluster::new(1, true, 5, config());
    let mut listed = BTreeMap::new();
    for (name, id) in [("m2", 2), ("m3", 3)] {
        let security = Security::PlaintextLoopback;
        let any = SocketAddr::new(cluster.members[0].addr.ip(), 0);
        let listener = security.listen(Profile::Peer, any).await.unwrap();
        let addr = listener.local_addr().to_string();
        listed.insert(name.to_owned(), addr.clone());
        let service = RaftServiceServer::new(Follower { name, id, addr, scene: scene.clone() });
        let router = security.server(Profile::Peer).add_service(service);
        group.spawn(TaskKind::critical("follower"), router.serve_with_incoming(listener.incoming()));
    }
    cluster.listed.extend(listed);
    cluster.start(0).await;
    cluster.leader().await;
    let node = cluster.node(0);
    let mut seen = scene.subscribe();
    scene.send_modify(|scene| scene.cut_off = true);
    let write = node.propose(vec![put(1)]);
    let read = async {
        seen.wait_for(|scene| scene.have_it == 2).await.unwrap();
        let before = seen.borrow().asked;
        let on = async {
            // The read's own questions are among these.
            seen.wait_for(|scene| scene.asked > before + 2).await.unwrap();
            scene.send_modify(|scene| scene.over = true);
        };
        tokio::join!(node.read_index(), on).0
    };
    let (written, read) = tokio::join!(write, read);
    assert!(written.is_ok(), "a majority has it: {written:?}");
    assert!(read.is_err(), "another manager may lead by now, and this one read {read:?}");
}
