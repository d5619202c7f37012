//! gRPC bodies as the guard needs them: with the first message read ahead, and ending when access is lost.

use std::{
    io::Read as _,
    pin::Pin,
    task::{Context, Poll},
};

use axum::{
    body::{Body, HttpBody},
    http::HeaderMap,
};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use hyper::body::Frame;
use quorate_wire::status::{ApiError, Reason};
use tonic::Status;

use crate::manager::MAX_API_MESSAGE;

/// A compression flag and a length.
const PREFIX: usize = 5;

/// Returns the first message, and a body that starts with exactly that message, uncompressed.
///
/// # Errors
/// The message is missing, incomplete, too large or not valid gzip.
pub(super) async fn first_message(headers: &HeaderMap, body: Body) -> Result<(Bytes, Body), ApiError> {
    let (mut chunks, mut read) = (body.into_data_stream(), Vec::new());
    let end = loop {
        if let Some(&[_, length @ ..]) = read.first_chunk::<PREFIX>() {
            let end = PREFIX + within_limit(u32::from_be_bytes(length) as usize)?;
            if read.len() >= end {
                break end;
            }
        }
        match chunks.next().await {
            Some(Ok(chunk)) => read.extend_from_slice(&chunk),
            Some(Err(_)) | None => return Err(invalid("it is missing or incomplete")),
        }
    };
    let (read, end) = match (read[0], headers.get("grpc-encoding")) {
        (0, _) => (read, end),
        (1, Some(encoding)) if encoding == "gzip" => decompress(&read[PREFIX..end], &read[end..])?,
        (1, Some(_)) => {
            return Err(ApiError::new(Reason::Unsupported, "unsupported compression: use gzip or identity"));
        }
        _ => return Err(invalid("unexpected compression flag")),
    };
    let read = Bytes::from(read);
    Ok((read.slice(PREFIX..end), Body::from_stream(stream::iter([Ok(read)]).chain(chunks))))
}

/// Returns the framed message followed by `rest`, and where the message ends.
fn decompress(message: &[u8], rest: &[u8]) -> Result<(Vec<u8>, usize), ApiError> {
    let mut framed = vec![0; PREFIX];
    let read =
        flate2::read::GzDecoder::new(message).take(MAX_API_MESSAGE as u64 + 1).read_to_end(&mut framed);
    let length = within_limit(read.map_err(|error| invalid(&format!("cannot decompress it: {error}")))?)?;
    framed[1..PREFIX].copy_from_slice(&(length as u32).to_be_bytes());
    framed.extend_from_slice(rest);
    Ok((framed, PREFIX + length))
}

fn within_limit(length: usize) -> Result<usize, ApiError> {
    if length > MAX_API_MESSAGE {
        return Err(invalid(&format!("it is too large; the limit is {MAX_API_MESSAGE} bytes")));
    }
    Ok(length)
}

pub(super) fn invalid(why: &str) -> ApiError {
    ApiError::new(Reason::ArgumentInvalid, format!("invalid request message: {why}"))
}

/// Which half of a stream a body is.
#[derive(Clone, Copy)]
pub(super) enum Half {
    Request,
    Response,
}

/// Passes `body` on until `lost` resolves, then drops it and ends with that error.
pub(super) fn until(body: Body, half: Half, lost: impl Future<Output = ApiError> + Send + 'static) -> Body {
    Body::new(Until { open: Some((body, lost.boxed())), half })
}

struct Until {
    open: Option<(Body, BoxFuture<'static, ApiError>)>,
    half: Half,
}

impl HttpBody for Until {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some((body, lost)) = &mut self.open else { return Poll::Ready(None) };
        let Poll::Ready(error) = lost.poll_unpin(context) else { return Pin::new(body).poll_frame(context) };
        self.open = None;
        let (status, mut trailers) = (Status::from(error), HeaderMap::new());
        let last = match self.half {
            Half::Request => Err(status),
            Half::Response => status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)),
        };
        Poll::Ready(Some(last.map_err(axum::Error::new)))
    }
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, io::Write as _};

    use flate2::{Compression, write::GzEncoder};
    use quorate_base::Rng;

    use super::*;

    fn framed(message: &[u8], gzip: bool) -> Vec<u8> {
        let mut payload = message.to_vec();
        if gzip {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(message).unwrap();
            payload = encoder.finish().unwrap();
        }
        [&[u8::from(gzip)][..], &(payload.len() as u32).to_be_bytes(), &payload].concat()
    }

    async fn read(bytes: &[u8], chunk: usize) -> Result<(Bytes, Bytes), ApiError> {
        let headers = HeaderMap::from_iter([("grpc-encoding".parse().unwrap(), "gzip".parse().unwrap())]);
        let chunks: Vec<_> = bytes.chunks(chunk).map(|chunk| Ok::<_, Infallible>(chunk.to_vec())).collect();
        let (message, body) = first_message(&headers, Body::from_stream(stream::iter(chunks))).await?;
        Ok((message, axum::body::to_bytes(body, usize::MAX).await.unwrap()))
    }

    #[tokio::test]
    async fn with_fuzzed_framing_the_handler_gets_the_message_that_was_checked() {
        let mut rng = Rng::seeded(11);
        for _ in 0..500 {
            let message = rng.bytes::<32>()[..rng.below(33) as usize].to_vec();
            let mut bytes = [framed(&message, rng.chance(0.3)), b"rest".to_vec()].concat();
            let chunk = rng.between(1, 40) as usize;
            let plain = [framed(&message, false), b"rest".to_vec()].concat();
            assert_eq!(read(&bytes, chunk).await.unwrap(), (message.into(), plain.into()));
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] ^= 1 << rng.below(8);
            match read(&bytes, chunk).await {
                Ok((checked, body)) => assert!(body.starts_with(&framed(&checked, false))),
                Err(error) => assert_eq!(error.reason, Reason::ArgumentInvalid),
            }
        }
    }

    #[tokio::test]
    async fn the_limit_applies_to_the_declared_and_the_decompressed_size() {
        for bytes in [vec![0, 255, 255, 255, 255], framed(&vec![0; MAX_API_MESSAGE + 1], true)] {
            assert!(read(&bytes, 4096).await.unwrap_err().message.contains("too large"));
        }
    }
}
