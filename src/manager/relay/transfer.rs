//! `DownloadFiles` and `UploadFiles`.

mod request;
mod target;

use std::{convert::Infallible, sync::Arc, time::Duration};

use quorate_base::{pipe::CHUNK_BYTES, tasks::TaskKind};
use quorate_wire::{
    agent::{NodeVolume, TransferKind, TransferOrder, relay_order::Order, relay_request, relay_response},
    api::{
        self as pb, download_files_response as download, transfer_service_client::TransferServiceClient,
        upload_files_request, upload_files_response as upload,
    },
    common::TransferSummary,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, Streaming};

use self::request::{Transfer, wrong};
use super::{
    Relays,
    forward::{StreamKind, first_message, interrupted},
    node_permit,
};
use crate::{
    access::{self, call::Call},
    agents::dispatcher::relay::{Listener, Speaker},
    core::Core,
    request::{
        output::{Output, ResponseStream},
        slots::Slot,
    },
};

/// How long a node may take to open the files. It may first have to format a large volume.
const OPEN_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a client may neither send nor read. It is often part of a pipeline that pauses.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// A transfer whose node has the order.
struct Session {
    core: Core,
    kind: TransferKind,
    node: String,
    volume: Option<NodeVolume>,
    speaker: Speaker,
    listener: Listener,
    call: Option<Arc<Call>>,
    _permits: [Slot; 2],
}

impl Relays {
    /// Streams files from a node, through the leader.
    pub(crate) async fn download(
        &self,
        request: Request<pb::DownloadFilesRequest>,
    ) -> Result<Response<ResponseStream<pb::DownloadFilesResponse>>, Status> {
        let transfer = Transfer::download(request.get_ref())?;
        if let Some(leader) = self.router.leader(&request).await? {
            let request = self.router.forwarded(request.into_inner());
            let call = async |channel| TransferServiceClient::new(channel).download_files(request).await;
            return leader.stream(StreamKind::Transfer, call).await;
        }
        let leading = self.on_duty().await?;
        let mut session = Box::pin(self.open_session(transfer)).await?;
        let (mut output, responses) = Output::or_else(IDLE_TIMEOUT, deposed);
        leading.group.spawn(TaskKind::best_effort("download"), async move {
            let outcome = session.download(&mut output).await;
            output.end(session.finish(outcome));
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(responses))
    }

    /// Streams files to a node, through the leader.
    pub(crate) async fn upload(
        &self,
        request: Request<Streaming<pb::UploadFilesRequest>>,
    ) -> Result<Response<ResponseStream<pb::UploadFilesResponse>>, Status> {
        let leader = self.router.leader(&request).await?;
        let mut inbound = request.into_inner();
        let first = first_message(&mut inbound).await?;
        let Some(upload_files_request::Body::Start(start)) = &first.body else {
            return Err(wrong("body", "the first message must be a start message").into());
        };
        let transfer = Transfer::upload(start)?;
        if let Some(leader) = leader {
            let request = self.router.forwarded(self.forward_input(first, inbound));
            let call = async |channel| TransferServiceClient::new(channel).upload_files(request).await;
            return leader.stream(StreamKind::Transfer, call).await;
        }
        let leading = self.on_duty().await?;
        let mut session = Box::pin(self.open_session(transfer)).await?;
        let (mut output, responses) = Output::or_else(IDLE_TIMEOUT, deposed);
        leading.group.spawn(TaskKind::best_effort("upload"), async move {
            let outcome = session.upload(&mut inbound, &mut output).await;
            output.end(session.finish(outcome));
            Ok::<(), Infallible>(())
        });
        Ok(Response::new(responses))
    }

    async fn open_session(&self, transfer: Transfer) -> Result<Session, ApiError> {
        let permit = self.permit()?;
        let target = self.target(&transfer).await?;
        let caller = access::caller_key();
        let on_node =
            node_permit(&self.node_transfers, caller.as_deref(), &target.node_name, "file transfers")?;
        self.router.audit_start().await?;
        let order = Order::Transfer(TransferOrder {
            kind: transfer.kind.into(),
            place: Some(target.place),
            path: transfer.path,
            owner: transfer.owner,
            resumable: transfer.is_resumable,
            start_over: transfer.starts_over,
        });
        let (speaker, listener) =
            self.dispatcher.open_relay(target.node, &target.node_name, order).await?.split();
        Ok(Session {
            core: self.core.clone(),
            kind: transfer.kind,
            node: target.node_name.to_string(),
            volume: target.volume,
            speaker,
            listener,
            call: access::current(),
            _permits: [permit, on_node],
        })
    }
}

impl Session {
    /// Waits until the node has opened the files.
    async fn started(&mut self) -> Result<pb::TransferStarted, ApiError> {
        let first = tokio::time::timeout(OPEN_TIMEOUT, self.listener.hear()).await;
        let first = first.map_err(|_| interrupted("the node did not open the files in time"))??;
        let Some(relay_request::Body::Opened(opened)) = first else { return Err(node_left()) };
        let view = self.core.node.view();
        // From now on the node holds new tasks back. One that was placed since the first check may have slipped past.
        if let Some(volume) = self.volume.as_ref().filter(|_| self.kind == TransferKind::Import) {
            target::require_unused(&view, volume)?;
        }
        let tasks = self.volume.iter().flat_map(|volume| target::mounting(&view, volume));
        Ok(pb::TransferStarted {
            meta: Some(self.core.meta(&view)),
            node: self.node.clone(),
            tasks: tasks.map(|task| task.id.to_string()).collect(),
            compose_project: opened.compose_project,
            received_bytes: opened.received_bytes,
            received_sha256: opened.received_sha256,
        })
    }

    async fn download(
        &mut self,
        output: &mut Output<pb::DownloadFilesResponse>,
    ) -> Result<TransferSummary, ApiError> {
        let message = |body| pb::DownloadFilesResponse { body: Some(body) };
        send(output, message(download::Body::Started(self.started().await?))).await?;
        loop {
            let received = tokio::select! {
                received = self.listener.hear() => received?,
                () = output.closed() => return Err(client_left()),
            };
            // This node erases a deleted volume only afterwards, but another that shares it does so at once. The check comes
            // before each part, so that the client never gets the end of an archive that lacks files.
            if let Some(volume) = self.volume.as_ref().filter(|volume| volume.shared) {
                target::require_kept(&self.core.node.view(), volume)?;
            }
            match received {
                Some(relay_request::Body::Stdout(data)) => {
                    send(output, message(download::Body::Data(data))).await?
                }
                Some(relay_request::Body::Transferred(summary)) => {
                    send(output, message(download::Body::Done(summary.clone()))).await?;
                    return Ok(summary);
                }
                _ => return Err(node_left()),
            }
        }
    }

    async fn upload(
        &mut self,
        inbound: &mut Streaming<pb::UploadFilesRequest>,
        output: &mut Output<pb::UploadFilesResponse>,
    ) -> Result<TransferSummary, ApiError> {
        let message = |body| pb::UploadFilesResponse { body: Some(body) };
        send(output, message(upload::Body::Started(self.started().await?))).await?;
        // Once the node has the whole archive it goes on without the client, and the audit log needs the outcome.
        let received = tokio::select! {
            received = self.listener.hear() => received?,
            Err(error) = relay_archive(inbound, &self.speaker) => return Err(error),
        };
        let Some(relay_request::Body::Transferred(summary)) = received else { return Err(node_left()) };
        if let Some(volume) = &self.volume {
            let view = self.core.node.view();
            target::require_kept(&view, volume)?;
            target::require_writable(&view, volume)?;
        }
        let _gone = output.send(message(upload::Body::Done(summary.clone()))).await;
        Ok(summary)
    }

    /// Closes the relay, audits the outcome, and returns the error for the client.
    fn finish(self, outcome: Result<TransferSummary, ApiError>) -> Option<ApiError> {
        if let Some(call) = &self.call {
            call.finish(
                outcome.as_ref().map(|done| format!("entries: {}, bytes: {}", done.entries, done.size_bytes)),
            );
        }
        outcome.err()
    }
}

/// Passes the client's archive to the node. If the node stops reading, its own message says why.
async fn relay_archive(
    inbound: &mut Streaming<pb::UploadFilesRequest>,
    node: &Speaker,
) -> Result<(), ApiError> {
    loop {
        let message = tokio::time::timeout(IDLE_TIMEOUT, inbound.message()).await;
        let message = message.map_err(|_| interrupted("the client sent nothing for 10 minutes"))?;
        let message = message.map_err(|status| interrupted(status.message()))?;
        match message.ok_or_else(client_left)?.body {
            Some(upload_files_request::Body::Data(data)) => {
                for chunk in data.chunks(CHUNK_BYTES) {
                    if !node.say(relay_response::Body::Stdin(data.slice_ref(chunk))).await {
                        return Ok(());
                    }
                }
            }
            Some(upload_files_request::Body::End(true)) => {
                node.say(relay_response::Body::StdinClosed(true)).await;
                return Ok(());
            }
            _ => return Err(wrong("body", "after the start message, send data and then end: true")),
        }
    }
}

async fn send<T: Send + 'static>(output: &mut Output<T>, message: T) -> Result<(), ApiError> {
    output.send(message).await.map_err(|_| client_left())
}

fn deposed() -> ApiError {
    interrupted("leadership was lost")
}

fn client_left() -> ApiError {
    interrupted("the client closed the stream before its end")
}

fn node_left() -> ApiError {
    ApiError::new(Reason::AgentUnreachable, "the agent closed the stream before the transfer was complete")
}
