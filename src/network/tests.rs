//! Tests of the plan, the name server and the proxy, on a small map.

mod avoidance;
mod client_addresses;
mod dns;
mod doctor;
mod firewall;
mod floating;
mod incremental;
mod links;
mod listeners;
mod losses;
mod monitor;
mod proxy;
mod reach;
mod replicas;
mod routes;
mod rules;
mod saved;
mod withheld;

use quorate_base::TaskGroup;
use quorate_proto::agent::{GatewayCertificate, GatewayTls, MapEndpoint, MapPeer, MapService, NetworkMap};
use quorate_proto::common::{IngressPort, NetworkMembership, NetworkSettings, TaskPort};

use crate::plan::ruleset::Ruleset;
use crate::plan::{self, Topology, Uplink};
use crate::{Desired, Node};

/// Task `id` of a service, in the network of the same number.
fn endpoint(id: u32, service: u32, node: u32) -> (u64, MapEndpoint) {
    let port = TaskPort { container: 80, count: 2, udp: true, ingress: 8000, ..TaskPort::default() };
    let endpoint = MapEndpoint {
        service,
        slot: id,
        node,
        address: format!("10.210.{node}.{id}"),
        networks: vec![service],
        ready: true,
        primary: true,
        ports: vec![port],
        ..MapEndpoint::default()
    };
    (id.into(), endpoint)
}

/// Node n1's input. `web` has tasks 2 (n1) and 3 (n2) and UDP ingress ports; `db` has task 4 (n2).
fn sample(change: impl FnOnce(&mut NetworkMap)) -> Desired {
    let mut map = NetworkMap {
        settings: Some(NetworkSettings {
            mode: "overlay".into(),
            task_range: "10.210.0.0/16".into(),
            service_range: "10.211.0.0/16".into(),
            tunnel_port: 4790,
            ..NetworkSettings::default()
        }),
        endpoints: [endpoint(2, 1, 1), endpoint(3, 1, 2), endpoint(4, 2, 2)].into(),
        ..NetworkMap::default()
    };
    for (id, name) in [(1, "web"), (2, "db")] {
        let address = format!("10.0.0.{id}");
        let subnet = format!("10.210.{id}.0/24");
        map.peers.insert(id, MapPeer { name: format!("n{id}"), address, subnet, ..MapPeer::default() });
        let aliases = vec![format!("Old_{name}")];
        let networks = vec![NetworkMembership { id, name: format!("net{id}"), aliases, internal: false }];
        let vip = format!("10.211.0.{id}");
        map.services.insert(id, MapService { name: name.into(), vip, networks, ..MapService::default() });
    }
    let ingress = IngressPort { port: 8000, count: 2, udp: true, ..IngressPort::default() };
    map.services.get_mut(&1).unwrap().ingress.push(ingress);
    change(&mut map);
    Desired { node: Node { name: "n1".into(), ..Node::default() }, map: map.into(), tls: None }
}

fn topology(desired: &Desired) -> Topology {
    let local = [10, 0, 0, 1].into();
    Topology::new(
        desired,
        Uplink { name: "eth0".into(), exclusive: None, local, announced: local, mtu: 1500 },
    )
    .unwrap()
}

fn table(desired: &Desired) -> Ruleset {
    plan::rules::plan(&topology(desired), desired, &plan::ports::plan(desired), &plan::reach::Host::default())
}

fn needs_sweep(before: Desired, now: Desired) -> bool {
    let [before, now] = [before, now].map(|desired| plan::incremental::Inputs {
        topology: topology(&desired).into(),
        ports: plan::ports::plan(&desired),
        host: plan::reach::Host::default(),
        desired,
    });
    plan::flows::may_go_stale(&before, &now)
}

fn group() -> TaskGroup {
    TaskGroup::new("test", |failure| panic!("{failure}"))
}

fn tls(pem: &'static str) -> GatewayTls {
    let certificates =
        vec![GatewayCertificate { hosts: vec!["shop.test".into()], pem: pem.into(), unissued: false }];
    GatewayTls { certificates, ..GatewayTls::default() }
}

#[test]
fn a_node_behind_nat_reaches_only_its_own_host_tasks_at_its_local_address() {
    let announced = sample(|map| map.endpoints.values_mut().for_each(|task| task.address.clear())).map;
    let mut map = announced.clone();
    map.set_local_address(1, [192, 168, 0, 7].into());
    let backends: Vec<String> =
        plan::vips(&map, 1).into_values().flatten().map(|one| one.to_string()).collect();
    assert_eq!(backends, ["192.168.0.7", "10.0.0.2"]);
    assert_eq!(map.node_address(&map.endpoints[&2]), "192.168.0.7");
    assert_eq!(Vec::from_iter(map.changed_services(&announced, false)), [1]);
}

#[test]
fn a_restarted_agent_or_locked_manager_takes_nothing_back() {
    let mut current = sample(|map| map.revision = 9);
    for unissued in [true, false] {
        let certificates = vec![GatewayCertificate { unissued, ..Default::default() }];
        current.set_tls(GatewayTls { certificates, ..Default::default() });
        assert_eq!(current.has_gateway_secrets(), unissued);
    }
    current.set_tls(tls("key"));
    current.set_tls(tls(""));
    current.merge(sample(|map| map.revision = 8));
    assert_eq!((current.map.revision, current.tls.as_deref()), (9, Some(&tls("key"))));
    current.merge(sample(|map| map.epoch = 1));
    assert_eq!(current.map.version(), (1, 0));
}
