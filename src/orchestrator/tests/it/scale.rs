//! Services: filling slots, scaling, losing nodes.

use quorate_model::{NodeStatus, TaskState};
use quorate_state::lab::with_image;

use crate::cluster::{Cluster, service};

#[test]
fn each_replica_gets_a_slot_and_runs() {
    let (cluster, job) = Cluster::with(3, service(5));
    assert_eq!(cluster.slots(job), [0, 1, 2, 3, 4]);
    assert_eq!(cluster.count(job, TaskState::Running), 5);
}

#[test]
fn a_service_of_a_thousand_is_one_small_command() {
    let mut cluster = Cluster::new(1);
    cluster.submit(service(1000));
    let commands = cluster.commands("service");
    let [quorate_state::Command::CreateTasks { groups, .. }] = &commands[..] else { panic!("{commands:?}") };
    assert_eq!((groups.len(), groups[0].count), (1, 1000));
}

#[test]
fn scaling_up_fills_the_lowest_missing_slots() {
    let (mut cluster, job) = Cluster::with(3, service(4));
    let victim = cluster.live(job)[&1].id;
    cluster
        .lab
        .done(quorate_state::Command::SetDesired { desired: TaskState::Remove, tasks: vec![victim] })
        .unwrap();
    cluster.scale(5);
    cluster.settle();
    assert_eq!(cluster.slots(job), [0, 2, 3, 4, 5], "slot 1 still stops: two must not run in it at once");
    cluster.converge();
    cluster.scale(6);
    cluster.converge();
    assert_eq!(cluster.slots(job), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn scaling_replaces_nothing() {
    let (mut cluster, job) = Cluster::with(3, service(3));
    let before: Vec<_> = cluster.live(job).into_values().map(|t| t.id).collect();
    cluster.scale(6);
    cluster.converge();
    cluster.scale(3);
    cluster.converge();
    let after: Vec<_> = cluster.live(job).into_values().map(|t| t.id).collect();
    assert_eq!(before, after);
}

#[test]
fn scaling_down_takes_the_unplaced_then_the_not_running_first() {
    let mut cluster = Cluster::new(1);
    let job = cluster.submit(service(12));
    cluster.settle();
    // Ten fit; let all but slot 0 run.
    let first = cluster.live(job)[&0].id;
    for task in cluster.live(job).into_values().filter(|t| t.node.is_some() && t.id != first) {
        cluster.end(task.id, TaskState::Running);
    }
    cluster.scale(9);
    cluster.settle();
    assert_eq!(cluster.slots(job), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
}

#[test]
fn scaling_down_keeps_the_nodes_even() {
    let mut cluster = Cluster::new(2);
    let job = cluster.submit(service(3));
    cluster.converge();
    let nodes = cluster.nodes.clone();
    let on =
        |cluster: &Cluster, node| cluster.live(job).into_values().filter(|t| t.node == Some(node)).count();
    assert_eq!((on(&cluster, nodes[0]), on(&cluster, nodes[1])), (2, 1));
    cluster.scale(2);
    cluster.converge();
    assert_eq!((on(&cluster, nodes[0]), on(&cluster, nodes[1])), (1, 1), "the crowded node gives one up");
    assert_eq!(cluster.slots(job), [0, 1]);
}

#[test]
fn a_closed_slot_is_forgotten_with_its_history() {
    let (mut cluster, job) = Cluster::with(2, service(3));
    cluster.scale(1);
    cluster.converge();
    assert_eq!(cluster.lab.state.tasks_of(job).count(), 1);
    cluster.scale(0);
    cluster.converge();
    assert_eq!(cluster.lab.state.task_count(), 0);
}

#[test]
fn tasks_of_a_lost_node_are_replaced_at_once_and_without_blame() {
    let (mut cluster, job) = Cluster::with(2, service(2));
    let lost = cluster.live(job)[&0].clone();
    cluster.judge(lost.node.unwrap(), NodeStatus::Down);
    cluster.pass();
    let new = cluster.live(job)[&0].clone();
    assert!(new.id != lost.id && new.attempt == 0 && new.not_before <= cluster.lab.now, "{new:?}");
    assert!(cluster.lab.state.task(lost.id).unwrap().is_live(), "it may still be serving");
    cluster.converge();
    assert_eq!(cluster.lab.state.task(lost.id).unwrap().desired, TaskState::Shutdown);
    assert_ne!(cluster.live(job)[&0].node, lost.node);
    cluster.judge(lost.node.unwrap(), NodeStatus::Ready);
    cluster.converge();
    assert_eq!(cluster.live(job)[&0].id, new.id, "its return moves nothing back");
    assert_eq!(cluster.lab.state.task(lost.id).unwrap().status.state, TaskState::Shutdown);
}

#[test]
fn a_replacement_that_one_leader_began_is_finished_by_the_next() {
    let (mut cluster, job) = Cluster::with(2, service(1));
    let lost = cluster.live(job)[&0].clone();
    cluster.judge(lost.node.unwrap(), NodeStatus::Down);
    let commands = cluster.commands("service");
    cluster.run(commands[0].clone());
    assert_eq!(cluster.live(job)[&0].node, None, "the old leader got no further");
    cluster.converge();
    let replacement = &cluster.live(job)[&0];
    assert!(replacement.id != lost.id && replacement.is_up(), "{replacement:?}");
}

#[test]
fn scaling_down_remembers_a_crash_of_a_version_that_was_restored() {
    let (mut cluster, job) = Cluster::with(1, service(2));
    cluster.submit(with_image(service(2), "app:2"));
    cluster.submit(service(2));
    cluster.wait_out();
    cluster.end(cluster.live(job)[&0].id, TaskState::Failed);
    cluster.settle();
    let backoff = cluster.live(job)[&0].not_before.since(cluster.lab.now);
    cluster.lab.pass(backoff);
    cluster.settle();
    cluster.end(cluster.live(job)[&0].id, TaskState::Running);
    assert_eq!(cluster.count(job, TaskState::Running), 2);
    cluster.scale(1);
    cluster.settle();
    assert_eq!(cluster.slots(job), [1]);
}

#[test]
fn scaling_down_keeps_the_crashed_replica_that_has_been_up_for_longest() {
    let (mut cluster, job) = Cluster::with(1, service(2));
    for slot in [1, 0] {
        cluster.end(cluster.live(job)[&slot].id, TaskState::Failed);
        cluster.settle();
        let backoff = cluster.live(job)[&slot].not_before.since(cluster.lab.now);
        cluster.lab.pass(backoff);
        cluster.settle();
        cluster.end(cluster.live(job)[&slot].id, TaskState::Running);
        cluster.lab.pass(std::time::Duration::from_secs(1));
    }
    assert!(cluster.live(job).values().all(|task| task.tracking.crash_streak().is_some()));
    cluster.scale(1);
    cluster.settle();
    assert_eq!(cluster.slots(job), [1]);
}
