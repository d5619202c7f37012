//! Placement: batches, reasons, waking.

use quorate_model::{Resources, TaskState};
use quorate_orchestrator::MAX_TASKS;
use quorate_state::Command;

use crate::{
    cluster::{Cluster, service},
    scenario::Scenario,
};

#[test]
fn placements_come_in_bounded_commands() {
    let mut cluster = Cluster::new(0);
    let capacity = Resources { cpu_millis: 1_000_000, memory_bytes: 1 << 45 };
    for node in 100..103 {
        cluster.lab.node(node, capacity).unwrap();
    }
    let job = cluster.submit(service(12_000));
    cluster.commands("service").into_iter().for_each(|c| cluster.run(c));
    assert_eq!(cluster.live(job).len(), 12_000, "several commands created them");
    let sizes: Vec<usize> = cluster
        .commands("placement")
        .into_iter()
        .map(|command| match command {
            Command::AssignTasks { placements } => placements.len(),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(sizes, [MAX_TASKS, MAX_TASKS, MAX_TASKS, MAX_TASKS, 2_000]);
    cluster.settle();
    assert_eq!(cluster.count(job, TaskState::Assigned), 12_000);
}

#[test]
fn a_reason_is_written_once_and_again_when_it_changes() {
    let mut cluster = Cluster::new(1);
    let job = cluster.submit(service(11));
    cluster.converge();
    let waiting = cluster.live(job).into_values().find(|t| t.node.is_none()).unwrap();
    assert_eq!(waiting.explanation.unwrap().to_string(), "1 of 1 node: need 0.1 CPU, best free 0");
    assert!(cluster.commands("placement").is_empty(), "no churn in the log");
    cluster.lab.node(9, Resources { cpu_millis: 50, memory_bytes: 1 << 30 }).unwrap();
    cluster.settle();
    let waiting = cluster.live(job).into_values().find(|t| t.node.is_none()).unwrap();
    assert_eq!(waiting.explanation.unwrap().to_string(), "2 of 2 nodes: need 0.1 CPU, best free 0.05");
    cluster.lab.node(10, Resources { cpu_millis: 500, memory_bytes: 1 << 30 }).unwrap();
    cluster.converge();
    assert_eq!(cluster.count(job, TaskState::Running), 11);
    assert!(cluster.lab.state.tasks().all(|t| t.explanation.is_none()));
}

#[test]
fn a_large_backlog_is_skipped_by_rollouts_and_placed_when_capacity_appears() {
    let mut s = Scenario::new(1, service(2));
    let backlog = s.cluster.submit(crate::cluster::batch(300, 300));
    s.wait(10);
    s.cluster.submit(quorate_state::lab::with_image(service(2), "app:2"));
    for _ in 0..5 {
        let outcome = s.passes.pass(&s.cluster.lab.state, s.cluster.lab.now, &[]);
        assert!(!s.passes.covered_backlog());
        outcome.commands.into_iter().for_each(|command| s.cluster.run(command));
        s.cluster.step_agents();
    }
    assert_eq!((s.serving("app:2"), s.cluster.count(backlog, TaskState::Running)), (1, 8));
    s.cluster.delete("web", false);
    s.wait(0);
    assert_eq!(s.cluster.count(backlog, TaskState::Running), 10);
}
