//! Opens listening sockets, or continues those of the previous daemon.
//!
//! A socket that both daemons hold stays open while one hands over to the other. What arrives meanwhile waits in the
//! kernel's queue instead of being refused.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::sync::{Arc, Mutex};

use quorate_base::sync::lock;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};

const BACKLOG: i32 = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Endpoint {
    Tcp(SocketAddr),
    Udp(SocketAddr),
}

impl Endpoint {
    /// Where a socket waits for clients. Connections and Unix sockets have no such endpoint.
    fn of(socket: &Socket) -> Option<Self> {
        let address = socket.local_addr().ok()?.as_socket()?;
        match socket.r#type().ok()? {
            Type::STREAM => socket.is_listener().ok()?.then_some(Self::Tcp(address)),
            Type::DGRAM => socket.peer_addr().is_err().then_some(Self::Udp(address)),
            _ => None,
        }
    }
}

/// The inherited sockets that have not been claimed yet. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listeners(Arc<Mutex<BTreeMap<Endpoint, Socket>>>);

impl Listeners {
    /// Copies the listening sockets of another process. It takes no part in this, so it may be of any release.
    pub(crate) fn inherit(pid: i32) -> io::Result<Self> {
        let process = pidfd_open(Pid::from_raw(pid).ok_or(io::ErrorKind::NotFound)?, PidfdFlags::empty())?;
        let mut sockets = BTreeMap::new();
        for descriptor in socket_descriptors(pid)? {
            let socket = match pidfd_getfd(&process, descriptor, PidfdGetfdFlags::empty()) {
                Ok(copy) => Socket::from(copy),
                // It was closed after the listing.
                Err(rustix::io::Errno::BADF) => continue,
                Err(error) => return Err(error.into()),
            };
            if let Some(endpoint) = Endpoint::of(&socket) {
                socket.set_nonblocking(true)?;
                sockets.insert(endpoint, socket);
            }
        }
        Ok(Self(Arc::new(Mutex::new(sockets))))
    }

    /// Adds the sockets of a part of this daemon that is being replaced.
    pub(crate) fn offer(&self, sockets: Vec<Socket>) {
        lock(&self.0).extend(sockets.into_iter().filter_map(|socket| Some((Endpoint::of(&socket)?, socket))));
    }

    pub(crate) fn inherited_tcp(&self, address: SocketAddr) -> Option<std::net::TcpListener> {
        lock(&self.0).remove(&Endpoint::Tcp(address)).map(Into::into)
    }

    pub(crate) async fn tcp(&self, address: SocketAddr) -> io::Result<TcpListener> {
        match self.inherited_tcp(address) {
            Some(listener) => TcpListener::from_std(listener),
            None if is_floating(address) => {
                let socket = bind_ahead(address, Type::STREAM)?;
                socket.listen(BACKLOG)?;
                TcpListener::from_std(socket.into())
            }
            None => TcpListener::bind(address).await,
        }
    }

    pub(crate) async fn udp(&self, address: SocketAddr) -> io::Result<UdpSocket> {
        let inherited = lock(&self.0).remove(&Endpoint::Udp(address));
        match inherited {
            Some(socket) => UdpSocket::from_std(socket.into()),
            None if is_floating(address) => UdpSocket::from_std(bind_ahead(address, Type::DGRAM)?.into()),
            None => UdpSocket::bind(address).await,
        }
    }

    /// Frees the ports that the previous daemon served and this one does not.
    pub(crate) fn close_unclaimed(&self) {
        lock(&self.0).clear();
    }
}

fn is_floating(address: SocketAddr) -> bool {
    !address.ip().is_unspecified() && crate::floating::addresses().contains(&address.ip())
}

/// Binds an address that the host may not have yet, so that the port is open when the address arrives.
fn bind_ahead(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
    socket.set_reuse_address(kind == Type::STREAM)?;
    // Linux applies this option to both families.
    socket.set_freebind_v4(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

fn socket_descriptors(pid: i32) -> io::Result<Vec<RawFd>> {
    let is_socket = |entry: &std::fs::DirEntry| {
        std::fs::read_link(entry.path()).is_ok_and(|target| target.to_string_lossy().starts_with("socket:"))
    };
    let sockets = std::fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().filter(is_socket);
    Ok(sockets.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}
