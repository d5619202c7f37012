//! The Connect protocol: `POST /SERVICE/METHOD` or `POST /api/SERVICE/METHOD`, with JSON or protobuf messages.
//!
//! Every accepted content type makes a browser send a CORS preflight, which is refused. That stops pages from other
//! origins from calling the API, so never accept GET, a missing content type, `text/plain` or a form encoding here.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderMap, HeaderName, Method as Verb, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use quorate_methods::{METHODS, Method, method};
use quorate_wire::status::{ApiError, Reason};
use tonic::service::Routes;

use super::{
    bridge, check_header_size, discard,
    encoding::{Codec, Compression},
    error::HttpError,
    media_type, read_body,
    stream::StreamingCall,
};
use crate::transport::intake::Account;

/// Optional path prefix that separates the API from the rest of a site.
const PREFIX: &str = "/api";
const TIMEOUT: HeaderName = HeaderName::from_static("connect-timeout-ms");
const PROTOCOL: HeaderName = HeaderName::from_static("connect-protocol-version");
const ACCEPT_POST: HeaderName = HeaderName::from_static("accept-post");
/// How long after its deadline a service may still report its own, more precise error.
const GRACE: Duration = Duration::from_millis(500);

/// Serves one call. Without an account it has been refused, and the guard says why.
pub(super) async fn serve(
    grpc: Routes,
    parts: Parts,
    body: Body,
    account: Option<&Account>,
) -> Result<Response, HttpError> {
    let method = find_method(parts.uri.path())?;
    let codec = negotiate(&parts, method)?;
    let timeout = timeout(&parts.headers)?;
    check_header_size(&parts)?;
    if method.is_streaming() {
        return StreamingCall { method, codec, timeout }.serve(grpc, parts, body, account).await;
    }
    let Some(account) = account else {
        let nothing = discard(&parts.headers, body).await;
        bridge::unary(grpc, method, bridge::request(parts, nothing)).await?;
        return Err(ApiError::new(Reason::Internal, "a refused request was served").into());
    };
    let compression = Compression::of_body(&parts.headers)?;
    let (sent, mut charge) = read_body(&parts, body, account).await?;
    let body = compression.decompress(sent.clone())?;
    charge.grow(body.len().saturating_sub(sent.len()))?;
    drop(sent);
    let mut request = bridge::request(parts, codec.request(method, body.clone())?);
    let response = match timeout {
        None => bridge::unary(grpc, method, request).await?,
        Some(timeout) => {
            request.set_timeout(timeout);
            let call = within(timeout, bridge::unary(grpc, method, request));
            call.await.ok_or_else(|| timed_out(timeout, &body))??
        }
    };
    let headers = [(header::CONTENT_TYPE, codec.content_type(method))];
    Ok((headers, codec.response(method, response)?).into_response())
}

/// Awaits a call that enforces `timeout` itself, and gives it up if it does not.
///
/// The service starts its timer later than this one, by any amount on a busy machine. The grace period has a timer of its
/// own, so that one stall cannot use up both.
async fn within<T>(timeout: Duration, call: impl Future<Output = T>) -> Option<T> {
    let overdue = async {
        tokio::time::sleep(timeout).await;
        tokio::time::sleep(GRACE).await;
    };
    tokio::select! {
        biased;
        result = call => Some(result),
        () = overdue => None,
    }
}

fn find_method(path: &str) -> Result<&'static Method, HttpError> {
    let bare = path.strip_prefix(PREFIX).filter(|rest| rest.starts_with('/')).unwrap_or(path);
    method(bare).ok_or_else(|| {
        let service = bare.rsplit_once('/').map_or("", |(service, _)| service);
        let siblings: Vec<&str> = METHODS
            .iter()
            .filter_map(|m| m.path.strip_prefix(service)?.strip_prefix('/'))
            .filter(|name| !service.is_empty() && !name.contains('/'))
            .collect();
        let hint = if siblings.is_empty() {
            format!("method paths look like {PREFIX}/quorate.api.v1.JobService/GetJob")
        } else {
            format!("{} has {}", service.trim_start_matches('/'), siblings.join(", "))
        };
        HttpError::new(StatusCode::NOT_FOUND, format!("unknown method {path:?}: {hint}"))
    })
}

/// Checks the HTTP method and protocol version, and selects the codec.
fn negotiate(parts: &Parts, method: &Method) -> Result<Codec, HttpError> {
    let path = method.path;
    if parts.method != Verb::POST {
        let message = format!("{} is not allowed for {path}: use POST", parts.method);
        return Err(
            HttpError::new(StatusCode::METHOD_NOT_ALLOWED, message).with_header(header::ALLOW, "POST")
        );
    }
    let media = media_type(&parts.headers);
    let codecs = [Codec::Json, Codec::Proto];
    let Some(codec) = codecs.into_iter().find(|codec| codec.content_type(method) == media) else {
        let [json, proto] = codecs.map(|codec| codec.content_type(method));
        let message = format!("unsupported content type {media:?} for {path}: send {json} or {proto}");
        let error = HttpError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message);
        return Err(error.with_header(ACCEPT_POST, json).with_header(ACCEPT_POST, proto));
    };
    if let Some(version) = parts.headers.get(PROTOCOL).filter(|version| *version != "1") {
        let message = format!("unsupported {PROTOCOL} {version:?}: send 1 or omit the header");
        return Err(HttpError::new(StatusCode::BAD_REQUEST, message));
    }
    Ok(codec)
}

fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, HttpError> {
    let Some(value) = headers.get(TIMEOUT) else { return Ok(None) };
    let digits =
        value.to_str().ok().filter(|text| text.len() <= 10 && text.bytes().all(|b| b.is_ascii_digit()));
    let millis = digits.and_then(|digits| digits.parse().ok()).ok_or_else(|| {
        let message = format!("invalid {TIMEOUT} {value:?}: expected milliseconds, at most ten digits");
        HttpError::new(StatusCode::BAD_REQUEST, message)
    })?;
    Ok(Some(Duration::from_millis(millis)))
}

/// The fallback for a service that did not report its own timeout. Includes the request ID if the body is JSON.
fn timed_out(timeout: Duration, body: &[u8]) -> ApiError {
    let message = format!(
        "the request timed out after {} ms: a write may or may not have been committed; retry with the \
         same request ID to find out",
        timeout.as_millis()
    );
    let error = ApiError::new(Reason::CommitTimeout, message);
    let sent: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let id = sent.get("requestId").or_else(|| sent.get("request_id")).and_then(|id| id.as_str());
    match id.filter(|id| !id.is_empty()) {
        Some(id) => error.with("request_id", id),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;
    use tokio::time::{advance, sleep};

    use super::*;

    const LIMIT: Duration = Duration::from_millis(50);

    #[tokio::test(start_paused = true)]
    async fn a_service_that_starts_late_still_reports_its_own_timeout() {
        for stall in [LIMIT / 2, GRACE * 10] {
            let service = async {
                sleep(Duration::from_millis(1)).await;
                advance(stall).await;
                sleep(LIMIT).await;
                Reason::NoLeader
            };
            assert_eq!(within(LIMIT, service).await, Some(Reason::NoLeader), "{stall:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_that_ignores_its_deadline_is_given_up() {
        let clock = Clock::system();
        let start = clock.monotonic();
        assert_eq!(within(LIMIT, std::future::pending::<()>()).await, None);
        let waited = clock.monotonic().since(start);
        // Tokio rounds timers up to whole milliseconds.
        assert!(waited.abs_diff(LIMIT + GRACE) <= Duration::from_millis(2), "{waited:?}");
    }
}
