//! The HTTP response body of a watch.
//!
//! With many watchers, memory traffic between each watch and its connection dominates the cost. The watch is
//! therefore the body itself, and sends ready, pre-encoded messages in one frame.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::http::HeaderMap;
use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{FutureExt as _, Stream, StreamExt as _};
use hyper::body::{Body, Frame};
use tokio::sync::oneshot;
use tonic::{Code, Status};

use super::follow::ChangeStream;
use crate::request::output::ResponseStream;

/// Messages are combined until a frame reaches this size.
const TARGET_FRAME_BYTES: usize = 32 << 10;

/// A watch's gRPC-framed messages. An error ends the stream and says where to resume.
pub(crate) enum WatchStream {
    /// Sending the snapshot. The receiver yields the next phase.
    Opening(ResponseStream<Bytes>, oneshot::Receiver<ChangeStream>),
    /// Sending changes.
    Following(Box<ChangeStream>),
    /// Finished.
    Over,
}

impl WatchStream {
    /// The next buffered message, without reading from the hub.
    fn next_buffered(&mut self) -> Option<Bytes> {
        if let Self::Following(change_stream) = self { change_stream.next_buffered() } else { None }
    }
}

impl Stream for WatchStream {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match &mut *self {
                Self::Following(change_stream) => {
                    let item = ready!(change_stream.poll(context));
                    let item = item.map_err(|end| change_stream.error(end));
                    if item.is_err() {
                        *self = Self::Over;
                    }
                    return Poll::Ready(Some(item));
                }
                Self::Opening(responses, change_stream) => match ready!(responses.poll_next_unpin(context)) {
                    Some(item) => return Poll::Ready(Some(item)),
                    None => {
                        // There is no next phase if the snapshot failed, and its error has already been sent.
                        let change_stream = ready!(change_stream.poll_unpin(context));
                        *self = change_stream
                            .map_or(Self::Over, |change_stream| Self::Following(Box::new(change_stream)));
                    }
                },
                Self::Over => return Poll::Ready(None),
            }
        }
    }
}

/// Adapts the stream to an HTTP body.
pub(crate) struct WatchBody {
    stream: WatchStream,
    ended: bool,
}

impl WatchBody {
    pub(crate) const fn new(stream: WatchStream) -> Self {
        Self { stream, ended: false }
    }
}

impl Body for WatchBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.ended {
            return Poll::Ready(None);
        }
        let message = match ready!(self.stream.poll_next_unpin(context)) {
            Some(Ok(message)) => message,
            ended => {
                self.ended = true;
                let status = ended.and_then(Result::err).unwrap_or_else(|| Status::new(Code::Ok, ""));
                let mut trailers = HeaderMap::new();
                return Poll::Ready(Some(
                    status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
                ));
            }
        };
        let Some(next) = self.stream.next_buffered() else {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        };
        let mut all = BytesMut::with_capacity(2 * (message.len() + next.len()));
        all.put(message);
        all.put(next);
        while all.len() < TARGET_FRAME_BYTES
            && let Some(next) = self.stream.next_buffered()
        {
            all.put(next);
        }
        Poll::Ready(Some(Ok(Frame::data(all.freeze()))))
    }
}
