//! The verdicts, conditions and health of a stack.

use std::time::Duration;

use quorate_model::{
    JobKind, JobSpec, Name, NodeId, NodeStatus, Port, RestartCondition, TaskState,
    options::{Dependency, Route},
};
use quorate_orchestrator::conditions::{self, Inputs, Report, SecretCertificate};
use quorate_state::{
    lab,
    pb::{self, acme_operation, network_operation},
};
use quorate_wire::api::{ServiceVerdict, StackServiceStatus};
use quorate_wire::common::FloatingAddress;

use crate::{
    cluster::{Cluster, service},
    scenario::{Scenario, apply, release, reserving},
};

pub(crate) fn in_shop(mut spec: JobSpec) -> JobSpec {
    spec.job_options.stack = "shop".into();
    spec
}

pub(crate) fn report(cluster: &Cluster) -> Report {
    let inputs =
        Inputs { now: cluster.lab.now, since_revision: 0, read_certificate: &|_| SecretCertificate::Locked };
    conditions::report(&cluster.lab.state, &Name::default_namespace(), "shop", inputs).unwrap()
}

/// The health, then each condition as `kind/reason`. One that fails `up` ends in `!`.
pub(crate) fn summary(cluster: &Cluster) -> String {
    let report = report(cluster);
    let mut words = vec![format!("{:?}", report.status.health())];
    for one in &report.conditions {
        assert!(!one.message.is_empty() && !one.remedy.is_empty(), "{one:?}");
        words.push(format!("{}/{}{}", one.kind, one.reason, if one.is_blocking { "!" } else { "" }));
    }
    words.join(" ")
}

fn web(cluster: &Cluster, since_revision: u64) -> StackServiceStatus {
    let all = conditions::services(
        &cluster.lab.state,
        &Name::default_namespace(),
        "shop",
        since_revision,
        cluster.lab.now,
    );
    all.into_iter().find(|one| one.name == "web").unwrap()
}

pub(crate) fn announce(s: &mut Scenario, node: u32, warnings: &[&str]) {
    let warnings = warnings.iter().map(ToString::to_string).collect();
    let peer =
        pb::NetworkPeer { node, address: format!("192.0.2.{}", node + 1), warnings, ..Default::default() };
    s.run(network_operation::Action::Announce(peer), 0);
}

/// Two nodes, and a site with the ingress port 8080.
pub(crate) fn site(edit: impl FnOnce(&mut Route)) -> Scenario {
    site_in("overlay", edit)
}

fn site_in(mode: &str, edit: impl FnOnce(&mut Route)) -> Scenario {
    // Only a job that is created after the overlay joins it.
    let mut s = Scenario::new(2, lab::spec("earlier", JobKind::Service { replicas: 0 }).unwrap());
    let mut settings = s.cluster.lab.state.network_settings().clone();
    settings.mode = mode.into();
    s.run(network_operation::Action::Configure(settings), 0);
    if mode == "overlay" {
        (0..2).for_each(|node| announce(&mut s, node, &[]));
    }
    let mut port = Port { container: 80, host: Some(8080), ..Port::default() };
    port.options.publish.get_or_insert_default().mode = "ingress".into();
    let mut route = Route { host: "shop.test".into(), ..Route::default() };
    edit(&mut route);
    let mut spec = in_shop(service(1));
    spec.ports.insert("http".parse().unwrap(), port);
    spec.job_options.routes.push(route);
    s.job = s.cluster.submit(spec);
    s.wait(20);
    s
}

#[test]
fn a_stack_progresses_becomes_healthy_and_stops() {
    let mut cluster = Cluster::new(1);
    cluster.submit(in_shop(service(2)));
    cluster.settle();
    assert_eq!(summary(&cluster), "Progressing tasks/converging");
    assert!(!web(&cluster, 0).started);
    cluster.step_agents();
    assert_eq!(web(&cluster, 0).verdict(), ServiceVerdict::Started);
    cluster.wait_out();
    assert_eq!(summary(&cluster), "Healthy");
    cluster.delete("web", false);
    assert_eq!(summary(&cluster), "Progressing tasks/converging", "its tasks still run");
    cluster.converge();
    assert_eq!(summary(&cluster), "Stopped");
}

#[test]
fn a_service_has_not_started_while_a_surplus_replica_runs() {
    let mut cluster = Scenario::new(1, in_shop(service(2))).cluster;
    cluster.scale(1);
    assert!(!web(&cluster, 0).started);
    cluster.settle();
    assert!(!web(&cluster, 0).started);
    cluster.converge();
    assert!(web(&cluster, 0).started);
}

#[test]
fn a_service_is_degraded_while_a_replica_serves_and_down_without_one() {
    let mut s = Scenario::new(1, reserving(in_shop(service(2)), 600));
    assert_eq!(summary(&s.cluster), "Degraded tasks/unplaceable");
    assert_eq!(web(&s.cluster, 0).verdict(), ServiceVerdict::Stalled);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(1);
    assert!(summary(&s.cluster).starts_with("Down tasks/"));
    s.cluster.delete("web", false);
    s.wait(1);
    assert_eq!(summary(&s.cluster), "Stopped tasks/node-down", "its container may still run");
}

#[test]
fn a_crash_loop_is_never_healthy_between_its_crashes() {
    let mut s = Scenario::new(1, lab::with_image(in_shop(service(1)), "crash"));
    s.wait(30);
    for _ in 0..120 {
        s.wait(1);
        let seen = summary(&s.cluster);
        assert!(seen.starts_with("Down") || seen.starts_with("Degraded"), "{seen}");
    }
}

#[test]
fn a_rollback_fails_only_the_write_that_it_undoes() {
    let mut s = Scenario::new(2, in_shop(service(2)));
    let written = s.cluster.lab.at.index.0 + 1;
    s.run(apply(release(in_shop(service(2)), "missing", |update| update.on_failure = "rollback".into())), 60);
    let undone = web(&s.cluster, written);
    assert_eq!((undone.verdict(), undone.started), (ServiceVerdict::Failed, false));
    assert!(undone.message.starts_with("version 2 was rolled back: "), "{undone:?}");
    assert_eq!(web(&s.cluster, s.cluster.lab.at.index.0).verdict(), ServiceVerdict::Healthy);
    assert_eq!(summary(&s.cluster), "Degraded deployment/rolled-back");
}

#[test]
fn a_service_shares_the_fate_of_its_dependency() {
    let db = in_shop(lab::spec("db", JobKind::Service { replicas: 1 }).unwrap());
    let mut s = Scenario::new(1, lab::with_image(db, "unready"));
    let mut spec = in_shop(service(1));
    let dependency = Dependency { job: "db".into(), condition: "healthy".into(), ..Dependency::default() };
    spec.job_options.depends_on.push(dependency);
    s.run(apply(spec), 1);
    assert_eq!(summary(&s.cluster), "Down tasks/unhealthy tasks/dependency");
    assert_eq!(web(&s.cluster, 0).verdict(), ServiceVerdict::Failed);
    s.cluster.delete("db", false);
    s.wait(1);
    assert_eq!(web(&s.cluster, 0).verdict(), ServiceVerdict::Stalled);
}

#[test]
fn a_server_that_exits_with_0_leaves_a_dead_site() {
    let mut s = site(|_| {});
    let mut spec = JobSpec::clone(s.cluster.lab.job_record(s.job).unwrap().spec().unwrap());
    spec.restart.condition = RestartCondition::Never;
    s.run(apply(spec), 30);
    s.cluster.end(s.ids()[0], TaskState::Complete);
    s.wait(1);
    assert_eq!(web(&s.cluster, 0).verdict(), ServiceVerdict::Completed);
    assert_eq!(summary(&s.cluster), "Down route/no-ready-task port/no-ready-task");
    assert!(conditions::is_exited_server(&s.cluster.lab.state, &s.cluster.lab.job_record(s.job).unwrap()));
}

#[test]
fn a_service_without_visitors_is_missed_only_after_a_long_run() {
    for (seconds, expected, is_server) in [(30, "Stopped", false), (1000, "Down tasks/exited", true)] {
        let mut spec = in_shop(service(1));
        spec.restart.condition = RestartCondition::OnFailure;
        let mut s = Scenario::new(1, spec);
        s.wait(seconds);
        s.cluster.end(s.ids()[0], TaskState::Complete);
        s.wait(1);
        assert_eq!(summary(&s.cluster), expected);
        let job = s.cluster.lab.job_record(s.job).unwrap();
        assert_eq!(conditions::is_exited_server(&s.cluster.lab.state, &job), is_server);
    }
}

#[test]
fn a_stopped_worker_degrades_its_stack_and_a_stopped_site_takes_it_down() {
    for (stopped, expected) in [("worker", "Degraded tasks/stopped"), ("web", "Down tasks/stopped")] {
        let mut s = site(|_| {});
        s.run(apply(in_shop(lab::spec("worker", JobKind::Service { replicas: 1 }).unwrap())), 20);
        s.cluster.delete(stopped, false);
        s.wait(20);
        assert_eq!(summary(&s.cluster), expected);
    }
}

#[test]
fn a_route_needs_its_authentication_service() {
    let s = site(|route| {
        route.rules.push(Default::default());
        route.rules[0].forward_auth.get_or_insert_default().url = "http://login:9091/".into();
    });
    assert_eq!(summary(&s.cluster), "Down route/authentication");
}

#[test]
fn a_port_fails_a_deployment_only_if_no_node_could_open_it() {
    let mut s = site(|_| {});
    announce(&mut s, 0, &["cannot publish port 8080/udp: address in use"]);
    assert_eq!(summary(&s.cluster), "Healthy");
    for warning in
        ["cannot publish port 8080/tcp: address in use", "the gateway cannot listen on [::]:80: denied"]
    {
        announce(&mut s, 1, &[]);
        announce(&mut s, 0, &[warning]);
        assert_eq!(summary(&s.cluster), "Degraded port/not-open");
        announce(&mut s, 1, &[warning]);
        assert_eq!(summary(&s.cluster), "Down port/not-open!");
    }
}

#[test]
fn in_bridge_mode_the_node_that_serves_a_port_speaks_for_all() {
    let mut s = site_in("bridge", |_| {});
    assert_eq!(summary(&s.cluster), "Healthy");
    announce(&mut s, 1, &["cannot publish 127.0.0.1:8080/tcp: address in use"]);
    assert_eq!(summary(&s.cluster), "Down port/not-open!");
    let names: Vec<&str> = s.cluster.lab.state.nodes().map(|node| node.name.as_str()).collect();
    let message = format!("it is not open on {}: address in use", names.join(", "));
    assert_eq!(report(&s.cluster).conditions[0].message, message);
}

#[test]
fn a_floating_address_without_a_holder_degrades_a_site() {
    let mut s = site(|_| {});
    let address = FloatingAddress { address: "192.0.2.100".into(), router_id: 200, ..Default::default() };
    s.run(network_operation::Action::AddAddress(address), 0);
    assert_eq!(summary(&s.cluster), "Degraded address/not-served");
}

#[test]
fn a_site_needs_the_dns_records_that_the_cluster_keeps() {
    use pb::dns_operation::Action;
    let mut s = site(|_| {});
    let init = pb::SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    s.run(pb::secret_operation::Action::InitKeyring(init), 0);
    let zone = pb::DnsZone {
        name: "shop.test".into(),
        key_id: "k".into(),
        namespaces: vec!["default".into()],
        ..Default::default()
    };
    s.run(Action::SetZone(pb::DnsZoneChange { zone: Some(zone), ..Default::default() }), 0);
    assert_eq!(summary(&s.cluster), "Progressing dns/publishing");
    for (address, error, conflict, expected) in [
        (None, "not ours", true, "Down dns/conflict!"),
        (None, "wrong key", false, "Down dns/no-records"),
        (Some("192.0.2.1"), "", false, "Healthy"),
        (Some("192.0.2.1"), "wrong key", false, "Degraded dns/stale"),
    ] {
        let host = pb::DnsHost {
            host: "shop.test".into(),
            zone: "shop.test".into(),
            addresses: Vec::from_iter(address.map(String::from)),
            error: error.into(),
            conflict,
            ..Default::default()
        };
        s.run(Action::Report(host), 0);
        assert_eq!(summary(&s.cluster), expected);
    }
}

#[test]
fn a_site_is_down_while_tls_with_its_tasks_fails() {
    let mut s = site(|route| route.protocol = "https".into());
    for (route, expected) in [("shop.test", "Down route/backend-tls"), ("shop.test/other", "Healthy")] {
        announce(&mut s, 0, &[&format!("TLS fails with the tasks of route {route}: unknown issuer")]);
        assert_eq!(summary(&s.cluster), expected);
    }
}

#[test]
fn a_site_needs_a_network_daemon() {
    let mut s = site(|_| {});
    for (node, expected) in [(0, "Degraded port/no-gateway"), (1, "Down port/no-gateway!")] {
        let problem = "cannot start the network daemon".into();
        s.run(
            network_operation::Action::Announce(pb::NetworkPeer { node, problem, ..Default::default() }),
            0,
        );
        assert_eq!(summary(&s.cluster), expected);
    }
}

#[test]
fn a_site_is_not_up_without_a_valid_certificate() {
    use pb::acme_progress::Step;
    let mut s = site(|route| route.tls.get_or_insert_default().acme = true);
    assert_eq!(summary(&s.cluster), "Down certificate/acme-off");
    let directory = "https://ca.test/directory";
    let settings = pb::AcmeSettings { directory: directory.into(), ..Default::default() };
    s.run(acme_operation::Action::Configure(settings), 0);
    assert_eq!(summary(&s.cluster), "Progressing certificate/ordering");

    let progress = |step| {
        let host = "shop.test".into();
        let progress =
            pb::AcmeProgress { host, directory: directory.into(), step: Some(step), retry_after_ms: 0 };
        acme_operation::Action::Progress(progress)
    };
    s.run(progress(Step::Failed("no such host".into())), 0);
    assert_eq!(summary(&s.cluster), "Down certificate/order-failed");

    let init = pb::SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    s.run(pb::secret_operation::Action::InitKeyring(init), 0);
    let not_before_ms = s.cluster.lab.now.as_millis();
    let issued = pb::AcmeIssued {
        key_id: "k".into(),
        not_before_ms,
        not_after_ms: not_before_ms + 60_000,
        ..Default::default()
    };
    s.run(progress(Step::Issued(issued)), 0);
    for (seconds, expected) in
        [(0, "Healthy"), (55, "Healthy certificate/expiring"), (5, "Down certificate/expired")]
    {
        s.cluster.lab.pass(Duration::from_secs(seconds));
        assert_eq!(summary(&s.cluster), expected);
    }
}

#[test]
fn one_bad_replica_among_hundreds_is_found() {
    let mut spec = in_shop(service(300));
    spec.containers.values_mut().for_each(|container| container.reserve = Default::default());
    let mut s = Scenario::new(4, spec);
    assert_eq!(summary(&s.cluster), "Healthy");
    s.cluster.wait_for_restart(s.ids()[299]);
    assert_eq!(summary(&s.cluster), "Degraded tasks/restarting");
    let status = web(&s.cluster, 0);
    assert!(status.message.starts_with("replica 299 "), "{status:?}");
}

#[test]
fn a_memory_limit_that_its_node_discards_is_a_warning() {
    for (memory_bytes, is_reported) in [(0, false), (64 << 20, true)] {
        let mut spec = in_shop(service(1));
        for container in spec.containers.values_mut() {
            container.limit.memory_bytes = memory_bytes;
        }
        let mut s = Scenario::new(1, spec);
        assert!(!summary(&s.cluster).contains("limit/"));
        crate::half_dead::report_facts(&mut s, |facts| {
            facts.capabilities.insert(quorate_model::capability::NO_MEMORY_LIMITS.to_owned());
        });
        assert_eq!(summary(&s.cluster).contains("limit/no-memory-limit"), is_reported);
    }
}
