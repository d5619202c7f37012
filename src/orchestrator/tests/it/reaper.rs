//! The reaper: bounded history.

use std::time::Duration;

use quorate_model::{JobId, Settings, TaskState};
use quorate_state::Command;

use crate::cluster::{Cluster, service};

fn crash(cluster: &mut Cluster, job: JobId, times: u32) {
    for _ in 0..times {
        let task = cluster.live(job)[&0].id;
        cluster.end(task, TaskState::Failed);
        cluster.settle();
        cluster.lab.pass(Duration::from_secs(700));
        cluster.converge();
    }
}

fn keep(cluster: &mut Cluster, task_history: u32) {
    let settings = Settings { task_history, ..Settings::default() };
    cluster.lab.done(Command::UpdateSettings { settings }).unwrap();
}

#[test]
fn the_newest_ended_tasks_of_a_slot_are_kept() {
    let (mut cluster, job) = Cluster::with(1, service(1));
    keep(&mut cluster, 2);
    crash(&mut cluster, job, 5);
    let tasks: Vec<_> = cluster.lab.state.tasks_of(job).map(|t| (t.attempt, t.status.state)).collect();
    assert_eq!(tasks, [(3, TaskState::Failed), (4, TaskState::Failed), (5, TaskState::Running)]);
}

#[test]
fn without_history_the_row_of_failures_is_still_known() {
    let (mut cluster, job) = Cluster::with(1, service(1));
    keep(&mut cluster, 0);
    crash(&mut cluster, job, 3);
    assert_eq!(cluster.live(job)[&0].attempt, 3);
    assert_eq!(cluster.lab.state.tasks_of(job).count(), 1);
}

#[test]
fn a_given_up_slot_keeps_the_task_that_says_so() {
    let mut spec = service(1);
    spec.reschedule.attempts = Some(0);
    let (mut cluster, job) = Cluster::with(1, spec);
    keep(&mut cluster, 0);
    crash(&mut cluster, job, 1);
    cluster.wait_out();
    let tasks: Vec<_> = cluster.lab.state.tasks_of(job).map(|t| t.status.state).collect();
    assert_eq!(tasks, [TaskState::Failed], "or the reconciler would start it again, forever");
}

#[test]
fn a_stopped_job_keeps_no_more_than_its_history() {
    let (mut cluster, job) = Cluster::with(1, service(3));
    keep(&mut cluster, 0);
    cluster.delete("web", false);
    cluster.converge();
    assert_eq!(cluster.lab.state.tasks_of(job).count(), 0);
}
