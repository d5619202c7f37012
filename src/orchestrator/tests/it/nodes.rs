//! Nodes: leases, returns, orphans.

use std::time::Duration;

use crate::cluster::{Cluster, service};
use quorate_model::{NodeStatus, TaskState};

#[test]
fn a_node_that_is_overdue_is_marked_down_once() {
    let mut cluster = Cluster::new(2);
    let [lost, ready] = cluster.nodes[..] else { panic!("two nodes") };
    cluster.overdue = vec![lost];
    cluster.pass();
    let record = cluster.lab.state.node(lost).unwrap();
    assert_eq!(record.status, NodeStatus::Down);
    assert_eq!(record.reason, "its agent was not heard for 5s");
    assert_eq!(cluster.lab.state.node(ready).unwrap().status, NodeStatus::Ready);
    assert_eq!(cluster.pass(), 0);
}

#[test]
fn tasks_of_a_node_that_stays_lost_count_as_gone() {
    let (mut cluster, job) = Cluster::with(1, service(2));
    let since = cluster.lab.now;
    cluster.judge(cluster.nodes[0], NodeStatus::Down);
    cluster.converge();
    let due = since.saturating_add(cluster.lab.state.settings().orphan_after);
    assert_eq!(cluster.outcome("nodes").wake_at, Some(due));
    cluster.lab.pass(due.since(since) - Duration::from_millis(1));
    cluster.converge();
    assert_eq!(cluster.count(job, TaskState::Orphaned), 0);
    cluster.lab.pass(Duration::from_millis(1));
    cluster.converge();
    assert_eq!(cluster.count(job, TaskState::Orphaned), 2);
    assert_eq!(cluster.outcome("nodes").wake_at, None);
}
