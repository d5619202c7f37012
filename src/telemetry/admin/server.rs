//! Serves an admin port. Anyone who reaches it may connect, so connections are limited in number, size and time.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use quorate_base::sync::lock;
use quorate_base::{TaskGroup, TaskKind};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const MAX_CONNECTIONS: usize = 512;
/// Leaves room for the probes and scrapers of other addresses.
const MAX_PER_ADDRESS: usize = 64;
/// Bounds a connection's buffer, and so a request's headers.
const MAX_BUFFER_BYTES: usize = 32 << 10;
/// The concurrent requests of an HTTP/2 connection, and what they may send before it is read.
const MAX_STREAMS: u32 = 4;
const MAX_UNREAD_BYTES: u32 = 64 << 10;
/// How long a connection may wait for the headers of its next request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// A connection takes requests for this long, and then has as long again to finish the last one.
const LIFETIME: Duration = Duration::from_secs(60);
/// Pause after a failed `accept`, which would otherwise spin while file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The number of open connections by address.
type Open = Arc<Mutex<BTreeMap<IpAddr, usize>>>;

/// Counts a connection until it is dropped.
struct Permit {
    open: Open,
    address: IpAddr,
}

impl Permit {
    fn acquire(open: &Open, address: IpAddr) -> Option<Self> {
        let mut counts = lock(open);
        let own = counts.get(&address).copied().unwrap_or_default();
        if own >= MAX_PER_ADDRESS || counts.values().sum::<usize>() >= MAX_CONNECTIONS {
            return None;
        }
        counts.insert(address, own + 1);
        Some(Self { open: Arc::clone(open), address })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = lock(&self.open);
        if let Some(count @ 2..) = counts.remove(&self.address) {
            counts.insert(self.address, count - 1);
        }
    }
}

/// Serves `routes` until `group` is cancelled. A connection over a limit is closed at once.
pub fn serve(listener: TcpListener, routes: Router, group: &TaskGroup) {
    let connections = group.clone();
    group.spawn::<Infallible>(TaskKind::critical("admin server"), async move {
        let open = Open::default();
        loop {
            let Ok((stream, client)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            if let Some(permit) = Permit::acquire(&open, client.ip()) {
                connections.spawn(
                    TaskKind::best_effort("admin connection"),
                    respond(stream, routes.clone(), permit),
                );
            }
        }
    });
}

async fn respond(stream: TcpStream, routes: Router, _permit: Permit) -> Result<(), Infallible> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_BUFFER_BYTES);
    builder
        .http2()
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_BUFFER_BYTES as u32)
        .initial_connection_window_size(MAX_UNREAD_BYTES);
    let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes));
    let mut connection = std::pin::pin!(connection);
    if timeout(LIFETIME, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        let _closed = timeout(LIFETIME, connection).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_every_connection() {
        let open = Open::default();
        let take_all = |last: u8| -> Vec<Permit> {
            std::iter::from_fn(|| Permit::acquire(&open, [127, 0, 0, last].into())).collect()
        };
        let permits: Vec<_> = (1..20).map(take_all).collect();
        assert_eq!([permits[0].len(), permits[1].len()], [MAX_PER_ADDRESS; 2]);
        assert_eq!(permits.iter().map(Vec::len).sum::<usize>(), MAX_CONNECTIONS);
        drop(permits);
        assert!(lock(&open).is_empty());
    }
}
