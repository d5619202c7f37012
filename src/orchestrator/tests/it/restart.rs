//! Replacement of terminal tasks.

use std::time::Duration;

use quorate_model::{JobSpec, RestartCondition, Task, TaskState};

use crate::cluster::{Cluster, service};

fn policy(condition: RestartCondition, attempts: Option<u32>) -> JobSpec {
    let mut spec = service(1);
    spec.restart.condition = condition;
    spec.reschedule.attempts = attempts;
    spec
}

/// Ends the only task and returns what lives in its slot afterwards.
fn after(spec: JobSpec, ran: Duration, state: TaskState) -> (Cluster, Option<Task>) {
    let (mut cluster, job) = Cluster::with(1, spec);
    let task = cluster.live(job)[&0].id;
    cluster.lab.pass(ran);
    cluster.end(task, state);
    cluster.settle();
    let next = cluster.live(job).remove(&0);
    (cluster, next)
}

#[test]
fn the_condition_decides_which_tasks_are_replaced() {
    use RestartCondition::{Any, Never, OnFailure};
    use TaskState::{Complete, Failed, Rejected, Shutdown};
    for (condition, end, replaced) in [
        (Any, Complete, true),
        (Any, Shutdown, true),
        (Any, Failed, true),
        (OnFailure, Complete, false),
        (OnFailure, Shutdown, false),
        (OnFailure, Failed, true),
        (OnFailure, Rejected, true),
        (Never, Complete, false),
        (Never, Failed, false),
    ] {
        let (_, next) = after(policy(condition, None), Duration::from_secs(1), end);
        assert_eq!(next.is_some(), replaced, "{condition:?} after {end}");
    }
}

#[test]
fn backoff_doubles_and_resets_after_a_long_run() {
    let (mut cluster, job) = Cluster::with(1, policy(RestartCondition::Any, None));
    for (attempt, wait) in [(1, 5), (2, 10), (3, 20)] {
        let task = cluster.live(job)[&0].id;
        cluster.end(task, TaskState::Failed);
        let ended = cluster.lab.now;
        cluster.settle();
        let next = cluster.live(job)[&0].clone();
        assert_eq!((next.attempt, next.not_before.since(ended)), (attempt, Duration::from_secs(wait)));
        assert_eq!(next.node, None, "it takes no room while it waits");
        assert_eq!(cluster.outcome("placement").wake_at, Some(next.not_before));
        cluster.lab.pass(Duration::from_secs(wait));
        cluster.converge();
        assert_eq!(cluster.live(job)[&0].status.state, TaskState::Running);
    }
    let task = cluster.live(job)[&0].id;
    cluster.lab.pass(Duration::from_secs(601));
    cluster.end(task, TaskState::Failed);
    cluster.settle();
    assert_eq!(cluster.live(job)[&0].attempt, 1);
}

#[test]
fn used_up_attempts_leave_the_slot_empty_until_a_new_version() {
    let (mut cluster, job) = Cluster::with(1, policy(RestartCondition::Any, Some(1)));
    for _ in 0..2 {
        let task = cluster.live(job)[&0].id;
        cluster.end(task, TaskState::Failed);
        cluster.settle();
        cluster.lab.pass(Duration::from_secs(60));
        cluster.converge();
    }
    assert!(cluster.live(job).is_empty());
    cluster.wait_out();
    assert!(cluster.live(job).is_empty(), "given up stays given up");
    cluster.submit(quorate_state::lab::with_image(policy(RestartCondition::Any, Some(1)), "app:2"));
    cluster.converge();
    assert_eq!(cluster.live(job)[&0].attempt, 0);
}

#[test]
fn an_agent_with_a_late_clock_cannot_make_a_tight_loop() {
    let (mut cluster, job) = Cluster::with(1, policy(RestartCondition::Any, None));
    let task = cluster.live(job)[&0].id;
    let leader = cluster.lab.now;
    cluster.lab.now = leader.saturating_sub(Duration::from_secs(3600));
    cluster.end(task, TaskState::Failed);
    cluster.lab.now = leader;
    cluster.settle();
    assert_eq!(cluster.live(job)[&0].not_before, leader.saturating_add(Duration::from_secs(5)));
}

#[test]
fn a_stopped_and_restarted_job_starts_afresh() {
    let (mut cluster, job) = Cluster::with(1, policy(RestartCondition::Any, None));
    let task = cluster.live(job)[&0].id;
    cluster.end(task, TaskState::Failed);
    cluster.settle();
    cluster.delete("web", false);
    cluster.converge();
    assert!(cluster.live(job).is_empty());
    cluster.submit(policy(RestartCondition::Any, None));
    cluster.converge();
    assert_eq!((cluster.live(job)[&0].attempt, cluster.live(job)[&0].status.state), (0, TaskState::Running));
}
