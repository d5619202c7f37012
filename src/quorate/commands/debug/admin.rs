//! Calls admin routes: on the port `HOST:PORT`, or through the API for `manager/NAME` and `node/NAME`.

use std::time::Duration;

use futures::future::join;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use quorate_wire::api::CallAdminRouteRequest;
use tokio::net::TcpStream;

use crate::cli::context::Context;

/// Response size limit. Logs take up to 4 MiB and metrics much less.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
/// Timeout of one request, unless `--timeout` is shorter.
const LIMIT: Duration = Duration::from_secs(5);

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: Bytes,
}

impl Response {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body, or the status if the body is empty.
    pub(super) fn words(&self) -> String {
        match self.text().trim() {
            "" => format!("HTTP status {}", self.status),
            words => words.to_owned(),
        }
    }
}

pub(super) async fn get(context: &Context, target: &str, path: &str) -> Result<Response, String> {
    send(context, target, Method::GET, path, "").await
}

pub(super) async fn put(context: &Context, target: &str, path: &str, body: &str) -> Result<Response, String> {
    send(context, target, Method::PUT, path, body).await
}

async fn send(
    context: &Context,
    target: &str,
    method: Method,
    path: &str,
    body: &str,
) -> Result<Response, String> {
    let limit = context.global.timeout.map_or(LIMIT, |given| given.min(LIMIT));
    let (manager, node) = match target.split_once('/') {
        Some(("manager", name)) => (name, ""),
        Some(("node", name)) => ("", name),
        _ => {
            let late = |_| format!("no response within {}", quorate_base::format_duration(limit));
            return tokio::time::timeout(limit, call(target, method, path, body)).await.map_err(late)?;
        }
    };
    let [manager, node, method, path, body] = [manager, node, method.as_str(), path, body].map(str::to_owned);
    let request = CallAdminRouteRequest { manager, node, method, path, body };
    let response = context
        .client
        .with_deadline(limit)
        .call_admin_route(request)
        .await
        .map_err(|error| error.to_string())?;
    Ok(Response { status: u16::try_from(response.status).unwrap_or_default(), body: response.body.into() })
}

async fn call(address: &str, method: Method, path: &str, body: &str) -> Result<Response, String> {
    let broken = |error: hyper::Error| format!("connection failed: {error}");
    let request = Request::builder().method(method).uri(path).header(HOST, address);
    let request = request.body(Full::new(Bytes::from(body.to_owned()))).map_err(|error| error.to_string())?;
    let stream = TcpStream::connect(address).await.map_err(|error| format!("cannot connect: {error}"))?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    let exchange = async move {
        let response = sender.send_request(request).await.map_err(broken)?;
        let status = response.status().as_u16();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|error| format!("incomplete response: {error}"))?.to_bytes();
        Ok(Response { status, body })
    };
    // Connection errors also surface in the exchange.
    join(exchange, connection).await.0
}
