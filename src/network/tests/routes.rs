//! Routes and published ports while tasks of two versions run. Task 2 is the old one.

use quorate_gateway::{Route, Transport};
use quorate_proto::agent::NetworkMap;
use quorate_proto::common::{HttpRoute, RouteRule, TaskPort};

use super::sample;
use crate::Map;
use crate::plan::ports::{self, Port};
use crate::routes::Hosts;
use crate::routes::withdrawal::Urgency;

fn route(port: u32) -> HttpRoute {
    HttpRoute {
        host: "web.test".into(),
        path: "/api".into(),
        port_name: port.to_string(),
        port,
        ..HttpRoute::default()
    }
}

fn served(old: &HttpRoute, new: &HttpRoute, ready: &[u64]) -> Option<Route> {
    let desired = sample(|map| {
        map.services.get_mut(&1).unwrap().routes = vec![new.clone()];
        map.endpoints.get_mut(&2).unwrap().own_routes = vec![old.clone()];
        for (id, container) in [(2, old.port), (3, new.port)] {
            let task = map.endpoints.get_mut(&id).unwrap();
            task.ports = vec![TaskPort { container, ..TaskPort::default() }];
            task.ready = ready.contains(&id);
        }
    });
    Hosts::default().update(&Map::default(), &desired.map, &[1].into()).remove("web.test")?.pop()
}

fn addresses(route: &Route) -> Vec<String> {
    route.backends.iter().map(|backend| backend.address.to_string()).collect()
}

#[test]
fn each_task_gets_its_own_port_and_protocol() {
    let found = served(&route(80), &HttpRoute { h2c: true, ..route(90) }, &[2, 3]).unwrap();
    assert_eq!(addresses(&found), ["10.210.1.2:80", "10.210.2.3:90"]);
    assert_eq!(Vec::from_iter(found.other_transports), [(found.backends[0], Transport::new(false, None))]);
}

#[test]
fn the_prefix_changes_with_the_tasks() {
    let stripping = HttpRoute { strip_prefix: true, ..route(80) };
    assert!(!served(&route(80), &stripping, &[2]).unwrap().strip_prefix);
    let both = served(&route(80), &stripping, &[2, 3]).unwrap();
    assert!(both.strip_prefix);
    assert_eq!(addresses(&both), ["10.210.2.3:80"]);
}

#[test]
fn only_the_rules_that_change_the_path_follow_the_tasks() {
    let prefix = |path: &str| RouteRule { add_prefix: path.into(), ..RouteRule::default() };
    let allow = RouteRule { allow: vec!["192.0.2.1".into()], ..RouteRule::default() };
    let old = HttpRoute { rules: vec![prefix("/v1")], ..route(80) };
    let new = HttpRoute { rules: vec![prefix("/v2"), allow.clone()], ..route(80) };
    assert_eq!(served(&old, &new, &[2]).unwrap().rules, [prefix("/v1"), allow]);
    let both = served(&old, &new, &[2, 3]).unwrap();
    assert_eq!(both.rules, new.rules);
    assert_eq!(addresses(&both), ["10.210.2.3:80"]);
}

#[test]
fn a_retired_route_ends_with_the_tasks_that_have_it() {
    let retired = HttpRoute { retired: true, ..route(80) };
    assert_eq!(addresses(&served(&route(80), &retired, &[2, 3]).unwrap()), ["10.210.1.2:80"]);
    assert!(served(&route(80), &retired, &[]).unwrap().backends.is_empty());
    assert!(served(&route(80), &retired, &[3]).is_none());
}

fn backends_of(number: u16, change: impl FnOnce(&mut NetworkMap)) -> Vec<String> {
    let planned = ports::plan(&sample(change));
    planned[&Port { number, udp: true, ip: None }].backends.iter().map(ToString::to_string).collect()
}

#[test]
fn a_task_serves_only_its_own_part_of_a_range() {
    let shift = |map: &mut NetworkMap| map.endpoints.get_mut(&2).unwrap().ports[0].ingress = 7999;
    assert_eq!(backends_of(8000, shift), ["10.210.1.2:81", "10.210.2.3:80"]);
    assert_eq!(backends_of(8001, shift), ["10.210.2.3:81"]);
}

#[test]
fn a_host_port_displaces_a_working_ingress_port_only_while_its_task_is_ready() {
    for (ready, expected) in [(false, "10.210.2.3:80"), (true, "10.210.1.2:80")] {
        let found = backends_of(8000, |map| {
            let task = map.endpoints.get_mut(&2).unwrap();
            task.ready = ready;
            task.ports[0].ingress = 0;
            task.ports[0].host = 8000;
        });
        assert_eq!(found, [expected]);
    }
}

#[test]
fn streams_are_ended_only_for_the_successor_of_a_last_task() {
    for (has_sibling, outgoing, expected) in
        [(true, true, Urgency::Covered), (false, false, Urgency::Unserved), (false, true, Urgency::Replacing)]
    {
        let desired = sample(|map| {
            map.endpoints.get_mut(&3).unwrap().ready = has_sibling;
            let task = map.endpoints.get_mut(&2).unwrap();
            task.ready = false;
            task.outgoing = outgoing;
        });
        assert_eq!(Urgency::of(&desired.map, 1, &[2]), expected);
    }
}
