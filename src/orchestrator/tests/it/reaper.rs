//! The reaper: bounded history.

use std::time::Duration;

use quorate_model::{JobId, JobVersion, Settings, SlotRole, TaskState};
use quorate_state::Command;

use crate::{
    cluster::{Cluster, service},
    scenario::{Scenario, apply, release},
};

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

/// A service whose only slot has its primary task and a newer canary.
fn with_canary(task_history: u32) -> Scenario {
    let mut s = Scenario::new(1, service(1));
    keep(&mut s.cluster, task_history);
    s.run(apply(release(service(1), "app:2", |update| update.canary = "1".into())), 20);
    assert_eq!(history(&s), [(JobVersion(1), SlotRole::Primary), (JobVersion(2), SlotRole::Surge)]);
    s
}

fn history(s: &Scenario) -> Vec<(JobVersion, SlotRole)> {
    s.cluster.lab.state.tasks_of(s.job).map(|task| (task.version, task.tracking.role)).collect()
}

#[test]
fn a_stopped_service_keeps_its_primary_task_before_a_newer_canary() {
    let mut s = with_canary(1);
    s.cluster.delete("web", false);
    s.cluster.converge();
    assert_eq!(history(&s), [(JobVersion(1), SlotRole::Primary)]);
}

#[test]
fn without_history_a_stopped_primary_task_stays_until_its_canary_has_ended() {
    let mut s = with_canary(0);
    let primary = s.cluster.lab.state.tasks_of(s.job).next().unwrap().id;
    s.cluster.delete("web", false);
    s.cluster.settle();
    s.cluster.end(primary, TaskState::Shutdown);
    s.cluster.settle();
    assert!(s.cluster.lab.state.task(primary).is_some());
    s.cluster.converge();
    assert_eq!(history(&s), []);
}
