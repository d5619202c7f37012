//! A leader that the agent reaches only through a follower.

use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};
use quorate_agent::config::Storage;
use quorate_agent::{Agent, SessionState};
use quorate_base::test_util::ReservedPort;
use quorate_base::{TaskGroup, TaskKind};
use quorate_pki::{LeaderPath, Profile, Security};
use quorate_runtime::fake::FakeStore;
use quorate_wire::agent::proxy_service_server::{ProxyService, ProxyServiceServer};
use quorate_wire::agent::relay_order::Order;
use quorate_wire::agent::{FindLeaderRequest, FindLeaderResponse, ProxyRequest, ProxyResponse, SignalOrder};
use quorate_wire::common::duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::{Request, Response, Status, Streaming};

use super::{config, start};
use crate::support::manager::{Conn, Kind, Manager};
use crate::support::{group, until};

/// A follower that reaches the leader at `actual`, whatever happens at its `advertised` address.
struct Follower {
    advertised: String,
    actual: String,
    tasks: TaskGroup,
}

impl Follower {
    /// Returns its address.
    async fn start(tasks: &TaskGroup, advertised: String, leader: &Manager) -> String {
        let security = Security::default();
        let listener = security.listen(Profile::Agent, "127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().to_string();
        let follower = Self { advertised, actual: leader.address.clone(), tasks: tasks.clone() };
        let server = security.server(Profile::Agent).add_service(ProxyServiceServer::new(follower));
        tasks.spawn(TaskKind::critical("follower"), server.serve_with_incoming(listener.incoming()));
        address
    }
}

#[tonic::async_trait]
impl ProxyService for Follower {
    type ProxyStream = BoxStream<'static, Result<ProxyResponse, Status>>;

    async fn find_leader(
        &self,
        _: Request<FindLeaderRequest>,
    ) -> Result<Response<FindLeaderResponse>, Status> {
        Ok(Response::new(FindLeaderResponse {
            leader_address: self.advertised.clone(),
            ..Default::default()
        }))
    }

    async fn proxy(
        &self,
        request: Request<Streaming<ProxyRequest>>,
    ) -> Result<Response<Self::ProxyStream>, Status> {
        let mut inbound = request.into_inner();
        let (reader, mut writer) = TcpStream::connect(&self.actual).await?.into_split();
        self.tasks.spawn(TaskKind::best_effort("proxy"), async move {
            while let Some(message) = inbound.message().await? {
                writer.write_all(&message.data).await?;
            }
            Ok::<(), Status>(())
        });
        let responses = stream::unfold(reader, |mut reader| async move {
            let mut data = Vec::with_capacity(4096);
            reader.read_buf(&mut data).await.ok().filter(|length| *length > 0)?;
            Some((Ok(ProxyResponse { data: data.into() }), reader))
        });
        Ok(Response::new(responses.boxed()))
    }
}

/// Establishes the next session. Its heartbeats are too rare to be missed.
async fn lead(leader: &Manager, follower: &str, lease: Duration) -> Conn {
    let mut conn = leader.accept().await;
    conn.welcome_with(|welcome| {
        welcome.heartbeat = Some(duration(lease));
        welcome.lease = Some(duration(lease));
        welcome.managers = vec![follower.to_owned()];
    })
    .await;
    conn.complete(Vec::new()).await;
    conn
}

async fn uses(agent: &Agent, path: LeaderPath) {
    until("the session's path", || match agent.status().session {
        SessionState::Connected { paths, .. } => (paths.first() == Some(&path)).then_some(()),
        _ => None,
    })
    .await;
}

const LONG_LEASE: Duration = Duration::from_secs(600);

#[tokio::test]
async fn the_session_and_relays_use_a_follower_until_the_leader_is_reachable() {
    let tasks = group();
    let advertised = ReservedPort::new().unwrap().leak();
    let hidden = Manager::start_as(Kind::Findable).await;
    let follower = Follower::start(&tasks, advertised.to_string(), &hidden).await;
    let (agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&follower])).await;
    let proxied = lead(&hidden, &follower, Duration::from_secs(2)).await;
    let check = async {
        uses(&agent, LeaderPath::Proxy(follower.clone())).await;
        hidden.relay(&proxied, Order::Signal(SignalOrder::default())).await.fault().await;
        let reachable = Manager::start_at(advertised, Kind::Findable).await;
        reachable.accept().await
    };
    // The proxied session stays healthy, so nothing but the test of the direct path ends it.
    let mut direct = tokio::select! {
        direct = check => direct,
        never = keep_responding(&proxied) => match never {},
    };
    direct.welcome(&[]).await;
    direct.complete(Vec::new()).await;
    uses(&agent, LeaderPath::Direct).await;
}

async fn keep_responding(conn: &Conn) -> std::convert::Infallible {
    let mut beats = tokio::time::interval(Duration::from_millis(200));
    loop {
        beats.tick().await;
        conn.send(quorate_wire::agent::session_response::Body::Heard(Default::default())).await;
    }
}

#[tokio::test]
async fn a_relay_uses_a_follower_if_the_leader_takes_no_new_connections() {
    let tasks = group();
    let leader = Manager::start().await;
    let hidden = Manager::start().await;
    let follower = Follower::start(&tasks, leader.address.clone(), &hidden).await;
    let (agent, _) = start(config(Storage::Memory, &FakeStore::new(), &[&leader.address])).await;
    let conn = lead(&leader, &follower, LONG_LEASE).await;
    uses(&agent, LeaderPath::Direct).await;
    leader.kill().await;
    let relay = hidden.relay(&conn, Order::Signal(SignalOrder::default())).await;
    assert_eq!(relay.hello.node, "n1");
}
