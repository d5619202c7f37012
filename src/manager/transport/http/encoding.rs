//! Connect's message formats: codecs, compression and stream envelopes.

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use bytes::Bytes;
use quorate_methods::Method;
pub(super) use quorate_wire::connect::{END_STREAM, envelope};
use quorate_wire::{
    connect::{self, FramingError},
    status::{ApiError, Reason},
};

use super::{MAX_BODY, error::HttpError};

const STREAM_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");
const STREAM_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("connect-accept-encoding");

/// How the client serializes messages. Services always use protobuf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Codec {
    Json,
    Proto,
}

impl Codec {
    /// The content type of requests and successful responses.
    pub(super) const fn content_type(self, method: &Method) -> &'static str {
        match (self, method.is_streaming()) {
            (Self::Json, false) => "application/json",
            (Self::Proto, false) => "application/proto",
            (Self::Json, true) => "application/connect+json",
            (Self::Proto, true) => "application/connect+proto",
        }
    }

    /// Converts a request message to protobuf.
    pub(super) fn request(self, method: &Method, message: Bytes) -> Result<Bytes, ApiError> {
        match self {
            Self::Json => method.request(&message),
            Self::Proto => Ok(message),
        }
    }

    /// Converts a response message from protobuf.
    pub(super) fn response(self, method: &Method, message: Bytes) -> Result<Bytes, ApiError> {
        match self {
            Self::Json => method.response(&message).map(Bytes::from),
            Self::Proto => Ok(message),
        }
    }
}

/// How a request is compressed. Responses are never compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compression {
    Identity,
    Gzip,
}

impl Compression {
    /// The compression of the whole body.
    pub(super) fn of_body(headers: &HeaderMap) -> Result<Self, HttpError> {
        Self::parse(headers, &header::CONTENT_ENCODING, header::ACCEPT_ENCODING)
    }

    /// The compression of envelopes that have the compressed flag.
    pub(super) fn of_envelopes(headers: &HeaderMap) -> Result<Self, HttpError> {
        Self::parse(headers, &STREAM_ENCODING, STREAM_ACCEPT_ENCODING)
    }

    fn parse(headers: &HeaderMap, name: &HeaderName, accept: HeaderName) -> Result<Self, HttpError> {
        let Some(value) = headers.get(name) else { return Ok(Self::Identity) };
        match value.as_bytes().to_ascii_lowercase().as_slice() {
            b"" | b"identity" => Ok(Self::Identity),
            b"gzip" => Ok(Self::Gzip),
            _ => {
                let message = format!("unsupported {name} {value:?}: use gzip or identity");
                let error = HttpError::from(ApiError::new(Reason::Unsupported, message));
                Err(error.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE).with_header(accept, "gzip"))
            }
        }
    }

    /// Decompresses `data`, stopping as soon as the output exceeds [`MAX_BODY`].
    pub(super) fn decompress(self, data: Bytes) -> Result<Bytes, HttpError> {
        match self {
            Self::Identity => Ok(data),
            Self::Gzip => Ok(connect::gunzip(&data, MAX_BODY)?),
        }
    }
}

/// Extracts the message from a body that must consist of exactly one envelope.
pub(super) fn single_message(body: &Bytes, compression: Compression) -> Result<Bytes, HttpError> {
    Ok(connect::single_message(body, compression == Compression::Gzip, MAX_BODY)?)
}

impl From<FramingError> for HttpError {
    fn from(error: FramingError) -> Self {
        let status = match error {
            FramingError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.to_string())
    }
}
