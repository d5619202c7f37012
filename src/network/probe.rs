//! Measures the path through the tunnel to another node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UdpSocket;

use crate::socket::{MAX_DATAGRAM, connect_udp};

/// The first byte of a datagram. The two differ, so that two responders cannot answer each other forever.
const REQUEST: u8 = 0;
const RESPONSE: u8 = 1;
/// The IPv4 and UDP headers.
const HEADERS: u32 = 28;
pub(crate) const SMALLEST: u32 = 68;

/// The datagram that makes a packet of `size` bytes.
pub(crate) fn request(size: u32) -> Vec<u8> {
    vec![REQUEST; size.saturating_sub(HEADERS) as usize]
}

/// The size of the packet that carried a response.
pub(crate) fn response_size(datagram: &[u8]) -> Option<u32> {
    let length = u32::try_from(datagram.len()).ok()?;
    (datagram.first() == Some(&RESPONSE)).then_some(length + HEADERS)
}

/// Echoes probes, and passes the port's other datagrams on.
pub(crate) async fn respond(socket: Arc<UdpSocket>, other: impl Fn(&[u8], SocketAddr)) {
    let mut buffer = vec![0; MAX_DATAGRAM];
    loop {
        let Ok((length @ 1.., peer)) = socket.recv_from(&mut buffer).await else { continue };
        if buffer[0] == REQUEST {
            buffer[0] = RESPONSE;
            let _lost = socket.send_to(&buffer[..length], peer).await;
        } else {
            other(&buffer[..length], peer);
        }
    }
}

/// The largest packet up to `mtu` that makes the round trip, if any does.
pub(crate) async fn path_mtu(peer: SocketAddr, mtu: u32) -> Option<u32> {
    // WireGuard repeats a lost handshake after five seconds.
    let mut good = passes(peer, SMALLEST, 20).await.then_some(SMALLEST)?;
    let mut bad = mtu;
    if passes(peer, mtu, 5).await {
        return Some(mtu);
    }
    while good + 1 < bad {
        let size = good.midpoint(bad);
        if passes(peer, size, 2).await { good = size } else { bad = size }
    }
    Some(good)
}

async fn passes(peer: SocketAddr, size: u32, attempts: u32) -> bool {
    let Ok(socket) = connect_udp(peer).await else { return false };
    let request = request(size);
    for _ in 0..attempts {
        let _lost = socket.send(&request).await;
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(300), socket.recv(&mut [0])).await {
            return true;
        }
    }
    false
}
