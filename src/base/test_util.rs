//! Test support, behind the `test-util` feature.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use tokio::net::TcpSocket;

/// Makes Tokio's paused clock usable with real sockets, for the rest of a `#[tokio::test(start_paused = true)]`.
///
/// Left alone, that clock jumps to the next timer while a packet is on its way. With this it advances in small steps,
/// and only while every task waits. Time in which the test computes or is starved of CPU therefore does not count.
/// Other threads and processes still see real time.
#[expect(clippy::disallowed_methods, reason = "the task ends with the test's runtime")]
pub fn step_time() {
    const STEP: Duration = Duration::from_millis(1);
    drop(tokio::spawn(async {
        loop {
            tokio::time::sleep(STEP).await;
            // The kernel's timers, such as those of TCP, must keep up.
            std::thread::sleep(STEP);
        }
    }));
}

/// A loopback TCP port that the kernel gives to no other socket while this value lives.
///
/// The socket is bound but does not listen, so connections are refused. A server that sets `SO_REUSEADDR`, as those of
/// std and Tokio do, can still listen on the address, stop, and listen again.
#[derive(Debug)]
pub struct ReservedPort {
    addr: SocketAddr,
    _socket: TcpSocket,
}

impl ReservedPort {
    /// Reserves a free port. Needs no runtime.
    ///
    /// # Errors
    /// The socket cannot be created or bound.
    pub fn new() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { addr: socket.local_addr()?, _socket: socket })
    }

    /// The reserved address.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Keeps the reservation until the process exits.
    #[must_use]
    pub fn leak(self) -> SocketAddr {
        std::mem::ManuallyDrop::new(self).addr
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_reserved_port_refuses_connections_and_stays_taken_between_servers() {
        let port = ReservedPort::new().unwrap();
        for _ in 0..2 {
            assert_eq!(TcpStream::connect(port.addr()).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
            let taken = TcpSocket::new_v4().unwrap().bind(port.addr()).unwrap_err();
            assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
            let _server = TcpListener::bind(port.addr()).unwrap();
            TcpStream::connect(port.addr()).unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stepped_time_passes_neither_during_a_stall_nor_ahead_of_a_packet() {
        const LIMIT: Duration = Duration::from_millis(100);
        step_time();
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let exchange = async {
            for _ in 0..2 {
                let _client = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
                std::thread::sleep(LIMIT);
                listener.accept().await.unwrap();
            }
        };
        tokio::time::timeout(LIMIT, exchange).await.unwrap();
        tokio::time::timeout(LIMIT, listener.accept()).await.unwrap_err();
    }
}
