use std::sync::Arc;

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use quorate_base::Rng;
use tokio::net::{TcpListener, UdpSocket};

use super::{endpoint, group, sample};
use crate::dns::answer::{Answer, answer};
use crate::dns::zone::Zone;
use crate::dns::{Resolver, exchange, name_servers};

const WEB: [u8; 4] = [10, 210, 1, 2];
const DB: [u8; 4] = [10, 210, 2, 4];

fn query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut message = Message::query();
    message.metadata.id = 0;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind)).to_vec().unwrap()
}

fn describe(response: &[u8]) -> String {
    let message = Message::from_vec(response).unwrap();
    let code = format!("{:?}", message.metadata.response_code);
    message.answers.iter().fold(code, |text, record| format!("{text} {}", record.data))
}

#[test]
fn names_resolve_within_the_networks_of_the_client() {
    let desired = sample(|map| {
        map.endpoints.get_mut(&3).unwrap().ready = false;
        map.endpoints.get_mut(&4).unwrap().internal = true;
        map.services.get_mut(&2).unwrap().vip.clear();
    });
    let zone = Zone::new(&desired.map);
    for (client, names, kind, expected) in [
        (WEB, "web WEB. web.net1 old_WEB", RecordType::A, "NoError 10.211.0.1"),
        (WEB, "tasks.web tasks.old_web.net1", RecordType::A, "NoError 10.210.1.2"),
        (WEB, "3.web web-3 3.old_web", RecordType::A, "NoError 10.210.2.3"),
        (WEB, "web", RecordType::AAAA, "NoError"),
        (WEB, "db tasks.db web.net2 example.test", RecordType::A, "forwarded"),
        (WEB, "3.2.210.10.in-addr.arpa.", RecordType::PTR, "NoError 3.web."),
        (WEB, "4.2.210.10.in-addr.arpa.", RecordType::PTR, "NXDomain"),
        (DB, "db", RecordType::A, "NoError 10.210.2.4"),
        (DB, "web example.test", RecordType::A, "NXDomain"),
        ([10, 0, 0, 9], "web example.test", RecordType::A, "Refused"),
    ] {
        for name in names.split(' ') {
            let found = match answer(&zone, client.into(), &query(name, kind), false).unwrap() {
                Answer::Respond(response) => describe(&response),
                Answer::Forward(_) => "forwarded".into(),
            };
            assert_eq!(found, expected, "{name}");
        }
    }
    let can_reach = |server: &str| zone.can_reach(zone.task(WEB.into()).unwrap(), server.parse().unwrap());
    assert!(["10.211.0.1", "10.210.2.3", "192.0.2.1"].into_iter().all(can_reach));
    assert!(!["10.210.2.4", "::ffff:10.210.2.4", "10.210.1.1", "127.0.0.53"].into_iter().any(can_reach));
}

#[test]
fn a_long_answer_is_cut_for_udp_and_whole_over_tcp() {
    let zone = Zone::new(&sample(|map| map.endpoints = (2..202).map(|id| endpoint(id, 1, 1)).collect()).map);
    for (tcp, count) in [(false, 30), (true, 200)] {
        let found = answer(&zone, WEB.into(), &query("tasks.web", RecordType::A), tcp);
        let Some(Answer::Respond(response)) = found else { panic!("no response") };
        let message = Message::from_vec(&response).unwrap();
        assert_eq!((message.answers.len(), message.metadata.truncation), (count, !tcp));
    }
}

#[test]
fn a_damaged_query_gets_a_valid_response_or_none() {
    let zone = Zone::new(&sample(|_| {}).map);
    let mut rng = Rng::seeded(1);
    for round in 0..2_000 {
        let mut bytes = query("tasks.web", RecordType::A);
        let index = round % bytes.len();
        [bytes[index]] = rng.bytes();
        if let Some(Answer::Respond(response) | Answer::Forward(response)) =
            answer(&zone, WEB.into(), &bytes, false)
        {
            assert_eq!(Message::from_vec(&response).unwrap().metadata.id.to_be_bytes(), bytes[..2]);
            assert!(answer(&zone, WEB.into(), &response, false).is_none(), "a response gets no response");
        }
    }
}

#[tokio::test]
async fn other_names_go_to_the_first_upstream_that_works() {
    let tasks = group();
    for tcp in [false, true] {
        // Each server takes loopback for another task, or for none.
        let start = async |task: u64, upstreams| {
            let mut desired = sample(|map| {
                map.endpoints.entry(task).and_modify(|task| task.address = "127.0.0.1".into());
            });
            desired.node.config.dns = upstreams;
            let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = if tcp { listener.local_addr() } else { udp.local_addr() };
            let resolver = Arc::new(Resolver::default());
            resolver.update(&desired);
            resolver.serve(udp, listener, &tasks);
            address.unwrap()
        };
        let refusing = start(0, Vec::new()).await;
        let server = start(2, vec![refusing, start(4, vec![refusing]).await]).await;
        for (name, expected) in
            [("web", "NoError 10.211.0.1"), ("db", "NoError 10.211.0.2"), ("none", "ServFail")]
        {
            assert_eq!(
                describe(&exchange(server, &query(name, RecordType::A), tcp).await.unwrap()),
                expected
            );
        }
    }
}

#[test]
fn resolv_conf_is_read_as_people_write_it() {
    let text = "# nameserver 192.0.2.9\r\n nameserver\t192.0.2.1 # first\r\nnameserver x\nsearch a\nnameserver fd00::1";
    assert_eq!(name_servers(text), ["192.0.2.1:53".parse().unwrap(), "[fd00::1]:53".parse().unwrap()]);
    assert!(name_servers("nameserver fe80::1%eth0\noptions unknown").is_empty());
}
