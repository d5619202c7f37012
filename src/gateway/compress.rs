//! Compresses responses with gzip.

use std::{
    io::Write as _,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use hyper::{
    HeaderMap, Response, StatusCode,
    body::{Body as _, Frame},
    header::{
        ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG,
        HeaderValue, VARY,
    },
};

use crate::{
    Namespace, Share, Shares,
    body::{NextFrame, Source},
    rewrite::{has_token, tokens},
};

const MIN_BYTES: u64 = 1024;
/// The beginnings of the media types that are compressed already, or whose messages must not wait in a decoder.
const SKIPPED_TYPES: [&str; 9] = [
    "application/grpc",
    "application/gzip",
    "application/zip",
    "application/zstd",
    "audio/",
    "font/woff",
    "image/",
    "text/event-stream",
    "video/",
];

/// Whether a request's headers accept gzip.
pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    let quality_of = |wanted: &str| {
        tokens(headers, &ACCEPT_ENCODING).find_map(|token| {
            let (coding, parameter) = token.split_once(';').unwrap_or((token, "q=1"));
            let quality = parameter.trim().strip_prefix("q=")?.parse::<f32>().ok();
            quality.filter(|_| coding.trim().eq_ignore_ascii_case(wanted))
        })
    };
    quality_of("gzip").or_else(|| quality_of("*")).is_some_and(|quality| quality > 0.0)
}

/// Compresses a response if that is of use, and if the namespace has not got its share of the `compressors`.
pub(crate) fn apply(response: &mut Response<Source>, compressors: &Shares<Namespace>, namespace: &Namespace) {
    if !has_token(response.headers(), &VARY, "accept-encoding") {
        response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    if !is_compressible(response) {
        return;
    }
    let Some(share) = compressors.take(namespace, 1) else { return };
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    // A strong validator promises the same bytes.
    let strong = headers.get(ETAG).filter(|tag| tag.as_bytes().starts_with(b"\""));
    if let Some(Ok(weak)) = strong.map(|tag| HeaderValue::try_from([b"W/", tag.as_bytes()].concat())) {
        headers.insert(ETAG, weak);
    }
    let gzip = Gzip {
        source: std::mem::replace(response.body_mut(), Source::EMPTY),
        encoder: Some(GzEncoder::new(Vec::new(), Compression::fast())),
        has_unflushed_input: false,
        trailers: None,
        _share: share,
    };
    *response.body_mut() = Source::Compressed(Box::new(gzip));
}

fn is_compressible(response: &Response<Source>) -> bool {
    let headers = response.headers();
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let has_suitable_type = media_type.map(str::to_ascii_lowercase).is_some_and(|name| {
        name.starts_with("image/svg") || !SKIPPED_TYPES.iter().any(|skipped| name.starts_with(skipped))
    });
    let body = response.body();
    let is_small = body.is_end_stream() || body.size_hint().upper().is_some_and(|bytes| bytes < MIN_BYTES);
    has_suitable_type
        && !is_small
        && response.status() != StatusCode::PARTIAL_CONTENT
        && !headers.contains_key(CONTENT_ENCODING)
        && !has_token(headers, &CACHE_CONTROL, "no-transform")
}

/// A body that is compressed as it arrives.
pub(crate) struct Gzip {
    source: Source,
    /// `None` once the source has ended.
    encoder: Option<GzEncoder<Vec<u8>>>,
    has_unflushed_input: bool,
    trailers: Option<Frame<Bytes>>,
    _share: Share<Namespace>,
}

impl Gzip {
    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> NextFrame {
        while let Some(encoder) = &mut self.encoder {
            let mut has_ended = false;
            match Pin::new(&mut self.source).poll_frame(cx)? {
                Poll::Ready(Some(frame)) => match frame.into_data() {
                    Ok(data) => {
                        encoder.write_all(&data)?;
                        self.has_unflushed_input = true;
                    }
                    Err(trailers) => self.trailers = Some(trailers),
                },
                Poll::Ready(None) => {
                    encoder.try_finish()?;
                    has_ended = true;
                }
                // A client must not wait for what the backend has already sent.
                Poll::Pending if std::mem::take(&mut self.has_unflushed_input) => encoder.flush()?,
                Poll::Pending => return Poll::Pending,
            }
            let output = std::mem::take(encoder.get_mut());
            if has_ended {
                self.encoder = None;
            }
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
        Poll::Ready(self.trailers.take().map(Ok))
    }
}
