//! Bounded response streams that disconnect slow readers.

use std::{pin::Pin, time::Duration};

use futures::{Stream, StreamExt as _, stream};
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::request::RETRY_AFTER;

/// A server-streaming response.
pub(crate) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Queue capacity in messages.
const OUTBOX: usize = 8;

/// The sending half of a response stream.
pub(crate) struct Output<T> {
    responses: mpsc::Sender<Result<T, Status>>,
    end: Option<oneshot::Sender<Option<Status>>>,
    /// How long the client may leave pending messages unread.
    stall_timeout: Duration,
}

/// Why a stream can no longer be written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disconnected {
    /// The client disconnected.
    Closed,
    /// The client read too slowly.
    TooSlow,
}

impl<T: Send + 'static> Output<T> {
    /// Creates a sender and its stream, with the given stall timeout. Dropping the sender without calling `end`
    /// fails the stream with `NOT_LEADER`.
    pub(crate) fn new(stall_timeout: Duration) -> (Self, ResponseStream<T>) {
        Self::or_else(stall_timeout, deposed)
    }

    /// Like [`Self::new`], with a custom error for a dropped sender.
    pub(crate) fn or_else(stall_timeout: Duration, lost: fn() -> ApiError) -> (Self, ResponseStream<T>) {
        let (responses, reading) = mpsc::channel(OUTBOX);
        let (end, ended) = oneshot::channel();
        let last = stream::once(ended).filter_map(move |ended: Result<Option<Status>, _>| {
            std::future::ready(ended.unwrap_or_else(|_| Some(lost().into())).map(Err))
        });
        (
            Self { responses, end: Some(end), stall_timeout },
            Box::pin(ReceiverStream::new(reading).chain(last)),
        )
    }

    /// Sends a message, ending the stream with `READER_TOO_SLOW` if the client stalls.
    ///
    /// # Errors
    /// The client disconnected or stalled. Nothing more can be sent.
    pub(crate) async fn send(&mut self, response: T) -> Result<(), Disconnected> {
        let sent = self.offer(response).await;
        if sent == Err(Disconnected::TooSlow) {
            let text = format!(
                "the client read nothing for {}",
                quorate_base::time::format_duration(self.stall_timeout)
            );
            self.end(Some(ApiError::new(Reason::ReaderTooSlow, text)));
        }
        sent
    }

    /// Like [`Self::send`], but leaves it to the caller to report a stall.
    ///
    /// # Errors
    /// [`Disconnected`]
    pub(crate) async fn offer(&mut self, response: T) -> Result<(), Disconnected> {
        // Avoid creating a timer when the queue has room.
        let response = match self.responses.try_send(Ok(response)) {
            Ok(()) => return Ok(()),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(Disconnected::Closed),
            Err(mpsc::error::TrySendError::Full(response)) => response,
        };
        self.responses.send_timeout(response, self.stall_timeout).await.map_err(|error| match error {
            mpsc::error::SendTimeoutError::Closed(_) => Disconnected::Closed,
            mpsc::error::SendTimeoutError::Timeout(_) => Disconnected::TooSlow,
        })
    }

    /// Waits until the client has consumed every queued message.
    ///
    /// # Errors
    /// [`Disconnected`]
    pub(crate) async fn read(&self) -> Result<(), Disconnected> {
        // The stall timeout applies to each message separately.
        for read in 1..=OUTBOX {
            match tokio::time::timeout(self.stall_timeout, self.responses.reserve_many(read)).await {
                Ok(room) => drop(room.map_err(|_| Disconnected::Closed)?),
                Err(_) => return Err(Disconnected::TooSlow),
            }
        }
        Ok(())
    }

    /// Waits until the client disconnects.
    pub(crate) async fn closed(&self) {
        self.responses.closed().await;
    }

    /// Ends the stream, optionally with an error.
    pub(crate) fn end(&mut self, error: Option<ApiError>) {
        if let Some(end) = self.end.take() {
            let _gone = end.send(error.map(Status::from));
        }
    }
}

/// Inserts an empty message whenever the stream is idle, so that clients can detect a frozen or partitioned
/// manager.
pub(crate) fn with_keepalive<T: Default + Send + 'static>(
    responses: ResponseStream<T>,
    pulse: Duration,
) -> ResponseStream<T> {
    Box::pin(stream::unfold(responses, move |mut responses| async move {
        let next = tokio::time::timeout(pulse, responses.next()).await;
        Some((next.unwrap_or_else(|_| Some(Ok(T::default())))?, responses))
    }))
}

fn deposed() -> ApiError {
    ApiError::new(Reason::NotLeader, "leadership was lost: resume on another manager").after(RETRY_AFTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons<T>(responses: Vec<Result<T, Status>>) -> Vec<Reason> {
        responses.into_iter().filter_map(|a| a.err().map(|s| ApiError::from_status(&s).reason)).collect()
    }

    #[tokio::test]
    async fn an_output_without_an_end_is_a_lost_leader() {
        let (mut output, responses) = Output::new(Duration::MAX);
        output.send(1).await.unwrap();
        drop(output);
        assert_eq!(reasons(responses.collect::<Vec<_>>().await), [Reason::NotLeader]);
        let (mut output, responses) = Output::<u32>::new(Duration::MAX);
        output.end(None);
        drop(output);
        assert_eq!(responses.collect::<Vec<_>>().await.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_stream_gives_signs_of_life_until_it_ends() {
        let (mut output, responses) = Output::new(Duration::MAX);
        let mut responses = with_keepalive(responses, Duration::from_secs(2));
        for _ in 0..3 {
            assert_eq!(responses.next().await.unwrap().unwrap(), 0);
        }
        output.send(7).await.unwrap();
        output.end(None);
        drop(output);
        assert_eq!(responses.next().await.unwrap().unwrap(), 7);
        assert!(responses.next().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn stall_timeout_applies_per_message() {
        let (mut output, mut responses) = Output::new(Duration::from_secs(30));
        for i in 0..OUTBOX {
            output.send(i).await.unwrap();
        }
        let reading = async {
            for _ in 0..OUTBOX {
                tokio::time::advance(Duration::from_secs(29)).await;
                responses.next().await.unwrap().unwrap();
            }
        };
        let (read, ()) = tokio::join!(output.read(), reading);
        assert_eq!(read, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reader_gets_reader_too_slow() {
        let (mut output, responses) = Output::new(Duration::from_secs(30));
        for i in 0..OUTBOX {
            output.send(i).await.unwrap();
        }
        assert_eq!(output.send(99).await, Err(Disconnected::TooSlow));
        drop(output);
        let all: Vec<_> = responses.collect().await;
        assert_eq!(all.len(), OUTBOX + 1, "what was sent in time still arrives");
        assert_eq!(reasons(all), [Reason::ReaderTooSlow]);
    }
}
