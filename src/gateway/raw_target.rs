//! Escapes what clients leave unescaped in the target of an HTTP/1 request, such as the quotes in `?filter={"a":1}`.
//!
//! Other servers accept such targets, but hyper's `Uri` cannot hold them. This module does not frame messages, so it cannot
//! disagree with hyper on where one ends: it reads only the first line that arrives after all requests have ended. A
//! pipelined request is therefore left as it is.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::client::Client;

/// A position in a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Method,
    Path,
    Query,
    Rest,
}

impl Part {
    const fn after(self, byte: u8) -> Self {
        match (self, byte) {
            (Self::Method, b' ') => Self::Path,
            (Self::Method, b'A'..=b'Z' | b'-') => Self::Method,
            (Self::Method, _) | (_, ..=b' ') => Self::Rest,
            (Self::Path, b'?') => Self::Query,
            _ => self,
        }
    }

    /// Whether `Uri` refuses an ASCII character here.
    const fn refuses(self, byte: u8) -> bool {
        matches!((self, byte), (Self::Path, b'<' | b'>' | b'`') | (Self::Query, b'<' | b'>' | b'"'))
    }

    /// Advances over `data`, and returns its replacement if it needs one.
    fn escape(&mut self, data: &[u8]) -> Option<Vec<u8>> {
        let mut part = *self;
        let mut has_refused = false;
        let end = data.iter().position(|&byte| {
            has_refused |= self.refuses(byte);
            *self = self.after(byte);
            *self == Self::Rest
        });
        let (line, rest) = data.split_at(end.unwrap_or(data.len()));
        if !has_refused && std::str::from_utf8(line).is_ok() {
            return None;
        }
        let mut escaped = Vec::with_capacity(data.len());
        for &byte in line {
            if part.refuses(byte) || !byte.is_ascii() {
                escaped.extend_from_slice(format!("%{byte:02X}").as_bytes());
            } else {
                escaped.push(byte);
            }
            part = part.after(byte);
        }
        escaped.extend_from_slice(rest);
        Some(escaped)
    }
}

/// A client's connection.
pub(crate) struct Escaping<S> {
    stream: S,
    client: Arc<Client>,
    /// The number of requests before the one that `part` is in.
    preceding: u64,
    part: Part,
    /// Escaped data that has not been read yet.
    unread: Bytes,
}

impl<S> Escaping<S> {
    pub(crate) const fn new(stream: S, client: Arc<Client>) -> Self {
        Self { stream, client, preceding: 0, part: Part::Method, unread: Bytes::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Escaping<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(cx, buffer))?;
            if let Some(ended) = this.client.requests_if_all_ended().filter(|ended| *ended != this.preceding)
            {
                this.preceding = ended;
                this.part = Part::Method;
            }
            let Some(escaped) = this.part.escape(&buffer.filled()[start..]) else {
                return Poll::Ready(Ok(()));
            };
            buffer.set_filled(start);
            this.unread = escaped.into();
        }
        let count = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Escaping<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_target_is_escaped_however_the_request_is_split() {
        let request = b"GET /<a>?b={\"c\":\xe9} HTTP/1.1\r\netag: \"d\"\r\n\r\nGET /<";
        for size in 1..=request.len() {
            let mut part = Part::Method;
            let pieces =
                request.chunks(size).flat_map(|piece| part.escape(piece).unwrap_or_else(|| piece.to_vec()));
            let escaped = String::from_utf8(pieces.collect()).unwrap();
            assert_eq!(escaped, "GET /%3Ca%3E?b={%22c%22:%E9} HTTP/1.1\r\netag: \"d\"\r\n\r\nGET /<");
        }
    }

    #[test]
    fn every_visible_byte_gives_a_valid_target() {
        for byte in (b'!'..=u8::MAX).filter(|byte| !byte.is_ascii_control()) {
            let target = [b'/', byte, b'?', byte];
            let mut part = Part::Path;
            let escaped = part.escape(&target).unwrap_or_else(|| target.to_vec());
            assert!(hyper::Uri::try_from(escaped).is_ok(), "{byte}");
        }
    }
}
