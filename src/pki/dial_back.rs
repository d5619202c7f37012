//! Tests whether a manager reaches a machine that is about to join.
//!
//! Both sides know a random challenge. An open port alone proves nothing, because a wrong address may be another node's.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use quorate_base::durable::error_text;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

/// The time limit of a probe. It outlasts two lost SYN packets.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// How many copies of a datagram are sent, in case one is lost.
const DATAGRAMS: usize = 3;

/// On the joining machine: sends the challenge to whoever connects.
///
/// # Errors
/// The listener has failed.
pub async fn respond(listener: &TcpListener, challenge: u64) -> io::Result<Infallible> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        let _caller_gone = stream.write_u64(challenge).await;
    }
}

/// On the manager: connects to `HOST:PORT`, and expects the challenge.
///
/// # Errors
/// Why the address does not lead to the joining machine.
pub async fn connect(address: &str, challenge: u64) -> Result<(), String> {
    let mut failure = "timed out".to_owned();
    let exchange = async {
        let mut stream =
            TcpStream::connect(address).await.inspect_err(|error| failure = error_text(error))?;
        failure = "it leads to another machine or program".to_owned();
        stream.read_u64().await
    };
    let received = timeout(PROBE_TIMEOUT, exchange).await;
    match received {
        Ok(Ok(received)) if received == challenge => Ok(()),
        _ => Err(failure),
    }
}

/// Binds a UDP port on all addresses of the family of `like`.
///
/// # Errors
/// The OS error.
pub async fn bind_datagrams(like: IpAddr, port: u16) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if like.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, port)).await
}

/// On the manager: sends the challenge to a tunnel port. It is too short to pass for a tunnel's packet.
///
/// # Errors
/// The OS error.
pub async fn send_datagrams(address: SocketAddr, challenge: u64) -> io::Result<()> {
    let socket = bind_datagrams(address.ip(), 0).await?;
    for _copy in 0..DATAGRAMS {
        socket.send_to(&challenge.to_be_bytes(), address).await?;
    }
    Ok(())
}

/// On the joining machine: whether the challenge arrives in time.
pub async fn receives_datagram(socket: &UdpSocket, challenge: u64) -> bool {
    let arrival = async {
        let mut received = [0; size_of::<u64>()];
        while socket.recv(&mut received).await.is_ok() {
            if received == challenge.to_be_bytes() {
                return true;
            }
        }
        false
    };
    timeout(PROBE_TIMEOUT, arrival).await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_machine_with_the_challenge_passes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let probes = async { [connect(&address, 7).await, connect(&address, 8).await] };
        let results = tokio::select! {
            results = probes => results,
            failed = respond(&listener, 7) => panic!("{failed:?}"),
        };
        assert_eq!(results, [Ok(()), Err("it leads to another machine or program".to_owned())]);
    }
}
