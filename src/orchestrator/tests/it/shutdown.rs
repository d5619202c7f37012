//! A machine that is shutting down, and still has its lease.

use quorate_model::{
    JobKind, JobSpec, NodeCondition, NodeId, NodeStatus, TaskId, TaskState, TaskStatus, Volume, VolumeOptions,
};
use quorate_state::lab;

use crate::{
    cluster::service,
    half_dead::report_facts,
    neighbors::{constrained, related},
    one_machine::member,
    paths::mount,
    scenario::{Scenario, apply, with_volume},
};

/// The agent of n0 announces the shutdown, and reports its tasks as not running.
pub(crate) fn shut_down(s: &mut Scenario) {
    let view = s.cluster.lab.state.clone();
    for task in view.tasks_on(NodeId(0)).filter(|task| task.is_live()) {
        // `unknown` keeps the scenario's agents from starting it again.
        s.cluster.tell(task.id, TaskStatus { running_since: None, unknown: true, ..task.status.clone() });
    }
    report_facts(s, |facts| {
        facts.conditions.insert(NodeCondition::ShuttingDown, "test".to_owned());
    });
}

fn boot(s: &mut Scenario, id: TaskId) {
    report_facts(s, |facts| facts.conditions.clear());
    let status = s.cluster.lab.state.task(id).unwrap().status.clone();
    s.cluster.tell(id, TaskStatus { unknown: false, ..status });
    s.wait(30);
}

fn live_tasks(s: &Scenario) -> Vec<TaskId> {
    s.cluster.lab.state.tasks_of(s.job).filter(|task| task.is_live()).map(|task| task.id).collect()
}

fn edited(edit: impl FnOnce(&mut JobSpec)) -> JobSpec {
    let mut spec = service(1);
    edit(&mut spec);
    spec
}

fn fresh(mut spec: JobSpec) -> JobSpec {
    spec.job_options.placement.get_or_insert_default().allow_fresh_volume = true;
    spec
}

fn nfs() -> Volume {
    let driver_options = [("type".into(), "nfs".into())].into();
    Volume::Named {
        source: "share".into(),
        options: VolumeOptions { driver_options, ..VolumeOptions::default() },
    }
}

fn host_path(source: &str) -> Volume {
    Volume::Bind { source: source.into() }
}

#[test]
fn replicas_without_data_serve_elsewhere_before_the_node_is_down() {
    let mut s = Scenario::new(2, service(6));
    assert!(s.nodes().contains(&0));
    shut_down(&mut s);
    s.wait(1);
    assert_eq!(s.nodes(), [1; 6]);

    let moved = s.ids();
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(60);
    assert_eq!(s.ids(), moved);
    assert_eq!(live_tasks(&s), moved);
}

#[test]
fn a_slow_copy_holds_up_no_other_and_outlasts_the_lease() {
    let mut s = Scenario::new(2, service(4));
    assert_eq!(s.nodes()[0], 0);
    s.broken_copy = Some("pulling");
    shut_down(&mut s);
    s.wait(1);
    assert_eq!(s.nodes(), [1; 3]);

    let with_copy = live_tasks(&s);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(60);
    assert_eq!(live_tasks(&s), with_copy);

    s.broken_copy = None;
    s.wait(1);
    assert_eq!(s.nodes(), [1; 4]);
    assert_eq!(live_tasks(&s), s.ids());
    assert!(s.ids().iter().all(|id| with_copy.contains(id)));
}

#[test]
fn without_another_node_a_replica_gets_no_copy_and_resumes_after_the_boot() {
    let mut s = Scenario::new(1, service(1));
    let before = s.ids();
    shut_down(&mut s);
    s.wait(60);
    assert_eq!(live_tasks(&s), before);
    boot(&mut s, before[0]);
    assert_eq!(s.ids(), before);
}

#[test]
fn a_replica_resumes_after_the_boot_if_its_copy_cannot_start() {
    let mut s = Scenario::new(2, service(1));
    s.broken_copy = Some("missing");
    let before = s.ids();
    shut_down(&mut s);
    s.wait(20);
    assert!(s.cluster.lab.state.tasks_of(s.job).any(|task| task.status.state == TaskState::Rejected));
    boot(&mut s, before[0]);
    assert_eq!(s.ids(), before);
    assert_eq!(live_tasks(&s), before);
}

#[test]
fn a_copy_that_runs_but_is_not_ready_does_not_take_the_slot() {
    let mut s = Scenario::new(2, service(1));
    s.broken_copy = Some("unready");
    let before = s.ids();
    shut_down(&mut s);
    s.wait(20);
    let live = live_tasks(&s);
    assert_eq!(live.len(), 2);
    assert!(live.contains(&before[0]));
}

#[test]
fn a_replica_that_writes_to_shared_storage_moves_only_once_its_node_is_down() {
    let mut in_shared_path = mount(service(1), host_path("/mnt/nfs/db"), false);
    in_shared_path.job_options.shared_paths.push("/mnt/nfs".into());
    for (index, spec) in [mount(service(1), nfs(), false), in_shared_path].into_iter().enumerate() {
        let mut s = Scenario::new(2, spec);
        let before = s.ids();
        assert_eq!(s.nodes(), [0], "spec {index}");
        shut_down(&mut s);
        s.wait(60);
        assert_eq!(live_tasks(&s), before, "spec {index}");
        s.cluster.judge(NodeId(0), NodeStatus::Down);
        s.wait(1);
        assert_eq!(s.nodes(), [1], "spec {index}");
    }
}

#[test]
fn a_replica_that_writes_to_no_storage_moves_at_once() {
    let mounts = [
        (nfs(), true),
        (host_path("/srv/site"), true),
        (host_path("/etc/localtime"), false),
        (Volume::Tmpfs { size_bytes: 0 }, false),
    ];
    for (index, (volume, read_only)) in mounts.into_iter().enumerate() {
        let mut s = Scenario::new(2, mount(service(1), volume, read_only));
        assert_eq!(s.nodes(), [0], "mount {index}");
        shut_down(&mut s);
        s.wait(1);
        assert_eq!(s.nodes(), [1], "mount {index}");
    }
}

#[test]
fn a_replica_that_has_data_or_asks_for_a_wait_stays() {
    let specs = [
        with_volume(service(1)),
        with_volume(fresh(service(1))),
        fresh(service(1)),
        edited(|spec| spec.job_options.on_node_loss.get_or_insert_default().single_instance = true),
        edited(|spec| spec.job_options.on_node_loss.get_or_insert_default().replace_after = "5m".into()),
        edited(|spec| spec.job_options.on_node_loss.get_or_insert_default().on_return = "stop-newer".into()),
    ];
    for (index, spec) in specs.into_iter().enumerate() {
        let mut s = Scenario::new(2, spec);
        let before = s.ids();
        assert_eq!(s.nodes(), [0], "spec {index}");
        shut_down(&mut s);
        s.wait(60);
        assert_eq!(live_tasks(&s), before, "spec {index}");
    }
}

#[test]
fn a_replica_stays_if_one_that_should_wait_would_follow_it() {
    let cache = |target| {
        let spec = lab::spec("cache", JobKind::Service { replicas: 1 }).unwrap();
        related(with_volume(fresh(spec)), target, true)
    };
    let mut patient = member("worker");
    patient.job_options.on_node_loss.get_or_insert_default().replace_after = "5m".into();
    let cases = [
        (member("web"), vec![with_volume(fresh(member("cache")))]),
        (member("web"), vec![patient]),
        (member("web"), vec![mount(member("db"), nfs(), false)]),
        (service(1), vec![cache("web")]),
        (member("web"), vec![member("api"), cache("api")]),
    ];
    for (index, (web, others)) in cases.into_iter().enumerate() {
        let mut s = Scenario::new(2, web);
        for other in others {
            s.run(apply(other), 20);
        }
        let places = |s: &Scenario| -> Vec<_> {
            s.cluster.lab.state.tasks().map(|task| (task.id, task.node, task.is_live())).collect()
        };
        let before = places(&s);
        assert!(before.iter().all(|(_, node, _)| *node == Some(NodeId(0))), "case {index}: {before:?}");
        shut_down(&mut s);
        s.wait(60);
        assert_eq!(places(&s), before, "case {index}");
    }
}

#[test]
fn a_replica_leaves_a_member_of_its_group_that_is_bound_by_data() {
    let mut s = Scenario::new(2, member("web"));
    s.run(apply(with_volume(member("db"))), 20);
    assert_eq!(s.nodes(), [0]);
    shut_down(&mut s);
    s.wait(1);
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn a_failed_constraint_neither_blocks_the_move_nor_forces_a_copy() {
    let with_failed_update = |nodes| {
        let mut s = Scenario::new(nodes, service(1));
        s.run(apply(constrained(service(1), "node.labels.role == egde")), 1);
        assert_eq!((s.status(2), s.nodes()), ("failed", vec![0]));
        s
    };
    let mut s = with_failed_update(2);
    shut_down(&mut s);
    s.wait(1);
    assert_eq!(s.nodes(), [1]);

    let mut alone = with_failed_update(1);
    let before = alone.ids();
    shut_down(&mut alone);
    alone.wait(60);
    assert_eq!(live_tasks(&alone), before);
}
