//! Talks to nftables without `nft`, for what happens every few seconds: starting that program costs far more than its work.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::time::Duration;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_netfilter::nftables::{
    DataAttribute, GenAttribute, GenMessage, ListAttribute, NfTablesMessage, SetElementAttribute,
    SetElementList, SetElementMessage,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use nix::libc;
use socket2::{Socket, Type};

/// An attribute has at most 64 KiB, and an element takes 28 bytes of that.
const MAX_ELEMENTS: usize = 2000;
/// An error repeats the message that it is about.
const MAX_RESPONSE_BYTES: usize = 1 << 16;

/// An address in a set, and how long it stays there.
pub(crate) type TimedAddress = (Ipv4Addr, Duration);

/// The number of nftables transactions in this namespace. `nft` has no command that prints it.
pub(super) fn generation() -> Option<u32> {
    let request = NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() });
    let response = exchange(&encode(NetfilterProtoFamily::Unspec, 0, request.into(), 0)).ok()?;
    let NetlinkPayload::InnerMessage(NetfilterMessage {
        inner: NetfilterMessageInner::NfTables(NfTablesMessage::NewGen(generation)),
        ..
    }) = response
    else {
        return None;
    };
    generation.attributes.into_iter().find_map(|attribute| match attribute {
        GenAttribute::Id(id) => Some(id),
        _ => None,
    })
}

/// Replaces the elements of a set of the family `ip`, in one transaction. It waits while another program commits one.
pub(super) fn replace_elements(table: &str, set: &str, elements: &[TimedAddress]) -> io::Result<()> {
    if elements.len() > MAX_ELEMENTS {
        return Err(io::Error::other("too many elements for one message"));
    }
    let names = vec![SetElementList::Table(table.to_owned()), SetElementList::Set(set.to_owned())];
    // Without a list of elements, all are deleted.
    let flush = NfTablesMessage::DeleteSetElement(SetElementMessage { attributes: names.clone() });
    let mut attributes = names;
    attributes.push(SetElementList::Elements(elements.iter().map(element).collect()));
    let add = NfTablesMessage::NewSetElement(SetElementMessage { attributes });
    let boundary = |message: ControlMessage| {
        let subsystem = libc::NFNL_SUBSYS_NFTABLES as u16;
        encode(NetfilterProtoFamily::Unspec, subsystem, NetfilterMessageInner::None(message), 0)
    };
    // Only the last change is acknowledged, so any error comes before that.
    let batch = [
        boundary(ControlMessage::BatchBegin),
        encode(NetfilterProtoFamily::IPv4, 0, flush.into(), 0),
        encode(NetfilterProtoFamily::IPv4, 0, add.into(), NLM_F_CREATE | NLM_F_ACK),
        boundary(ControlMessage::BatchEnd),
    ];
    match exchange(&batch.concat())? {
        NetlinkPayload::Error(error) if error.code.is_none() => Ok(()),
        NetlinkPayload::Error(error) => Err(error.to_io()),
        _ => Err(io::Error::other("the kernel has not acknowledged the change")),
    }
}

fn element((address, timeout): &TimedAddress) -> ListAttribute<SetElementAttribute> {
    ListAttribute::Element(vec![
        SetElementAttribute::Key(DataAttribute::Value(address.octets().to_vec())),
        SetElementAttribute::Timeout(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX)),
    ])
}

fn encode(family: NetfilterProtoFamily, resource: u16, inner: NetfilterMessageInner, flags: u16) -> Vec<u8> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | flags;
    let payload = NetfilterMessage::new(NetfilterHeader::new(family, 0, resource), inner);
    let mut message = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(payload));
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    bytes
}

/// Returns the first response. The kernel has queued it by the time that the request is sent.
fn exchange(request: &[u8]) -> io::Result<NetlinkPayload<NetfilterMessage>> {
    let protocol = Some(libc::NETLINK_NETFILTER.into());
    let mut socket = Socket::new(libc::AF_NETLINK.into(), Type::RAW.nonblocking(), protocol)?;
    socket.send(request)?;
    let mut response = vec![0; MAX_RESPONSE_BYTES];
    let length = socket.read(&mut response)?;
    Ok(NetlinkMessage::deserialize(&response[..length]).map_err(io::Error::other)?.payload)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn nft(command: &str) -> String {
        let output = Command::new("nft").arg(command).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn the_kernel_replaces_the_elements_in_one_transaction_as_root() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).expect("this test needs root");
        let renewed = [(Ipv4Addr::new(10, 0, 0, 1), Duration::from_secs(3600))];
        assert_eq!(replace_elements("t", "s", &renewed).unwrap_err().kind(), io::ErrorKind::NotFound);
        nft("add table ip t; add set ip t s { type ipv4_addr; flags timeout; }");
        nft("add element ip t s { 10.0.0.1 timeout 10m, 10.0.0.2 timeout 10m }");
        let before = generation().unwrap();
        replace_elements("t", "s", &renewed).unwrap();
        assert_eq!(generation(), Some(before + 1));
        let listing = nft("list set ip t s");
        assert!(listing.contains("10.0.0.1 timeout 1h") && !listing.contains("10.0.0.2"), "{listing}");
    }
}
