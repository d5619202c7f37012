//! Connections to the leader's agent port through another manager. TLS runs inside them, from the node to the leader.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{StreamExt as _, channel::mpsc, stream};
use quorate_proto::agent::{ProxyRequest, ProxyResponse, proxy_service_client::ProxyServiceClient};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::{Status, Streaming, codegen::Bytes};

use crate::{Dialer, EndpointError, Profile, Security};

/// The most data in one message of a proxied connection.
pub const PROXY_CHUNK_BYTES: usize = 32 << 10;
/// Messages that may wait for the connection to the proxy.
const QUEUE_CAPACITY: usize = 4;
/// How long a path may take before the next one is tried beside it.
const FALLBACK_DELAY: Duration = Duration::from_millis(500);
/// Time limit for connecting over any of the paths.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// A way to the leader's agent port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderPath {
    /// A TCP connection.
    Direct,
    /// Through the manager whose agent port has this address.
    Proxy(String),
}

/// A manager that carries connections to the leader.
#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    dialer: Dialer,
    leader_address: String,
}

impl Security {
    /// Prepares connections to the leader's agent port over the first of `paths` that works. A proxy that the security
    /// mode does not allow is left out.
    ///
    /// # Errors
    /// As [`Self::dialer`].
    pub fn leader_dialer(&self, address: &str, paths: &[LeaderPath]) -> Result<Dialer, EndpointError> {
        let prepare = |path: &LeaderPath| match path {
            LeaderPath::Direct => Ok::<_, EndpointError>(None),
            LeaderPath::Proxy(proxy) => {
                let dialer = self.dialer(Profile::Agent, proxy)?;
                Ok(Some(Proxy { dialer, leader_address: address.to_owned() }))
            }
        };
        let mut dialer = self.dialer(Profile::Agent, address)?;
        dialer.paths = Some(paths.iter().flat_map(prepare).collect());
        Ok(dialer.tune(|endpoint| endpoint.connect_timeout(CONNECT_TIMEOUT)))
    }
}

impl Proxy {
    /// Returns once the proxy has connected to the leader.
    pub(crate) async fn connect(&self) -> io::Result<Proxied> {
        let (outbound, queued) = mpsc::channel(QUEUE_CAPACITY);
        let first = ProxyRequest { leader_address: self.leader_address.clone(), data: Bytes::new() };
        let mut client = ProxyServiceClient::new(self.dialer.connect_lazy());
        let response = client.proxy(stream::iter([first]).chain(queued)).await.map_err(failed)?;
        Ok(Proxied { outbound, inbound: response.into_inner(), unread: Bytes::new() })
    }
}

/// Starts each attempt when an earlier one has failed or is slow. Returns the first success, or else the first error.
pub(crate) async fn first_success<T>(attempts: Vec<impl Future<Output = io::Result<T>>>) -> io::Result<T> {
    let mut waiting = attempts.into_iter();
    let mut running = stream::FuturesUnordered::new();
    let mut first_error = None;
    loop {
        running.extend(waiting.next());
        match tokio::time::timeout(FALLBACK_DELAY, running.next()).await {
            Ok(Some(Ok(connected))) => return Ok(connected),
            Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
            Ok(None) => return Err(first_error.unwrap_or_else(|| io::ErrorKind::HostUnreachable.into())),
            Err(_slow) => {}
        }
    }
}

/// The node's end of a proxied connection.
pub(crate) struct Proxied {
    outbound: mpsc::Sender<ProxyRequest>,
    inbound: Streaming<ProxyResponse>,
    unread: Bytes,
}

fn failed(status: Status) -> io::Error {
    io::Error::other(format!("the proxy failed: {}", status.message()))
}

impl AsyncRead for Proxied {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            let Some(message) = ready!(self.inbound.poll_next_unpin(context)) else {
                return Poll::Ready(Ok(()));
            };
            self.unread = message.map_err(failed)?.data;
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Proxied {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let closed = |_: mpsc::SendError| io::Error::from(io::ErrorKind::BrokenPipe);
        ready!(self.outbound.poll_ready(context)).map_err(closed)?;
        let length = data.len().min(PROXY_CHUNK_BYTES);
        let data = Bytes::copy_from_slice(&data[..length]);
        self.outbound.start_send(ProxyRequest { leader_address: String::new(), data }).map_err(closed)?;
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.outbound.close_channel();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::Clock;

    use super::*;

    /// The outcome of attempts that each take some milliseconds, and when it is known.
    async fn race(attempts: [(u64, Result<u8, &'static str>); 2]) -> (Result<u8, String>, u128) {
        let clock = Clock::system();
        let start = clock.monotonic();
        let attempts = attempts.map(|(millis, outcome)| async move {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            outcome.map_err(io::Error::other)
        });
        let outcome = first_success(Vec::from(attempts)).await;
        (outcome.map_err(|error| error.to_string()), clock.monotonic().since(start).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_path_is_tried_when_one_fails_or_is_slow() {
        assert_eq!(race([(400, Ok(1)), (10, Ok(2))]).await, (Ok(1), 400));
        assert_eq!(race([(10, Err("refused")), (10, Ok(2))]).await, (Ok(2), 20));
        assert_eq!(race([(9_000, Ok(1)), (10, Ok(2))]).await, (Ok(2), 510));
        assert_eq!(race([(900, Ok(1)), (10, Err("too old"))]).await, (Ok(1), 900));
        assert_eq!(race([(10, Err("refused")), (10, Err("too old"))]).await, (Err("refused".to_owned()), 20));
    }
}
