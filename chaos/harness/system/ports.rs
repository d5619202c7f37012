//! Loopback ports that stay reserved until the harness exits.
//!
//! A reservation is a bound socket that does not listen. A server can listen on the port, die and listen again, and the
//! kernel hands the port to nobody else in between.

use std::io;
use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use tokio::net::TcpSocket;

/// Reserves any free port.
///
/// # Errors
/// No port is free.
pub fn any() -> Result<u16> {
    reserve(0).context("cannot reserve a port on 127.0.0.1")
}

/// Reserves `wanted` if it is free, and any other port if not.
///
/// # Errors
/// No port is free.
pub fn prefer(wanted: u16) -> Result<u16> {
    reserve(wanted).or_else(|_| any())
}

fn reserve(port: u16) -> io::Result<u16> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    // Set after binding: servers may share the port, but a second reservation of it fails.
    socket.set_reuseaddr(true)?;
    Ok(std::mem::ManuallyDrop::new(socket).local_addr()?.port())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_in_use_is_not_handed_out() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let taken = listener.local_addr().unwrap().port();
        assert_ne!(prefer(taken).unwrap(), taken);
    }

    #[test]
    fn no_port_is_handed_out_twice() {
        let all: BTreeSet<u16> = (0..100).map(|_| any().unwrap()).collect();
        assert_eq!(all.len(), 100);
    }

    #[test]
    fn a_port_stays_reserved_between_servers() {
        let port = any().unwrap();
        for _ in 0..2 {
            assert_ne!(prefer(port).unwrap(), port);
            let _server = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
        }
    }
}
