//! A UDP listener that replies from the address that its client asked.
//!
//! On a socket that is bound to all addresses, the kernel would choose the host's first one, and the client of a floating or
//! secondary address would discard the reply.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The two ends of a client's datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Flow {
    pub(super) client: SocketAddr,
    local: Option<IpAddr>,
}

pub(super) struct Listener(UdpSocket);

impl Listener {
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        match socket.local_addr()? {
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self(socket))
    }

    /// Returns the length of the next datagram, and its flow.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
        self.0.async_io(Interest::READABLE, || self.try_receive(buffer)).await
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
        let mut parts = [IoSliceMut::new(buffer)];
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let message = recvmsg::<SockaddrStorage>(
            self.0.as_raw_fd(),
            &mut parts,
            Some(&mut control),
            MsgFlags::empty(),
        )?;
        let client = message.address.as_ref().and_then(ip_socket).ok_or(io::ErrorKind::InvalidData)?;
        let local = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()))
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
            _ => None,
        });
        Ok((message.bytes, Flow { client, local }))
    }

    pub(super) async fn reply(&self, data: &[u8], flow: Flow) -> io::Result<usize> {
        match self.0.async_io(Interest::WRITABLE, || self.try_reply(data, flow)).await {
            Ok(sent) => Ok(sent),
            // Nothing can be sent from a broadcast or multicast address.
            Err(_) => self.0.send_to(data, flow.client).await,
        }
    }

    fn try_reply(&self, data: &[u8], flow: Flow) -> io::Result<usize> {
        let client = SockaddrStorage::from(flow.client);
        let send = |control: &[ControlMessage<'_>]| {
            sendmsg(self.0.as_raw_fd(), &[IoSlice::new(data)], control, MsgFlags::empty(), Some(&client))
                .map_err(io::Error::from)
        };
        match flow.local {
            Some(IpAddr::V4(ip)) => {
                let source = in_addr { s_addr: u32::from_ne_bytes(ip.octets()) };
                let info = in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: source, ipi_addr: source };
                send(&[ControlMessage::Ipv4PacketInfo(&info)])
            }
            Some(IpAddr::V6(ip)) => {
                let info = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: ip.octets() }, ipi6_ifindex: 0 };
                send(&[ControlMessage::Ipv6PacketInfo(&info)])
            }
            None => send(&[]),
        }
    }
}

fn ip_socket(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::V4((*v4).into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_comes_from_the_address_that_was_asked() {
        for wildcard in [IpAddr::from([0_u8; 4]), crate::socket::wildcard()] {
            let socket = UdpSocket::bind((wildcard, 0)).await.unwrap();
            let asked = SocketAddr::from(([127, 81, 0, 2], socket.local_addr().unwrap().port()));
            let listener = Listener::new(socket).unwrap();
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.send_to(b"ping", asked).await.unwrap();
            let mut buffer = [0; 8];
            let (length, flow) = listener.receive(&mut buffer).await.unwrap();
            listener.reply(&buffer[..length], flow).await.unwrap();
            assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (4, asked));
        }
    }
}
