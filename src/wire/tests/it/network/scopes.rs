//! The part of the map that each node gets.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::Rng;
use quorate_model::TaskState;
use quorate_wire::agent::{
    MapChecksums, MapEndpoint, MapMessage, MapRouter, MapScope, NetworkMap, NetworkMapUpdate, PartJoiner,
    SyncNetworkResponse, network_map, sync_network_response::Body,
};

use super::{properties::step, *};

const SCOPES: [MapScope; 4] = [MapScope::Used, MapScope::Used, MapScope::Own, MapScope::Unspecified];
const WORDS: [&str; 14] = [
    "",
    "",
    "",
    "",
    "",
    "image=b",
    "hostnet",
    "net=x",
    "net=x",
    "net=y",
    "net=y",
    "ingress",
    "route=x.test",
    "auth=two",
];

fn with_networks(mode: &str) -> Lab {
    let mut lab = cluster(json!({"mode": mode}));
    for (namespace, name) in [("a", "x"), ("a", "y"), ("b", "x"), ("b", "y")] {
        let network =
            pb::NetworkRecord { namespace: namespace.into(), name: name.into(), ..Default::default() };
        lab.done(Action::Create(network).into()).unwrap();
    }
    lab
}

/// What `MapScope` promises, computed from the whole map.
fn expected(state: &State, node: u32, scope: MapScope) -> NetworkMap {
    let mut map = network_map(state);
    if scope == MapScope::Unspecified {
        return map;
    }
    let networks_of = |wanted: &dyn Fn(&MapEndpoint) -> bool| -> BTreeSet<u32> {
        map.endpoints.values().filter(|one| wanted(one)).flat_map(|one| one.networks.clone()).collect()
    };
    let local = networks_of(&|one| one.node == node && state.network_settings().is_overlay());
    let on_host = |one: &MapEndpoint| one.node == node && one.address.is_empty();
    let reaches_all = state.network_settings().is_overlay() && map.endpoints.values().any(on_host);
    let mut used = BTreeSet::new();
    for (id, service) in map.services.iter().filter(|_| scope == MapScope::Used) {
        let mut networks = networks_of(&|one| one.service == *id);
        networks.extend(service.networks.iter().map(|network| network.id));
        let is_published = !service.ingress.is_empty() || !service.routes.is_empty();
        let authenticates =
            map.services.values().flat_map(|asker| asker.authenticators.values()).any(|one| one == id);
        if reaches_all || is_published || authenticates || !networks.is_disjoint(&local) {
            used.insert(*id);
        }
    }
    map.endpoints.retain(|_, one| one.node == node || used.contains(&one.service));
    used.extend(map.endpoints.values().map(|one| one.service));
    map.services.retain(|id, _| used.contains(id));
    map.peers.retain(|_, _| scope == MapScope::Used);
    map
}

fn decode(message: MapMessage) -> Body {
    let mut joiner = PartJoiner::default();
    let join = |body| joiner.join(SyncNetworkResponse { body: Some(body) }).unwrap();
    let [body] = Vec::from_iter(message.into_bodies().filter_map(join)).try_into().unwrap();
    body
}

fn update_of(message: MapMessage) -> NetworkMapUpdate {
    let Body::Update(update) = decode(message) else { panic!("a node with a scope gets only updates") };
    update
}

fn receive(map: &mut NetworkMap, message: MapMessage) {
    match decode(message) {
        Body::Complete(complete) => *map = complete,
        Body::Update(update) => map.apply(update),
        other => panic!("{other:?}"),
    }
}

fn checksums(map: &NetworkMap) -> Vec<u64> {
    MapChecksums::of(map.peers.iter(), map.services.iter(), map.endpoints.iter())
}

#[test]
fn every_node_has_exactly_its_scope_through_changes_reconnects_and_new_leaders() {
    let mut partial_maps = 0;
    for (seed, mode) in (0..60).zip(["overlay", "overlay", "bridge"].into_iter().cycle()) {
        let lab = &mut with_networks(mode);
        let mut rng = Rng::seeded(seed);
        let mut router = MapRouter::new(lab.state.clone());
        let mut maps = BTreeMap::<u32, NetworkMap>::new();
        let mut connected = BTreeMap::new();
        for round in 0..80 {
            (0..rng.between(1, 6)).for_each(|_| step(lab, &mut rng, &WORDS));
            if rng.chance(0.03) {
                lab.done(configure(json!({"mtu": 1000 + round}))).unwrap();
            }
            if rng.chance(0.05) {
                router = MapRouter::new(lab.state.clone());
                connected.clear();
            }
            for (node, message) in router.advance(lab.state.clone()).unwrap_or_default() {
                assert!(connected.contains_key(&node), "seed {seed}");
                receive(maps.get_mut(&node).unwrap(), message);
            }
            for node in lab.state.nodes().map(|node| node.id.0) {
                if rng.chance(0.05) {
                    router.unsubscribe(node);
                    connected.remove(&node);
                } else if !connected.contains_key(&node) && rng.chance(0.5) {
                    let scope = *rng.pick(&SCOPES).unwrap();
                    let map = maps.entry(node).or_default();
                    let first = router.subscribe(node, scope, &checksums(map));
                    receive(map, first);
                    connected.insert(node, scope);
                }
            }
            let all = network_map(&lab.state).endpoints.len();
            for (node, scope) in &connected {
                let map = NetworkMap { revision: lab.state.applied().index.0, ..maps[node].clone() };
                assert_eq!(map, expected(&lab.state, *node, *scope), "seed {seed}, {scope:?}");
                partial_maps +=
                    usize::from(*scope == MapScope::Used && (1..all).contains(&map.endpoints.len()));
            }
        }
    }
    assert!(partial_maps > 100, "{partial_maps}");
}

/// Two nodes, each with a task in a network of its own. The first also runs `a/peer`.
fn two_networks() -> (Lab, [NodeId; 2]) {
    let mut lab = with_networks("overlay");
    let nodes = [1, 2].map(|number| join(&mut lab, number));
    for (key, words, node) in [("a/one", "net=x", 0), ("a/peer", "net=x", 0), ("a/two", "net=y", 1)] {
        expect(&mut lab, run(key, words), "");
        place(&mut lab, key, nodes[node]).unwrap();
    }
    (lab, nodes)
}

#[test]
fn a_change_reaches_only_its_network_and_a_first_task_brings_the_whole_network() {
    let (mut lab, [first, second]) = two_networks();
    let mut router = MapRouter::new(lab.state.clone());
    for node in [first, second] {
        router.subscribe(node.0, MapScope::Used, &[]);
    }
    let task = place(&mut lab, "a/one", first).unwrap();
    let mut messages = router.advance(lab.state.clone()).unwrap();
    let update = update_of(messages.remove(&first.0).unwrap());
    assert!(messages.is_empty() && update.services.is_empty() && update.endpoints.keys().eq([&task.0]));

    place(&mut lab, "a/one", second).unwrap();
    let update = update_of(router.advance(lab.state.clone()).unwrap().remove(&second.0).unwrap());
    assert!(update.services.values().map(|service| &service.name).eq(["one", "peer"]));
    assert_eq!(update.endpoints.len(), 4);
}

#[test]
fn a_new_leader_sends_only_what_a_node_has_missed() {
    let (mut lab, [node, _]) = two_networks();
    let mut map = NetworkMap::default();
    let reconnect = |lab: &Lab, map: &NetworkMap| {
        update_of(MapRouter::new(lab.state.clone()).subscribe(node.0, MapScope::Used, &checksums(map)))
    };
    map.apply(reconnect(&lab, &map));
    let unchanged = reconnect(&lab, &map);
    assert!(
        unchanged.cleared_buckets.is_empty() && unchanged.peers.is_empty() && unchanged.endpoints.is_empty()
    );

    let (task, _) = map.endpoints.first_key_value().unwrap();
    lab.report(TaskId(*task), TaskState::Running).unwrap();
    assert!(reconnect(&lab, &map).endpoints.keys().eq([task]));
}

#[test]
fn an_authenticator_is_of_the_same_namespace() {
    let mut lab = with_networks("overlay");
    let service = |lab: &Lab, name: &str, namespace: &str| {
        let mut all = network_map(&lab.state).services.into_iter();
        all.find(|(_, one)| one.name == name && one.namespace == namespace).unwrap()
    };
    lab.done(run("b/two", "")).unwrap();
    lab.done(run("a/one", "auth=two route=open.test")).unwrap();
    let (_, asker) = service(&lab, "one", "a");
    assert!(asker.authenticators.is_empty());
    assert_eq!(Vec::from_iter(asker.served_routes().iter().map(|route| route.port)), [8080; 2]);

    lab.done(run("a/two", "")).unwrap();
    assert_eq!(service(&lab, "one", "a").1.authenticators["two"], service(&lab, "two", "a").0);
}
