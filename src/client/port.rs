//! TCP connections to the ports of tasks.

use futures::stream;
use quorate_flow::tunnel;
use quorate_wire::api::task_service_client::TaskServiceClient;
use quorate_wire::api::{
    ForwardPortOpened, ForwardPortRequest, ForwardPortResponse, ForwardPortStart, forward_port_request,
    forward_port_response,
};
use quorate_wire::common::TunnelFrame;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::error::Failure;
use crate::open::failed;
use crate::{Client, ClientError};

/// Capacity of the queue of frames.
const OUTBOX: usize = 4;
const IF_LOST: &str = "the forwarded connection was closed";

/// A connection to a port of a task. Dropping it resets the connection.
pub struct PortConnection {
    /// The task and its node.
    pub opened: ForwardPortOpened,
    requests: mpsc::Sender<ForwardPortRequest>,
    responses: Responses,
    endpoint: String,
}

struct Responses {
    stream: Streaming<ForwardPortResponse>,
    error: Option<Status>,
}

impl Client {
    /// Connects to a TCP port of a task. The client's deadline applies only to connecting.
    ///
    /// # Errors
    /// The request was rejected, nothing listens on the port, or no manager responded.
    pub async fn forward_port(&self, start: ForwardPortStart) -> Result<PortConnection, ClientError> {
        let call = |channel| {
            let (requests, queued) = mpsc::channel(OUTBOX);
            let first = ForwardPortRequest { body: Some(forward_port_request::Body::Start(start.clone())) };
            // A fresh channel has room.
            let _full = requests.try_send(first);
            let request = self.message(ReceiverStream::new(queued));
            async move {
                let mut stream = TaskServiceClient::new(channel).forward_port(request).await?.into_inner();
                match stream.message().await?.and_then(|response| response.body) {
                    Some(forward_port_response::Body::Opened(opened)) => Ok((opened, requests, stream)),
                    _ => Err(Status::unavailable("the stream ended before the connection was opened")),
                }
            }
        };
        let ((opened, requests, stream), endpoint) = self.open_once(IF_LOST, call).await?;
        Ok(PortConnection { opened, requests, responses: Responses { stream, error: None }, endpoint })
    }
}

impl PortConnection {
    /// Copies between `socket` and the task until both have closed their side. Either may close first.
    ///
    /// # Errors
    /// The stream or the task's end of the connection broke, and `socket` was reset. It is no error if `socket` itself fails.
    pub async fn carry(self, socket: TcpStream) -> Result<(), ClientError> {
        let Self { requests, mut responses, endpoint, .. } = self;
        let frames = stream::unfold(&mut responses, Responses::next_frame);
        let wrap = |frame| ForwardPortRequest { body: Some(forward_port_request::Body::Frame(frame)) };
        if tunnel::carry(socket, frames, &requests, wrap).await.is_ok() {
            // Cancelling the call would discard the frames that the agent has yet to read.
            drop(requests);
            while responses.error.is_none() && responses.next_frame().await.is_some() {}
        }
        responses.error.map_or(Ok(()), |status| Err(failed(Failure::of(status), endpoint, IF_LOST)))
    }
}

impl Responses {
    async fn next_frame(&mut self) -> Option<(TunnelFrame, &mut Self)> {
        let response = self.stream.message().await.map_err(|status| self.error = Some(status)).ok()??;
        match response.body {
            Some(forward_port_response::Body::Frame(frame)) => Some((frame, self)),
            _ => Some((TunnelFrame::default(), self)),
        }
    }
}
