//! Finds out which TCP ports of a task accept connections at its own address.
//!
//! The kernel's table of sockets comes first: reading it leaves no trace in the task's log, and uses up no server that takes a
//! single connection. A connection covers what the table does not show, such as a sandboxed runtime.

use std::fs::File;
use std::io::{BufRead as _, BufReader, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpStream;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The state of a listening socket in the table.
const LISTEN: &str = "0A";

/// Where a task is looked for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) address: IpAddr,
    /// A process in its network namespace, if the agent can see one.
    pub(super) pid: Option<u32>,
}

/// The result of one look.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sight {
    /// Those of the ports that were asked for.
    pub(super) open: Vec<u16>,
    /// The task's own listening sockets, as far as they are known.
    pub(super) listeners: Vec<SocketAddr>,
}

impl Place {
    pub(super) async fn look(self, ports: Vec<u16>) -> Sight {
        let shares_node_network = self.address.is_loopback();
        let pid = if shares_node_network { Some(std::process::id()) } else { self.pid };
        let table = tokio::task::spawn_blocking(move || read_table(pid?)).await.ok().flatten();
        let mut open = Vec::new();
        for port in ports {
            if self.accepts(port, table.as_deref()).await {
                open.push(port);
            }
        }
        Sight { open, listeners: table.filter(|_| !shares_node_network).unwrap_or_default() }
    }

    async fn accepts(self, port: u16, table: Option<&[SocketAddr]>) -> bool {
        let is_reachable = |ip: IpAddr| !ip.is_loopback() || self.address.is_loopback();
        let listening =
            || table.into_iter().flatten().filter(|one| one.port() == port && is_reachable(one.ip()));
        // The table does not say whether a socket on `::` takes IPv4 too.
        if listening().any(|one| one.is_ipv4() == self.address.is_ipv4()) {
            return true;
        }
        match tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((self.address, port))).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => false,
            // The agent cannot reach the containers of a rootless engine, or of one in a virtual machine.
            Ok(Err(_)) | Err(_) => table.is_none() || listening().next().is_some(),
        }
    }
}

/// Blocks. The kernel lists the listening sockets first, and the connections can be many.
fn read_table(pid: u32) -> Option<Vec<SocketAddr>> {
    let listeners = |file: File| BufReader::new(file).lines().skip(1).map_while(|line| listener(&line.ok()?));
    let ipv4 = File::open(format!("/proc/{pid}/net/tcp")).ok()?;
    let ipv6 = File::open(format!("/proc/{pid}/net/tcp6")).ok();
    Some([ipv4].into_iter().chain(ipv6).flat_map(listeners).collect())
}

/// The local address in a row of the table, if that is of a listening socket.
fn listener(row: &str) -> Option<SocketAddr> {
    let [_, local, _, LISTEN] = row.split_whitespace().take(4).collect::<Vec<_>>()[..] else { return None };
    let (address, port) = local.split_once(':')?;
    // An address is printed as 32-bit words in the machine's byte order.
    let word = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip = match <[u8; 16]>::try_from(bytes.as_slice()) {
        Ok(long) => Ipv6Addr::from(long).to_canonical(),
        Err(_) => Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).into(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use quorate_base::test_util::ReservedPort;

    use super::*;

    #[tokio::test]
    async fn a_listener_is_found_without_a_connection() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        assert!(read_table(std::process::id()).unwrap().contains(&address));
        let closed = ReservedPort::new().unwrap().leak().port();
        let sight = Place { address: address.ip(), pid: None }.look(vec![address.port(), closed]).await;
        assert_eq!(sight.open, [address.port()]);
        listener.set_nonblocking(true).unwrap();
        assert!(listener.accept().is_err());
    }
}
