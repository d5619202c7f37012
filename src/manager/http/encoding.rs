//! Connect's message formats: codecs, compression and stream envelopes.

use std::io::Read as _;

use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use quorate_wire::{
    json::Method,
    status::{ApiError, Reason},
};

use super::{MAX_BODY, error::HttpError};

const STREAM_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");
const STREAM_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("connect-accept-encoding");
/// Envelope flag: the message is compressed.
const COMPRESSED: u8 = 1;
/// Envelope flag: the last envelope of a response, which holds the result as JSON.
pub(super) const END_STREAM: u8 = 2;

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
        // In Connect, empty content is an empty message whatever the declared encoding.
        if self == Self::Identity || data.is_empty() {
            return Ok(data);
        }
        let mut output = Vec::new();
        MultiGzDecoder::new(&data[..]).take(MAX_BODY as u64 + 1).read_to_end(&mut output).map_err(
            |error| HttpError::new(StatusCode::BAD_REQUEST, format!("invalid gzip data: {error}")),
        )?;
        if output.len() > MAX_BODY {
            let message = format!("the body is larger than {} KiB after decompression", MAX_BODY >> 10);
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        Ok(output.into())
    }
}

/// Extracts the message from a body that must consist of exactly one envelope.
pub(super) fn single_message(body: &Bytes, compression: Compression) -> Result<Bytes, HttpError> {
    let parsed = body.split_first_chunk::<5>().and_then(|([flags, length @ ..], message)| {
        (u32::from_be_bytes(*length) as usize == message.len()).then(|| (*flags, body.slice_ref(message)))
    });
    let problem = match (parsed, compression) {
        (Some((0, message)), _) => return Ok(message),
        (Some((COMPRESSED, message)), Compression::Gzip) => return compression.decompress(message),
        (Some((COMPRESSED, _)), _) => "a compressed envelope requires connect-content-encoding: gzip",
        _ => "expected one envelope: a flag byte (0 or 1), a 4-byte big-endian length, then the message",
    };
    Err(HttpError::new(StatusCode::BAD_REQUEST, problem))
}

/// Wraps a message in an envelope.
pub(super) fn envelope(flags: u8, message: &[u8]) -> Bytes {
    // Messages are limited to far less than 4 GiB.
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[flags], length.to_be_bytes().as_slice(), message].concat().into()
}
