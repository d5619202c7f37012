//! The responses that the gateway gives by itself.

use bytes::Bytes;
use hyper::{
    Response, StatusCode, Version,
    header::{CONNECTION, CONTENT_TYPE, HeaderValue},
};

use crate::{body::Source, client::Exhausted};

/// A request that the gateway cannot complete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Refusal(pub(crate) StatusCode, pub(crate) &'static str);

pub(crate) const BAD_HOST: Refusal =
    Refusal(StatusCode::BAD_REQUEST, "the request needs one valid Host header");
pub(crate) const BAD_PATH: Refusal =
    Refusal(StatusCode::BAD_REQUEST, "the path must start with / and have no .. segment");
pub(crate) const AMBIGUOUS_PATH: Refusal =
    Refusal(StatusCode::BAD_REQUEST, "an escape, backslash or semicolon in the path hides another route");
pub(crate) const ADDRESS_BUSY: Refusal =
    Refusal(StatusCode::TOO_MANY_REQUESTS, "this address has too many requests in flight");
pub(crate) const NAMESPACE_BUSY: Refusal =
    Refusal(StatusCode::SERVICE_UNAVAILABLE, "the service's namespace has too many requests in flight");
pub(crate) const MALFORMED: Refusal = Refusal(StatusCode::BAD_REQUEST, "the request is malformed");
pub(crate) const NO_ROUTE: Refusal = Refusal(StatusCode::NOT_FOUND, "no route matches this host and path");
pub(crate) const NO_RESPONSE: Refusal =
    Refusal(StatusCode::BAD_GATEWAY, "the service sent no valid response");
pub(crate) const NO_TLS: Refusal = Refusal(
    StatusCode::BAD_GATEWAY,
    "TLS with the service failed: check the route's protocol and backendTls",
);
pub(crate) const SLOW_UPLOAD: Refusal =
    Refusal(StatusCode::REQUEST_TIMEOUT, "the request's body did not arrive in time");
pub(crate) const TOO_LONG: Refusal =
    Refusal(StatusCode::URI_TOO_LONG, "the URL is too long for the route's rules");
pub(crate) const NO_TASK: Refusal = Refusal(StatusCode::SERVICE_UNAVAILABLE, "the service has no ready task");
pub(crate) const TIMED_OUT: Refusal =
    Refusal(StatusCode::GATEWAY_TIMEOUT, "the service did not respond in time");
pub(crate) const TOO_LARGE: Refusal =
    Refusal(StatusCode::PAYLOAD_TOO_LARGE, "the request's body exceeds the route's limit");

impl From<Exhausted> for Refusal {
    fn from(exhausted: Exhausted) -> Self {
        match exhausted {
            Exhausted::Address => ADDRESS_BUSY,
            Exhausted::Namespace => NAMESPACE_BUSY,
        }
    }
}

impl Refusal {
    fn is_overload(self) -> bool {
        self == ADDRESS_BUSY || self == NAMESPACE_BUSY
    }

    pub(crate) fn to_grpc(self) -> Response<Source> {
        let Self(status, message) = self;
        let code = match status {
            // RESOURCE_EXHAUSTED
            StatusCode::PAYLOAD_TOO_LARGE => "8",
            // UNIMPLEMENTED
            _ if status.is_client_error() && !self.is_overload() => "12",
            // UNAVAILABLE
            _ => "14",
        };
        let mut response = local(StatusCode::OK, Bytes::new());
        for (name, value) in
            [("content-type", "application/grpc"), ("grpc-status", code), ("grpc-message", message)]
        {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }

    pub(crate) fn to_http(self, version: Version) -> Response<Source> {
        let mut response = self.to_text();
        // The clients of an overloaded service must not fill the gateway with idle connections.
        if self.is_overload() && version != Version::HTTP_2 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    pub(crate) fn to_text(self) -> Response<Source> {
        let Self(status, message) = self;
        local(status, format!("{message}\n").into())
    }
}

pub(crate) fn local(status: StatusCode, text: Bytes) -> Response<Source> {
    let mut response = Response::new(Source::Local(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
