//! Updates that cannot work take nothing away, and new jobs that keep crashing do not succeed.

use quorate_model::{Constraint, JobKind, JobSpec, NodeId, NodeStatus, TaskState, TaskStatus};
use quorate_orchestrator::dry_run;
use quorate_state::{
    lab::{self, with_image},
    pb::{NodeLabel, RolloutVerb, rollout_operation::Kind},
};

use crate::{
    cluster::{Cluster, service},
    scenario::{Scenario, apply, control, drain, release, reserving, with_volume},
};

fn constrained(mut spec: JobSpec, text: &str) -> JobSpec {
    spec.placement.constraints.push(Constraint::parse("constraint", text).unwrap());
    spec
}

fn global() -> JobSpec {
    lab::spec("web", JobKind::Global).unwrap()
}

#[test]
fn an_update_that_no_node_could_run_fails_at_once_and_keeps_every_task() {
    let typo = |spec| constrained(spec, "node.labels.role == egde");
    let cases = [
        (service(2), reserving(service(2), 5_000), "CPU"),
        (service(2), typo(service(2)), "egde"),
        (service(2), typo(with_image(service(2), "app:2")), "egde"),
        (global(), typo(global()), "egde"),
        (global(), reserving(global(), 5_000), "CPU"),
    ];
    for (old, new, reason) in cases {
        let mut s = Scenario::new(2, old);
        let before = s.ids();
        let plan = dry_run(&s.cluster.lab.state, new.clone().into(), s.cluster.lab.now).unwrap();
        assert!(plan.blocked.unwrap().1.to_string().contains(reason));
        s.run(apply(new), 1);
        assert_eq!(s.status(2), "failed");
        assert!(s.deployment(2).reason.contains(reason), "{}", s.deployment(2).reason);
        s.wait(700);
        assert_eq!(s.ids(), before);
        // The mistake does not keep the old version from being repaired.
        s.cluster.end(before[0], TaskState::Failed);
        s.wait(20);
        assert_eq!(s.serving("app:1"), 2, "{reason}");
    }
}

#[test]
fn a_failed_constraint_does_not_block_a_drain_or_the_replacement_of_a_lost_task() {
    let mut s = Scenario::new(3, service(2));
    s.run(apply(constrained(service(2), "node.labels.role == egde")), 1);
    s.run(drain("n0", None), 30);
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    s.wait(1);
    assert_eq!(s.nodes(), [2, 2]);
}

#[test]
fn an_update_waits_for_room_without_stopping_anything() {
    let mut s = Scenario::new(1, reserving(service(1), 400));
    let other = JobSpec { name: "other".parse().unwrap(), ..reserving(service(1), 500) };
    s.run(apply(other), 10);
    let before = s.ids();
    s.run(apply(reserving(service(1), 600)), 60);
    assert_eq!((s.ids(), s.status(2)), (before.clone(), "running"));
    assert!(s.deployment(2).progress.as_ref().unwrap().unplaceable);
    s.wait(250);
    assert_eq!((s.ids(), s.status(2)), (before, "failed"));
    s.run(apply(reserving(service(1), 550)), 10);
    s.cluster.delete("other", true);
    s.wait(30);
    assert_eq!(s.status(3), "successful");
}

#[test]
fn two_successors_do_not_count_on_the_same_room() {
    let grown = release(reserving(service(2), 900), "app:2", |u| u.parallelism = "all".into());
    let mut s = Scenario::new(1, reserving(service(2), 400));
    s.run(apply(grown), 60);
    assert_eq!((s.serving("app:1"), s.fewest), (2, 2));
}

#[test]
fn a_global_job_leaves_its_excluded_nodes_in_turns() {
    let mut s = Scenario::new(4, global());
    s.run(apply(constrained(global(), "node.name == n3")), 1);
    let mut counts = vec![s.ready().len()];
    for _ in 0..3 {
        s.wait(10);
        counts.push(s.ready().len());
    }
    assert_eq!((counts, s.status(2)), (vec![4, 3, 2, 1], "successful"));
}

#[test]
fn a_global_canary_moves_when_its_update_comes_to_exclude_the_node() {
    let mut s = Scenario::new(2, global());
    let spec = constrained(global(), "node.labels.role != edge");
    s.run(apply(release(spec, "app:2", |update| update.canary = "1".into())), 20);
    assert_eq!(s.nodes(), [0, 0, 1]);
    let set = [("role".to_owned(), "edge".to_owned())].into();
    s.run(Kind::Label(NodeLabel { node: "n0".into(), set, ..Default::default() }), 20);
    assert_eq!(s.nodes(), [0, 1, 1]);
    assert_eq!((s.status(2), s.serving("app:1"), s.serving("app:2")), ("awaiting promotion", 2, 1));
}

#[test]
fn a_failed_global_release_without_constraints_keeps_no_task_on_a_node_that_is_relabelled() {
    let inner = |image| constrained(with_image(global(), image), "node.labels.role != edge");
    let canary = |spec| release(spec, "crash", |update| update.canary = "1".into());
    let mut s = Scenario::new(3, inner("app:1"));
    s.run(apply(canary(global())), 60);
    s.run(apply(canary(inner("crash"))), 60);
    assert_eq!((s.status(3), s.serving("app:1")), ("failed", 3));
    let set = [("role".to_owned(), "edge".to_owned())].into();
    s.run(Kind::Label(NodeLabel { node: "n2".into(), set, ..Default::default() }), 20);
    assert_eq!(s.serving("app:1"), 2);
}

#[test]
fn a_global_update_that_continues_after_failing_closes_only_the_slots_whose_tasks_end() {
    let mut s = Scenario::new(2, global());
    let before = s.ids();
    let typo = constrained(global(), "node.labels.role == egde");
    s.run(apply(release(typo, "app:1", |update| update.on_failure = "continue".into())), 60);
    assert_eq!((s.status(2), s.ids()), ("failed", before.clone()));
    s.cluster.end(before[0], TaskState::Failed);
    s.wait(20);
    let open = s.cluster.lab.state.tasks_of(s.job).filter(|task| task.desired < TaskState::Remove);
    assert_eq!(open.map(|task| task.id).collect::<Vec<_>>(), before[1..]);
}

#[test]
fn scaling_after_a_failure_prefers_what_serves() {
    let mut s = Scenario::new(2, service(2));
    s.run(apply(with_image(service(2), "crash")), 15);
    assert_eq!((s.status(2), s.serving("crash")), ("failed", 1));
    s.cluster.scale(1);
    s.wait(1);
    assert_eq!((s.serving("app:1"), s.serving("crash")), (1, 0));
    s.cluster.scale(3);
    s.wait(1);
    assert_eq!(s.serving("app:1"), 3);
}

#[test]
fn scaling_up_prefers_a_superseded_version_to_the_one_that_failed() {
    let mut s = Scenario::new(2, service(3));
    s.run(apply(release(service(3), "app:2", |update| update.parallelism = "all".into())), 1);
    s.run(apply(with_image(service(3), "app:3")), 15);
    s.cluster.end(s.ids()[1], TaskState::Failed);
    s.wait(10);
    assert_eq!((s.status(3), s.serving("app:2"), s.serving("app:3")), ("failed", 1, 2));
    s.cluster.scale(4);
    s.wait(1);
    assert_eq!(s.serving("app:2"), 2);
}

#[test]
fn one_crash_of_the_stable_version_does_not_spread_a_paused_one() {
    let mut s = Scenario::new(2, service(2));
    s.run(apply(with_image(service(2), "app:2")), 1);
    s.run(control(RolloutVerb::Pause), 20);
    s.cluster.scale(3);
    s.wait(1);
    s.cluster.end(s.ids()[1], TaskState::Failed);
    s.cluster.scale(4);
    s.wait(5);
    assert_eq!((s.serving("app:1"), s.serving("app:2")), (3, 1));
}

/// Lets the only task run for two seconds, exit, and be restarted in place two seconds later.
fn crash_once(s: &mut Scenario) {
    s.wait(2);
    let task = s.ready().remove(0);
    s.cluster.wait_for_restart(task.id);
    s.cluster.settle();
    s.cluster.lab.pass(std::time::Duration::from_secs(2));
    let status = s.cluster.lab.state.task(task.id).unwrap().status.clone();
    s.cluster.tell(task.id, TaskStatus { running_since: Some(s.cluster.lab.now), ..status });
}

#[test]
fn a_new_job_that_keeps_crashing_fails_until_it_has_been_stable() {
    let mut cluster = Cluster::new(1);
    let job = cluster.submit(service(1));
    let mut s = Scenario { cluster, job, passes: Default::default(), fewest: 0, broken_copy: None };
    (0..3).for_each(|_| crash_once(&mut s));
    assert_eq!(s.status(1), "running", "what it needs may still be starting");
    (0..3).for_each(|_| crash_once(&mut s));
    assert_eq!(s.status(1), "failed");
    assert!(s.deployment(1).reason.contains("keeps failing"));
    s.wait(9);
    assert_eq!((s.status(1), s.ready()[0].tracking.is_crash_looping()), ("failed", true));
    s.wait(1);
    assert_eq!((s.status(1), s.ready()[0].tracking.is_crash_looping()), ("successful", false));
}

#[test]
fn a_resumed_deployment_that_is_still_stuck_fails_again() {
    let mut s = Scenario::new(2, with_volume(service(2)));
    s.run(drain("n1", None), 1);
    s.run(apply(with_image(with_volume(service(2)), "app:2")), 700);
    assert_eq!((s.status(2), s.serving("app:2")), ("failed", 1));
    s.run(control(RolloutVerb::Resume), 700);
    assert_eq!(s.status(2), "failed");
}

#[test]
fn a_move_that_fits_nowhere_does_not_hold_up_the_drain_of_another_version() {
    let mut s = Scenario::new(1, service(3));
    s.run(apply(constrained(with_image(service(3), "app:2"), "node.name == n0")), 1);
    s.run(control(RolloutVerb::Pause), 20);
    s.cluster.join();
    s.run(drain("n0", None), 1);
    assert_eq!(s.nodes(), [0, 0, 1, 0], "one at a time");
    s.wait(30);
    assert_eq!(s.nodes(), [0, 1, 1]);
}

#[test]
fn a_waiting_canary_of_a_misplaced_replica_does_not_hold_up_a_drain() {
    let spec = constrained(service(2), "node.labels.role != edge");
    let mut s = Scenario::new(2, spec.clone());
    s.cluster.join();
    s.run(apply(release(spec, "app:2", |update| update.canary = "1".into())), 20);
    assert_eq!(s.nodes(), [0, 2, 1]);
    let set = [("role".to_owned(), "edge".to_owned())].into();
    s.run(Kind::Label(NodeLabel { node: "n0".into(), set, ..Default::default() }), 1);
    s.run(drain("n1", None), 30);
    assert_eq!(s.nodes(), [0, 2, 2]);
}
