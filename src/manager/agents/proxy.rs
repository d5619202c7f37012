//! `ProxyService`: carries the connections of nodes that reach this manager but not the leader.
//!
//! It copies bytes and speaks for nobody. The leader sees each node's own certificate.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::BytesMut;
use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_pki::{Io, PROXY_CHUNK_BYTES, Profile};
use quorate_wire::agent::{
    self as pb,
    proxy_service_server::{ProxyService, ProxyServiceServer},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{Semaphore, mpsc},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::{agents::dispatcher::Dispatcher, core::Core};

/// The maximum number of proxied connections.
const MAX_CONNECTIONS: usize = 4_096;
/// Time limit for the first message, and again for connecting to the leader.
const OPEN_DEADLINE: Duration = Duration::from_secs(2);
/// Messages that may wait for a node to read them.
const QUEUE_CAPACITY: usize = 2;
const MAX_PADDING_BYTES: usize = 16 << 10;

/// Implements `ProxyService`.
pub(crate) struct ProxyApi {
    core: Core,
    dispatcher: Dispatcher,
    group: TaskGroup,
    permits: Arc<Semaphore>,
}

pub(crate) fn server(
    core: &Core,
    dispatcher: &Dispatcher,
    group: &TaskGroup,
) -> ProxyServiceServer<ProxyApi> {
    ProxyServiceServer::new(ProxyApi {
        core: core.clone(),
        dispatcher: dispatcher.clone(),
        group: group.clone(),
        permits: Arc::new(Semaphore::new(MAX_CONNECTIONS)),
    })
}

#[quorate_service_macro::service]
impl ProxyService for ProxyApi {
    type ProxyStream = ReceiverStream<Result<pb::ProxyResponse, Status>>;

    async fn find_leader(
        &self,
        request: Request<pb::FindLeaderRequest>,
    ) -> Result<Response<pb::FindLeaderResponse>, Status> {
        let mut padding = request.into_inner().padding;
        padding.truncate(MAX_PADDING_BYTES);
        let leader_address = self.dispatcher.leader_address();
        let is_leader = self.dispatcher.leading().is_some();
        Ok(Response::new(pb::FindLeaderResponse { leader_address, is_leader, padding }))
    }

    async fn proxy(
        &self,
        request: Request<Streaming<pb::ProxyRequest>>,
    ) -> Result<Response<Self::ProxyStream>, Status> {
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(OPEN_DEADLINE, inbound.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no address within 2s"))??;
        let address = self.dispatcher.leader_address();
        let is_for_leader = !address.is_empty() && first.is_some_and(|first| first.leader_address == address);
        if !is_for_leader {
            return Err(Status::failed_precondition("the address is not that of this manager's leader"));
        }
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| Status::resource_exhausted("too many proxied connections"))?;
        let leader = self.connect(&address).await;
        let leader = leader
            .map_err(|why| Status::unavailable(format!("cannot reach the leader at {address}: {why}")))?;
        let (outbound, responses) = mpsc::channel(QUEUE_CAPACITY);
        self.group.spawn(TaskKind::best_effort("proxy"), async move {
            carry(leader, inbound, outbound).await;
            drop(permit);
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(ReceiverStream::new(responses)))
    }
}

impl ProxyApi {
    async fn connect(&self, address: &str) -> Result<Box<dyn Io>, String> {
        let dialer = self.core.security.dialer(Profile::Agent, address).map_err(|error| error.to_string())?;
        let connected = tokio::time::timeout(OPEN_DEADLINE, dialer.tcp()).await;
        let tcp = connected.map_err(|_| "connection timed out")?.map_err(|error| error.to_string())?;
        Ok(Box::new(tcp))
    }
}

/// Copies both ways until either end closes. HTTP/2 has no use for a half-closed connection.
async fn carry(
    leader: Box<dyn Io>,
    mut inbound: Streaming<pb::ProxyRequest>,
    outbound: mpsc::Sender<Result<pb::ProxyResponse, Status>>,
) {
    let (mut reader, mut writer) = tokio::io::split(leader);
    let to_leader = async {
        while let Ok(Some(message)) = inbound.message().await {
            if writer.write_all(&message.data).await.is_err() {
                break;
            }
        }
    };
    let to_node = async {
        while let Ok(room) = outbound.reserve().await {
            let mut data = BytesMut::with_capacity(PROXY_CHUNK_BYTES);
            let Ok(1..) = reader.read_buf(&mut data).await else { break };
            room.send(Ok(pb::ProxyResponse { data: data.freeze() }));
        }
    };
    tokio::select! {
        () = to_leader => {}
        () = to_node => {}
        // Both copies may be waiting for a leader that is gone.
        () = outbound.closed() => {}
    }
}
