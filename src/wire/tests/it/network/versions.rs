//! Routes and ingress ports while a deployment is open.

use quorate_wire::agent::{NetworkMap, network_map, network_update};

use super::*;

/// A job with one task of the version that `words` describe.
fn deployed(mode: &str, words: &str) -> Lab {
    let mut lab = cluster(json!({"mode": mode}));
    let node = join(&mut lab, 1);
    release(&mut lab, words);
    place(&mut lab, "a/web", node).unwrap();
    succeed(&mut lab, "a/web");
    lab
}

/// Names the port after its number, as Compose does. Returns the map as a node gets it by an update.
fn release(lab: &mut Lab, words: &str) -> NetworkMap {
    let mut spec = spec("a/web", words);
    let port = spec.ports.remove("http").unwrap();
    spec.ports.insert(format!("tcp-{}", port.container).parse().unwrap(), port);
    let before = lab.state.clone();
    expect(lab, Command::ApplyJob { spec: spec.into(), expect: None }, "");
    let mut map = network_map(&before);
    map.apply(network_update(&before, &lab.state).unwrap_or_default());
    assert_eq!(map.endpoints, network_map(&lab.state).endpoints);
    map
}

/// Each route with the port at which it reaches the task, or 0.
fn targets(map: &NetworkMap) -> Vec<String> {
    let task = map.endpoints.values().next().unwrap();
    let described = map.services[&task.service].routes.iter().map(|route| {
        let port = task.route_target(route, "127.0.0.1").map_or(0, |address| address.port());
        format!("{}{} {port}", route.host, route.path)
    });
    described.collect()
}

#[test]
fn an_old_task_keeps_its_port_and_takes_the_paths_that_it_had() {
    for (mode, port) in [("overlay", 8080), ("bridge", 30_000)] {
        let lab = &mut deployed(mode, "route=a.test");
        let map = release(lab, "port=9090 route=a.test route=a.test/api");
        assert_eq!(targets(&map), [format!("a.test/ {port}"), format!("a.test/api {port}")]);
    }
}

#[test]
fn a_dropped_route_is_served_until_the_deployment_succeeds() {
    let lab = &mut deployed("overlay", "route=a.test");
    assert_eq!(targets(&release(lab, "route=b.test")), ["b.test/ 8080"], "no task is replaced");
    assert_eq!(targets(&release(lab, "port=9090 route=c.test")), ["c.test/ 0", "b.test/ 8080"]);
    expect(lab, rollback("a/web"), "");
    assert_eq!(targets(&network_map(&lab.state)), ["b.test/ 8080", "c.test/ 0"]);
    succeed(lab, "a/web");
    assert_eq!(targets(&network_map(&lab.state)), ["b.test/ 8080"]);
}

#[test]
fn an_old_task_keeps_the_rules_that_change_its_paths() {
    let lab = &mut deployed("overlay", "route=a.test prefix=/v1");
    let map = release(lab, "image=next route=a.test prefix=/v2");
    assert_eq!(map.endpoints.values().next().unwrap().own_routes[0].rules[0].add_prefix, "/v1");
}

#[test]
fn a_login_is_replaced_at_once_but_removed_only_with_the_old_tasks() {
    let logins = |map: NetworkMap| -> Vec<String> {
        let routes = map.services.values().flat_map(|service| service.served_routes());
        routes.flat_map(|route| route.forward_auths()).map(|auth| auth.url.clone()).collect()
    };
    let lab = &mut deployed("overlay", "auth=first");
    assert_eq!(logins(release(lab, "port=9090 auth=second")), ["http://second/"]);
    assert_eq!(logins(release(lab, "port=7070 route=web.a.example")), ["http://second/"]);
    succeed(lab, "a/web");
    assert!(logins(network_map(&lab.state)).is_empty());
}

#[test]
fn every_old_ingress_port_stays_open() {
    for (words, expected) in [("ingress=82", vec![(82, 1), (81, 1), (83, 2)]), ("host=81", vec![(81, 4)])] {
        let map = release(&mut deployed("overlay", "ingress=81 count=4"), words);
        let ranges = map.services.values().flat_map(|service| &service.ingress);
        assert_eq!(Vec::from_iter(ranges.map(|range| (range.port, range.count))), expected);
    }
}
