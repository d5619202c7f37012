//! HTTP error responses, which always have a JSON body.

use axum::{
    Json,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use quorate_wire::{
    json::Failure,
    status::{ApiError, Reason},
};
use tonic::Status;

/// An error from a service or from the HTTP layer.
#[derive(Debug)]
pub(super) struct HttpError {
    http: Option<StatusCode>,
    status: Status,
    headers: Vec<(HeaderName, &'static str)>,
}

impl HttpError {
    /// An error detected before the request reached a service.
    pub(super) fn new(http: StatusCode, message: impl Into<String>) -> Self {
        let reason = match http {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Reason::Unsupported,
            _ => Reason::ArgumentInvalid,
        };
        Self { http: Some(http), status: ApiError::new(reason, message).into(), headers: Vec::new() }
    }

    /// Overrides the HTTP status derived from the error code.
    pub(super) fn with_status(self, http: StatusCode) -> Self {
        Self { http: Some(http), ..self }
    }

    /// The error without its HTTP status and headers.
    pub(super) fn into_status(self) -> Status {
        self.status
    }

    /// Adds a response header that lists an accepted alternative.
    pub(super) fn with_header(mut self, name: HeaderName, value: &'static str) -> Self {
        self.headers.push((name, value));
        self
    }
}

impl From<Status> for HttpError {
    fn from(status: Status) -> Self {
        Self { http: None, status, headers: Vec::new() }
    }
}

impl From<ApiError> for HttpError {
    fn from(error: ApiError) -> Self {
        Status::from(error).into()
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let failure = Failure::of(&self.status);
        let mapped = || StatusCode::from_u16(failure.http).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let http = self.http.unwrap_or_else(mapped);
        let mut response = (http, Json(failure.body)).into_response();
        if let Some(seconds) = failure.retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if http == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        for (name, value) in self.headers {
            response.headers_mut().append(name, HeaderValue::from_static(value));
        }
        response
    }
}
