//! The two halves of a stream.

use std::time::Duration;

use quorate_wire::agent::agent_service_client::AgentServiceClient;
use quorate_wire::agent::{
    Hello, NodeFacts, SessionRequest, SessionResponse, session_request, session_response,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::End;

/// Capacity of the outbound queue. The reporter coalesces statuses while it is full.
const QUEUE: usize = 4;

/// An open stream with a manager.
#[derive(Debug)]
pub(super) struct Link {
    outbound: mpsc::Sender<SessionRequest>,
    inbound: Streaming<SessionResponse>,
    /// The facts sent in the hello.
    pub(super) facts: Option<NodeFacts>,
}

impl Link {
    /// Opens the stream with its first message.
    pub(super) async fn open(mut client: AgentServiceClient<Channel>, hello: Hello) -> Result<Self, Status> {
        let (outbound, messages) = mpsc::channel(QUEUE);
        // The send cannot fail: the queue is empty and the receiver is alive.
        let facts = hello.facts.clone();
        let _ = outbound.try_send(SessionRequest { body: Some(session_request::Body::Hello(hello)) });
        let inbound = client.session(ReceiverStream::new(messages)).await?.into_inner();
        Ok(Self { outbound, inbound, facts })
    }

    /// Receives the next message, skipping unknown kinds from newer managers. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<session_response::Body, End> {
        loop {
            match self.inbound.message().await {
                Ok(Some(SessionResponse { body: Some(body) })) => return Ok(body),
                Ok(Some(SessionResponse { body: None })) => {}
                Ok(None) => return Err(End::Broken("the manager closed the session".to_owned())),
                Err(status) => {
                    return Err(End::Broken(format!("the connection was lost: {}", status.message())));
                }
            }
        }
    }

    /// The sender, which lets the caller reserve capacity before building a message.
    pub(super) fn outbound(&self) -> mpsc::Sender<SessionRequest> {
        self.outbound.clone()
    }
}

/// Converts a protobuf duration, clamping negative values to zero.
pub(super) fn span(seconds: i64, nanos: i32) -> Duration {
    Duration::new(u64::try_from(seconds).unwrap_or(0), u32::try_from(nanos).unwrap_or(0).min(999_999_999))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_whatever_is_sent() {
        assert_eq!(span(1, 500_000_000), Duration::from_millis(1_500));
        assert_eq!(span(-1, -5), Duration::ZERO);
        assert_eq!(span(0, i32::MAX), Duration::from_nanos(999_999_999));
    }
}
