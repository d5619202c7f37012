//! A replica keeps its host name.

use quorate_model::{
    ClusterVersion, JobKind, JobSpec, NodeId, NodeStatus, Resources, TaskStatus, capability,
};
use quorate_state::{
    Command,
    lab::{self, Lab, with_image},
    pb::{self, TransferStepKind as Step, network_operation, volume_operation::Action},
    volume::{groups::Group, hostnames},
};
use quorate_wire::{agent, common::ReplicaHostname};

use crate::{
    cluster::{Cluster, service},
    conditions::announce,
    paths::named,
    scenario::{Scenario, apply, drain, release},
    volume_copies::{DATA, last, lead, move_to, obey, running, state, step},
    volumes::{database, has, storage},
};

/// What the agents of the ready tasks receive, by slot.
fn names(s: &Scenario) -> Vec<String> {
    let name = |task| agent::bindings(state(s), task, state(s).spec_of(task).unwrap()).hostname;
    s.ready().iter().map(name).collect()
}

fn replica(hostname: &str) -> ReplicaHostname {
    ReplicaHostname { job: "web".into(), slot: 0, hostname: hostname.into() }
}

fn saved(s: &Scenario) -> Vec<ReplicaHostname> {
    hostnames::of_volume(state(s), "default", &Group::containing(state(s), "default", DATA), DATA)
}

fn down_and_up(s: &mut Scenario) {
    s.cluster.delete("web", true);
    s.wait(20);
    assert!(state(s).job(s.job).is_none());
    s.job = s.cluster.submit(database(1, 1));
    s.wait(20);
}

fn register(s: &mut Scenario, version: ClusterVersion) {
    for node in 0..3 {
        let mut facts = lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        facts.capabilities = (2..=version.0).map(capability::spec_capability).collect();
        s.cluster.lab.node_with(node, facts).unwrap();
    }
}

/// A database that has run twice at cluster version 4, in a cluster whose managers were upgraded since.
fn upgraded(has_overlay: bool) -> Scenario {
    let mut cluster = Cluster::on(Lab::at_version(ClusterVersion::V4), 0);
    // Only a job that is created after the overlay joins it.
    let job = cluster.submit(named("idle", service(0)));
    let mut s = Scenario { cluster, job, passes: Default::default(), fewest: 0, broken_copy: None };
    // The scheduler needs these capabilities. They have no effect at cluster version 4.
    register(&mut s, ClusterVersion::V5);
    if has_overlay {
        let mut settings = state(&s).network_settings().clone();
        settings.mode = "overlay".into();
        s.run(network_operation::Action::Configure(settings), 0);
        (0..3).for_each(|node| announce(&mut s, node, &[]));
    }
    s.run(Action::Report(storage(0, 4)), 0);
    s.job = s.cluster.submit(with_image(database(1, 1), "app:0"));
    s.wait(20);
    s.run(apply(database(1, 1)), 20);
    obey(&mut s);
    register(&mut s, ClusterVersion::V4);
    s.run(Command::RaiseVersion { version: ClusterVersion::V5 }, 0);
    s
}

#[test]
fn every_kind_of_replacement_keeps_the_name() {
    let mut s = Scenario::new(4, service(2));
    let mut earlier = s.ids();
    let mut expect_successors = |s: &Scenario| {
        assert_eq!(names(s), ["web-r1", "web-r2"]);
        assert_ne!(std::mem::replace(&mut earlier, s.ids()), s.ids());
    };
    s.run(apply(release(service(2), "app:2", |update| update.order = "start-first".into())), 60);
    expect_successors(&s);
    s.run(drain(&format!("n{}", s.nodes()[0]), None), 60);
    expect_successors(&s);
    s.cluster.judge(NodeId(s.nodes()[1]), NodeStatus::Down);
    s.wait(60);
    expect_successors(&s);
}

#[test]
fn runs_and_jobs_with_another_source_of_their_name_get_none() {
    let mut with_hostname = service(1);
    with_hostname.containers.values_mut().for_each(|main| main.options.hostname = "broker".into());
    let mut on_host = service(1);
    on_host.task_options.network.get_or_insert_default().mode = "host".into();
    let batch = JobSpec { kind: JobKind::Batch { completions: 1, parallelism: 1 }, ..service(1) };
    for spec in [with_hostname, on_host, batch] {
        assert_eq!(names(&Scenario::new(1, spec)), [""]);
    }
    assert_eq!(
        names(&Scenario::new(2, JobSpec { kind: JobKind::Global, ..service(1) })),
        ["web-r1", "web-r2"]
    );
}

#[test]
fn the_name_from_before_an_upgrade_outlives_its_task_and_its_job() {
    let mut s = upgraded(true);
    let old = s.ids();
    let name = format!("web-{}", old[0]);
    register(&mut s, ClusterVersion::V5);
    s.wait(20);
    assert_eq!((s.ids(), names(&s), saved(&s)), (old, vec![String::new()], vec![replica(&name)]));

    s.run(move_to("n1"), 0);
    lead(&mut s, 30);
    assert_eq!((s.nodes(), names(&s)), (vec![1], vec![name.clone()]));
    down_and_up(&mut s);
    assert_eq!(names(&s), [name.as_str()]);
    s.cluster.delete("web", true);
    s.wait(20);
    assert_eq!(saved(&s), [replica(&name)]);
}

#[test]
fn without_an_overlay_the_earlier_name_is_the_id_of_the_container() {
    let mut s = upgraded(false);
    register(&mut s, ClusterVersion::V5);
    let task = s.ready().remove(0);
    s.cluster.tell(task.id, TaskStatus { instance: "3f2a09c1d7e4b5a6".into(), ..task.status });
    down_and_up(&mut s);
    assert_eq!(names(&s), ["3f2a09c1d7e4"]);
}

#[test]
fn the_name_that_an_older_agent_gave_last_is_passed_on() {
    let mut s = upgraded(true);
    down_and_up(&mut s);
    // A leader of 0.5.0 has placed it.
    let placements = vec![(s.cluster.live(s.job)[&0].id, NodeId(0))];
    s.run(Command::AssignTasks { placements }, 20);
    assert_eq!(names(&s), [""]);
    let name = format!("web-{}", s.ids()[0]);
    register(&mut s, ClusterVersion::V5);
    s.run(apply(with_image(database(1, 1), "app:2")), 20);
    assert_eq!(names(&s), [name]);
}

#[test]
fn only_a_restore_that_succeeds_brings_back_the_name_in_the_backup() {
    let volume = pb::RestoredVolume {
        name: DATA.into(),
        name_in_backup: DATA.into(),
        hostnames: vec![replica("web-t4")],
        ..Default::default()
    };
    let start = pb::RestoreStart {
        namespace: "default".into(),
        volumes: vec![volume],
        node: "n0".into(),
        ..Default::default()
    };
    let mut s = running(database(1, 1));
    for (outcome, image, expected) in [(Step::Fail, "app:2", "web-r1"), (Step::Succeed, "app:3", "web-t4")] {
        s.run(Action::StartRestore(start.clone()), 0);
        obey(&mut s);
        s.run(step(&last(&s), outcome, ""), 20);
        obey(&mut s);
        assert_eq!(names(&s), [expected]);
        s.run(apply(with_image(database(1, 1), image)), 20);
        assert_eq!(names(&s), [expected]);
    }
}

#[test]
fn a_takeover_names_a_replica_before_its_job_has_a_task() {
    let keep = |name| {
        Action::KeepHostnames(pb::HostnamesKeep {
            namespace: "default".into(),
            replicas: vec![replica(name)],
        })
    };
    let mut s = Scenario::new(2, service(0));
    has(&s.refused(keep("a b")), "invalid host name");
    s.run(keep("3f2a09c1d7e4"), 0);
    s.run(apply(service(2)), 20);
    assert_eq!(names(&s), ["3f2a09c1d7e4", "web-r2"]);
}
