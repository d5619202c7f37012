//! Streams that a follower forwards to the leader.

use std::{convert::Infallible, time::Duration};

use futures::{Stream, StreamExt as _, stream};
use quorate_base::tasks::TaskKind;
use quorate_model::Invalid;
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming, transport::Channel};

use super::Relays;
use crate::{
    core::routing::LeaderConnection,
    request::{RETRY_AFTER, invalid, output::ResponseStream},
};

/// Time limit for receiving the start message.
const START_DEADLINE: Duration = Duration::from_secs(5);
/// Capacity of the queue that forwards input to the leader.
const QUEUE_CAPACITY: usize = 16;

/// Determines when the leader counts as lost and which error the client gets.
#[derive(Debug, Clone, Copy)]
pub(super) enum StreamKind {
    /// Can be resumed on any manager.
    Log,
    /// Cannot be restarted and dies with its stream, so it tolerates a period without a known leader.
    Command,
    /// Like a command, but safe to repeat.
    Transfer,
    /// A forwarded TCP connection, which also dies with its stream.
    Connection,
}

impl StreamKind {
    /// Translates transport errors and leaves the leader's own errors unchanged.
    fn lost(self, status: Status) -> Status {
        if ApiError::is_ours(&status) {
            return status;
        }
        let text = format!("lost the connection to the leader: {}", status.message());
        match self {
            Self::Log | Self::Connection => ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER).into(),
            Self::Command => may_have_run(&text).into(),
            Self::Transfer => interrupted(&text).into(),
        }
    }
}

/// The error for a command whose outcome is unknown.
pub(super) fn may_have_run(why: &str) -> ApiError {
    ApiError::new(Reason::CommitTimeout, format!("{why}: the command may have run and will not be retried"))
}

/// The error for a file transfer that has ended early.
pub(super) fn interrupted(why: &str) -> ApiError {
    ApiError::new(Reason::TransferInterrupted, format!("the transfer was interrupted: {why}"))
}

/// The message that starts a client's stream, or an empty one if it has none.
pub(super) async fn first_message<T: Default>(inbound: &mut Streaming<T>) -> Result<T, Status> {
    let late = |_| invalid(Invalid::new("body", "no start message received within 5s"));
    Ok(tokio::time::timeout(START_DEADLINE, inbound.message()).await.map_err(late)??.unwrap_or_default())
}

impl Relays {
    /// Forwards the first message and then the client's input, until the client disconnects.
    pub(super) fn forward_input<T: Send + 'static>(
        &self,
        first: T,
        mut inbound: Streaming<T>,
    ) -> ReceiverStream<T> {
        let (send, messages) = mpsc::channel(QUEUE_CAPACITY);
        // A fresh channel has room.
        let _full = send.try_send(first);
        self.group.spawn(TaskKind::best_effort("forwarded input"), async move {
            while let Some(Ok(message)) = inbound.next().await {
                if send.send(message).await.is_err() {
                    break;
                }
            }
            Ok::<(), Infallible>(())
        });
        ReceiverStream::new(messages)
    }
}

impl LeaderConnection {
    /// Opens a stream on the leader and forwards its responses.
    ///
    /// # Errors
    /// The leader's error, or a transport error translated by [`StreamKind`].
    pub(super) async fn stream<T, F>(
        self,
        what: StreamKind,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<Response<ResponseStream<T>>, Status>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<Streaming<T>>, Status>>,
    {
        let responses =
            self.wait(what, call(self.channel.clone())).await.map_err(|error| what.lost(error))?;
        Ok(Response::new(self.relay_responses(what, responses.into_inner())))
    }

    async fn wait<T>(
        &self,
        what: StreamKind,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        match what {
            StreamKind::Log => self.while_it_leads(call).await,
            StreamKind::Command | StreamKind::Transfer | StreamKind::Connection => {
                self.until_another_leads(call).await
            }
        }
    }

    /// Forwards responses, ending with an error if the leader is lost or deposed.
    fn relay_responses<T: Send + 'static>(
        self,
        what: StreamKind,
        responses: impl Stream<Item = Result<T, Status>> + Send + Unpin + 'static,
    ) -> ResponseStream<T> {
        Box::pin(stream::unfold(Some((self, responses)), move |state| async move {
            let (lead, mut responses) = state?;
            match lead.wait(what, async { Ok(responses.next().await) }).await {
                Ok(response) => Some((response?.map_err(|error| what.lost(error)), Some((lead, responses)))),
                Err(deposed) => Some((Err(what.lost(deposed)), None)),
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;
    use quorate_model::{RaftId, Term};
    use quorate_raft::{LeaderInfo, Leadership};
    use tokio::sync::watch;
    use tonic::transport::Endpoint;

    use super::*;

    fn led_by(name: Option<&str>) -> Leadership {
        let leader =
            name.map(|name| LeaderInfo { id: RaftId(1), name: name.to_owned(), addr: String::new() });
        Leadership { term: Term(1), leader, me: false }
    }

    /// A connection to leader `m1`, and a sender for changing the leader.
    fn lead() -> (watch::Sender<Leadership>, LeaderConnection) {
        let (tell, leadership) = watch::channel(led_by(Some("m1")));
        let channel = Endpoint::from_static("http://127.0.0.1:1").connect_lazy();
        (tell, LeaderConnection { name: "m1".to_owned(), channel, leadership })
    }

    fn reason(status: &Status) -> Reason {
        ApiError::from_status(status).reason
    }

    #[tokio::test]
    async fn a_stream_that_a_frozen_leader_keeps_ends_when_it_does_not_lead_any_more() {
        let (tell, lead) = lead();
        let mut responses =
            lead.relay_responses(StreamKind::Log, stream::iter([Ok(7)]).chain(stream::pending()));
        assert_eq!(responses.next().await.unwrap().unwrap(), 7);
        assert!(poll!(responses.next()).is_pending());
        tell.send_replace(led_by(Some("m2")));
        assert_eq!(reason(&responses.next().await.unwrap().unwrap_err()), Reason::NoLeader);
        assert!(responses.next().await.is_none());
    }

    #[tokio::test]
    async fn a_command_outlives_a_moment_without_a_leader_and_ends_with_an_unknown_outcome() {
        let (tell, lead) = lead();
        let mut responses =
            lead.relay_responses(StreamKind::Command, stream::iter([Ok(7)]).chain(stream::pending()));
        assert_eq!(responses.next().await.unwrap().unwrap(), 7);
        tell.send_replace(led_by(None));
        assert!(poll!(responses.next()).is_pending(), "its leader may go on");
        tell.send_replace(led_by(Some("m1")));
        assert!(poll!(responses.next()).is_pending());
        tell.send_replace(led_by(Some("m2")));
        assert_eq!(reason(&responses.next().await.unwrap().unwrap_err()), Reason::CommitTimeout);
        assert!(responses.next().await.is_none());
    }

    #[tokio::test]
    async fn transport_error_before_exec_starts_has_an_unknown_outcome() {
        for (status, wanted) in [
            (Status::unavailable("broken pipe"), Reason::CommitTimeout),
            (ApiError::new(Reason::TaskNotFound, "no").into(), Reason::TaskNotFound),
        ] {
            let (_tell, lead) = lead();
            let response = lead.stream::<u32, _>(StreamKind::Command, async |_| Err(status)).await;
            assert_eq!(reason(&response.err().unwrap()), wanted);
        }
    }
}
