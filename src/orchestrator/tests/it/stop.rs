//! Stopping and purging.

use quorate_model::{JobStatus, NodeStatus, TaskState};

use crate::cluster::{Cluster, service};

#[test]
fn a_stopped_job_shuts_its_tasks_down_and_keeps_its_record() {
    let (mut cluster, job) = Cluster::with(2, service(3));
    cluster.delete("web", false);
    cluster.converge();
    assert_eq!(cluster.count(job, TaskState::Shutdown), 3);
    assert_eq!(cluster.lab.job_record(job).unwrap().status, JobStatus::Stopped);
}

#[test]
fn a_purged_job_is_forgotten_when_its_last_task_stopped() {
    let (mut cluster, job) = Cluster::with(2, service(3));
    cluster.delete("web", true);
    cluster.settle();
    assert!(cluster.lab.state.job(job).is_some(), "its tasks still stop");
    cluster.converge();
    assert!(cluster.lab.state.job(job).is_none() && cluster.lab.state.task_count() == 0);
}

#[test]
fn a_stopped_job_can_be_purged_later() {
    let (mut cluster, job) = Cluster::with(1, service(2));
    cluster.delete("web", false);
    cluster.converge();
    cluster.delete("web", true);
    cluster.converge();
    assert!(cluster.lab.state.job(job).is_none());
}

#[test]
fn a_purge_does_not_wait_for_a_lost_node() {
    let (mut cluster, job) = Cluster::with(1, service(1));
    cluster.judge(cluster.nodes[0], NodeStatus::Down);
    cluster.delete("web", true);
    cluster.converge();
    assert!(cluster.lab.state.job(job).is_none() && cluster.lab.state.task_count() == 0);
}
