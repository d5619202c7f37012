//! Batch slots, completions and retries.

use std::time::Duration;

use quorate_model::{JobId, JobStatus, NodeStatus, TaskState};
use quorate_state::lab::with_image;

use crate::cluster::{Cluster, batch};

fn status(cluster: &Cluster, job: JobId) -> JobStatus {
    cluster.lab.job_record(job).unwrap().status
}

fn finish_one(cluster: &mut Cluster, job: JobId, state: TaskState) {
    let task = cluster.live(job).into_values().find(|t| t.node.is_some()).unwrap().id;
    cluster.end(task, state);
    cluster.converge();
}

#[test]
fn lanes_run_until_enough_have_succeeded() {
    let (mut cluster, job) = Cluster::with(2, batch(5, 2));
    let mut most = 0;
    for done in 1..=5 {
        most = most.max(cluster.live(job).len());
        assert_eq!(cluster.live(job).len(), 2.min(6 - done), "never more than are still needed");
        finish_one(&mut cluster, job, TaskState::Complete);
    }
    assert_eq!((most, status(&cluster, job)), (2, JobStatus::Complete));
    assert_eq!(cluster.lab.job_record(job).unwrap().succeeded, 5);
    assert!(cluster.live(job).is_empty());
}

#[test]
fn a_failed_run_is_tried_again_with_back_off() {
    let (mut cluster, job) = Cluster::with(1, batch(1, 1));
    finish_one(&mut cluster, job, TaskState::Failed);
    let next = cluster.live(job)[&0].clone();
    assert_eq!((next.attempt, next.node), (1, None));
    cluster.lab.pass(Duration::from_secs(5));
    cluster.converge();
    finish_one(&mut cluster, job, TaskState::Complete);
    assert_eq!(status(&cluster, job), JobStatus::Complete);
}

#[test]
fn a_batch_fails_when_its_attempts_are_used_up_in_every_lane() {
    let mut spec = batch(4, 2);
    spec.reschedule.attempts = Some(0);
    let (mut cluster, job) = Cluster::with(1, spec.clone());
    finish_one(&mut cluster, job, TaskState::Failed);
    assert_eq!(
        (status(&cluster, job), cluster.live(job).len()),
        (JobStatus::Active, 1),
        "the other lane goes on"
    );
    finish_one(&mut cluster, job, TaskState::Failed);
    assert_eq!(status(&cluster, job), JobStatus::Failed);
    cluster.submit(with_image(spec, "app:2"));
    cluster.converge();
    assert_eq!(
        (status(&cluster, job), cluster.live(job).len()),
        (JobStatus::Active, 2),
        "a corrected one starts afresh"
    );
}

#[test]
fn a_lost_node_costs_no_attempt() {
    let mut spec = batch(1, 1);
    spec.reschedule.attempts = Some(0);
    let (mut cluster, job) = Cluster::with(2, spec);
    let node = cluster.live(job)[&0].node.unwrap();
    cluster.judge(node, NodeStatus::Down);
    cluster.converge();
    let next = cluster.live(job)[&0].clone();
    assert!(next.node.is_some_and(|n| n != node) && next.attempt == 0, "{next:?}");
}

#[test]
fn less_parallelism_stops_the_surplus_and_closes_its_lanes() {
    let (mut cluster, job) = Cluster::with(1, batch(10, 4));
    cluster.submit(batch(10, 1));
    cluster.converge();
    assert_eq!(cluster.slots(job), [0]);
    assert!(cluster.lab.state.tasks_of(job).all(|t| t.slot.0 == 0), "lanes beyond the width keep no history");
}

#[test]
fn a_new_image_stops_old_runs_and_counts_afresh() {
    let (mut cluster, job) = Cluster::with(1, batch(3, 1));
    finish_one(&mut cluster, job, TaskState::Complete);
    cluster.submit(with_image(batch(3, 1), "app:2"));
    cluster.converge();
    assert_eq!(cluster.lab.job_record(job).unwrap().succeeded, 0);
    assert_eq!(cluster.live(job)[&0].version.0, 2);
}
