use std::net::SocketAddr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};

use super::group;
use crate::listeners::Listeners;
use crate::plan::ports::{Port, Ports, Target};
use crate::proxy::Proxy;

/// No other test uses this address, so a port that is released stays free.
const ANY: &str = "127.81.0.1:0";

fn ports(address: SocketAddr, udp: bool, backends: Vec<SocketAddr>) -> Ports {
    let port = Port { ip: Some(address.ip()), number: address.port(), udp };
    Ports::unit(port, Target { backends, ..Target::default() })
}

#[tokio::test]
async fn tcp_waits_for_its_port_skips_dead_backends_and_outlives_the_listener() {
    let taken = TcpListener::bind(ANY).await.unwrap();
    let backend = TcpListener::bind(ANY).await.unwrap();
    let dead = TcpSocket::new_v4().unwrap();
    dead.bind(ANY.parse().unwrap()).unwrap();
    let mut proxy = Proxy::new(Listeners::default(), 64, &group());
    let address = taken.local_addr().unwrap();
    let wanted = ports(address, false, vec![backend.local_addr().unwrap(), dead.local_addr().unwrap()]);
    assert!(proxy.update(&wanted).await.values().any(|error| error.contains("address in use")));
    drop(taken);
    assert!(proxy.update(&wanted).await.is_empty());

    let mut client = TcpStream::connect(address).await.unwrap();
    let (mut server, _) = backend.accept().await.unwrap();
    proxy.update(&Ports::new()).await;
    assert!(TcpStream::connect(address).await.is_err());
    client.shutdown().await.unwrap();
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
    server.write_u8(7).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn a_udp_client_moves_when_its_backend_is_withdrawn() {
    let bind = async || UdpSocket::bind(ANY).await.unwrap();
    let client = bind().await;
    let backends = [bind().await, bind().await];
    let mut proxy = Proxy::new(Listeners::default(), 64, &group());
    let address = bind().await.local_addr().unwrap();
    for backend in backends {
        assert!(proxy.update(&ports(address, true, vec![backend.local_addr().unwrap()])).await.is_empty());
        let mut buffer = vec![0; 9_000];
        client.send_to(&buffer[..8_000], address).await.unwrap();
        let (length, session) = backend.recv_from(&mut buffer).await.unwrap();
        backend.send_to(&buffer[..length], session).await.unwrap();
        assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (8_000, address));
    }
}

#[tokio::test]
async fn a_namespace_leaves_descriptors_to_the_next() {
    let backend = TcpListener::bind(ANY).await.unwrap();
    let reserved = [TcpListener::bind(ANY).await.unwrap(), TcpListener::bind(ANY).await.unwrap()];
    let [greedy, other] = reserved.map(|listener| listener.local_addr().unwrap());
    let own = ports(greedy, false, vec![backend.local_addr().unwrap()]).into_iter();
    let mut wanted: Ports =
        own.map(|(port, target)| (port, Target { namespace: "greedy".into(), ..target })).collect();
    wanted.extend(ports(other, false, vec![backend.local_addr().unwrap()]));
    let mut proxy = Proxy::new(Listeners::default(), 8, &group());
    assert!(proxy.update(&wanted).await.is_empty());
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push((TcpStream::connect(greedy).await.unwrap(), backend.accept().await.unwrap()));
    }
    assert_eq!(TcpStream::connect(greedy).await.unwrap().read(&mut [0]).await.unwrap(), 0);
    let mut client = TcpStream::connect(other).await.unwrap();
    backend.accept().await.unwrap().0.write_u8(7).await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 7);
}
