//! Bounds the memory of requests: by their encoded size, by what they would take once decoded, and by a budget that all
//! callers of a listener share. Nothing here decides who may call.

mod budget;
mod messages;

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, HttpBody},
    extract::Request,
    http::Extensions,
    middleware::map_request,
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate_pki::{Connection, Identity};
use quorate_wire::footprint::MAX_REQUEST_BYTES;
use tonic::{Status, service::Routes};

pub(crate) use self::{
    budget::{Account, Budget, Charge},
    messages::{Compressed, Messages, incomplete, late},
};

/// The budget of the API port's callers, and that of the agents.
pub(crate) const BUDGET_BYTES: usize = 256 << 20;
/// The budget of a port's callers without credentials.
pub(crate) const ANONYMOUS_BUDGET_BYTES: usize = 32 << 20;
/// The maximum encoded size of a request to the API.
pub(crate) const MAX_API_MESSAGE: usize = 4 << 20;
/// The maximum encoded size of a message from an agent.
pub(crate) const MAX_AGENT_MESSAGE: usize = 16 << 20;
/// The time limit for receiving a message or a buffered body.
pub(crate) const MESSAGE_DEADLINE: Duration = Duration::from_secs(30);

/// The limits of one message, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) encoded: usize,
    decoded: usize,
    /// Up to this size, it is not charged.
    free: usize,
}

impl Limits {
    /// The limits of the method at `path`.
    pub(crate) fn of(path: &str) -> Self {
        let small = |encoded| Self { encoded, decoded: 1 << 20, free: 1 << 10 };
        match path.trim_start_matches('/').split_once(".v1").map_or("", |(package, _)| package) {
            "quorate.agent" => Self { encoded: MAX_AGENT_MESSAGE, decoded: 64 << 20, free: 16 << 10 },
            // Anyone may call these.
            "quorate.ca" => small(64 << 10),
            "grpc.health" | "grpc.reflection" => small(1 << 10),
            _ => Self { encoded: MAX_API_MESSAGE, decoded: MAX_REQUEST_BYTES, free: 0 },
        }
    }

    fn charged(self, bytes: usize) -> usize {
        if bytes > self.free { bytes } else { 0 }
    }
}

/// What identifies a caller without credentials.
pub(crate) fn address_of(extensions: &Extensions) -> Arc<str> {
    extensions
        .get::<Connection>()
        .map(|connection| connection.address().ip().to_string())
        .unwrap_or_default()
        .into()
}

/// Bounds the messages of all `routes`. A request is charged to the account that it carries, or else to its node or its
/// address in a budget of `budget_bytes`.
pub(crate) fn bound(routes: Routes, budget_bytes: usize) -> Routes {
    let budget = Budget::new(budget_bytes);
    let bound = move |request: Request| {
        let extensions = request.extensions();
        let account = extensions.get::<Account>().cloned().unwrap_or_else(|| {
            let node = extensions.get::<Identity>().map(|identity| identity.name.as_str().into());
            budget.account(node.unwrap_or_else(|| address_of(extensions)))
        });
        std::future::ready(bound_request(request, account))
    };
    routes.into_axum_router().layer(map_request(bound)).into()
}

/// Bounds the messages of one request.
pub(crate) fn bound_request(request: Request, account: Account) -> Request {
    let (parts, body) = request.into_parts();
    let body = Messages::of_grpc(parts.uri.path(), &parts.headers, body, account).into_body(None);
    Request::from_parts(parts, body)
}

/// Charges each part of a response until it has been sent, and keeps `call` until the response ends. The response breaks
/// off if the caller has more than its share unread.
pub(crate) fn charge_response(body: Body, account: Account, call: Option<Charge>) -> Body {
    Body::new(Charged { body, account, _call: call })
}

struct Charged {
    body: Body,
    account: Account,
    _call: Option<Charge>,
}

/// A part of a response that the connection has yet to send.
struct Unsent {
    data: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl HttpBody for Charged {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
            return Poll::Ready(None);
        };
        let charged = match frame.into_data() {
            Ok(data) => match self.account.overdraw(data.len()) {
                Ok(charge) => Ok(Frame::data(Bytes::from_owner(Unsent { data, _charge: charge }))),
                Err(overloaded) => Err(axum::Error::new(Status::from(overloaded))),
            },
            Err(trailers) => Ok(trailers),
        };
        Poll::Ready(Some(charged))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn responses_that_are_not_read_break_off_beyond_the_share() {
        let account = Budget::new(100).account("eve".into());
        let respond =
            async || charge_response(Body::from(vec![0; 30]), account.clone(), None).frame().await.unwrap();
        let unread = [respond().await.unwrap(), respond().await.unwrap()];
        assert!(respond().await.is_err());
        drop(unread);
        assert!(respond().await.is_ok());
    }
}
