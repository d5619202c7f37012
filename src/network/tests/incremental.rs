//! Any sequence of changes leads to the plan that the final map has from scratch.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_base::Rng;
use quorate_gateway::Route;
use quorate_proto::agent::{MapEndpoint, MapPeer, MapService, NetworkMap, NetworkMapUpdate};
use quorate_proto::common::{HttpRoute, IngressPort, NetworkMembership, TaskPort};

use super::rules::{Kernel, execute};
use super::{endpoint, sample, topology};
use crate::dns::zone::Zone;
use crate::plan::incremental::{Inputs, PortPlanner, RulePlanner};
use crate::plan::reach::Host;
use crate::plan::ruleset::Ruleset;
use crate::plan::{ports, rules};
use crate::routes::Hosts;
use crate::{Desired, Map};

fn up_to(rng: &mut Rng, count: u64) -> u32 {
    1 + u32::try_from(rng.below(count)).unwrap()
}

fn one_of(rng: &mut Rng, texts: &[&str]) -> String {
    (*rng.pick(texts).unwrap()).to_owned()
}

fn networks(rng: &mut Rng) -> Vec<u32> {
    (1..=3).filter(|_| rng.chance(0.4)).collect()
}

fn peer(rng: &mut Rng, id: u32) -> MapPeer {
    MapPeer {
        // The node itself can return with another ID.
        name: if id == 4 { "n1".to_owned() } else { format!("n{id}") },
        address: format!("10.0.{}.{id}", rng.below(2)),
        subnet: format!("10.210.{id}.0/24"),
        down: rng.chance(0.3),
        control_addresses: vec![format!("10.0.0.{id}:742{}", rng.below(2))],
        ..MapPeer::default()
    }
}

/// Services compete for ports, names and hosts.
fn service(rng: &mut Rng, id: u32) -> MapService {
    let network = |id| NetworkMembership {
        id,
        name: format!("net{id}"),
        aliases: vec!["alias".into()],
        internal: false,
    };
    let host_ip = one_of(rng, &["", "", "10.0.0.1"]);
    let ingress =
        IngressPort { port: 7999 + up_to(rng, 3), count: 2, udp: true, host_ip, ..IngressPort::default() };
    let host = one_of(rng, &["a.test", "b.test"]);
    let route = HttpRoute { host, path: format!("/{id}"), port: 80, ..HttpRoute::default() };
    let is_named = rng.chance(0.4);
    MapService {
        namespace: one_of(rng, &["a", "b"]),
        name: format!("s{id}"),
        vip: if rng.chance(0.8) { format!("10.211.0.{id}") } else { String::new() },
        networks: networks(rng).into_iter().map(network).collect(),
        ingress: Vec::from_iter(rng.chance(0.5).then_some(ingress)),
        routes: Vec::from_iter(rng.chance(0.5).then_some(route)),
        replica_name: if is_named { "replica".to_owned() } else { String::new() },
        replica_addresses: (0..2)
            .filter(|_| is_named)
            .map(|slot| (slot, format!("10.211.{id}.{slot}")))
            .collect(),
        updating: rng.chance(0.5),
        ..MapService::default()
    }
}

fn task(rng: &mut Rng, id: u32) -> MapEndpoint {
    let (_, mut task) = endpoint(id, up_to(rng, 4), up_to(rng, 4));
    task.ports[0].ingress = 7999 + up_to(rng, 3);
    task.ports[0].host = *rng.pick(&[0, 0, 8001, 9000]).unwrap();
    task.ports.push(TaskPort { container: 80, host: 9100 + id, ..TaskPort::default() });
    let slot = up_to(rng, 2) - 1;
    MapEndpoint {
        slot,
        address: if rng.chance(0.9) { task.address.clone() } else { String::new() },
        replica_address: if rng.chance(0.3) {
            format!("10.211.{}.{slot}", task.service)
        } else {
            String::new()
        },
        hostname: one_of(rng, &["", "host"]),
        networks: networks(rng),
        internal: rng.chance(0.2),
        ready: rng.chance(0.6),
        primary: rng.chance(0.8),
        ..task
    }
}

fn head(rng: &mut Rng) -> NetworkMap {
    let mut head = NetworkMap::clone(&sample(|_| {}).map.head);
    head.manager_addresses = vec![one_of(rng, &["10.0.0.8:7420", "10.0.0.9:7420"])];
    let settings = head.settings.as_mut().unwrap();
    settings.tunnel = one_of(rng, &["vxlan", "wireguard"]);
    settings.task_range = one_of(rng, &["10.210.0.0/16", "10.210.0.0/23"]);
    settings.allow_control_ports = one_of(rng, &["all", "none", "a"]);
    settings.allow_docker_networks = one_of(rng, &["all", "b"]);
    head
}

/// The node always stays a peer.
fn update(rng: &mut Rng, revision: u64) -> NetworkMapUpdate {
    let mut update = NetworkMapUpdate { revision, ..NetworkMapUpdate::default() };
    for _ in 0..up_to(rng, 3) {
        let id = up_to(rng, 4);
        let task_id = 1 + up_to(rng, 12);
        match rng.below(24) {
            0 => update.head = Some(head(rng)),
            1 | 2 => drop(update.peers.insert(id, peer(rng, id))),
            3 => update.removed_peers.push(id.max(2)),
            4 => update.cleared_buckets.push(id.max(2)),
            5 => update.cleared_services.push(id),
            6 => update.removed_services.push(id),
            7..=11 => drop(update.services.insert(id, service(rng, id))),
            12 | 13 => update.removed_endpoints.push(task_id.into()),
            _ => drop(update.endpoints.insert(task_id.into(), task(rng, task_id))),
        }
    }
    update
}

/// What a daemon keeps between changes.
#[derive(Default)]
struct Follower {
    map: Map,
    ports: PortPlanner,
    rules: RulePlanner,
    kernel: Kernel,
    zone: Zone,
    hosts: Hosts,
    routes: BTreeMap<String, Vec<Route>>,
}

impl Follower {
    /// Takes the changes up to the agent's input, and returns the transaction.
    fn follow(&mut self, agent: &Desired, host: &Host) -> String {
        let before = self.map.clone();
        self.map.apply(agent.map.changes_since(&before));
        self.zone.update(&self.map);
        let changed = self.map.changed_services(&before, false);
        self.routes.extend(self.hosts.update(&before, &self.map, &changed));
        self.routes.retain(|_, routes| !routes.is_empty());
        let desired = Desired { map: self.map.clone(), ..agent.clone() };
        let ports = self.ports.update(&desired);
        let inputs = Inputs { topology: Arc::new(topology(&desired)), desired, ports, host: host.clone() };
        let table = self.rules.update(&inputs);
        let script = table.commit();
        execute(&mut self.kernel, &script);

        let scratch = Desired { map: self.map.complete().into(), ..agent.clone() };
        let ports = ports::plan(&scratch);
        let reference = rules::plan(&topology(&scratch), &scratch, &ports, host);
        let mut kernel = Kernel::new();
        execute(&mut kernel, &reference.changes_from(&Ruleset::default()));
        assert_eq!(self.map, scratch.map);
        assert_eq!(inputs.ports, ports);
        assert_eq!(table.ruleset(), reference);
        assert_eq!(self.kernel, kernel);
        assert_eq!(self.zone, Zone::new(&scratch.map));
        assert_eq!(
            self.routes,
            Hosts::default().update(&Map::default(), &scratch.map, &scratch.map.service_ids())
        );
        script
    }
}

#[test]
fn any_sequence_of_changes_gives_the_plan_of_the_final_map() {
    for seed in 0..12 {
        println!("seed {seed}");
        let mut rng = Rng::seeded(seed);
        let mut agent = sample(|_| {});
        let mut reference = agent.map.complete();
        let mut daemon = Follower::default();
        let mut host = Host::default();
        for revision in 1..=80 {
            let update = update(&mut rng, revision);
            reference.apply(update.clone());
            agent.map.apply(update);
            match rng.below(30) {
                0 => agent.node.config.listen = rng.chance(0.5).then(|| [10, 0, 0, 1].into()),
                1 => {
                    agent.node.config.control = vec![([0, 0, 0, 0], 7000 + u16::from(rng.chance(0.5))).into()]
                }
                2 => host.docker_bridges = [one_of(&mut rng, &["br0", "br1"])].into(),
                _ => {}
            }
            // The daemon skips some versions.
            if rng.chance(0.7) {
                daemon.follow(&agent, &host);
                assert_eq!(daemon.map.complete(), reference);
            }
        }
    }
}

#[test]
fn a_change_touches_only_its_service_and_an_equal_map_nothing() {
    let mut agent = sample(|_| {});
    let mut daemon = Follower::default();
    daemon.follow(&agent, &Host::default());
    agent.map.replace(agent.map.complete());
    assert!(agent.map.changed_services(&daemon.map, false).is_empty());
    assert_eq!(daemon.follow(&agent, &Host::default()), "");

    agent.map.apply(NetworkMapUpdate { removed_endpoints: vec![4], ..NetworkMapUpdate::default() });
    assert_eq!(agent.map.changed_services(&daemon.map, false), [2].into());
    let script = daemon.follow(&agent, &Host::default());
    assert!(
        script.contains("delete element inet quorate vips { 10.211.0.2 }") && !script.contains("10.211.0.1"),
        "{script}"
    );
}
