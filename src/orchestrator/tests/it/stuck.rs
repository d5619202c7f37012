//! A replica that is stuck holds up no other, and frees no disruption budget.

use quorate_model::{Constraint, JobSpec, SlotRole, TaskState};
use quorate_state::pb::{self, rollout_operation::Kind};

use crate::{
    cluster::service,
    scenario::{Scenario, apply, drain, release, reserving},
};

fn label(s: &mut Scenario, node: u32, key: &str, value: &str) {
    let set = [(key.to_owned(), value.to_owned())].into();
    s.run(Kind::Label(pb::NodeLabel { node: format!("n{node}"), set, remove: vec![] }), 0);
}

/// One replica per rack: slot 0 on n0, which is alone in rack a, and slot 1 on n1, beside n2. n3 has no rack.
fn racked(mut spec: JobSpec) -> (Scenario, JobSpec) {
    for text in ["distinct node.labels.rack", "node.labels.retired != yes"] {
        spec.placement.constraints.push(Constraint::parse("constraint", text).unwrap());
    }
    let mut s = Scenario::new(4, spec.clone());
    for (node, rack) in (0..).zip(["a", "b", "b"]) {
        label(&mut s, node, "rack", rack);
    }
    s.wait(20);
    assert_eq!(s.nodes(), [0, 1]);
    (Scenario { fewest: 2, ..s }, spec)
}

fn single_instance(mut spec: JobSpec) -> JobSpec {
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    spec
}

/// All replicas on n0, and n1 empty.
fn on_first_node(spec: JobSpec) -> Scenario {
    let mut s = Scenario::new(1, release(spec, "app:1", |update| update.healthy_deadline = "30s".into()));
    s.cluster.join();
    s
}

fn surging_slots(s: &Scenario) -> Vec<u32> {
    let live = s.cluster.lab.state.tasks_of(s.job).filter(|task| task.is_live());
    live.filter(|task| task.tracking.role == SlotRole::Surge).map(|task| task.slot.0).collect()
}

#[test]
fn a_replica_without_room_does_not_hold_up_the_drain_of_another_node() {
    for (spec, fewest) in [(service(2), 2), (single_instance(service(2)), 1)] {
        let (mut s, _) = racked(spec);
        s.run(drain("n0", None), 5);
        s.run(drain("n1", None), 10);
        assert_eq!(s.nodes(), [0, 2]);
        label(&mut s, 3, "rack", "a");
        s.wait(15);
        assert_eq!((s.nodes(), s.fewest), (vec![3, 2], fewest));
    }
}

#[test]
fn a_stuck_drain_does_not_hold_up_a_placement_rule() {
    let (mut s, _) = racked(service(2));
    s.run(drain("n0", None), 5);
    label(&mut s, 1, "retired", "yes");
    s.wait(10);
    assert_eq!((s.nodes(), s.fewest), (vec![0, 2], 2));
}

#[test]
fn a_replica_passes_a_stuck_one_when_it_gets_room() {
    let (mut s, _) = racked(service(2));
    for node in ["n2", "n0", "n1"] {
        s.run(drain(node, None), 20);
    }
    assert_eq!(surging_slots(&s), [0]);
    label(&mut s, 3, "rack", "b");
    s.wait(15);
    assert_eq!(s.nodes(), [0, 3]);
}

#[test]
fn replicas_that_waited_for_the_same_room_move_one_at_a_time() {
    let mut s = Scenario::new(1, service(3));
    s.run(drain("n0", None), 400);
    s.cluster.join();
    for slot in 0..3 {
        s.wait(5);
        assert_eq!(surging_slots(&s), [slot]);
        s.wait(5);
    }
}

#[test]
fn a_failing_replacement_does_not_hold_up_the_other_replicas() {
    for image in ["missing", "crash", "unready"] {
        let mut s = on_first_node(service(3));
        s.broken_copy = Some(image);
        let original = s.ids()[0];
        s.run(drain("n0", None), 0);
        assert_eq!(surging_slots(&s), [0], "{image}: one failure may be an accident");
        for _ in 0..65 {
            s.wait(1);
            assert!(surging_slots(&s).len() <= 2, "{image}");
        }
        let stayed = s.ready().into_iter().filter(|task| task.node == Some(s.cluster.nodes[0]));
        assert_eq!((Vec::from_iter(stayed.map(|task| task.id)), s.fewest), (vec![original], 3), "{image}");
    }
}

#[test]
fn a_single_instance_passes_a_failed_replica_only_within_the_budget() {
    for (budget, node) in [("1", 1), ("2", 0)] {
        let mut spec =
            release(single_instance(service(2)), "app:1", |update| update.parallelism = budget.into());
        spec.reschedule.attempts = Some(0);
        let (mut s, _) = racked(spec);
        s.cluster.end(s.ids()[0], TaskState::Failed);
        s.run(drain("n1", None), 20);
        assert_eq!(s.nodes(), [node]);
    }
}

#[test]
fn a_single_instance_is_not_stopped_for_room_that_a_pending_replica_takes() {
    let spec = single_instance(reserving(service(2), 600));
    let mut s = Scenario::new(1, release(spec, "app:1", |update| update.parallelism = "2".into()));
    s.cluster.join();
    s.run(drain("n0", None), 30);
    assert_eq!((s.nodes(), s.fewest), (vec![0, 1], 1));
}

#[test]
fn a_single_instance_is_not_stopped_between_the_crashes_of_another() {
    let (mut s, _) = racked(single_instance(service(2)));
    for crash in 0..4 {
        s.cluster.end(s.ids()[0], TaskState::Failed);
        if crash == 0 {
            s.run(drain("n1", None), 0);
        }
        let has_restarted = (0..300).any(|_| {
            s.wait(1);
            s.ready().len() == 2
        });
        assert_eq!((has_restarted, s.nodes()), (true, vec![0, 1]));
    }
}

#[test]
fn a_start_first_update_and_a_canary_begin_where_there_is_room() {
    for canary in ["", "1"] {
        let (mut s, spec) = racked(reserving(service(2), 600));
        let next = release(spec, "app:2", |update| {
            update.order = "start-first".into();
            update.canary = canary.into();
        });
        s.run(apply(next), 20);
        assert_eq!((s.serving("app:2"), s.fewest), (1, 2), "canary: {canary}");
    }
}

#[test]
fn a_successor_without_room_lends_its_turn() {
    let (mut s, spec) = racked(reserving(service(2), 600));
    s.run(drain("n2", None), 0);
    s.run(apply(release(spec, "app:2", |update| update.order = "start-first".into())), 20);
    assert_eq!(surging_slots(&s), [0]);
    label(&mut s, 3, "rack", "b");
    s.wait(20);
    assert_eq!((s.nodes(), s.serving("app:2"), s.fewest), (vec![0, 3], 1, 2));
}

#[test]
fn an_update_that_continues_in_vain_does_not_hold_up_a_drain() {
    for (image, cpu_millis) in [("app:2", 900), ("unready", 100), ("missing", 100)] {
        let mut s = on_first_node(service(2));
        let neighbor = JobSpec { name: "neighbor".parse().unwrap(), ..reserving(service(1), 500) };
        s.run(apply(neighbor), 0);
        let next = release(reserving(service(2), cpu_millis), image, |update| {
            update.order = "start-first".into();
            update.on_failure = "continue".into();
            update.healthy_deadline = "20s".into();
            update.progress_deadline = "30s".into();
        });
        s.run(apply(next), 0);
        s.run(drain("n0", None), 90);
        assert_eq!((s.nodes(), s.serving("app:1"), s.fewest), (vec![1, 1], 2, 2), "{image}");
    }
}

#[test]
fn a_stuck_move_does_not_hold_up_the_update_of_its_replica() {
    for order in ["start-first", "stop-first"] {
        let mut s = on_first_node(service(1));
        s.broken_copy = Some("unready");
        s.run(drain("n0", None), 60);
        s.broken_copy = None;
        let next = release(service(1), "app:2", |update| {
            update.order = order.into();
            update.healthy_deadline = "30s".into();
        });
        s.run(apply(next), 20);
        assert_eq!((s.nodes(), s.status(2)), (vec![1], "successful"), "{order}");
    }
}
