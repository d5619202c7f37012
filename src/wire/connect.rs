//! The framing of Connect messages: stream envelopes and gzip.

use std::io::Read as _;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;

/// Envelope flag: the message is compressed.
pub const COMPRESSED: u8 = 1;
/// Envelope flag: the last envelope of a response, which holds the result as JSON.
pub const END_STREAM: u8 = 2;

/// Why no message can be extracted from a request body.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// The body is not exactly one request envelope.
    #[error("expected one envelope: a flag byte (0 or 1), a 4-byte big-endian length, then the message")]
    Malformed,
    /// The envelope is compressed, but the request declares no compression.
    #[error("a compressed envelope requires connect-content-encoding: gzip")]
    UndeclaredCompression,
    /// The data cannot be decompressed, for this reason.
    #[error("invalid gzip data: {0}")]
    InvalidGzip(String),
    /// The decompressed data exceeds this number of bytes.
    #[error("the body is larger than {} KiB after decompression", .0 >> 10)]
    TooLarge(usize),
}

/// Decompresses `data`, stopping as soon as the output exceeds `max_bytes`.
///
/// # Errors
/// The data is invalid or too large.
pub fn gunzip(data: &[u8], max_bytes: usize) -> Result<Bytes, FramingError> {
    // In Connect, empty content is an empty message whatever the declared encoding.
    if data.is_empty() {
        return Ok(Bytes::new());
    }
    let mut output = Vec::new();
    let mut decoder = MultiGzDecoder::new(data).take(max_bytes as u64 + 1);
    decoder.read_to_end(&mut output).map_err(|error| FramingError::InvalidGzip(error.to_string()))?;
    if output.len() > max_bytes {
        return Err(FramingError::TooLarge(max_bytes));
    }
    Ok(output.into())
}

/// Extracts the message from a body that must consist of exactly one envelope. `max_bytes` limits decompression.
///
/// # Errors
/// The envelope is malformed, is compressed without `allow_gzip`, or cannot be decompressed.
pub fn single_message(body: &Bytes, allow_gzip: bool, max_bytes: usize) -> Result<Bytes, FramingError> {
    let ([flags, length @ ..], message) = body.split_first_chunk::<5>().ok_or(FramingError::Malformed)?;
    if u32::from_be_bytes(*length) as usize != message.len() {
        return Err(FramingError::Malformed);
    }
    match *flags {
        0 => Ok(body.slice_ref(message)),
        COMPRESSED if allow_gzip => gunzip(message, max_bytes),
        COMPRESSED => Err(FramingError::UndeclaredCompression),
        _ => Err(FramingError::Malformed),
    }
}

/// Wraps a message in an envelope.
#[must_use]
pub fn envelope(flags: u8, message: &[u8]) -> Bytes {
    // Messages are limited to far less than 4 GiB.
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[flags], length.to_be_bytes().as_slice(), message].concat().into()
}
