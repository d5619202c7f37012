//! Namespace quotas: admission, accounting and the nodes of global jobs.

use quorate_model::{JobKind, JobSpec, Name, NodeId, NodeStatus, Slot, TaskState, quota::amount};
use quorate_state::{
    Builder, Command, NewTasks,
    lab::{self, with_image},
    pb::{self, quota_operation::Action, rollout_operation::Kind},
};

use crate::{
    cluster::{batch, service},
    scenario::{Scenario, apply, control, release, reserving},
};

fn limit(resource: &str, value: u64) -> Action {
    let limits = [(resource.to_owned(), value)].into();
    Action::Set(pb::QuotaSet { namespace: "default".into(), limits, remove: Vec::new() })
}

fn used(s: &Scenario, resource: &str) -> u64 {
    amount(&s.cluster.lab.state.quota("default").unwrap().used, resource)
}

fn scale(replicas: u32) -> Command {
    Command::ScaleJob {
        namespace: Name::default_namespace(),
        name: "web".parse().unwrap(),
        replicas,
        expect: None,
    }
}

fn global(name: &str) -> JobSpec {
    lab::spec(name, JobKind::Global).unwrap()
}

#[test]
fn a_refusal_names_every_exceeded_limit_and_changes_nothing() {
    let mut s = Scenario::new(2, service(2));
    s.run(limit("cpu", 250), 0);
    s.run(limit("jobs", 1), 0);
    let before = s.cluster.lab.state.clone();
    assert_eq!(
        s.refused(apply(batch(9, 2))),
        "job import exceeds the quota of namespace default (cpu: needs 0.2 more, with 0.2 of 0.25 in use; jobs: \
         needs 1 more, with 1 of 1 in use)"
    );
    assert!(before.records().skip(1).eq(s.cluster.lab.state.records().skip(1)));
    s.run(apply(JobSpec { namespace: "default-2".parse().unwrap(), ..batch(9, 2) }), 0);
    assert_eq!(used(&s, "jobs"), 1);
}

#[test]
fn every_way_to_grow_or_start_a_job_is_checked() {
    let mut s = Scenario::new(2, service(3));
    s.run(scale(2), 0);
    s.run(limit("cpu", 200), 0);
    let namespace = "default".to_owned();
    let job = "web".to_owned();
    let revert =
        pb::RolloutRevert { namespace: namespace.clone(), job: job.clone(), version: 1, expect: None };
    for command in
        [scale(3), apply(reserving(service(2), 101)), Kind::Revert(revert).into(), apply(global("logs"))]
    {
        assert!(s.refused(command).contains("exceeds the quota"));
    }
    s.cluster.delete("web", false);
    s.wait(1);
    s.run(apply(batch(1, 1)), 0);
    let restart = Kind::Restart(pb::RolloutRestart { namespace, job, ..Default::default() });
    for command in [scale(2), apply(service(2)), restart.into()] {
        assert!(s.refused(command).contains("exceeds the quota"));
    }
}

#[test]
fn a_rollback_needs_room_for_the_restored_version() {
    let mut s = Scenario::new(2, service(2));
    s.run(apply(with_image(reserving(service(2), 50), "unready")), 0);
    s.run(limit("cpu", 100), 0);
    assert!(s.refused(control(pb::RolloutVerb::Rollback)).contains("exceeds the quota"));
    s.run(limit("cpu", 200), 0);
    s.run(control(pb::RolloutVerb::Rollback), 30);
    assert_eq!((s.serving("app:1"), used(&s, "cpu")), (2, 200));
}

#[test]
fn a_job_over_its_quota_keeps_running_and_can_be_updated_or_shrunk() {
    let mut s = Scenario::new(2, service(3));
    let ids = s.ids();
    s.run(limit("tasks", 1), 10);
    assert_eq!(s.ids(), ids);
    s.run(apply(release(service(3), "app:2", |update| update.order = "start-first".into())), 60);
    assert_eq!((s.serving("app:2"), s.fewest), (3, 3));
    s.run(scale(2), 0);
    assert!(s.refused(scale(3)).contains("2 of 1 in use"));
}

#[test]
fn a_finished_batch_frees_its_share() {
    let mut s = Scenario::new(1, batch(1, 5));
    s.run(limit("tasks", 1), 0);
    assert_eq!(used(&s, "tasks"), 1);
    s.cluster.end(s.ids()[0], TaskState::Complete);
    s.wait(1);
    s.run(apply(service(1)), 0);
    assert!(s.refused(apply(with_image(batch(1, 5), "app:2"))).contains("exceeds the quota"));
}

#[test]
fn a_global_job_takes_new_nodes_as_quota_becomes_free() {
    let mut s = Scenario::new(2, global("logs"));
    s.run(limit("tasks", 3), 0);
    s.run(apply(service(1)), 0);
    (0..3).for_each(|_| s.cluster.join());
    let groups = vec![NewTasks { first: Slot(2), count: 1, attempt: 0, not_before: s.cluster.lab.now }];
    s.cluster.run(Command::CreateTasks { job: s.job, version: quorate_model::JobVersion(1), groups });
    assert_eq!(s.cluster.slots(s.job), [0, 1]);
    s.run(apply(with_image(global("logs"), "app:2")), 30);
    assert_eq!((s.nodes(), s.serving("app:2")), (vec![0, 1], 2));
    s.run(scale(0), 0);
    assert_eq!(s.nodes(), [0, 1, 2]);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(0);
    s.run(limit("tasks", 0), 10);
    assert_eq!((s.nodes(), used(&s, "tasks")), (vec![1, 2], 3), "the task of the down node still counts");
    s.run(Action::Delete("default".into()), 0);
    assert_eq!((s.nodes(), s.cluster.lab.state.count::<pb::QuotaCharge>()), (vec![1, 2, 3, 4], 0));
}

#[test]
fn a_global_batch_visits_new_nodes_in_turn() {
    let mut s = Scenario::new(1, lab::spec("cleanup", JobKind::GlobalBatch).unwrap());
    s.run(limit("tasks", 1), 0);
    (0..2).for_each(|_| s.cluster.join());
    for node in 0..3 {
        s.wait(0);
        assert_eq!((s.nodes(), s.job_status()), (vec![node], "active"));
        s.cluster.end(s.ids()[0], TaskState::Complete);
    }
    s.wait(0);
    assert_eq!((s.job_status(), used(&s, "jobs")), ("complete", 0));
}

#[test]
fn totals_survive_an_overflow_and_a_snapshot() {
    let mut s = Scenario::new(1, batch(1, 1));
    s.run(limit("jobs", 2), 0);
    let mut huge = service(1_000_000);
    huge.containers.values_mut().for_each(|container| container.reserve.memory_bytes = 64 << 40);
    s.cluster.submit(huge);
    s.cluster.delete("web", true);
    assert_eq!(used(&s, "memory"), 32 << 20);
    let mut builder = Builder::default();
    s.cluster.lab.state.records().for_each(|record| builder.push(record).unwrap());
    assert!(builder.finish().unwrap().records().eq(s.cluster.lab.state.records()));
}

/// A job that reserves `cpu_millis` in a task, and then waits for the promotion of a version that reserves nothing.
fn shrink_without_promotion(s: &mut Scenario, name: &str, stack: &str, cpu_millis: u64) {
    let mut spec = lab::spec(name, JobKind::Service { replicas: 1 }).unwrap();
    spec.job_options.stack = stack.to_owned();
    s.run(apply(reserving(spec.clone(), cpu_millis)), 20);
    s.run(apply(release(reserving(spec, 0), "small", |update| update.canary = "1".into())), 20);
}

fn reserved_cpu(s: &Scenario) -> u64 {
    let state = &s.cluster.lab.state;
    state.nodes().map(|node| state.usage(node.id).cpu_millis).sum()
}

#[test]
fn tasks_that_outlast_their_version_stay_charged() {
    let mut s = Scenario::new(2, service(0));
    s.run(limit("cpu", 300), 0);
    shrink_without_promotion(&mut s, "a", "", 300);
    let lingering = s.cluster.lab.state.lingering(&Name::default_namespace(), |_| true);
    assert_eq!([used(&s, "cpu"), amount(&lingering, "cpu")], [0, 300]);
    assert!(s.refused(apply(batch(1, 1))).contains("0.3 still held by tasks"));
    s.cluster.delete("a", false);
    assert!(s.refused(apply(batch(1, 1))).contains("0.3 still held by tasks"));
    s.wait(1);
    s.run(apply(batch(1, 1)), 0);
}

#[test]
fn the_jobs_of_a_stack_hold_at_most_twice_the_quota() {
    let mut s = Scenario::new(2, service(0));
    s.run(limit("cpu", 300), 0);
    shrink_without_promotion(&mut s, "a", "shop", 300);
    shrink_without_promotion(&mut s, "b", "shop", 300);
    let mut third = reserving(lab::spec("c", JobKind::Service { replicas: 1 }).unwrap(), 300);
    third.job_options.stack = "shop".to_owned();
    s.run(apply(third), 20);
    assert_eq!(reserved_cpu(&s), 600);
    let waiting = s.cluster.lab.state.unplaced().next().unwrap().explanation.clone().unwrap();
    assert!(waiting.to_string().contains("twice its quota"), "{waiting}");
    s.cluster.delete("a", false);
    s.wait(5);
    assert_eq!((s.cluster.lab.state.unplaced_count(), reserved_cpu(&s)), (0, 600));
}
