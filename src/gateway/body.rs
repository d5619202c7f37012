//! Request and response bodies. Both are streamed, with their trailers.

use std::{
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use quorate_base::{Clock, Mono, sync::lock};

use crate::{client::Active, pool::Lease, stall};

type NextFrame = Poll<Option<Result<Frame<Bytes>, hyper::Error>>>;

/// When an upload last advanced.
pub(crate) type Progress = Arc<Mutex<Mono>>;

/// A request's body. The default is empty.
#[derive(Default)]
pub(crate) struct Upload(Option<(Incoming, Progress)>);

impl Upload {
    pub(crate) fn new(body: Incoming) -> Self {
        Self((!body.is_end_stream()).then(|| (body, Arc::new(Clock::system().monotonic().into()))))
    }

    pub(crate) fn progress(&self) -> Option<Progress> {
        self.0.as_ref().map(|(_, progress)| progress.clone())
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame {
        let Some((body, progress)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        *lock(progress) = Clock::system().monotonic();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

/// A response's body.
pub(crate) enum Download {
    /// The gateway's own.
    Local(Bytes),
    /// A backend's. The request is in flight until this is dropped.
    Forwarded { body: Incoming, _lease: Lease, _client: Active },
}

impl Body for Download {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame {
        let next = match self.get_mut() {
            Self::Local(text) => {
                Poll::Ready((!text.is_empty()).then(|| Ok(Frame::data(std::mem::take(text)))))
            }
            Self::Forwarded { body, .. } => Pin::new(body).poll_frame(cx),
        };
        if next.is_ready() {
            stall::wait_for_client();
        } else {
            stall::wait_for_backend();
        }
        next
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Local(text) => text.is_empty(),
            Self::Forwarded { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Local(text) => SizeHint::with_exact(text.len() as u64),
            Self::Forwarded { body, .. } => body.size_hint(),
        }
    }
}
