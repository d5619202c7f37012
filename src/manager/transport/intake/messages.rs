//! Reads the messages of a gRPC body one by one, within the limits of their method and the caller's budget.

use std::io::Read as _;

use axum::{
    body::{Body, BodyDataStream},
    http::HeaderMap,
};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt as _, stream};
use quorate_wire::{
    footprint::{self, Shape},
    json::check_footprint,
    status::{ApiError, Reason},
};
use tonic::Status;

use super::{Account, Charge, Limits, MESSAGE_DEADLINE};

/// A compression flag and a length.
const PREFIX: usize = 5;

/// What the compressed flag of a message means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Compressed {
    /// The request declared no compression.
    Unexpected,
    Gzip,
    Unsupported,
}

/// The messages of one request.
pub(crate) struct Messages {
    chunks: BodyDataStream,
    /// What has arrived of the next message and those after it.
    unread: Bytes,
    compressed: Compressed,
    /// `None` if the messages are not protobuf, or not ours.
    shape: Option<&'static Shape>,
    client_streams: bool,
    limits: Limits,
    account: Account,
}

/// A message that is safe to decode.
pub(crate) struct Message {
    /// With its prefix, and uncompressed.
    framed: Bytes,
    /// Covers the decoded message too.
    pub(crate) charge: Charge,
}

impl Message {
    pub(crate) fn content(&self) -> Bytes {
        self.framed.slice(PREFIX..)
    }
}

pub(crate) fn invalid(why: &str) -> ApiError {
    ApiError::new(Reason::ArgumentInvalid, format!("invalid request message: {why}"))
}

pub(crate) fn incomplete() -> ApiError {
    invalid("it is missing or incomplete")
}

impl Messages {
    /// The protobuf messages of a call to the method at `path`.
    pub(crate) fn of_grpc(path: &str, headers: &HeaderMap, body: Body, account: Account) -> Self {
        let compressed = match headers.get("grpc-encoding") {
            None => Compressed::Unexpected,
            Some(encoding) if encoding == "identity" => Compressed::Unexpected,
            Some(encoding) if encoding == "gzip" => Compressed::Gzip,
            Some(_) => Compressed::Unsupported,
        };
        let method = footprint::method(path);
        Self {
            shape: method.map(footprint::Method::request),
            client_streams: method.is_none_or(|method| method.client_streams),
            ..Self::opaque(body, compressed, Limits::of(path), account)
        }
    }

    /// Messages in any format, with the same framing.
    pub(crate) fn opaque(body: Body, compressed: Compressed, limits: Limits, account: Account) -> Self {
        let chunks = body.into_data_stream();
        Self { chunks, unread: Bytes::new(), compressed, shape: None, client_streams: true, limits, account }
    }

    /// The next message, or `None` at the end of the body.
    ///
    /// # Errors
    /// The message is incomplete, too large or not valid gzip, or the caller has exceeded its budget.
    pub(crate) async fn next(&mut self) -> Result<Option<Message>, ApiError> {
        if self.unread.is_empty() && !self.receive().await? {
            return Ok(None);
        }
        self.fill(PREFIX).await?;
        let Some(&[flag, length @ ..]) = self.unread.first_chunk::<PREFIX>() else {
            return Err(incomplete());
        };
        let length = self.within_limit(u32::from_be_bytes(length) as usize)?;
        let mut charge = self.account.open();
        // Before the rest is read. Small messages are free, so that heartbeats and health checks always pass.
        charge.grow(self.limits.charged(length))?;
        self.fill(PREFIX + length).await?;
        let framed = self.unread.split_to(PREFIX + length);
        if self.unread.is_empty() {
            // It would keep the message's buffer alive.
            self.unread = Bytes::new();
        }
        let framed = match (flag, self.compressed) {
            (0, _) => framed,
            (1, Compressed::Gzip) => self.decompress(&framed[PREFIX..])?,
            (1, Compressed::Unsupported) => {
                return Err(ApiError::new(
                    Reason::Unsupported,
                    "unsupported compression: use gzip or identity",
                ));
            }
            _ => return Err(invalid("unexpected compression flag")),
        };
        let content = &framed[PREFIX..];
        let decoded = self.shape.map_or(content.len(), |shape| shape.of_protobuf(content));
        check_footprint(decoded, self.limits.decoded)?;
        charge.grow(self.limits.charged(decoded))?;
        Ok(Some(Message { framed, charge }))
    }

    /// Replaces the empty `unread` with the next chunk. Returns whether there was one.
    async fn receive(&mut self) -> Result<bool, ApiError> {
        while let Some(chunk) = self.chunks.next().await {
            self.unread = chunk.map_err(broken)?;
            if !self.unread.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads until `unread` has `length` bytes. Most messages arrive in one chunk and are not copied.
    async fn fill(&mut self, length: usize) -> Result<(), ApiError> {
        if self.unread.len() >= length {
            return Ok(());
        }
        let mut whole = BytesMut::from(&self.unread[..]);
        let reading = async {
            while whole.len() < length {
                let chunk = self.chunks.next().await.ok_or_else(incomplete)?.map_err(broken)?;
                whole.extend_from_slice(&chunk);
            }
            Ok::<_, ApiError>(())
        };
        Box::pin(tokio::time::timeout(MESSAGE_DEADLINE, reading)).await.map_err(|_| late())??;
        self.unread = whole.freeze();
        Ok(())
    }

    fn decompress(&self, message: &[u8]) -> Result<Bytes, ApiError> {
        let mut framed = vec![0; PREFIX];
        let mut decoder = flate2::read::GzDecoder::new(message).take(self.limits.encoded as u64 + 1);
        let length = decoder
            .read_to_end(&mut framed)
            .map_err(|error| invalid(&format!("cannot decompress it: {error}")))?;
        framed[1..PREFIX].copy_from_slice(&(self.within_limit(length)? as u32).to_be_bytes());
        Ok(framed.into())
    }

    fn within_limit(&self, length: usize) -> Result<usize, ApiError> {
        let limit = self.limits.encoded;
        if length > limit {
            return Err(invalid(&format!("it is too large; the limit is {limit} bytes")));
        }
        Ok(length)
    }

    /// The remaining messages, up to the first error.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Message, ApiError>> + Send {
        stream::try_unfold(self, async |mut messages| Ok(messages.next().await?.map(|one| (one, messages))))
    }

    /// A body for the handler, with `first` if that was already read. A method that takes one message gets no other.
    pub(crate) fn into_body(self, first: Option<&Message>) -> Body {
        let first = first.map(|first| first.framed.clone());
        let left = match (&first, self.client_streams) {
            (Some(first), false) => return Body::from(first.clone()),
            (None, false) => 1,
            (_, true) => usize::MAX,
        };
        let rest = self.into_stream().take(left).map(|message| Ok::<_, Status>(message?.framed));
        Body::from_stream(stream::iter(first.map(Ok)).chain(rest))
    }
}

pub(crate) fn late() -> ApiError {
    invalid("it did not arrive in time")
}

/// The caller's connection broke, which is no fault of the message.
fn broken(error: axum::Error) -> ApiError {
    ApiError::new(Reason::Unreachable, format!("the request did not arrive completely: {error}"))
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, io::Write as _};

    use flate2::{Compression, write::GzEncoder};
    use quorate_base::Rng;

    use super::*;
    use crate::transport::intake::{Budget, MAX_API_MESSAGE};

    const EXEC: &str = "/quorate.api.v1.TaskService/Exec";

    fn framed(message: &[u8], gzip: bool) -> Vec<u8> {
        let mut payload = message.to_vec();
        if gzip {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(message).unwrap();
            payload = encoder.finish().unwrap();
        }
        [&[u8::from(gzip)][..], &(payload.len() as u32).to_be_bytes(), &payload].concat()
    }

    fn messages(path: &str, bytes: &[u8], chunk: usize, budget: usize) -> Messages {
        let headers = HeaderMap::from_iter([("grpc-encoding".parse().unwrap(), "gzip".parse().unwrap())]);
        let chunks: Vec<_> = bytes.chunks(chunk).map(|chunk| Ok::<_, Infallible>(chunk.to_vec())).collect();
        let account = Budget::new(budget).account("test".into());
        Messages::of_grpc(path, &headers, Body::from_stream(stream::iter(chunks)), account)
    }

    async fn refusal(mut messages: Messages) -> ApiError {
        loop {
            match messages.next().await {
                Ok(message) => assert!(message.is_some(), "every message was accepted"),
                Err(error) => return error,
            }
        }
    }

    #[tokio::test]
    async fn with_fuzzed_framing_the_handler_gets_the_messages_that_were_checked() {
        let mut rng = Rng::seeded(11);
        for _ in 0..500 {
            let message = rng.bytes::<32>()[..rng.below(33) as usize].to_vec();
            let mut bytes = [framed(&message, rng.chance(0.3)), framed(b"rest", rng.chance(0.3))].concat();
            let chunk = rng.between(1, 40) as usize;
            let mut intact = messages(EXEC, &bytes, chunk, usize::MAX);
            let first = intact.next().await.unwrap().unwrap();
            assert_eq!(first.content(), message);
            let body = axum::body::to_bytes(intact.into_body(Some(&first)), usize::MAX).await.unwrap();
            assert_eq!(body, [framed(&message, false), framed(b"rest", false)].concat());
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << rng.below(8);
            match messages(EXEC, &bytes, chunk, usize::MAX).next().await {
                Ok(None) => panic!("the first message is lost"),
                Ok(Some(checked)) => assert_eq!(checked.framed, framed(&checked.content(), false)),
                Err(error) => assert_eq!(error.reason, Reason::ArgumentInvalid),
            }
        }
    }

    #[tokio::test]
    async fn the_limit_applies_to_the_declared_and_the_decompressed_size() {
        for bytes in [vec![0, 255, 255, 255, 255], framed(&vec![0; MAX_API_MESSAGE + 1], true)] {
            assert!(refusal(messages(EXEC, &bytes, 4096, usize::MAX)).await.message.contains("too large"));
        }
    }

    #[tokio::test]
    async fn a_declared_length_is_charged_before_the_message_arrives() {
        let error = refusal(messages(EXEC, &[0, 0, 0x30, 0, 0], 5, 4 << 20)).await;
        assert_eq!(error.reason, Reason::Overloaded);
    }

    #[tokio::test]
    async fn later_messages_of_a_stream_are_bounded_too() {
        use prost::Message as _;
        use quorate_wire::agent::{SessionRequest, StatusBatch, session_request::Body};
        let statuses = vec![Default::default(); 200_000];
        let flood = SessionRequest { body: Some(Body::Status(StatusBatch { statuses })) }.encode_to_vec();
        let bytes = [framed(b"", false), framed(&flood, false)].concat();
        let error =
            refusal(messages("/quorate.agent.v1.AgentService/Session", &bytes, 1 << 16, usize::MAX)).await;
        assert!(error.message.contains("MiB of memory"), "{error}");
    }
}
