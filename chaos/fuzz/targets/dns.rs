//! DNS queries from tasks and from an unknown address. Nothing is sent or forwarded.

#![no_main]

use std::net::Ipv4Addr;
use std::sync::LazyLock;

use hickory_proto::op::{Message, MessageType, ResponseCode};
use hickory_proto::rr::RData;
use libfuzzer_sys::fuzz_target;
use quorate_fuzz::within_memory;
use quorate_network::test_util::NameServer;
use quorate_proto::agent::{MapEndpoint, MapService, NetworkMap};
use quorate_proto::common::{NetworkMembership, NetworkSettings};

const MAX_MEMORY: usize = 1 << 20;
/// The largest UDP response without and with EDNS.
const MAX_UDP_BYTES: [usize; 2] = [512, 1_232];
/// Each service is alone in its network, and the third octet of its addresses is its ID.
const SERVICES: [(u8, &str, u8); 2] = [(1, "web", 90), (2, "db", 2)];
const UNKNOWN: u8 = 3;

static SERVER: LazyLock<NameServer> = LazyLock::new(|| {
    let settings = NetworkSettings {
        mode: "overlay".into(),
        task_range: "10.210.0.0/16".into(),
        service_range: "10.211.0.0/16".into(),
        ..NetworkSettings::default()
    };
    let mut map = NetworkMap { settings: Some(settings), ..NetworkMap::default() };
    for (id, name, tasks) in SERVICES {
        add_service(&mut map, id.into(), name, tasks.into());
    }
    NameServer::new(map)
});

fn add_service(map: &mut NetworkMap, id: u32, name: &str, tasks: u32) {
    let internal = name == "db";
    let network = NetworkMembership { id, name: format!("net{id}"), aliases: vec!["app".into()], internal };
    let service = MapService {
        name: name.into(),
        vip: format!("10.211.{id}.1"),
        networks: vec![network],
        replica_name: if internal { "shop-db".into() } else { String::new() },
        ..MapService::default()
    };
    map.services.insert(id, service);
    for slot in 0..tasks {
        let endpoint = MapEndpoint {
            service: id,
            slot,
            address: format!("10.210.{id}.{}", slot + 2),
            hostname: format!("{name}{slot}"),
            networks: vec![id],
            internal,
            ready: true,
            primary: true,
            ..MapEndpoint::default()
        };
        map.endpoints.insert((id * 1000 + slot).into(), endpoint);
    }
}

fuzz_target!(|query: &[u8]| {
    let server = &*SERVER;
    for (network, tcp) in [(1, false), (1, true), (2, false), (UNKNOWN, false)] {
        let client = Ipv4Addr::new(10, 210, network, 2).into();
        let Some(bytes) = within_memory(MAX_MEMORY, || server.respond(client, query, tcp)) else { return };
        let response = Message::from_vec(&bytes).expect("the response is malformed");
        assert_eq!(response.metadata.message_type, MessageType::Response);
        assert_eq!(response.metadata.id.to_be_bytes(), query[..2]);
        assert!(server.respond(client, &bytes, tcp).is_none(), "a response gets a response");
        let max_bytes =
            if tcp { u16::MAX.into() } else { MAX_UDP_BYTES[usize::from(response.edns.is_some())] };
        assert!(bytes.len() <= max_bytes, "the response has {} bytes", bytes.len());
        check_isolation(network, &response);
    }
});

/// A client learns only about its own network.
fn check_isolation(network: u8, response: &Message) {
    assert_eq!(response.metadata.response_code == ResponseCode::Refused, network == UNKNOWN);
    for record in &response.answers {
        let is_own = match &record.data {
            RData::A(address) => address.0.octets()[2] == network,
            RData::PTR(name) => name.to_string().contains(SERVICES[usize::from(network) - 1].1),
            _ => false,
        };
        assert!(is_own, "a task in network {network} learns {record}");
    }
}
