//! The two halves of a stream.

use std::time::Duration;

use futures::stream::{PollNext, select_with_strategy};
use quorate_pki::LeaderPath;
use quorate_wire::agent::agent_service_client::AgentServiceClient;
use quorate_wire::agent::{
    Hello, NodeFacts, SessionRequest, SessionResponse, session_request, session_response,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::End;

/// Heartbeats that may wait for the connection.
const HEARTBEATS: usize = 2;
/// Maximum inbound message size. Managers split assignments to fit it.
const MAX_BYTES: usize = 64 << 20;

/// An open stream with a manager.
#[derive(Debug)]
pub(super) struct Link {
    /// Heartbeats pass the other messages.
    pub(super) heartbeats: mpsc::Sender<SessionRequest>,
    /// Holds one message. Statuses coalesce in the reporter while it is full.
    pub(super) outbound: mpsc::Sender<SessionRequest>,
    inbound: Streaming<SessionResponse>,
    /// The facts sent in the hello.
    pub(super) facts: Option<NodeFacts>,
    /// The connection, which other streams to this manager may share.
    pub(super) channel: Channel,
    /// The way that the connection takes.
    pub(super) path: LeaderPath,
}

impl Link {
    /// Opens the stream with its first message.
    pub(super) async fn open(channel: Channel, path: LeaderPath, hello: Hello) -> Result<Self, Status> {
        let (heartbeats, first) = mpsc::channel(HEARTBEATS);
        let (outbound, second) = mpsc::channel(1);
        let facts = hello.facts.clone();
        // The send cannot fail: the queue is empty and the receiver is alive.
        let _ = heartbeats.try_send(SessionRequest { body: Some(session_request::Body::Hello(hello)) });
        let messages =
            select_with_strategy(ReceiverStream::new(first), ReceiverStream::new(second), heartbeats_first);
        let mut client = AgentServiceClient::new(channel.clone()).max_decoding_message_size(MAX_BYTES);
        let inbound = client.session(messages).await?.into_inner();
        Ok(Self { heartbeats, outbound, inbound, facts, channel, path })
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
}

const fn heartbeats_first((): &mut ()) -> PollNext {
    PollNext::Left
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
