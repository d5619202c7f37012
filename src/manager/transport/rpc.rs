//! gRPC middleware for metrics, tracing, deadlines and error details.

mod failures;

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::{Body, HttpBody},
    extract::{Request, State},
    http::HeaderMap,
    middleware::{Next, from_fn_with_state},
    response::Response,
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate_base::time::{Clock, Mono};
use quorate_model::{Name, TraceContext};
use quorate_telemetry::{
    metrics,
    trace::{self, Kind, Span, TRACEPARENT},
};
use quorate_wire::status::{ApiError, Reason};
use tonic::{Code, Status, service::Routes};
use tracing::Instrument as _;

use self::failures::Failures;
use crate::request::deadline;

/// Methods outside the public API: agent, peer, health and reflection.
const OTHERS: [&str; 34] = [
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
    "/quorate.agent.v1.AgentService/Relay",
    "/quorate.agent.v1.AgentService/Session",
    "/quorate.agent.v1.NetworkMapService/SyncNetwork",
    "/quorate.agent.v1.ProxyService/FindLeader",
    "/quorate.agent.v1.ProxyService/Proxy",
    "/quorate.agent.v1.SecretDeliveryService/FetchSecrets",
    "/quorate.ca.v1.EnrollmentService/CheckJoin",
    "/quorate.ca.v1.EnrollmentService/GetRoot",
    "/quorate.ca.v1.EnrollmentService/Join",
    "/quorate.ca.v1.EnrollmentService/Leave",
    "/quorate.ca.v1.EnrollmentService/Renew",
    "/quorate.raft.v1.KeyExchangeService/FetchKey",
    "/quorate.raft.v1.RaftService/Append",
    "/quorate.raft.v1.RaftService/CompareState",
    "/quorate.raft.v1.RaftService/DescribeLog",
    "/quorate.raft.v1.RaftService/ExchangeProbes",
    "/quorate.raft.v1.RaftService/Greet",
    "/quorate.raft.v1.RaftService/Identify",
    "/quorate.raft.v1.RaftService/InstallSnapshot",
    "/quorate.raft.v1.RaftService/Join",
    "/quorate.raft.v1.RaftService/LastTerm",
    "/quorate.raft.v1.RaftService/LeaderGone",
    "/quorate.raft.v1.RaftService/PreVote",
    "/quorate.raft.v1.RaftService/ReadIndex",
    "/quorate.raft.v1.RaftService/Repeat",
    "/quorate.raft.v1.RaftService/SnapshotOffset",
    "/quorate.raft.v1.RaftService/StreamAppend",
    "/quorate.raft.v1.RaftService/TestLinks",
    "/quorate.raft.v1.RaftService/TransferLeader",
    "/quorate.raft.v1.RaftService/Vote",
];

/// hyper's description of a connection or stream that ends in the middle of a body.
const BROKEN_REQUEST: &str = "error reading a body from connection";

/// The middleware's state.
#[derive(Clone)]
struct Server {
    manager: Name,
    clock: Clock,
    failures: Failures,
}

/// Wraps `routes` in the middleware. A call is timed from its request headers to the end of its response.
pub(crate) fn measured(routes: Routes, manager: Name, clock: Clock) -> Routes {
    let server = Server { manager, clock, failures: Failures::default() };
    routes.into_axum_router().layer(from_fn_with_state(server, serve)).into()
}

async fn serve(State(server): State<Server>, request: Request, next: Next) -> Response {
    let Server { manager, clock, failures } = server;
    let started = clock.monotonic();
    let uri = request.uri().clone();
    let method = method(uri.path());
    let from = context(request.headers());
    let span = Span::begin(method, from, clock.now());
    let span = span.map(|span| span.of_kind(Kind::Server).with("quorate.manager", manager));
    let inner = span.as_ref().map(Span::context).or(from);
    let mut call = Call { method, started, clock, code: None, span, trace: inner, failures };
    let log = match inner {
        Some(context) => tracing::error_span!("rpc", trace_id = context.trace_id_text()),
        None => tracing::Span::none(),
    };
    let deadline = deadline::of(request.headers(), &call.clock);
    let served = trace::within(inner, deadline::scope(deadline, next.run(request).instrument(log)));
    let (mut parts, body) = served.await.into_parts();
    add_error_reason(&mut parts.headers, uri.path());
    // A trailers-only response has its status in the headers.
    call.ends(&parts.headers);
    Response::from_parts(parts, Body::new(MeasuredBody { body, call }))
}

/// Adds a catalogue reason to tonic's own errors: malformed, oversized or interrupted messages, unsupported compression and
/// unknown methods.
fn add_error_reason(headers: &mut HeaderMap, path: &str) {
    // Most errors are ours and already have details, so avoid decoding them.
    if code(headers).is_none_or(|code| code == Code::Ok) || headers.contains_key("grpc-status-details-bin") {
        return;
    }
    let Some(status) = Status::from_header_map(headers) else { return };
    let error = match (status.code(), status.message()) {
        (Code::Internal | Code::ResourceExhausted, why)
            if why.contains("decode") || why.contains("compress") =>
        {
            ApiError::new(Reason::ArgumentInvalid, format!("invalid request message: {why}"))
        }
        // The caller's connection broke while tonic read the request, which is no fault of this manager.
        (_, why) if why.contains(BROKEN_REQUEST) => {
            ApiError::new(Reason::Unreachable, format!("the request did not arrive completely: {why}"))
        }
        (Code::OutOfRange, why) if why.contains("too large") => ApiError::new(Reason::ArgumentInvalid, why),
        (Code::Unimplemented, "") => ApiError::new(Reason::Unsupported, format!("unknown method {path}")),
        (Code::Unimplemented, why) if why.contains("compressed") => {
            ApiError::new(Reason::Unsupported, format!("{why}: use gzip or identity"))
        }
        _ => return,
    };
    // This fails only for invalid header values, and ours are valid.
    let _written = Status::from(error).add_header(headers);
}

/// A call in progress, recorded on drop.
struct Call {
    method: &'static str,
    started: Mono,
    clock: Clock,
    code: Option<Code>,
    span: Option<Span>,
    trace: Option<TraceContext>,
    failures: Failures,
}

impl Call {
    /// Records the status if these headers contain one.
    fn ends(&mut self, headers: &HeaderMap) {
        let Some(code) = code(headers) else { return };
        self.code = Some(code);
        if code != Code::Ok {
            self.failures.log(headers, self.method, self.trace, self.clock.monotonic());
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // Without a status, the client disconnected.
        let code = self.code.unwrap_or(Code::Cancelled);
        let took = self.clock.monotonic().since(self.started);
        metrics::rpc_server_call_duration(self.method, code_name(code), took);
        if let Some(span) = self.span.take() {
            let error = (code != Code::Ok).then(|| code.description().to_owned());
            span.with("rpc.system", "grpc")
                .with("rpc.response.status_code", code_name(code))
                .end(took, error);
        }
    }
}

struct MeasuredBody {
    body: Body,
    call: Call,
}

impl HttpBody for MeasuredBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                if let Some(trailers) = frame.trailers_ref() {
                    self.call.ends(trailers);
                }
            }
            Poll::Ready(Some(Err(_)) | None) => {
                self.call.code.get_or_insert(Code::Unknown);
            }
            Poll::Pending => {}
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The `SERVICE/METHOD` metric label. Unknown paths share one label to bound cardinality.
fn method(path: &str) -> &'static str {
    let known = quorate_methods::method(path).map(|method| method.path);
    let known = known.or_else(|| OTHERS.into_iter().find(|other| *other == path));
    let Some(known) = known else { return "other" };
    // Without the package.
    let bare = known.trim_start_matches('/');
    let service = bare.find('/').and_then(|slash| bare[..slash].rfind('.')).map_or(0, |dot| dot + 1);
    &bare[service..]
}

fn code(headers: &HeaderMap) -> Option<Code> {
    Some(Code::from_bytes(headers.get("grpc-status")?.as_bytes()))
}

/// The code's canonical gRPC name.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// The caller's trace context.
fn context(headers: &HeaderMap) -> Option<TraceContext> {
    TraceContext::parse(headers.get(TRACEPARENT)?.to_str().ok()?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A forwarded write whose connection a partition ends, for example.
    #[tokio::test]
    async fn a_request_that_breaks_off_is_no_internal_error() {
        use tokio::io::AsyncWriteExt as _;

        // hyper's errors have no constructor, so take one from a body that ends early.
        let (mut caller, callee) = tokio::io::duplex(1024);
        caller.write_all(b"POST / HTTP/1.1\r\ncontent-length: 9\r\n\r\nx").await.unwrap();
        caller.shutdown().await.unwrap();
        let reason = std::sync::OnceLock::new();
        let handler = hyper::service::service_fn(async |request: Request<hyper::body::Incoming>| {
            let broken = axum::body::to_bytes(Body::new(request.into_body()), usize::MAX).await.unwrap_err();
            let mut headers = HeaderMap::new();
            Status::from_error(broken.into()).add_header(&mut headers).unwrap();
            add_error_reason(&mut headers, "/");
            reason.set(ApiError::from_status(&Status::from_header_map(&headers).unwrap()).reason).unwrap();
            Ok::<_, std::convert::Infallible>(Response::new(Body::empty()))
        });
        let mut server = hyper::server::conn::http1::Builder::new();
        let _ended =
            server.half_close(true).serve_connection(hyper_util::rt::TokioIo::new(callee), handler).await;
        assert_eq!(reason.get(), Some(&Reason::Unreachable));
    }

    #[test]
    fn only_calls_that_there_are_become_labels() {
        assert_eq!(method("/quorate.api.v1.JobService/ApplyJob"), "JobService/ApplyJob");
        assert_eq!(method("/quorate.raft.v1.RaftService/Vote"), "RaftService/Vote");
        assert_eq!(method("/grpc.health.v1.Health/Check"), "Health/Check");
        for unknown in ["/quorate.api.v1.JobService/Nope", "/x", "", "/a.b/c"] {
            assert_eq!(method(unknown), "other", "{unknown}");
        }
    }

    #[test]
    fn every_call_of_agents_and_managers_is_known() {
        let protos = [
            (
                "quorate.agent.v1.NetworkMapService",
                include_str!("../../../proto/quorate/agent/v1/network.proto"),
            ),
            (
                "quorate.agent.v1.SecretDeliveryService",
                include_str!("../../../proto/quorate/agent/v1/secret.proto"),
            ),
            (
                "quorate.ca.v1.EnrollmentService",
                include_str!("../../../proto/quorate/ca/v1/enrollment.proto"),
            ),
            (
                "quorate.raft.v1.KeyExchangeService",
                include_str!("../../../proto/quorate/raft/v1/keyring.proto"),
            ),
            ("quorate.agent.v1.AgentService", include_str!("../../../proto/quorate/agent/v1/agent.proto")),
            ("quorate.agent.v1.ProxyService", include_str!("../../../proto/quorate/agent/v1/proxy.proto")),
            ("quorate.raft.v1.RaftService", include_str!("../../../proto/quorate/raft/v1/raft.proto")),
        ];
        let mut defined = BTreeSet::new();
        for (service, text) in protos {
            let names = text.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next());
            defined.extend(names.map(|name| format!("/{service}/{name}")));
        }
        let ours = OTHERS.iter().filter(|path| path.starts_with("/quorate."));
        assert_eq!(ours.map(|path| (*path).to_owned()).collect::<BTreeSet<_>>(), defined);
    }
}
