//! Request and response bodies. Both are streamed, with their trailers.

use std::{
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use quorate_base::{Clock, Mono, sync::lock};
use tokio_util::sync::CancellationToken;

use crate::{compress::Gzip, exchange::Exchange, pool::Lease, stall};

/// It keeps the cause, from which HTTP/2 takes the reason for resetting a stream.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;
pub(crate) type NextFrame = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// How long a body waits for `100 Continue`. Some backends never send it.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// What an upload is waiting for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The client has not been asked for it.
    Unread,
    AwaitsClient,
    AwaitsBackend,
    Complete,
}

/// What the handler of a request can see of an upload that it has passed on.
pub(crate) struct Progress {
    phase: Mutex<(Phase, Mono)>,
    is_too_large: AtomicBool,
}

impl Progress {
    /// The phase, and when the upload last advanced.
    pub(crate) fn get(&self) -> (Phase, Mono) {
        *lock(&self.phase)
    }

    fn enter(&self, next: Phase) {
        let mut phase = lock(&self.phase);
        let is_still_waiting = next == Phase::AwaitsClient && phase.0 == next;
        if !is_still_waiting {
            *phase = (next, Clock::system().monotonic());
        }
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.is_too_large.load(Relaxed)
    }
}

/// A request's body. The default is empty.
#[derive(Default)]
pub(crate) struct Upload(Option<Stream>);

struct Stream {
    body: Incoming,
    progress: Arc<Progress>,
    allowed_bytes: u64,
    /// Precedes the first read, at which hyper sends `100 Continue` to the client.
    hold: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl Upload {
    pub(crate) fn new(body: Incoming) -> Self {
        Self((!body.is_end_stream()).then(|| {
            let phase = Mutex::new((Phase::Unread, Clock::system().monotonic()));
            let progress = Progress { phase, is_too_large: false.into() };
            Stream { body, progress: Arc::new(progress), allowed_bytes: u64::MAX, hold: None }
        }))
    }

    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        self.0.as_ref().map(|stream| stream.progress.clone())
    }

    /// Leaves the body unread until the returned token is cancelled, or the backend has been silent for too long.
    pub(crate) fn hold(&mut self) -> Option<CancellationToken> {
        let release = CancellationToken::new();
        let released = release.clone();
        self.0.as_mut()?.hold = Some(Box::pin(async move {
            let _either = tokio::time::timeout(CONTINUE_TIMEOUT, released.cancelled()).await;
        }));
        Some(release)
    }

    pub(crate) fn release(&mut self) {
        if let Some(stream) = &mut self.0 {
            stream.hold = None;
        }
    }

    /// Makes it fail instead of delivering more than `bytes`.
    pub(crate) fn limit(&mut self, bytes: u64) {
        if let Some(stream) = &mut self.0 {
            stream.allowed_bytes = stream.allowed_bytes.min(bytes);
        }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame {
        let Some(stream) = &mut self.0 else { return Poll::Ready(None) };
        if let Some(hold) = &mut stream.hold {
            ready!(hold.as_mut().poll(cx));
            stream.hold = None;
        }
        let polled = Pin::new(&mut stream.body).poll_frame(cx).map_err(BodyError::from);
        stream.progress.enter(match &polled {
            Poll::Pending => Phase::AwaitsClient,
            Poll::Ready(None) => Phase::Complete,
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() || stream.body.is_end_stream() => {
                Phase::Complete
            }
            Poll::Ready(Some(_)) => Phase::AwaitsBackend,
        });
        let next = ready!(polled);
        let Some(left) = stream.allowed_bytes.checked_sub(data_length(next.as_ref()) as u64) else {
            stream.progress.is_too_large.store(true, Relaxed);
            return Poll::Ready(Some(Err("the body exceeds the route's limit".into())));
        };
        stream.allowed_bytes = left;
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|stream| stream.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), |stream| stream.body.size_hint())
    }
}

fn data_length(next: Option<&Result<Frame<Bytes>, BodyError>>) -> usize {
    next.and_then(|frame| frame.as_ref().ok()?.data_ref()).map_or(0, Bytes::len)
}

/// Where a response's body comes from.
pub(crate) enum Source {
    /// The gateway's own.
    Local(Bytes),
    /// A backend's. The request is in flight until this is dropped.
    Forwarded {
        body: Incoming,
        _lease: Lease,
    },
    Compressed(Box<Gzip>),
}

impl Source {
    pub(crate) const EMPTY: Self = Self::Local(Bytes::new());
}

impl Body for Source {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame {
        match self.get_mut() {
            Self::Local(text) => {
                Poll::Ready((!text.is_empty()).then(|| Ok(Frame::data(std::mem::take(text)))))
            }
            Self::Forwarded { body, .. } => Pin::new(body).poll_frame(cx).map_err(BodyError::from),
            Self::Compressed(gzip) => gzip.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Local(text) => text.is_empty(),
            Self::Forwarded { body, .. } => body.is_end_stream(),
            Self::Compressed(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Local(text) => SizeHint::with_exact(text.len() as u64),
            Self::Forwarded { body, .. } => body.size_hint(),
            Self::Compressed(_) => SizeHint::new(),
        }
    }
}

/// A response's body on its way to the client.
pub(crate) struct Download {
    pub(crate) source: Source,
    /// `None` after an upgrade, whose tunnel has it.
    pub(crate) exchange: Option<Exchange>,
}

impl Body for Download {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextFrame {
        let Poll::Ready(next) = Pin::new(&mut self.source).poll_frame(cx) else {
            stall::wait_for_backend();
            return Poll::Pending;
        };
        stall::wait_for_client();
        if let Some(exchange) = &mut self.exchange {
            exchange.sent(data_length(next.as_ref()));
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.source.size_hint()
    }
}
