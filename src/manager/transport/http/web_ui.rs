//! The files of the web UI. They need no credentials: the page gets all its data from the API.

use axum::{
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};

use super::{Services, error::HttpError};

/// Where the UI is served.
pub(super) const ROOT: &str = "/ui/";

/// No inline or foreign code, no framing, and no DOM API that parses a string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// Serves one file.
pub(super) async fn file(State(services): State<Services>, request: Request) -> Result<Response, HttpError> {
    let Some(asset) = request.uri().path().strip_prefix(ROOT).and_then(quorate_ui::asset) else {
        return Err(HttpError::new(StatusCode::NOT_FOUND, "no such file: the web UI is at /ui/"));
    };
    let cached = request.headers().get(header::IF_NONE_MATCH).is_some_and(|etag| *etag == asset.etag);
    let policy = format!("{POLICY}; connect-src {}", services.origins.connect_sources(&request));
    let headers = [
        (header::CONTENT_TYPE, asset.content_type),
        (header::ETAG, asset.etag.as_str()),
        // Revalidated on every load, so that an upgrade takes effect at once.
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, policy.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    let (status, body) =
        if cached { (StatusCode::NOT_MODIFIED, "") } else { (StatusCode::OK, asset.content) };
    Ok((status, headers, body).into_response())
}
