//! Forwards a browser's requests to the managers, exchanging the link's key for the user's credentials.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, Method, header, request::Parts};
use axum::response::{IntoResponse, Response};
use hyper_util::rt::TokioIo;
use quorate_base::sync::lock;
use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_client::Client;
use quorate_pki::access_token::{AccessToken, TokenHash};
use quorate_pki::{Profile, Security};
use quorate_telemetry::admin::foreign_host;
use quorate_ui::socket::{self, FAILOVERS};
use quorate_wire::status::{ApiError, Reason};
use tonic::transport::Channel;
use tower::ServiceExt as _;

use crate::cli::context::Context;

/// How long a manager may take to serve a file before the next one is tried.
const FILE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Proxy {
    client: Client,
    security: Security,
    token: Option<String>,
    key: TokenHash,
    channels: Mutex<BTreeMap<String, Channel>>,
    /// The manager that last served a file.
    file_source: AtomicUsize,
    sockets: TaskGroup,
}

/// Serves any request. Errors have the API's format.
pub(super) async fn serve(State(proxy): State<Arc<Proxy>>, request: Request) -> Response {
    proxy.route(request).await.unwrap_or_else(refusal)
}

/// Accepts a WebSocket. Its call needs the key, and is forwarded like any other.
pub(super) async fn open_socket(State(proxy): State<Arc<Proxy>>, mut request: Request) -> Response {
    if !socket::is_same_origin(request.headers(), false) {
        return refusal(ApiError::new(
            Reason::PermissionDenied,
            "only a page of the web UI may open a WebSocket",
        ));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let (handshake, _) = request.into_parts();
    let response = match socket::accept(&handshake) {
        Ok(response) => response,
        Err(why) => return refusal(ApiError::new(Reason::ArgumentInvalid, why)),
    };
    proxy.sockets.clone().spawn(TaskKind::best_effort("socket"), async move {
        if let Ok(stream) = upgrade.await {
            socket::bridge(TokioIo::new(stream), handshake, |request| serve(State(proxy), request)).await;
        }
        Ok::<(), Infallible>(())
    });
    response
}

fn refusal(error: ApiError) -> Response {
    let failure = quorate_wire::json::Failure::of(&error.into());
    let status = axum::http::StatusCode::from_u16(failure.http).unwrap_or_default();
    (status, axum::Json(failure.body)).into_response()
}

impl Proxy {
    pub(super) fn new(context: &Context, token: Option<String>, key: TokenHash) -> Self {
        let client = context.client.clone();
        let security = context.security.clone();
        Self {
            client,
            security,
            token,
            key,
            channels: Mutex::default(),
            file_source: AtomicUsize::new(0),
            sockets: TaskGroup::new("sockets", |_| {}),
        }
    }

    async fn route(&self, request: Request) -> Result<Response, ApiError> {
        let (parts, body) = request.into_parts();
        if let Some(why) = foreign_host(&parts.uri, &parts.headers) {
            return Err(ApiError::new(Reason::PermissionDenied, why));
        }
        if parts.method == Method::GET && is_file(parts.uri.path()) {
            return self.file(&parts).await;
        }
        if !has_key(&parts.headers, &self.key) {
            return Err(ApiError::new(
                Reason::Unauthenticated,
                "open the whole link that `quorate ui` printed",
            ));
        }
        // The page owns retries, as it does without this proxy.
        let manager = parts.headers.get(FAILOVERS).and_then(|value| value.to_str().ok()?.parse().ok());
        self.forward(manager.unwrap_or(0), &parts, body, self.token.as_deref()).await
    }

    async fn file(&self, parts: &Parts) -> Result<Response, ApiError> {
        let first = self.file_source.load(Ordering::Relaxed);
        for manager in (first..).take(self.client.managers().len()) {
            let attempt =
                tokio::time::timeout(FILE_TIMEOUT, self.forward(manager, parts, Body::empty(), None));
            // A manager from before the UI refuses every GET.
            if let Ok(Ok(response)) = attempt.await
                && !response.status().is_client_error()
            {
                self.file_source.store(manager, Ordering::Relaxed);
                return Ok(response);
            }
        }
        Err(unreachable(&"none serves this file; check `quorate cluster status`"))
    }

    async fn forward(
        &self,
        manager: usize,
        parts: &Parts,
        body: Body,
        token: Option<&str>,
    ) -> Result<Response, ApiError> {
        let mut request = Request::builder().method(&parts.method).uri(parts.uri.path());
        for name in [header::CONTENT_TYPE, header::IF_NONE_MATCH] {
            if let Some(value) = parts.headers.get(&name) {
                request = request.header(name, value);
            }
        }
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(tonic::body::Body::new(body)).map_err(|error| unreachable(&error))?;
        let response = self.channel(manager)?.oneshot(request).await.map_err(|error| unreachable(&error))?;
        let mut response = response.map(Body::new);
        *response.version_mut() = parts.version;
        Ok(response)
    }

    fn channel(&self, manager: usize) -> Result<Channel, ApiError> {
        let managers = self.client.managers();
        let address =
            managers.get(manager % managers.len().max(1)).ok_or_else(|| unreachable(&"none is known"))?;
        let dialer = self.security.dialer(Profile::Api, address).map_err(|error| unreachable(&error))?;
        let mut channels = lock(&self.channels);
        channels.retain(|known, _| managers.contains(known));
        Ok(channels.entry(address.clone()).or_insert_with(|| dialer.connect_lazy()).clone())
    }
}

fn unreachable(why: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Reason::Unreachable, format!("cannot reach a manager: {why}"))
}

/// Files need no key, but the connection may carry a client certificate. So a path that a load balancer could
/// normalize into an API route is not a file.
fn is_file(path: &str) -> bool {
    let plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "/.-".contains(c)) && !path.contains("..");
    plain && (matches!(path, "/" | "/ui") || path.starts_with("/ui/"))
}

fn has_key(headers: &HeaderMap, key: &TokenHash) -> bool {
    let sent =
        headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    sent.and_then(|text| text.parse::<AccessToken>().ok()).is_some_and(|sent| sent.hash().matches(&key.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_but_files_needs_this_runs_key() {
        assert!(["/", "/ui/", "/ui/pages/job-versions.js"].into_iter().all(is_file));
        assert!(!["/api/watch", "/uix", "/ui/../api/watch", "/ui/%2e%2e/api/watch"].into_iter().any(is_file));
        let [key, other] = [(); 2].map(|()| AccessToken::generate().unwrap());
        let bearer = |token: &AccessToken| {
            HeaderMap::from_iter([(
                header::AUTHORIZATION,
                format!("Bearer {}", token.expose()).parse().unwrap(),
            )])
        };
        let admitted =
            [bearer(&key), bearer(&other), HeaderMap::new()].map(|sent| has_key(&sent, &key.hash()));
        assert_eq!(admitted, [true, false, false]);
    }
}
