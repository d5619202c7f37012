//! Connects to a TCP port of a container from inside its network namespace, where only its own addresses are local.

use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use quorate_wire::status::{ApiError, Reason};
use tokio::net::{TcpSocket, TcpStream};

use super::{DockerRuntime, details};
use crate::netns;
use crate::streams::{failed, not_running};
use crate::unit::Unit;

/// A local address responds at once, unless the listener's queue is full or the task's own firewall drops the packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A socket that is not connected yet, and the address that it is for.
type Candidate = (TcpSocket, IpAddr);

impl DockerRuntime {
    pub(super) async fn dial_port(&self, unit: &Unit, port: u16) -> Result<TcpStream, ApiError> {
        let container = self.inspect_container(unit).await.map_err(|fault| failed(&fault))?;
        let container = container.ok_or_else(|| not_running(unit))?;
        let pid = container.state.as_ref().and_then(|state| state.pid).filter(|pid| *pid > 0);
        let pid = pid.ok_or_else(|| not_running(unit))?;
        let candidates = if self.is_local() {
            candidates(&container, pid).await
        } else {
            Err(io::Error::other("its engine is on another machine"))
        };
        let connected = async { connect_to_first(candidates?, port).await };
        connected.await.map_err(|error| {
            let why = match error.kind() {
                io::ErrorKind::ConnectionRefused => "nothing listens there".to_owned(),
                _ => quorate_base::durable::error_text(&error),
            };
            let text = format!("cannot connect to port {port} of task {}: {why}", unit.task);
            ApiError::new(Reason::WrongState, text)
        })
    }
}

async fn candidates(container: &ContainerInspectResponse, pid: i64) -> io::Result<Vec<Candidate>> {
    let inside = async { netns::run_in(namespace_of(container, pid)?, local_sockets).await };
    match inside.await {
        // An agent that is not root reaches the container's address on its bridge, but not its loopback interface.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let address = details::address(container).filter(|address| !address.is_loopback());
            Ok(vec![candidate(address.ok_or(error)?)?])
        }
        found => found,
    }
}

/// The container's network namespace, unless it is the node's.
fn namespace_of(container: &ContainerInspectResponse, pid: i64) -> io::Result<File> {
    let namespace = File::open(format!("/proc/{pid}/ns/net"))?;
    // After opening, because the process may have exited and passed its ID on.
    let cgroup = fs::read_to_string(format!("/proc/{pid}/cgroup"))?;
    if !container.id.as_ref().is_some_and(|id| cgroup.contains(id)) {
        return Err(io::Error::other("it is ending, or runs in a sandbox"));
    }
    if namespace.metadata()?.ino() == fs::metadata("/proc/thread-self/ns/net")?.ino() {
        return Err(io::Error::other("it shares the network of its node"));
    }
    Ok(namespace)
}

/// A socket for each address of the current namespace, loopback first.
fn local_sockets() -> io::Result<Vec<Candidate>> {
    let mut addresses: Vec<IpAddr> = getifaddrs()?.filter_map(|one| ip_of(&one.address?)).collect();
    addresses.sort_by_key(|address| (!address.is_loopback(), address.is_ipv6()));
    addresses.into_iter().map(candidate).collect()
}

fn ip_of(address: &SockaddrStorage) -> Option<IpAddr> {
    let v6 = || address.as_sockaddr_in6().map(|v6| v6.ip()).filter(|ip| !ip.is_unicast_link_local());
    address.as_sockaddr_in().map(|v4| v4.ip().into()).or_else(|| v6().map(IpAddr::from))
}

fn candidate(address: IpAddr) -> io::Result<Candidate> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    Ok((socket?, address))
}

/// Fails with the first address's error, which is the most telling.
async fn connect_to_first(candidates: Vec<Candidate>, port: u16) -> io::Result<TcpStream> {
    let mut first_error = None;
    for (socket, address) in candidates {
        let connecting =
            tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(SocketAddr::new(address, port)));
        match connecting.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(|| io::Error::other("it has no address")))
}
