//! Socket and task helpers for the listeners.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use quorate_base::{TaskGroup, TaskKind};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

pub(crate) const MAX_DATAGRAM: usize = 65_535;

/// Runs `work` until it ends or the group is cancelled.
pub(crate) fn spawn(tasks: &TaskGroup, name: &'static str, work: impl Future + Send + 'static) {
    let work = Box::pin(work);
    tasks.spawn(TaskKind::best_effort(name), async move {
        work.await;
        Ok::<_, Infallible>(())
    });
}

/// The wildcard address of the same family.
pub(crate) fn any_like(address: IpAddr) -> SocketAddr {
    SocketAddr::new(
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() },
        0,
    )
}

/// The address that covers both families, or IPv4 on a host without IPv6.
pub(crate) fn wildcard() -> IpAddr {
    let dual = Socket::new(Domain::IPV6, Type::DGRAM, None).and_then(|socket| socket.only_v6());
    if matches!(dual, Ok(false)) { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

pub(crate) async fn connect_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(any_like(address.ip())).await?;
    socket.connect(address).await?;
    Ok(socket)
}

/// A socket whose address no interface has.
fn transparent(kind: Type, source: Ipv4Addr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, kind.nonblocking(), None)?;
    socket.set_ip_transparent_v4(true)?;
    socket.bind(&SocketAddr::from((source, 0)).into())?;
    Ok(socket)
}

pub(crate) async fn connect_tcp_from(source: Option<Ipv4Addr>, address: SocketAddr) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect(address).await };
    TcpSocket::from_std_stream(transparent(Type::STREAM, source)?.into()).connect(address).await
}

pub(crate) async fn connect_udp_from(source: Option<Ipv4Addr>, address: SocketAddr) -> io::Result<UdpSocket> {
    let Some(source) = source else { return connect_udp(address).await };
    let socket = UdpSocket::from_std(transparent(Type::DGRAM, source)?.into())?;
    socket.connect(address).await?;
    Ok(socket)
}

/// The next connection. Pauses after an error, which usually means that file descriptors have run out.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}
