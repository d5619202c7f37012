//! Which alerts open, and that they are resolved only by a real recovery.

use std::time::Duration;

use quorate_base::time::Timestamp;
use quorate_model::{
    JobSpec, NodeId, NodeStatus, TaskEvent, TaskEventKind, TaskState, TaskStatus,
    batch::{KeepOptions, PeriodicOptions},
};
use quorate_orchestrator::alerts::{
    CertificateObservation, DiskUse, ManagerObservation, Observations, SiteObservation, StackObservation,
    Validity, transitions,
};
use quorate_orchestrator::conditions::SecretCertificate;
use quorate_state::network::TunnelFault;
use quorate_state::pb::{
    AlertTransitions, NetworkPeer, RolloutVerb, SecretKeyringInit, WebhookEndpoint, network_operation,
    notification_operation::Action, secret_operation,
};

use crate::{
    cluster::{Cluster, batch, service},
    conditions::{announce, in_shop, report, site},
    scenario::{Scenario, apply, control, release, reserving},
};

const DAY: Duration = Duration::from_secs(86_400);
const NOTHING: [&str; 0] = [];

pub(crate) fn add_webhook(cluster: &mut Cluster) {
    let init = SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    cluster.lab.done(secret_operation::Action::InitKeyring(init).into()).unwrap();
    let endpoint = WebhookEndpoint { name: "ops".into(), key_id: "k".into(), ..Default::default() };
    cluster.lab.done(Action::Set(endpoint).into()).unwrap();
}

/// Commits one pass, and returns it as lines of `+kind subject: message` and `-kind subject: message`.
pub(crate) fn pass_with(cluster: &mut Cluster, seen: Observations) -> Vec<String> {
    let transitions = transitions(&cluster.lab.state, &Observations { now: cluster.lab.now, ..seen });
    let lines = transitions.iter().map(|one| {
        let alert = one.alert.as_ref().unwrap();
        format!("{}{} {}: {}", if one.resolved { '-' } else { '+' }, alert.kind, alert.subject, alert.message)
    });
    let lines = lines.collect();
    cluster.lab.done(Action::Transitions(AlertTransitions { transitions }).into()).unwrap();
    lines
}

pub(crate) fn pass(cluster: &mut Cluster) -> Vec<String> {
    pass_with(cluster, Observations::default())
}

#[track_caller]
fn assert_starts(lines: &[String], prefixes: &[&str]) {
    let matches =
        lines.len() == prefixes.len() && lines.iter().zip(prefixes).all(|(line, p)| line.starts_with(p));
    assert!(matches, "{lines:#?}");
}

fn scenario() -> Scenario {
    let mut s = Scenario::new(2, service(2));
    add_webhook(&mut s.cluster);
    assert_eq!(pass(&mut s.cluster), NOTHING);
    s
}

#[test]
fn a_rollback_is_announced_once_and_only_a_later_deployment_resolves_it() {
    let mut s = scenario();
    let broken = |image| release(service(2), image, |update| update.on_failure = "rollback".into());
    for (version, image) in [(2, "missing"), (4, "crash")] {
        s.run(apply(broken(image)), 60);
        let opened =
            format!("+deployment-failed job web: the deployment of version {version} was rolled back: ");
        assert_starts(&pass(&mut s.cluster), &[&opened]);
        assert_eq!(pass(&mut s.cluster), NOTHING);
    }
    s.run(apply(release(service(2), "app:2", |_| {})), 1);
    assert_eq!(pass(&mut s.cluster), NOTHING);
    s.wait(60);
    assert_eq!(pass(&mut s.cluster), ["-deployment-failed job web: a deployment has succeeded"]);
}

#[test]
fn a_crash_loop_lasts_until_the_replicas_are_stable() {
    let mut s = Scenario::new(1, service(1));
    add_webhook(&mut s.cluster);
    let crash = |s: &mut Scenario| {
        while s.ids().is_empty() {
            s.wait(1);
        }
        s.cluster.end(s.ids()[0], TaskState::Failed);
        s.wait(0);
        pass(&mut s.cluster)
    };
    assert_eq!([crash(&mut s), crash(&mut s)].concat(), NOTHING);
    assert_starts(&crash(&mut s), &["+crash-loop job web: replica 0 has crashed 3 times in a row"]);
    assert_eq!(crash(&mut s), NOTHING);

    // A new version has no crashes yet.
    s.run(apply(release(service(1), "app:2", |_| {})), 2);
    assert_eq!(pass(&mut s.cluster), NOTHING);
    s.wait(60);
    assert_eq!(pass(&mut s.cluster), ["-crash-loop job web: its replicas are stable again"]);
}

#[test]
fn a_replica_that_crashes_every_two_minutes_is_in_a_loop_too() {
    let mut s = Scenario::new(1, service(1));
    add_webhook(&mut s.cluster);
    let mut lines = Vec::new();
    for restarts in 1..=5 {
        let task = live_task(&s.cluster);
        let at = s.cluster.lab.now;
        let status = TaskStatus { restarts, exit_code: Some(137), running_since: Some(at), ..task.status };
        let event = TaskEvent { kind: TaskEventKind::Restarting, at, code: None, detail: None };
        s.cluster.tell(task.id, status.with_event(event));
        for _ in 0..4 {
            lines.extend(pass(&mut s.cluster));
            s.wait(30);
        }
    }
    assert_eq!(lines, ["+crash-loop job web: replica 0 keeps crashing, last after 2m: exit code 137"]);
    s.wait(120);
    assert_eq!(pass(&mut s.cluster), ["-crash-loop job web: its replicas are stable again"]);
}

#[test]
fn a_users_rollback_is_announced_and_ends_by_itself() {
    let mut s = scenario();
    s.run(apply(release(service(2), "app:2", |_| {})), 60);
    s.run(control(RolloutVerb::Rollback), 1);
    assert_starts(
        &pass(&mut s.cluster),
        &["+deployment-failed job web: the deployment of version 2 was rolled back"],
    );
    s.wait(90);
    assert_starts(&pass(&mut s.cluster), &["-deployment-failed job web: the rollback that a user asked for"]);
}

#[test]
fn the_end_of_a_job_is_not_called_a_recovery() {
    for (purge, message) in
        [(false, "the job was stopped"), (true, "it was removed, or is no longer watched")]
    {
        let mut s = scenario();
        s.run(apply(release(service(2), "missing", |_| {})), 2);
        assert_starts(
            &pass(&mut s.cluster)[..1],
            &["+deployment-failed job web: the deployment of version 2 failed: "],
        );
        s.cluster.delete("web", purge);
        s.cluster.converge();
        assert!(pass(&mut s.cluster).contains(&format!("-deployment-failed job web: {message}")));
    }
}

fn periodic(edit: impl FnOnce(&mut JobSpec)) -> Cluster {
    let mut spec = batch(1, 1);
    let keep = Some(KeepOptions { successful: Some(0), failed: Some(0) });
    let cron = vec!["* * * * *".into()];
    spec.job_options.periodic =
        Some(Box::new(PeriodicOptions { cron, overlap: "replace".into(), keep, ..Default::default() }));
    edit(&mut spec);
    let (mut cluster, _) = Cluster::with(1, spec);
    add_webhook(&mut cluster);
    next_run(&mut cluster);
    cluster
}

fn next_run(cluster: &mut Cluster) {
    cluster.lab.pass(Duration::from_secs(60));
    cluster.converge();
}

fn live_task(cluster: &Cluster) -> quorate_model::Task {
    cluster.lab.state.tasks().find(|task| task.is_live()).unwrap().as_ref().clone()
}

#[test]
fn a_failed_run_is_announced_although_it_was_purged_at_once() {
    let mut cluster = periodic(|spec| spec.job_options.deadline = "10s".into());
    cluster.lab.pass(Duration::from_secs(11));
    cluster.converge();
    assert_eq!(cluster.lab.state.jobs().count(), 1);
    let opened = pass(&mut cluster);
    assert_starts(&opened, &["+run-failed job import: run import-"]);
    assert!(opened[0].ends_with("it exceeded its deadline"), "{opened:?}");

    next_run(&mut cluster);
    cluster.end(live_task(&cluster).id, TaskState::Complete);
    cluster.converge();
    assert_eq!(pass(&mut cluster), ["-run-failed job import: a run has completed"]);
}

#[test]
fn a_run_that_is_retried_for_ever_is_announced_and_its_replacement_resolves_nothing() {
    let mut cluster = periodic(|_| {});
    cluster.end(live_task(&cluster).id, TaskState::Complete);
    next_run(&mut cluster);
    let task = live_task(&cluster);
    cluster.tell(task.id, TaskStatus { restarts: 3, exit_code: Some(7), ..task.status });
    let opened = pass(&mut cluster);
    assert_starts(&opened, &["+run-failed job import: run import-"]);
    assert!(opened[0].ends_with("exit code 7"), "{opened:?}");
    cluster.end(task.id, TaskState::Failed);
    cluster.settle();
    assert_eq!(pass(&mut cluster), NOTHING);
    next_run(&mut cluster);
    assert_eq!(pass(&mut cluster), NOTHING);
}

#[test]
fn runs_that_never_start_are_announced_but_a_slow_run_is_not() {
    for (overlap, cpu_millis, wanted) in [
        (
            "replace",
            5_000,
            &["+run-failed job import: run import-run-1 was replaced before it completed"][..],
        ),
        ("forbid", 5_000, &["+run-failed job import: a tick started no run"]),
        ("forbid", 100, &[]),
    ] {
        let mut cluster = periodic(|spec| {
            *spec = reserving(spec.clone(), cpu_millis);
            spec.job_options.periodic.as_mut().unwrap().overlap = overlap.into();
        });
        next_run(&mut cluster);
        assert_starts(&pass(&mut cluster), wanted);
    }
}

#[test]
fn a_job_that_was_stopped_and_submitted_again_starts_without_its_old_failure() {
    let mut cluster = periodic(|_| {});
    next_run(&mut cluster);
    assert_starts(&pass(&mut cluster), &["+run-failed"]);
    let spec = cluster.lab.state.jobs().next().unwrap().spec().unwrap().as_ref().clone();
    cluster.delete("import", false);
    assert_starts(&pass(&mut cluster), &["-run-failed"]);
    cluster.submit(spec);
    assert_eq!(pass(&mut cluster), NOTHING);
}

#[test]
fn a_lost_node_is_announced_and_so_is_its_return() {
    let mut s = scenario();
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    assert_starts(&pass(&mut s.cluster), &["+node-lost node n1: it is down"]);
    s.cluster.judge(NodeId(1), NodeStatus::Ready);
    assert_eq!(pass(&mut s.cluster), ["-node-lost node n1: it is ready again"]);
}

#[test]
fn a_new_leader_that_has_not_heard_from_a_manager_does_not_resolve_its_loss() {
    let mut cluster = scenario().cluster;
    let mut see = |is_responding, silent_secs| {
        let silence = Duration::from_secs(silent_secs);
        let manager = ManagerObservation { name: "m2".into(), is_responding, silence, checkup: None };
        pass_with(&mut cluster, Observations { managers: vec![manager], ..Default::default() })
    };
    assert_eq!(see(false, 19), NOTHING);
    assert_starts(&see(false, 20), &["+manager-lost manager m2"]);
    assert_eq!([see(false, 0), see(false, 20)].concat(), NOTHING);
    assert_eq!(see(true, 0), ["-manager-lost manager m2: it responds again"]);
}

#[test]
fn a_disk_at_the_threshold_does_not_flap_and_an_unknown_one_changes_nothing() {
    let mut cluster = scenario().cluster;
    let mut see = |used: Option<u64>| {
        let node_disks = used.map(|used| (NodeId(0), DiskUse { used, capacity: 100 })).into_iter().collect();
        pass_with(&mut cluster, Observations { node_disks, ..Default::default() })
    };
    assert_eq!(see(Some(84)), NOTHING);
    assert_starts(&see(Some(85)), &["+disk-filling node n0: 85 %"]);
    assert_eq!([see(Some(84)), see(Some(86)), see(None), see(Some(80))].concat(), NOTHING);
    assert_starts(&see(Some(79)), &["-disk-filling node n0"]);
}

fn overlay(nodes: u32) -> Cluster {
    let mut cluster = Scenario::new(nodes, service(1)).cluster;
    add_webhook(&mut cluster);
    let mut settings = cluster.lab.state.network_settings().clone();
    settings.mode = "overlay".into();
    cluster.lab.done(network_operation::Action::Configure(settings).into()).unwrap();
    cluster
}

fn report_tunnels(cluster: &mut Cluster, node: u32, peers: &[u32], large_only: bool) {
    let tunnel_faults = peers.iter().map(|&peer| TunnelFault { peer, large_only, lossy: false }).collect();
    let peer = NetworkPeer { node, tunnel_faults, ..Default::default() };
    cluster.lab.done(network_operation::Action::Announce(peer).into()).unwrap();
}

#[test]
fn a_node_that_all_peers_report_is_one_alert() {
    let mut cluster = overlay(7);
    report_tunnels(&mut cluster, 1, &[0], false);
    let opened = "+tunnel-failed node n0: the tunnel between n0 and n1 is dead: open UDP port 4790";
    assert_starts(&pass(&mut cluster), &[opened]);
    (2..7).for_each(|node| report_tunnels(&mut cluster, node, &[0], false));
    report_tunnels(&mut cluster, 0, &[1, 2, 3, 4, 5, 6], false);
    assert_eq!(pass(&mut cluster), NOTHING);
    let warning = cluster.lab.state.failing_tunnels().warning(NodeId(0)).unwrap();
    assert!(warning.contains("n0 and n1, n2, n3, n4 and 2 more"), "{warning}");
    (1..7).for_each(|node| report_tunnels(&mut cluster, node, &[], false));
    report_tunnels(&mut cluster, 0, &[6], false);
    assert_eq!(pass(&mut cluster), NOTHING, "the last tunnel to recover is no new problem");
    report_tunnels(&mut cluster, 0, &[], false);
    assert_starts(&pass(&mut cluster), &["-tunnel-failed node n0"]);
}

#[test]
fn a_tunnel_between_address_families_names_that_cause() {
    let mut cluster = overlay(2);
    for (node, address) in [(0, "10.0.0.1"), (1, "fd00::2")] {
        let tunnel_faults = vec![TunnelFault { peer: 1 - node, large_only: false, lossy: false }];
        let peer = NetworkPeer { node, address: address.into(), tunnel_faults, ..Default::default() };
        cluster.lab.done(network_operation::Action::Announce(peer).into()).unwrap();
    }
    let opened = "+tunnel-failed node n1: the tunnel between n1 and n0 on UDP port 4790 cannot connect an IPv4 and an IPv6";
    assert_starts(&pass(&mut cluster), &[opened]);
}

#[test]
fn only_tunnels_between_ready_nodes_are_announced() {
    let mut cluster = overlay(3);
    report_tunnels(&mut cluster, 0, &[1, 2, 99], true);
    report_tunnels(&mut cluster, 2, &[1], false);
    let down = quorate_state::Command::SetNodeStatus {
        node: NodeId(2),
        status: NodeStatus::Down,
        reason: String::new(),
    };
    cluster.lab.done(down).unwrap();
    let opened = "+tunnel-failed node n1: the tunnel between n1 and n0 drops large packets on UDP port 4790";
    assert_starts(&pass(&mut cluster), &[opened, "+node-lost node n2"]);
}

#[test]
fn a_certificate_is_announced_before_and_at_its_expiry() {
    let mut cluster = scenario().cluster;
    let start = cluster.lab.now;
    let mut see = |day: u32, days: Option<u32>| {
        cluster.lab.now = start.saturating_add(DAY * day);
        let validity =
            days.map(|days| Validity { start: Timestamp::EPOCH, end: start.saturating_add(DAY * days) });
        let one =
            CertificateObservation { namespace: "shop".into(), subject: "host a.test".into(), validity };
        pass_with(&mut cluster, Observations { certificates: vec![one], ..Default::default() })
    };
    assert_eq!(see(0, Some(6)), NOTHING, "a short-lived certificate is not expiring when it is new");
    assert_eq!(see(75, Some(90)), NOTHING);
    assert_starts(
        &see(76, Some(90)),
        &["+certificate-expiring host a.test: the certificate expires at 1970-04-01"],
    );
    assert_eq!(see(77, None), NOTHING);
    assert_starts(&see(90, Some(90)), &["+certificate-expiring host a.test: the certificate expired at"]);
    assert_starts(&see(91, Some(180)), &["-certificate-expiring host a.test: the certificate was renewed"]);
}

/// A pass of a leader that has seen the stack like this for `seconds`.
fn pass_with_stack(cluster: &mut Cluster, seconds: u64) -> Vec<String> {
    let stack = StackObservation { lasted: Duration::from_secs(seconds), ..report(cluster).into() };
    pass_with(cluster, Observations { stacks: vec![stack], ..Observations::default() })
}

#[test]
fn a_stack_is_announced_for_a_lasting_problem_that_no_other_alert_covers() {
    let mut s = Scenario::new(1, reserving(in_shop(service(2)), 600));
    add_webhook(&mut s.cluster);
    assert_eq!(pass_with_stack(&mut s.cluster, 5), NOTHING);
    assert_starts(
        &pass_with_stack(&mut s.cluster, 30),
        &["+stack-unhealthy stack shop: it is degraded: service web"],
    );
    assert_eq!(pass_with_stack(&mut s.cluster, 0), NOTHING, "a new leader neither repeats nor resolves it");
    s.cluster.join();
    s.wait(30);
    assert_eq!(pass_with_stack(&mut s.cluster, 30), ["-stack-unhealthy stack shop: it is healthy again"]);

    s.run(apply(release(in_shop(service(2)), "missing", |update| update.on_failure = "rollback".into())), 60);
    assert_starts(&pass_with_stack(&mut s.cluster, 30), &["+deployment-failed job web"]);
}

/// A pass of a leader that has seen the sites like this for `seconds`.
fn pass_with_sites(cluster: &mut Cluster, seconds: u64) -> Vec<String> {
    let mut sites =
        SiteObservation::all(&cluster.lab.state, cluster.lab.now, &|_, _| SecretCertificate::Locked);
    for one in &mut sites {
        one.lasted = Duration::from_secs(seconds);
    }
    pass_with(cluster, Observations { sites, ..Observations::default() })
}

#[test]
fn a_failing_gateway_is_one_alert_of_its_node() {
    let mut s = site(|_| {});
    add_webhook(&mut s.cluster);
    announce(&mut s, 0, &["the gateway cannot listen on [::]:80: taken"]);
    assert_eq!(pass_with_stack(&mut s.cluster, 30), NOTHING);
    assert_eq!(pass_with_sites(&mut s.cluster, 2), NOTHING);
    assert_starts(&pass_with_sites(&mut s.cluster, 10), &["+gateway-failed node "]);
    announce(&mut s, 0, &[]);
    assert_starts(&pass_with_sites(&mut s.cluster, 10), &["-gateway-failed node "]);
}

#[test]
fn a_site_outside_stacks_has_an_alert_of_its_own() {
    let mut s = site(|route| route.tls.get_or_insert_default().acme = true);
    let mut spec = JobSpec::clone(s.cluster.lab.job_record(s.job).unwrap().spec().unwrap());
    spec.name = "blog".parse().unwrap();
    spec.job_options.stack.clear();
    spec.job_options.routes[0].host = "blog.test".into();
    spec.ports.values_mut().for_each(|port| port.host = Some(8081));
    s.run(apply(spec), 20);
    add_webhook(&mut s.cluster);
    assert_starts(
        &pass_with_sites(&mut s.cluster, 10),
        &["+site-unhealthy job blog: host blog.test: it has no certificate, because ACME is off"],
    );
}
