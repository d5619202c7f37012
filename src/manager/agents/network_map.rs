//! Distributes the network map to agents.
//!
//! The leader computes each change once and sends it to the nodes that it concerns. Nodes acknowledge what they have
//! applied, which tells an agent when a task that it is about to stop gets no more traffic.

mod feed;
mod frontier;
mod publisher;
mod stream;
mod tls_feed;
mod tunnel_reports;

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use quorate_base::tasks::TaskKind;
use quorate_wire::agent::{
    SyncNetworkRequest, SyncNetworkResponse,
    network_map_service_server::{NetworkMapService, NetworkMapServiceServer},
    sync_network_request::Body,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::stream::NodeStream;
use crate::{
    access::certificate::speaks_for, agents::dispatcher::Dispatcher, core::Core, keys::require_private,
    request::name,
};

pub(crate) use self::{feed::Feed, tls_feed::TlsFeed};

/// How long a connected agent may take to send its hello.
const HELLO_DEADLINE: Duration = Duration::from_secs(5);
/// The capacity of a stream's outbound queue.
const OUTBOX: usize = 4;

/// Implements `NetworkMapService`.
pub(crate) struct MapService {
    core: Core,
    dispatcher: Dispatcher,
}

impl MapService {
    /// The service, for the agent port.
    pub(crate) fn server(core: &Core, dispatcher: &Dispatcher) -> NetworkMapServiceServer<Self> {
        NetworkMapServiceServer::new(Self { core: core.clone(), dispatcher: dispatcher.clone() })
    }
}

fn not_leader() -> Status {
    Status::unavailable("this manager is not the leader")
}

#[quorate_service_macro::service]
impl NetworkMapService for MapService {
    type SyncNetworkStream = BoxStream<'static, Result<SyncNetworkResponse, Status>>;

    async fn sync_network(
        &self,
        request: Request<Streaming<SyncNetworkRequest>>,
    ) -> Result<Response<Self::SyncNetworkStream>, Status> {
        let caller = request.extensions().get::<quorate_pki::Identity>().cloned();
        let mut inbound = request.into_inner();
        let first = tokio::time::timeout(HELLO_DEADLINE, inbound.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("no hello within 5s"))??;
        let Some(Body::Hello(hello)) = first.and_then(|message| message.body) else {
            return Err(Status::invalid_argument("the first message must be a hello"));
        };
        speaks_for(caller.as_ref(), &hello.node)?;
        let leading = self.dispatcher.leading().ok_or_else(not_leader)?;
        let view = self.core.node.view();
        // The session's check also knows when a newer map is from a rolled-back manager, and must be replaced.
        let is_checked_by_session = hello.epoch == view.epoch().0;
        let is_ahead = (hello.epoch, hello.revision) > (view.epoch().0, view.applied().index.0);
        if is_ahead && !is_checked_by_session {
            return Err(Status::unavailable("this manager's state is older than the node's network map"));
        }
        let node = view.node_named(&name("node", &hello.node)?);
        let node =
            node.filter(|node| node.agent == hello.agent_id && node.facts.meets_floor()).map(Arc::clone);
        let node = node.ok_or_else(|| Status::unavailable("this agent has not registered its node"))?;
        let private = require_private(&self.core, caller.as_ref()).is_ok();
        let (outbox, responses) = mpsc::channel(OUTBOX);
        let mut stream = NodeStream::new(self.core.clone(), leading.clone(), node, outbox.clone(), hello);
        leading.group.spawn(TaskKind::best_effort("network stream"), async move {
            if let Err(status) = Box::pin(stream.run(inbound, private)).await {
                let _full = outbox.try_send(Box::new(Err(status)));
            }
            Ok::<(), Infallible>(())
        });
        let end = futures::stream::iter([Err(Status::unavailable("the network stream has ended"))]);
        Ok(Response::new(ReceiverStream::new(responses).map(|response| *response).chain(end).boxed()))
    }
}
