//! The web UI's WebSockets. [`quorate_ui::socket`] describes their protocol.

use std::convert::Infallible;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate_base::tasks::TaskKind;
use quorate_pki::Connection;
use quorate_ui::socket;
use quorate_wire::status::{ApiError, Reason};

use super::{Services, error::HttpError, serve};

/// Accepts a socket from a page of the UI. Its call then passes the front like any other.
pub(super) async fn open(State(services): State<Services>, request: Request) -> Result<Response, HttpError> {
    let Some(connection) = request.extensions().get::<Connection>().cloned() else {
        return Err(ApiError::new(Reason::Internal, "the request has no connection").into());
    };
    let is_own_page = socket::is_same_origin(request.headers(), connection.is_tls())
        || services.origins.allowed(&request).is_some();
    if !is_own_page {
        let why = "only a page of the web UI may open a WebSocket: a proxy must pass the Host header on";
        return Err(ApiError::new(Reason::PermissionDenied, why).into());
    }
    let (handshake, _) = request.into_parts();
    let response = socket::accept(&handshake).map_err(|why| HttpError::new(StatusCode::BAD_REQUEST, why))?;
    let stream = connection.take_over();
    services.calls.clone().spawn(TaskKind::best_effort("socket"), async move {
        if let Ok(stream) = stream.await {
            socket::bridge(stream, handshake, |request| serve(State(services), request)).await;
        }
        Ok::<(), Infallible>(())
    });
    Ok(response)
}
