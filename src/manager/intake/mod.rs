//! Bounds the memory of requests: by their encoded size, by what they would take once decoded, and by a budget that all
//! callers of a listener share. Nothing here decides who may call.

mod budget;
mod messages;

use std::{sync::Arc, time::Duration};

use axum::{body::Body, extract::Request, http::Extensions, middleware::map_request};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use quorate_pki::{Connection, Identity};
use quorate_wire::footprint::MAX_REQUEST_BYTES;
use tonic::service::Routes;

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
/// Smaller parts of a response are not worth counting.
const FREE_RESPONSE_BYTES: usize = 16 << 10;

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

/// Charges each large part of a response until it has been sent, and keeps `call` until the response ends.
pub(crate) fn charge_response(body: Body, account: Account, call: Option<Charge>) -> Body {
    struct Unsent(Bytes, #[expect(dead_code, reason = "it is released on drop")] Charge);

    impl AsRef<[u8]> for Unsent {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Body::new(body.map_frame(move |frame| {
        let _kept = &call;
        frame.map_data(|data: Bytes| match data.len() {
            0..=FREE_RESPONSE_BYTES => data,
            length => Bytes::from_owner(Unsent(data, account.overdraw(length))),
        })
    }))
}
