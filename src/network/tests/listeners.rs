use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::listeners::Listeners;

/// No other test uses this address, so a port that is released stays free.
const ANY: &str = "127.81.0.2:0";

fn inherit() -> Listeners {
    Listeners::inherit(std::process::id().cast_signed()).unwrap()
}

#[tokio::test]
async fn what_arrives_between_two_daemons_reaches_the_second() {
    let tcp = TcpListener::bind(ANY).await.unwrap();
    let udp = UdpSocket::bind(ANY).await.unwrap();
    let tcp_address = tcp.local_addr().unwrap();
    let udp_address = udp.local_addr().unwrap();
    // An accepted connection has the listener's address, and must not be taken for it.
    let _earlier = TcpStream::connect(tcp_address).await.unwrap();
    let _accepted = tcp.accept().await.unwrap();
    let listeners = inherit();
    drop((tcp, udp));

    let mut client = TcpStream::connect(tcp_address).await.unwrap();
    client.write_u8(7).await.unwrap();
    UdpSocket::bind(ANY).await.unwrap().send_to(b"query", udp_address).await.unwrap();

    let (mut server, _) = listeners.tcp(tcp_address).await.unwrap().accept().await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), 7);
    let mut datagram = [0; 5];
    listeners.udp(udp_address).await.unwrap().recv(&mut datagram).await.unwrap();
    assert_eq!(&datagram, b"query");
}

#[tokio::test]
async fn a_port_that_the_second_daemon_does_not_serve_is_freed() {
    let tcp = TcpListener::bind(ANY).await.unwrap();
    let address = tcp.local_addr().unwrap();
    let listeners = inherit();
    drop(tcp);
    assert!(TcpListener::bind(address).await.is_err());
    listeners.close_unclaimed();
    assert!(TcpListener::bind(address).await.is_ok());
}
