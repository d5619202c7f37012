use std::time::Duration;

use quorate_model::{JobKind, JobSpec, NodeId, NodeStatus, Port, Resources};
use quorate_proto::common::{HttpRoute, NetworkSettings, Route, RouteTls};

use super::*;
use crate::{
    lab::{self, Lab},
    pb::{
        AcmeIssued, AcmeProgress, AcmeSettings, NetworkPeer, NodeDrain, NodeLabel, SecretKeyringInit,
        acme_operation, acme_progress, network_operation, rollout_operation, secret_operation,
    },
};

const HOST: &str = "shop.example.test";
const MINUTE: Duration = Duration::from_secs(60);

fn site(host: &str) -> JobSpec {
    let mut spec = lab::spec("shop", JobKind::Service { replicas: 0 }).unwrap();
    spec.ports.insert("http".parse().unwrap(), Port { container: 80, ..Port::default() });
    let tls = Some(RouteTls { acme: true, ..Default::default() });
    spec.job_options.routes.push(Route { host: host.into(), tls, ..Default::default() });
    spec
}

fn grant(lab: &mut Lab, name: &str, namespace: &str) {
    let namespaces = vec![namespace.into()];
    let zone = Some(DnsZone { name: name.into(), key_id: "k".into(), namespaces, ..Default::default() });
    let expected_revision = zone_revision(&lab.state, name);
    lab.done(Action::SetZone(DnsZoneChange { zone, expected_revision, ..Default::default() }).into())
        .unwrap();
}

/// Three nodes at 192.168.0.N, and a site in a granted zone.
fn cluster() -> (Lab, [NodeId; 3]) {
    let mut lab = Lab::new();
    let key = SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    lab.done(secret_operation::Action::InitKeyring(key).into()).unwrap();
    let settings = NetworkSettings { mode: "overlay".into(), ..Default::default() };
    lab.done(network_operation::Action::Configure(settings).into()).unwrap();
    let nodes = [1, 2, 3].map(|number| join(&mut lab, number));
    grant(&mut lab, "example.test", "default");
    lab.job(site(HOST)).unwrap();
    lab.pass(MINUTE);
    (lab, nodes)
}

fn join(lab: &mut Lab, number: u32) -> NodeId {
    let node = lab.node(number, Resources { cpu_millis: 1000, memory_bytes: 1 << 30 }).unwrap();
    let peer = NetworkPeer { node: node.0, address: format!("192.168.0.{number}"), ..Default::default() };
    lab.done(network_operation::Action::Announce(peer).into()).unwrap();
    node
}

fn mark_down(lab: &mut Lab, node: NodeId) {
    lab.done(Command::SetNodeStatus { node, status: NodeStatus::Down, reason: String::new() }).unwrap();
}

fn drain(lab: &mut Lab, node: &str) {
    let drain = NodeDrain { node: node.into(), deadline_ms: Some(600_000), ..Default::default() };
    lab.done(rollout_operation::Kind::Drain(drain).into()).unwrap();
}

fn label(lab: &mut Lab, node: &str, addresses: &str) {
    let set = [(PUBLIC_ADDRESS_LABEL.into(), addresses.into())].into();
    let label = NodeLabel { node: node.into(), set, remove: Vec::new() };
    lab.done(rollout_operation::Kind::Label(label).into()).unwrap();
}

fn targets(lab: &Lab) -> Vec<String> {
    lab.state.dns_targets(lab.now).of(&DnsZone::default(), true).iter().map(ToString::to_string).collect()
}

fn publish(lab: &mut Lab) {
    let zone = "example.test".into();
    let host =
        DnsHost { host: HOST.into(), zone, addresses: targets(lab), ttl_seconds: 60, ..Default::default() };
    lab.done(Action::Report(host).into()).unwrap();
}

#[test]
fn a_drained_or_new_gateway_is_only_the_last_resort() {
    let (mut lab, [n1, _, n3]) = cluster();
    mark_down(&mut lab, n1);
    drain(&mut lab, "n2");
    assert_eq!(targets(&lab), ["192.168.0.3"]);
    mark_down(&mut lab, n3);
    join(&mut lab, 4);
    assert_eq!(targets(&lab), ["192.168.0.2"]);
    lab.pass(MINUTE);
    assert_eq!(targets(&lab), ["192.168.0.4"]);
}

#[test]
fn the_last_ipv4_address_stays_while_its_node_is_drained() {
    let (mut lab, _) = cluster();
    label(&mut lab, "n1", "203.0.113.1, 2001:db8::1");
    label(&mut lab, "n2", "2001:db8::2");
    drain(&mut lab, "n1");
    assert_eq!(targets(&lab), ["203.0.113.1", "2001:db8::2"]);
    label(&mut lab, "n3", "203.0.113.3");
    assert_eq!(targets(&lab), ["203.0.113.3", "2001:db8::2"]);
}

#[test]
fn private_addresses_are_not_published_beside_public_ones() {
    let (mut lab, _) = cluster();
    label(&mut lab, "n1", "203.0.113.1, 2001:DB8::1");
    label(&mut lab, "n2", "None");
    assert_eq!(targets(&lab), ["203.0.113.1", "2001:db8::1"]);
    let warnings = lab.state.dns_targets(lab.now).warnings;
    assert!(matches!(&warnings[..], [one] if one.starts_with("node n3 is not published")), "{warnings:?}");
}

#[test]
fn a_drain_waits_for_the_record_and_its_ttl_but_not_past_its_deadline() {
    let (mut lab, [n1, ..]) = cluster();
    let completes_in = |lab: &Lab, minutes: u32| {
        let then = lab.now.saturating_add(MINUTE * minutes);
        lab.state
            .advanced_drain(lab.state.node(n1).unwrap(), then)
            .is_some_and(|one| one.completed_at.is_some())
    };
    publish(&mut lab);
    drain(&mut lab, "n1");
    assert!(!completes_in(&lab, 9));
    assert!(completes_in(&lab, 11));
    publish(&mut lab);
    assert!(!completes_in(&lab, 0));
    assert!(completes_in(&lab, 2));
}

#[test]
fn records_that_cannot_be_updated_are_reported_past_the_deadline_of_a_drain() {
    let (mut lab, [n1, ..]) = cluster();
    publish(&mut lab);
    drain(&mut lab, "n1");
    let stored = lab.state.get::<DnsHost>(HOST).unwrap().clone();
    lab.done(Action::Report(DnsHost { error: "refused".into(), ..stored }).into()).unwrap();
    let node = lab.state.node(n1).unwrap();
    let overdue = lab.now.saturating_add(MINUTE * 11);
    assert_eq!(lab.state.dns_wait(node, overdue), None);
    assert_eq!(lab.state.dns_visitors(node, overdue), Some(DnsWait::Failed));
}

fn issue(lab: &mut Lab, name: &str) {
    let directory = "https://ca.test".to_owned();
    let settings = AcmeSettings { directory: directory.clone(), ..Default::default() };
    lab.done(acme_operation::Action::Configure(settings).into()).unwrap();
    let step = Some(acme_progress::Step::Issued(AcmeIssued { key_id: "k".into(), ..Default::default() }));
    let progress = AcmeProgress { host: name.into(), directory, step, retry_after_ms: 0 };
    lab.done(acme_operation::Action::Progress(progress).into()).unwrap();
}

fn served<'a>(lab: &'a Lab, namespace: &str, host: &str) -> Option<&'a str> {
    let route = HttpRoute { host: host.into(), acme: true, ..Default::default() };
    lab.state.served_certificate(namespace, &route).map(|one| one.host.as_str())
}

#[test]
fn a_host_that_loses_its_zone_keeps_the_wildcard_until_it_has_its_own_certificate() {
    for removes_zone in [false, true] {
        let (mut lab, _) = cluster();
        issue(&mut lab, "*.example.test");
        assert_eq!(served(&lab, "default", HOST), Some("*.example.test"));
        if removes_zone {
            lab.done(Action::DeleteZone("example.test".into()).into()).unwrap();
        } else {
            grant(&mut lab, "example.test", "team");
        }
        assert_eq!(served(&lab, "default", HOST), Some("*.example.test"));
        assert_eq!(served(&lab, "default", "new.example.test"), None);
        assert_eq!(served(&lab, "guest", HOST), None);
        issue(&mut lab, HOST);
        assert_eq!(served(&lab, "default", HOST), Some(HOST));
    }
}

#[test]
fn a_namespace_has_only_the_zones_that_it_was_granted() {
    let (mut lab, _) = cluster();
    grant(&mut lab, "team.example.test", "team");
    for (namespace, host, certificate, is_managed) in [
        ("default", HOST, "*.example.test", true),
        ("default", "example.test", "example.test", true),
        ("default", "a.badexample.test", "a.badexample.test", false),
        ("default", "a.team.example.test", "a.team.example.test", false),
        ("team", "a.team.example.test", "*.team.example.test", true),
        ("team", "team.example.test", "team.example.test", true),
        ("team", HOST, HOST, false),
    ] {
        let route = HttpRoute { host: host.into(), acme: true, acme_wildcard: true, ..Default::default() };
        assert_eq!(lab.state.certificate_name(namespace, &route), certificate);
        assert_eq!(lab.state.dns_status(namespace, host).is_some(), is_managed, "{namespace} {host}");
    }
    assert!(lab.job(site("*.team.example.test")).is_err());
    lab.job(site("*.example.test")).unwrap();
}

#[test]
fn a_restored_cluster_waits_until_the_zone_is_set_again() {
    let (mut lab, _) = cluster();
    publish(&mut lab);
    lab.state.meta.epoch.0 += 1;
    let withdrawal = DnsZoneChange {
        zone: lab.state.get::<DnsZone>("example.test").cloned(),
        expected_revision: zone_revision(&lab.state, "example.test"),
        take_over: Vec::new(),
        keep_paused: true,
    };
    lab.done(Action::SetZone(withdrawal).into()).unwrap();
    assert!(matches!(lab.state.dns_status("default", HOST), Some(DnsStatus::Failed(_))));
    grant(&mut lab, "example.test", "default");
    assert_eq!(lab.state.dns_status("default", HOST), Some(DnsStatus::Published));
}
