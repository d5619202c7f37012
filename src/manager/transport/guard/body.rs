//! The bodies of a stream, which end when access is lost.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::{Body, HttpBody},
    http::HeaderMap,
};
use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use hyper::body::Frame;
use quorate_wire::status::ApiError;
use tonic::Status;

/// Which half of a stream a body is.
#[derive(Clone, Copy)]
pub(super) enum Half {
    Request,
    Response,
}

/// Passes `body` on until `lost` resolves, then drops it and ends with that error.
pub(super) fn until(body: Body, half: Half, lost: impl Future<Output = ApiError> + Send + 'static) -> Body {
    Body::new(Until { open: Some((body, lost.boxed())), half })
}

struct Until {
    open: Option<(Body, BoxFuture<'static, ApiError>)>,
    half: Half,
}

impl HttpBody for Until {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some((body, lost)) = &mut self.open else { return Poll::Ready(None) };
        let Poll::Ready(error) = lost.poll_unpin(context) else { return Pin::new(body).poll_frame(context) };
        self.open = None;
        let status = Status::from(error);
        let mut trailers = HeaderMap::new();
        let last = match self.half {
            Half::Request => Err(status),
            Half::Response => status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
        };
        Poll::Ready(Some(last.map_err(axum::Error::new)))
    }
}
