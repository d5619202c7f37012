use quorate_proto::common::{HttpRoute, IngressPort};

use super::sample;
use crate::Desired;
use crate::plan::{control, ports, withheld};

/// The namespaces `n1` and `n2` each publish a range of TCP ports: its first port and its length.
fn publishing(ranges: [(u32, u32); 2]) -> Desired {
    sample(|map| {
        map.manager_addresses = vec!["10.0.0.1:7422".into(), "10.0.0.2:7423".into()];
        for ((id, service), (port, count)) in map.services.iter_mut().zip(ranges) {
            service.namespace = format!("n{id}");
            service.ingress = vec![IngressPort { port, count, ..IngressPort::default() }];
        }
    })
}

#[test]
fn the_ports_of_this_machines_manager_and_agent_are_never_published() {
    let mut desired = publishing([(7419, 5), (7453, 2)]);
    desired.node.config.control = vec!["127.0.0.1:7420".parse().unwrap()];
    let listeners = control::listeners(&desired, &[[10, 0, 0, 1].into()]);
    let reserved = withheld::reserved(&ports::plan(&desired), &listeners, true);
    assert_eq!(Vec::from_iter(reserved.iter().map(|one| one.ports[0].number)), [7420, 7422, 7453]);
}

#[test]
fn the_largest_namespace_gives_way() {
    for (second, expected) in [(10, vec![410]), (300, vec![250, 450])] {
        let surplus = withheld::surplus(&ports::plan(&publishing([(8000, 500), (9000, second)])), 100);
        assert_eq!(Vec::from_iter(surplus.iter().map(|one| one.ports.len())), expected);
    }
}

#[test]
fn a_withheld_job_has_no_routes_in_any_of_the_maps_fields() {
    let mut desired = sample(|map| {
        for service in map.services.values_mut() {
            for routes in [&mut service.routes, &mut service.routes_with_rules, &mut service.latest_routes] {
                routes.push(HttpRoute::default());
            }
        }
    });
    desired.map.withhold(&[(String::new(), "web".to_owned())]);
    let served = desired.map.services.values().map(|service| service.served_routes().len());
    assert_eq!(Vec::from_iter(served), [0, 1]);
}
