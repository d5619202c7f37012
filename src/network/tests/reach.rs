use quorate_proto::agent::NetworkMap;

use super::{endpoint, sample, table};
use crate::plan::links::Link;
use crate::plan::reach::Host;

fn restrict(map: &mut NetworkMap, allowed: &str) {
    let settings = map.settings.as_mut().unwrap();
    settings.allow_control_ports = allowed.into();
    settings.allow_docker_networks = allowed.into();
    settings.allow_link_local = allowed.into();
}

#[test]
fn an_upgraded_cluster_has_no_restrictions() {
    let table = table(&sample(|_| {}));
    assert_eq!([&table.chains["reach_input"].rules, &table.chains["reach_forward"].rules], ["", ""]);
}

#[test]
fn only_the_tasks_of_allowed_namespaces_reach_link_local_addresses() {
    let table = table(&sample(|map| {
        restrict(map, "ci");
        map.endpoints.extend([endpoint(5, 2, 1)]);
        map.services.get_mut(&2).unwrap().namespace = "ci".into();
    }));
    let rule = "ip daddr 169.254.0.0/16 ip saddr != @may_reach_link_local counter goto refuse";
    for hook in ["input", "forward"] {
        assert!(table.chains[&format!("reach_{hook}")].rules.lines().any(|line| line == rule));
        assert!(table.chains[&format!("filter_{hook}")].rules.contains(&format!("jump reach_{hook}")));
    }
    assert_eq!(Vec::from_iter(table.sets["may_reach_link_local"].elements.keys()), ["10.210.1.5"]);
}

#[test]
fn control_ports_are_known_by_every_address_but_a_node_cannot_name_other_servers() {
    let mut desired = sample(|map| {
        restrict(map, "none");
        map.manager_addresses = vec!["m1.test:9000".into(), "10.0.0.8:7420".into()];
        let announced = ["10.0.0.2:9999", "10.210.2.1:9999", "192.0.2.2:7481", "192.0.2.50:5432"];
        map.peers.get_mut(&2).unwrap().control_addresses = announced.map(String::from).into();
    });
    desired.node.manager_hosts.insert("m1.test".into(), vec![[10, 0, 0, 9].into()]);
    desired.node.config.control = vec!["10.0.0.1:8000".parse().unwrap(), "0.0.0.0:8060".parse().unwrap()];
    let table = table(&desired);
    assert_eq!(
        Vec::from_iter(table.sets["control"].elements.keys()),
        [
            "10.0.0.1 . 8000",
            "10.0.0.1 . 8060",
            "10.0.0.2 . 9999",
            "10.0.0.8 . 7420",
            "10.0.0.9 . 9000",
            "10.210.2.1 . 9999",
            "192.0.2.2 . 7481"
        ]
    );
    assert_eq!(Vec::from_iter(table.sets["own_control_ports"].elements.keys()), ["8060"]);
}

#[test]
fn the_hosts_own_bridge_is_not_taken_for_dockers() {
    let mut host = Host::default();
    host.observe(
        &["eth0", "br-lan", "br-0123456789ab"].map(|name| Link { ifname: name.into(), ..Link::default() }),
    );
    assert_eq!(Vec::from_iter(host.other_bridges), ["br-lan"]);
}
