//! The report of what the loss of each machine would do.

use std::time::Duration;

use quorate_model::{
    HealthState, ImagePull, JobKind, JobSpec, Name, NodeId, NodeStatus, Port, RestartCondition, TaskEvent,
    TaskEventKind, TaskHealth, TaskState, TaskStatus, Volume, VolumeOptions,
    options::{Dependency, Route, StandbyOptions},
};
use quorate_orchestrator::{
    plan_outage,
    survival::{Inputs, Member, Scope, fail_if_down, forecast, report, reports, unrecorded_images},
};
use quorate_state::{
    pb::{self, network_operation, rollout_operation::Kind, volume_operation::Action},
    volume::{groups::Group, standby::sets},
};
use quorate_wire::api::{LossEffect, ServiceImpact, SurvivalReport, SurvivalVerdict};

use crate::{
    cluster::{Cluster, service},
    conditions::{announce, in_shop},
    image_copies::keep,
    paths::{following, locate, mount, named, only_on, writing},
    scenario::{Scenario, apply, reserving},
    volume_copies::{DATA, lead, state},
    volumes::{database, has, sized, storage},
};

const EVERYTHING: Scope<'static> = Scope::Jobs { includes: &|_| true, zones: true };

/// Three nodes with one CPU each, in an overlay network.
pub(crate) fn machines() -> Scenario {
    let mut cluster = Cluster::preparing(3);
    let job = cluster.submit(named("idle", service(0)));
    let mut s = Scenario { cluster, job, passes: Default::default(), fewest: 0, broken_copy: None };
    let mut settings = state(&s).network_settings().clone();
    settings.mode = "overlay".into();
    s.run(network_operation::Action::Configure(settings), 0);
    for node in 0..3 {
        announce(&mut s, node, &[]);
        s.run(Action::Report(storage(node as usize, 4)), 0);
    }
    s
}

pub(crate) fn pinned(mut spec: JobSpec) -> JobSpec {
    spec.containers.values_mut().for_each(|container| container.digest = Some(format!("sha256:{:064}", 1)));
    spec
}

/// Runs the job in the stack `shop`, with its copies.
fn deploy(s: &mut Scenario, spec: JobSpec) {
    s.job = s.cluster.submit(in_shop(pinned(spec)));
    lead(s, 8);
    keep(&mut s.cluster, None);
}

fn deployed(specs: impl IntoIterator<Item = JobSpec>) -> Scenario {
    let mut s = machines();
    specs.into_iter().for_each(|spec| deploy(&mut s, spec));
    s
}

fn surviving(choice: &str, mut spec: JobSpec) -> JobSpec {
    spec.job_options.survive = choice.into();
    spec
}

pub(crate) fn promised(spec: JobSpec) -> JobSpec {
    surviving("node-loss", spec)
}

fn standby(max_age: &str, mut spec: JobSpec) -> JobSpec {
    let auto_promote = !max_age.is_empty();
    let options =
        StandbyOptions { every: "10s".into(), auto_promote, max_age: max_age.into(), ..Default::default() };
    spec.job_options.standby = Some(options.into());
    fenced(spec)
}

fn fenced(mut spec: JobSpec) -> JobSpec {
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    spec
}

fn needing(job: &str, mut spec: JobSpec) -> JobSpec {
    spec.job_options.depends_on.push(Dependency { job: job.into(), ..Default::default() });
    spec
}

fn publishing(mode: &str, mut spec: JobSpec) -> JobSpec {
    let mut port = Port { container: 80, host: Some(8080), ..Port::default() };
    port.options.publish.get_or_insert_default().mode = mode.into();
    spec.ports.insert("http".parse().unwrap(), port);
    spec
}

fn voters(s: &Scenario, names: &[&str]) -> Inputs {
    let voter = |name: &&str| Member { name: (*name).to_owned(), is_voter: true, is_healthy: true };
    Inputs { members: names.iter().map(voter).collect(), ..Inputs::new(state(s), s.cluster.lab.now) }
}

pub(crate) fn inputs(s: &Scenario) -> Inputs {
    voters(s, &["n0", "n1", "n2"])
}

pub(crate) fn check(s: &Scenario) -> SurvivalReport {
    check_with(s, &inputs(s))
}

fn check_with(s: &Scenario, inputs: &Inputs) -> SurvivalReport {
    report(state(s), inputs, Scope::Stack { namespace: &Name::default_namespace(), name: "shop" })
}

/// The verdict, and each gap as `Severity:kind:job@machines`.
#[track_caller]
fn expect(report: &SurvivalReport, expected: &str) {
    let mut words = vec![format!("{:?}", report.verdict())];
    for gap in &report.gaps {
        assert!(!gap.message.is_empty() && !gap.remedy.is_empty(), "{gap:?}");
        let places = [gap.machines.clone(), gap.zones.clone()].concat().join(",");
        words.push(format!("{:?}:{}:{}@{places}", gap.severity(), gap.kind, gap.job));
    }
    assert_eq!(words.join(" "), expected, "{:?}", report.gaps);
}

fn impact<'a>(report: &'a SurvivalReport, lost: &str, job: &str) -> &'a ServiceImpact {
    let scenario = report.scenarios.iter().find(|one| one.name == lost).unwrap();
    scenario.impacts.iter().find(|one| one.job == job).unwrap()
}

fn outage(report: &SurvivalReport, lost: &str, job: &str) -> (LossEffect, Option<i64>) {
    let impact = impact(report, lost, job);
    (impact.effect(), impact.interruption.map(|span| span.seconds))
}

#[test]
fn each_kind_of_gap_is_named_with_its_cause() {
    let global = || JobSpec { kind: JobKind::Global, ..service(1) };
    let bind = |path: &str| mount(service(1), Volume::Bind { source: path.into() }, false);
    let mut shared = bind("/mnt/nfs");
    shared.job_options.shared_paths.push("/mnt/nfs".into());
    let mut scratch = bind("/var/cache/app");
    scratch.job_options.scratch_paths.push("/var/cache/app".into());
    let mut nightly =
        only_on("n1", JobSpec { kind: JobKind::Batch { completions: 1, parallelism: 1 }, ..service(1) });
    nightly.job_options.periodic.get_or_insert_default().cron = vec!["0 3 * * *".into()];
    let mut on_host = service(1);
    on_host.task_options.network.get_or_insert_default().mode = "host".into();
    let table = [
        (service(1), "Survives", ""),
        (on_host, "Survives Warning:entry:web@", "another address"),
        (service(3), "Survives", ""),
        (global(), "Survives", ""),
        (scratch, "Survives", ""),
        (bind("/var/run/docker.sock"), "Survives", ""),
        (promised(database(1, 1)), "Survives", ""),
        (promised(writing("/srv/app")), "Survives", ""),
        (surviving("none", database(1, 1)), "Survives", ""),
        (reserving(service(3), 600), "Survives Warning:capacity:web@n0,n1,n2", "need 0.6 CPU"),
        (database(3, 1), "Survives Warning:data:web@n0,n1,n2", "fewer replicas"),
        (shared, "Survives Warning:data:web@", "/mnt/nfs"),
        (publishing("ingress", service(3)), "Survives Warning:entry:web@", "not redirected"),
        (
            publishing("", service(3)),
            "Survives Warning:port:web@n0,n1,n2 Warning:entry:web@",
            "8080 is taken",
        ),
        (publishing("", service(1)), "Fails Fatal:entry:web@n0", "host mode"),
        (only_on("n1", service(2)), "Fails Fatal:constraint:web@n1", "node.name == n1"),
        (only_on("n1", global()), "Fails Fatal:constraint:web@n1", "global"),
        (only_on("n9", global()), "Fails Fatal:constraint:web@", "satisfies node.name == n9"),
        (only_on("n1", promised(database(1, 1))), "Fails Fatal:constraint:web@n1", "node.name == n1"),
        (nightly, "Fails Fatal:capacity:web@n1", "next runs"),
        (database(1, 1), "Fails Fatal:data:web@n0", "web.data.0 is on one machine only"),
        (writing("/srv/app"), "Fails Fatal:data:web@n0", "/srv/app is on one machine only"),
        (bind("/srv/app"), "Fails Fatal:data:web@n0", "restarts without the data in /srv/app"),
        (standby("", database(1, 1)), "Fails Fatal:data:web@n0", "only a user can promote"),
        (standby("15s", database(1, 1)), "Fails Fatal:data:web@n0", "too old"),
        (reserving(service(1), 2000), "Fails Fatal:capacity:web@", "it is not running: need 2 CPU"),
        (needing("absent", service(1)), "Fails Fatal:dependency:web@", "waits for absent"),
        (service(0), "Fails Fatal:tasks:@", "no service is running"),
    ];
    for (spec, expected, cause) in table {
        let report = check(&deployed([spec]));
        expect(&report, expected);
        has(report.gaps.first().map_or("", |gap| &gap.message), cause);
    }
}

#[test]
fn an_application_that_replicates_needs_a_majority() {
    for (replicas, replication, expected, loss) in [
        (3, "synchronous", "Survives", ""),
        (3, "asynchronous", "Survives", "those not yet replicated"),
        (2, "synchronous", "Fails Fatal:spread:web@n0,n1", ""),
    ] {
        let options = VolumeOptions { per_slot: true, replication: replication.into(), ..sized(1) };
        let mut spec =
            promised(mount(service(replicas), Volume::Named { source: "data".into(), options }, false));
        spec.job_options.failover_time = "40s".into();
        let report = check(&deployed([spec]));
        expect(&report, expected);
        assert_eq!(outage(&report, "n0", "web"), (LossEffect::Continues, Some(40)));
        assert_eq!(impact(&report, "n0", "web").loss_message, loss);
    }
}

#[test]
fn a_path_that_is_only_read_can_tie_a_service_too() {
    let mut s = machines();
    s.run(locate("/srv/media", "n2", false), 0);
    deploy(&mut s, promised(following(service(1), "/srv/media", true)));
    let report = check(&s);
    expect(&report, "Fails Fatal:data:web@n2");
    has(&report.summary, "the loss of n2 (web: it reads /srv/media");
}

#[test]
fn times_follow_the_waits_of_the_job() {
    let mut patient = service(1);
    patient.job_options.on_node_loss.get_or_insert_default().replace_after = "10m".into();
    // An election, a lease, the wait, propagation, and a start.
    for (spec, effect, seconds) in [
        (service(3), LossEffect::Continues, 3),
        (service(1), LossEffect::Recovers, 1 + 5 + 2 + 5),
        (fenced(service(1)), LossEffect::Recovers, 1 + 5 + 25 + 2 + 5),
        (standby("5m", database(1, 1)), LossEffect::Recovers, 1 + 5 + 31 + 2 + 5),
        (patient, LossEffect::Recovers, 1 + 5 + 600 + 2 + 5),
    ] {
        assert_eq!(outage(&check(&deployed([spec])), "n0", "web"), (effect, Some(seconds)));
    }
}

#[test]
fn a_slow_start_is_pending_and_then_counts_twice() {
    let mut s = deployed([service(1)]);
    let task = s.ready().remove(0);
    let running_since = Some(s.cluster.lab.now);
    let status = |state| {
        let health = Some(TaskHealth { state, output: "".into(), lapses: 0 }.into());
        TaskStatus { health, running_since, ..task.status.clone() }
    };
    s.cluster.tell(task.id, status(HealthState::Starting));
    expect(&check(&s), "Pending Pending:tasks:web@");
    s.wait(20);
    s.cluster.tell(task.id, status(HealthState::Healthy));
    assert_eq!(impact(&check(&s), "n0", "web").start_time.unwrap().seconds, 40);
    s.cluster.tell(task.id, status(HealthState::Unhealthy));
    expect(&check(&s), "Fails Fatal:tasks:web@");
}

#[test]
fn a_quick_start_does_not_hide_the_slow_one_before_it() {
    let mut s = deployed([service(1)]);
    let task = s.ready().remove(0);
    let began = s.cluster.lab.now;
    s.wait(20);
    let event = |kind, at| TaskEvent { kind, at, code: None, detail: None };
    let events = [event(TaskEventKind::Started, began), event(TaskEventKind::Healthy, s.cluster.lab.now)];
    s.cluster.tell(task.id, TaskStatus { events: events.into(), ..task.status.clone() });
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 60);
    s.cluster.judge(NodeId(0), NodeStatus::Ready);
    lead(&mut s, 8);
    keep(&mut s.cluster, None);
    assert_eq!(s.nodes(), [2]);
    assert_eq!(impact(&check(&s), "n2", "web").start_time.unwrap().seconds, 40);
}

#[test]
fn a_quick_restart_in_place_does_not_hide_the_slow_start() {
    let mut s = deployed([service(1)]);
    let task = s.ready().remove(0);
    let mut events = Vec::new();
    for (kind, seconds) in [
        (TaskEventKind::Started, 20),
        (TaskEventKind::Healthy, 5),
        (TaskEventKind::Started, 2),
        (TaskEventKind::Healthy, 1),
    ] {
        events.push(TaskEvent { kind, at: s.cluster.lab.now, code: None, detail: None });
        s.wait(seconds);
    }
    s.cluster.tell(task.id, TaskStatus { events: events.into(), ..task.status.clone() });
    assert_eq!(impact(&check(&s), "n0", "web").start_time.unwrap().seconds, 40);
}

#[test]
fn only_a_start_without_failures_is_left_to_the_cluster() {
    let waits = |s: &Scenario| Vec::from_iter(check(s).gaps.iter().map(|gap| gap.remedy.starts_with("wait")));
    for failure in [TaskState::Rejected, TaskState::Failed] {
        let mut s = machines();
        let job = s.cluster.submit(in_shop(pinned(service(1))));
        s.cluster.submit(in_shop(pinned(needing("web", named("proxy", service(1))))));
        s.cluster.settle();
        assert_eq!(waits(&s), [true, true]);
        let task = s.cluster.live(job)[&0].id;
        s.cluster.end(task, failure);
        assert_eq!(waits(&s), [false, false], "{:?}", check(&s).gaps);
        s.cluster.settle();
        assert_eq!(waits(&s), [false, false], "{:?}", check(&s).gaps);
    }
}

#[test]
fn the_report_is_the_same_between_updates_and_comes_true() {
    let mut s = deployed([promised(database(1, 1))]);
    let first = check(&s);
    for _ in 0..12 {
        lead(&mut s, 1);
        assert_eq!(check(&s), first);
    }
    let stated = impact(&first, "n0", "web");
    assert_eq!(
        (stated.message.as_str(), stated.loss_message.as_str()),
        ("restarts on n1 from its standby copy", "up to 50s")
    );
    let plan = plan_outage(state(&s), &[NodeId(0)].into(), s.cluster.lab.now).unwrap();
    assert_eq!(plan.displaced[0].outcome, Ok(NodeId(1)));
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, (stated.interruption.unwrap().seconds - 6 - stated.start_time.unwrap().seconds) as u64);
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn a_replica_that_is_not_ready_can_lose_writes_too() {
    let mut s = deployed([promised(database(2, 1))]);
    let task = s.ready().remove(0);
    let home = state(&s).node_of(&task).unwrap().name.to_string();
    let health = Some(TaskHealth { state: HealthState::Starting, output: "".into(), lapses: 0 }.into());
    s.cluster.tell(task.id, TaskStatus { health, ..task.status.clone() });
    let report = check(&s);
    assert_eq!(outage(&report, &home, "web"), (LossEffect::Continues, Some(0)));
    assert_eq!(impact(&report, &home, "web").loss_message, "up to 50s");
}

#[test]
fn slow_and_failing_updates_fail_the_check_and_leave_the_stated_loss() {
    let mut s = deployed([promised(database(1, 1))]);
    let copies = sets(state(&s), &Group::containing(state(&s), "default", DATA))[0].names();
    let blank = pb::StandbyReport { namespace: "default".into(), copies, ..Default::default() };
    let copied_ms = Some(s.cluster.lab.now.as_millis());
    let took = |update_ms| pb::StandbyReport { copied_ms, update_ms, ..blank.clone() };
    let failure = pb::StandbyReport { error: "cannot read".into(), ..blank.clone() };
    for (report, seconds, expected, cause, loss) in [
        (took(30_000), 0, "Fails Fatal:data:web@n0", "its last update took 30s", "up to 50s"),
        (took(7000), 25, "Survives", "", "up to 50s"),
        (took(7000), 1, "Pending Pending:data:web@n0", "more than 25s old", "up to 51s, over the limit"),
        (failure, 74, "Fails Fatal:data:web@n0", "cannot read", "up to 2m5s, over the limit"),
    ] {
        s.run(Action::StandbyReport(report), seconds);
        let report = check(&s);
        expect(&report, expected);
        has(report.gaps.first().map_or("", |gap| &gap.message), cause);
        assert_eq!(impact(&report, "n0", "web").loss_message, loss);
        assert_eq!(report.max_lost_writes.unwrap().seconds, 50);
    }
}

#[test]
fn the_stated_loss_covers_the_interval_and_the_fence() {
    let mut hourly = promised(database(1, 1));
    hourly.job_options.standby.get_or_insert_default().every = "1h".into();
    // Only `survive` cuts the grace period short.
    for (spec, seconds) in
        [(promised(database(1, 1)), 25 + 25), (standby("5m", database(1, 1)), 25 + 30), (hourly, 7200 + 25)]
    {
        assert_eq!(check(&deployed([spec])).max_lost_writes.unwrap().seconds, seconds);
    }
}

#[test]
fn a_failover_waits_for_the_grace_period_only_for_an_older_agent_or_a_single_instance() {
    let delay =
        |s: &Scenario| state(s).tasks().find_map(|task| state(s).fencing_delay(task)).unwrap().as_secs();
    let mut s = deployed([promised(database(1, 1))]);
    assert_eq!(delay(&s), 15);

    let mut older = state(&s).node(NodeId(0)).unwrap().facts.clone();
    assert!(older.capabilities.remove(&quorate_model::capability::spec_capability(5)));
    s.cluster.lab.node_with(0, older).unwrap();
    assert_eq!(delay(&s), 20);

    let mut single = promised(database(1, 1));
    single.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    assert_eq!(delay(&deployed([single])), 20);
}

#[test]
fn a_promise_is_pending_until_its_copies_exist() {
    let mut s = machines();
    s.cluster.submit(in_shop(pinned(promised(database(1, 1)))));
    let foreseen = forecast(state(&s), &inputs(&s), EVERYTHING);
    expect(&check(&s), "Pending Pending:tasks:web@");
    s.wait(5);
    expect(&check(&s), "Pending Pending:data:web@n0");
    lead(&mut s, 5);
    expect(&check(&s), "Pending Pending:image:web@n0");
    keep(&mut s.cluster, Some(NodeId(1)));
    expect(&check(&s), "Pending Pending:image:web@n0");
    lead(&mut s, 30);
    // A further spare, from which n1 could get the image.
    keep(&mut s.cluster, Some(NodeId(1)));
    expect(&check(&s), "Survives Warning:image:web@n0");
    let spares = state(&s).list::<pb::ImageCopy>("").filter(|copy| copy.node > 0);
    let put_copies =
        spares.map(|copy| pb::ImageCopy { problem: "no space".into(), ..copy.clone() }).collect();
    s.run(pb::ImageOperation { put_copies, ..Default::default() }, 0);
    expect(&check(&s), "Fails Fatal:image:web@n0");
    keep(&mut s.cluster, None);
    assert_eq!(check(&s).promise(), SurvivalVerdict::Survives);
    assert_eq!(check(&s), foreseen);
}

#[test]
fn replicas_on_one_machine_are_pending_only_if_the_cluster_spreads_them() {
    for (spec, expected) in [
        (service(2), "Survives Warning:spread:web@n0"),
        (promised(service(2)), "Pending Pending:spread:web@n0"),
    ] {
        let mut s = machines();
        let others = [NodeId(1), NodeId(2)];
        others.into_iter().for_each(|node| s.cluster.judge(node, NodeStatus::Down));
        deploy(&mut s, spec);
        others.into_iter().for_each(|node| s.cluster.judge(node, NodeStatus::Ready));
        keep(&mut s.cluster, None);
        expect(&check(&s), expected);
    }
}

#[test]
fn a_local_image_must_be_found_on_another_node() {
    let mut s = machines();
    let mut spec = in_shop(service(1));
    spec.containers.values_mut().for_each(|container| container.pull = ImagePull::Never);
    s.run(apply(spec), 10);
    expect(&check(&s), "Fails Fatal:image:web@n0");
    let found_images =
        unrecorded_images(state(&s), EVERYTHING).into_keys().map(|image| (image, NodeId(2))).collect();
    let report = check_with(&s, &Inputs { found_images, ..inputs(&s) });
    expect(&report, "Survives");
    assert_eq!(outage(&report, "n0", "web").1, Some(13 + 5), "n1 rejects it first");
}

/// A job of another namespace. Its priority is 50.
fn foreign(name: &str, cpu_millis: u64) -> JobSpec {
    JobSpec { namespace: "other".parse().unwrap(), ..named(name, reserving(service(1), cpu_millis)) }
}

/// Runs the job on `node` without tying it there.
fn deploy_on(s: &mut Scenario, node: &str, spec: JobSpec) {
    deploy(s, only_on(node, spec.clone()));
    deploy(s, spec);
}

#[test]
fn a_quicker_replacement_of_another_stack_takes_the_room_first() {
    let mut s = deployed([standby("5m", reserving(database(1, 1), 400))]);
    deploy(&mut s, only_on("n1", foreign("secret-1", 300)));
    deploy(&mut s, only_on("n2", foreign("secret-2", 900)));
    expect(&check(&s), "Survives");
    deploy_on(&mut s, "n0", foreign("secret-3", 500));
    let report = check(&s);
    expect(&report, "Fails Fatal:capacity:web@n0");
    assert!(!format!("{report:?}").contains("secret"));
}

#[test]
fn a_copy_that_waits_only_for_room_has_its_loss_stated() {
    let crowded = |max_age| {
        let mut s = deployed([standby(max_age, reserving(database(1, 1), 400))]);
        deploy(&mut s, only_on("n1", foreign("large-1", 900)));
        deploy(&mut s, only_on("n2", foreign("large-2", 900)));
        s
    };
    let mut s = crowded("5m");
    let automatic = check(&s);
    expect(&automatic, "Fails Fatal:capacity:web@n0");
    let stated = impact(&automatic, "n0", "web");
    assert_eq!((stated.effect(), stated.loss_message.as_str()), (LossEffect::StaysDown, "up to 55s"));
    assert_eq!((stated.data[0].standby_node.as_str(), stated.data[0].lost_writes.unwrap().seconds), ("", 55));
    assert_eq!(automatic.max_lost_writes.unwrap().seconds, 55);

    let copies = sets(state(&s), &Group::containing(state(&s), "default", DATA))[0].names();
    let failure = pb::StandbyReport {
        namespace: "default".into(),
        copies,
        error: "cannot read".into(),
        ..Default::default()
    };
    s.run(Action::StandbyReport(failure), 120);
    let stale = check(&s);
    has(&impact(&stale, "n0", "web").loss_message, "over the limit");
    assert!(stale.gaps.iter().any(|gap| gap.message.contains("cannot read")), "{:?}", stale.gaps);

    // No room promotes a copy that is left to a user, or one that is too old.
    for max_age in ["", "15s"] {
        let report = check(&crowded(max_age));
        has(&impact(&report, "n0", "web").loss_message, "unless the machine returns");
        assert_eq!(report.max_lost_writes, None);
    }
}

#[test]
fn a_service_can_fall_to_the_loss_of_a_machine_that_it_is_not_on() {
    let mut s = deployed([JobSpec { priority: 10, ..reserving(service(1), 900) }]);
    s.run(quorate_state::preemption::configure(true), 0);
    deploy(&mut s, foreign("secret-1", 900));
    deploy(&mut s, only_on("n2", foreign("secret-2", 900)));
    let report = check(&s);
    expect(&report, "Fails Fatal:capacity:web@n0,n1");
    has(&impact(&report, "n1", "web").message, "higher priority");
    assert!(!format!("{report:?}").contains("secret"));
}

#[test]
fn dependents_share_the_fate_of_what_they_need() {
    let chain = |db: JobSpec| {
        check(&deployed([
            named("db", db),
            needing("db", named("api", service(3))),
            needing("api", service(3)),
        ]))
    };
    let report = chain(standby("5m", database(1, 1)));
    let expected = [44, 54, 64].map(|seconds| (LossEffect::Recovers, Some(seconds)));
    assert_eq!(["db", "api", "web"].map(|job| outage(&report, "n0", job)), expected);
    assert_eq!(impact(&report, "n0", "web").task_effect(), LossEffect::Continues);
    let report = chain(database(1, 1));
    expect(&report, "Fails Fatal:data:db@n0");
    assert_eq!(outage(&report, "n0", "web"), (LossEffect::StaysDown, None));
    expect(&chain(surviving("none", database(1, 1))), "Fails Fatal:dependency:api@n0");
}

#[test]
fn a_dependent_with_limited_restarts_gets_a_warning() {
    let mut never = service(3);
    never.restart.condition = RestartCondition::Never;
    let mut limited = service(3);
    limited.reschedule.attempts = Some(0);
    for (spec, machines) in [(never, "n0,n1,n2"), (limited, "n0")] {
        let report = check(&deployed([named("db", promised(database(1, 1))), needing("db", spec)]));
        expect(&report, &format!("Survives Warning:policy:web@{machines}"));
        has(&report.summary, "restart policy");
    }
}

#[test]
fn a_policy_that_gives_up_after_a_quick_reboot_gets_a_warning() {
    let warned = "Survives Warning:policy:web@n0";
    for (condition, restarts, replacements, expected) in [
        (RestartCondition::Never, 3, None, warned),
        (RestartCondition::OnFailure, 0, Some(0), warned),
        (RestartCondition::OnFailure, 3, Some(0), "Survives"),
        (RestartCondition::OnFailure, 0, None, "Survives"),
    ] {
        let mut spec = promised(service(1));
        spec.restart.condition = condition;
        spec.restart.attempts = restarts;
        spec.reschedule.attempts = replacements;
        let report = check(&deployed([spec]));
        expect(&report, expected);
        assert_eq!(report.summary.contains("restart policy"), expected == warned);
    }
}

#[test]
fn a_spare_with_a_different_image_under_the_tag_gets_a_warning() {
    let mut s = machines();
    s.run(apply(in_shop(promised(service(1)))), 10);
    keep(&mut s.cluster, None);
    expect(&check(&s), "Survives");
    let spares = state(&s).list::<pb::ImageCopy>("").filter(|copy| copy.node > 0);
    let put_copies =
        spares.map(|copy| pb::ImageCopy { configuration: "older".into(), ..copy.clone() }).collect();
    s.run(pb::ImageOperation { put_copies, ..Default::default() }, 0);
    let report = check(&s);
    expect(&report, "Survives Warning:image:web@n0");
    has(&report.gaps[0].message, "a different image under the tag app:1");
    has(&report.summary, "a different image");
}

#[test]
fn the_summary_mentions_data_that_may_be_left_behind() {
    let mut spec = mount(service(1), Volume::Bind { source: "/srv/app".into() }, false);
    spec.job_options.placement.get_or_insert_default().allow_fresh_volume = true;
    let report = check(&deployed([spec]));
    expect(&report, "Survives Warning:data:web@n0");
    has(&report.summary, "without its data");
}

#[test]
fn a_schedule_survives_only_once_its_data_has_a_copy() {
    let with_data = |spec| mount(spec, Volume::Named { source: "data".into(), options: sized(1) }, false);
    let mut s = deployed([surviving("none", with_data(service(1)))]);
    let mut nightly = promised(with_data(crate::cluster::batch(1, 1)));
    nightly.job_options.periodic.get_or_insert_default().cron = vec!["0 3 * * *".into()];
    s.cluster.submit(in_shop(pinned(nightly)));
    assert_eq!(check(&s).verdict(), SurvivalVerdict::Pending);
    lead(&mut s, 8);
    expect(&check(&s), "Survives");
}

#[test]
fn a_stopped_service_counts_only_as_a_dependency() {
    for (spec, expected) in
        [(service(3), "Survives"), (needing("db", service(3)), "Fails Fatal:dependency:web@")]
    {
        let mut s = deployed([named("db", database(1, 1)), spec]);
        s.cluster.delete("db", false);
        s.wait(1);
        expect(&check(&s), expected);
    }
}

#[test]
fn a_batch_that_may_not_run_twice_is_not_repeated() {
    let mut s = machines();
    let mut spec = pinned(crate::cluster::batch(1, 1));
    spec.restart.condition = RestartCondition::Never;
    s.run(apply(spec), 5);
    expect(&report(state(&s), &inputs(&s), EVERYTHING), "Fails Fatal:policy:import@n0");
}

#[test]
fn without_a_quorum_only_what_still_runs_survives() {
    let table: [(JobSpec, &[&str], &str); 6] = [
        (service(1), &["n0"], "Fails Fatal:quorum:web@n0"),
        (service(1), &["m1"], "Survives Warning:quorum:@m1"),
        (service(3), &["n0", "n1"], "Survives Warning:quorum:web@n0,n1"),
        (fenced(service(1)), &["m1"], "Fails Fatal:quorum:web@m1"),
        (promised(database(1, 1)), &["n2"], "Survives Warning:quorum:@n2"),
        // Its standby copy is there, so nobody can confirm that it has no successor.
        (promised(database(1, 1)), &["n1"], "Fails Fatal:quorum:web@n1"),
    ];
    for (spec, names, expected) in table {
        let s = deployed([spec]);
        expect(&check_with(&s, &voters(&s, names)), expected);
    }
}

#[test]
fn a_spare_is_about_to_replace_a_voter_that_is_down() {
    let s = deployed([service(1)]);
    let mut inputs = voters(&s, &["n0", "n1", "m1"]);
    inputs.members[2].is_healthy = false;
    expect(&check_with(&s, &inputs), "Fails Fatal:quorum:web@n0 Warning:quorum:@n1");
    inputs.members.push(Member { name: "n2".into(), is_voter: false, is_healthy: true });
    expect(&check_with(&s, &inputs), "Pending Pending:quorum:web@n0 Warning:quorum:@n1");
}

#[test]
fn a_zone_is_suspected_first_and_is_no_part_of_the_promise() {
    let mut s = deployed([promised(service(1)), named("everywhere", service(3))]);
    for node in ["n0", "n1"] {
        let set = [("zone".into(), "east".into())].into();
        s.run(Kind::Label(pb::NodeLabel { node: node.into(), set, remove: Vec::new() }), 0);
    }
    let apart =
        Inputs { mass_silence_wait: Some(Duration::from_secs(60)), ..voters(&s, &["m1", "m2", "m3"]) };
    assert_eq!(outage(&report(state(&s), &apart, EVERYTHING), "east", "web").1, Some(5 + 60 + 2 + 5));
    let shop = Scope::Stack { namespace: &Name::default_namespace(), name: "shop" };
    let both = reports(state(&s), &inputs(&s), &[EVERYTHING, shop]);
    assert_eq!((both[0].verdict(), both[0].promise()), (SurvivalVerdict::Fails, SurvivalVerdict::Survives));
    assert_eq!(both[1], check(&s));
}

#[test]
fn a_floating_address_needs_a_second_holder() {
    let mut s = deployed([publishing("ingress", service(1))]);
    has(&check(&s).summary, "visitors need a floating address");
    let address = "192.0.2.100";
    let mut floating = state(&s).floating_addresses().next().cloned().unwrap_or_default();
    floating.address = address.into();
    floating.router_id = 7;
    s.run(network_operation::Action::AddAddress(floating), 0);
    for (node, holds, ready, expected) in [
        (2, true, true, "Fails Fatal:entry:web@n2"),
        (1, false, false, "Pending Pending:entry:web@n2"),
        (1, false, true, "Survives"),
    ] {
        let mut peer = state(&s).network_peer(NodeId(node)).unwrap().clone();
        peer.floating = vec![Default::default()];
        peer.floating[0].address = address.into();
        peer.floating[0].source = peer.address.clone();
        peer.floating[0].holds = holds;
        peer.floating[0].ready = ready;
        s.run(network_operation::Action::Announce(peer), 0);
        expect(&check(&s), expected);
    }
    assert_eq!(outage(&check(&s), "n2", "web"), (LossEffect::Continues, Some(3)));
}

#[test]
fn managed_records_need_a_leader_and_their_time_to_live() {
    let mut spec = service(3);
    spec.ports.insert("http".parse().unwrap(), Port { container: 80, ..Port::default() });
    spec.job_options.routes.push(Route { host: "shop.example.test".into(), ..Route::default() });
    let mut s = machines();
    let key = pb::SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    s.run(pb::secret_operation::Action::InitKeyring(key), 0);
    let namespaces = vec!["default".into()];
    let zone = pb::DnsZone {
        name: "example.test".into(),
        key_id: "k".into(),
        namespaces,
        ttl_seconds: 30,
        ..Default::default()
    };
    s.run(
        pb::dns_operation::Action::SetZone(pb::DnsZoneChange { zone: Some(zone), ..Default::default() }),
        0,
    );
    deploy(&mut s, spec);
    expect(&check(&s), "Survives");
    assert_eq!(outage(&check(&s), "n1", "web"), (LossEffect::Continues, Some(1 + 5 + 2 + 30)));
    assert_eq!(outage(&check_with(&s, &voters(&s, &["n1"])), "n1", "web"), (LossEffect::StaysDown, None));
}

#[test]
fn a_forecast_names_the_service_and_the_reason() {
    let with_device = |mut spec: JobSpec| {
        spec.containers.values_mut().next().unwrap().options.devices.push("/dev/ttyUSB0".into());
        spec
    };
    let large = |name| named(name, reserving(service(1), 600));
    let migration = named("migrate", crate::cluster::batch(1, 1));
    let mut after_migration = needing("migrate", database(1, 1));
    after_migration.job_options.depends_on[0].condition = "completed".into();
    let table = [
        (vec![migration, after_migration], "Survives"),
        (vec![writing("/srv/app")], "Survives"),
        (vec![with_device(service(1))], "Fails Fatal:device:web@n1"),
        (vec![with_device(database(1, 1))], "Fails Fatal:device:web@n1"),
        (
            vec![large("a"), large("b"), large("c")],
            "Fails Fatal:capacity:a@n0 Fatal:capacity:b@n1 Fatal:capacity:c@n2",
        ),
    ];
    for (specs, expected) in table {
        let mut s = machines();
        s.run(
            pb::DeviceOperation {
                paths: vec![pb::DevicePath { path: "/dev/ttyUSB0".into(), nodes: vec![1] }],
            },
            0,
        );
        for spec in specs {
            s.cluster.submit(in_shop(pinned(promised(spec))));
        }
        let report = forecast(state(&s), &inputs(&s), EVERYTHING);
        expect(&report, expected);
        assert_eq!(report.promise(), report.verdict());
    }
}

#[test]
fn a_forecast_judges_the_new_version() {
    for (cpu_millis, expected) in [(200, "Survives"), (2000, "Fails Fatal:capacity:web@")] {
        let mut s = deployed([service(3)]);
        s.cluster.submit(in_shop(pinned(promised(reserving(service(3), cpu_millis)))));
        expect(&forecast(state(&s), &inputs(&s), EVERYTHING), expected);
    }
}

#[test]
fn a_long_report_keeps_the_worst_scenarios() {
    let (cluster, _) = Cluster::with(120, only_on("n99", service(1)));
    let view = &cluster.lab.state;
    let report = report(view, &Inputs::new(view, cluster.lab.now), EVERYTHING);
    assert_eq!((report.scenarios.len(), report.omitted_scenarios), (100, 20));
    assert_eq!(outage(&report, "n99", "web").0, LossEffect::StaysDown);
}

#[test]
fn a_check_does_not_pass_for_a_stack_that_is_down() {
    let mut s =
        deployed([promised(named("worker", service(2))), publishing("ingress", named("site", service(2)))]);
    let checked = |s: &Scenario| {
        let mut report = check(s);
        assert_eq!(report.verdict(), SurvivalVerdict::Survives, "{report:?}");
        fail_if_down(&mut report, state(s), EVERYTHING, |_, _| Some(crate::conditions::report(&s.cluster)));
        report
    };
    assert_eq!(checked(&s).verdict(), SurvivalVerdict::Survives);
    s.cluster.delete("site", false);
    s.wait(20);
    let report = checked(&s);
    assert_eq!((report.verdict(), report.promise()), (SurvivalVerdict::Fails, SurvivalVerdict::Survives));
    has(&report.summary, "stack shop is down: service site: it is stopped");
}
