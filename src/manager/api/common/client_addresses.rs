//! Warns of ingress ports whose tasks would see a node's address in place of their client's.

use std::net::IpAddr;

use quorate_model::{JobSpec, NodeStatus, Port, explain::abbreviate};
use quorate_state::State;

/// At most one for a job, with the cause of its first such port.
pub(crate) fn warning(view: &State, spec: &JobSpec) -> Option<String> {
    let ingress = spec.ports.iter().filter(|(_, port)| port.is_ingress());
    let (names, causes): (Vec<String>, Vec<String>) =
        ingress.filter_map(|(name, port)| Some((name.to_string(), cause(view, spec, port)?))).unzip();
    let cause = causes.first()?;
    Some(format!(
        "job {} may see a private address instead of the client's address on port {}, because {cause}: to keep it, \
         publish the port with `mode: host`, which serves it only on the nodes of its tasks",
        spec.name,
        abbreviate(&names),
    ))
}

fn cause(view: &State, spec: &JobSpec, port: &Port) -> Option<String> {
    let bound = port.host_ip().and_then(|ip| ip.parse::<IpAddr>().ok());
    if bound.is_some_and(|ip| ip.is_loopback()) {
        return None;
    }
    let live = view.nodes().filter(|node| node.status != NodeStatus::Down);
    let mut peers = live.filter_map(|node| Some((&node.name, view.network_peer(node.id)?)));
    if view.network_settings().is_bridge() {
        let is_exposed = bound.is_some() || peers.any(|(_, peer)| peer.keeps_client_addresses == Some(false));
        return is_exposed.then(|| "bridge mode forwards it through a proxy".to_owned());
    }
    if spec.shares_node_network() {
        return Some("tasks on their node's network are reached through a proxy".to_owned());
    }
    let linked: Vec<_> = peers.filter(|(_, peer)| peer.subnet != 0).collect();
    if linked.len() < 2 {
        return None;
    }
    let lacking = linked.iter().filter(|(_, peer)| peer.keeps_client_addresses != Some(true));
    let names: Vec<String> = lacking.map(|(name, _)| name.to_string()).collect();
    (!names.is_empty())
        .then(|| format!("the firewall or kernel of {} cannot carry it between nodes", abbreviate(&names)))
}

#[cfg(test)]
mod tests {
    use quorate_model::{JobKind, Resources};
    use quorate_state::{
        lab::{self, Lab},
        pb::{NetworkPeer, network_operation::Action},
    };
    use serde_json::{from_value, json};

    use super::*;

    fn cluster(mode: &str, nodes: &[Option<bool>]) -> State {
        let mut lab = Lab::new();
        lab.done(Action::Configure(from_value(json!({"mode": mode})).unwrap()).into()).unwrap();
        for (number, &keeps_client_addresses) in (1..).zip(nodes) {
            let node = lab.node(number, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap().0;
            let address = format!("192.0.2.{number}");
            let peer = NetworkPeer { node, address, keeps_client_addresses, ..Default::default() };
            lab.done(Action::Announce(peer).into()).unwrap();
        }
        lab.state
    }

    fn published(mode: &str, host_ip: &str) -> JobSpec {
        let mut spec = lab::spec("web", JobKind::Service { replicas: 1 }).unwrap();
        let mut port = Port { container: 80, ..Port::default() };
        port.options.publish = from_value(json!({"mode": mode, "hostIp": host_ip})).unwrap();
        spec.ports.insert("http".parse().unwrap(), port);
        spec
    }

    #[test]
    fn only_a_hop_without_support_is_warned_of() {
        let ingress = published("ingress", "");
        let mixed = cluster("overlay", &[Some(true), None]);
        assert!(warning(&mixed, &ingress).unwrap().contains("kernel of n2 cannot"));
        assert_eq!(warning(&mixed, &published("host", "")), None);
        assert_eq!(warning(&mixed, &published("ingress", "127.0.0.1")), None);
        assert_eq!(warning(&cluster("overlay", &[Some(true), Some(true)]), &ingress), None);
        assert_eq!(warning(&cluster("overlay", &[None]), &ingress), None);
    }

    #[test]
    fn a_proxy_is_warned_of_if_other_machines_reach_it() {
        let mut ingress = published("ingress", "");
        let local = cluster("bridge", &[None]);
        assert_eq!(warning(&local, &ingress), None);
        assert!(warning(&local, &published("ingress", "192.0.2.1")).is_some());
        assert!(warning(&cluster("bridge", &[Some(false)]), &ingress).is_some());
        ingress.task_options.network.get_or_insert_default().mode = "host".into();
        assert!(warning(&cluster("overlay", &[Some(true)]), &ingress).is_some());
    }
}
