//! The cases that need a hand-made report. The orchestrator's tests cover the rest on a simulated cluster.

use quorate_model::{JobKind, stack::CONTAINER_SERVICE_LABEL};
use quorate_state::lab;

use super::*;
use crate::api::{JobStatus, PlacementFailure, PlacementReason, TaskCounts, TaskState};
use crate::common::{ContainerStatus, Suspension, timestamp};

fn second(count: u64) -> Timestamp {
    Timestamp::from_millis(count * 1000)
}

/// The service `vpn` with its guest `client`, whose task has run since second 1.
fn shared_network() -> (Job, Vec<Task>) {
    let mut spec = lab::spec("vpn", JobKind::Service { replicas: 1 }).unwrap();
    let mut guest = spec.containers["app"].clone();
    guest.options.hook = "sidecar".into();
    guest.options.container_labels.insert(CONTAINER_SERVICE_LABEL.into(), "client".into());
    spec.containers.insert("guest".parse().unwrap(), guest);
    let job = Job {
        name: "vpn".into(),
        spec: Some((&spec).into()),
        status: JobStatus::Active.into(),
        counts: Some(TaskCounts { desired: 1, running: 1, ready: 1, ..TaskCounts::default() }),
        settled: true,
        ..Job::default()
    };
    let guest =
        ContainerStatus { name: "guest".into(), state: "running".into(), ready: true, ..Default::default() };
    let task = Task {
        state: TaskState::Running.into(),
        running_since: Some(timestamp(second(1))),
        containers: vec![guest],
        ..Task::default()
    };
    (job, vec![task])
}

fn verdicts(now: u64, edit: impl FnOnce(&mut Job, &mut Task)) -> String {
    let (mut job, mut tasks) = shared_network();
    edit(&mut job, &mut tasks[0]);
    let all = services(&[(job, tasks)], 0, second(now));
    Vec::from_iter(all.iter().map(|one| format!("{} {:?}", one.name, one.verdict()))).join(", ")
}

#[test]
fn a_task_without_a_health_check_must_stay_up() {
    assert_eq!(verdicts(1, |_, _| {}), "client Started, vpn Started");
    assert_eq!(verdicts(2, |_, _| {}), "client Healthy, vpn Healthy");
}

#[test]
fn a_guest_and_its_host_are_suspended_separately() {
    assert_eq!(
        verdicts(2, |_, task| task.containers[0].state = "stopped".into()),
        "client Stopped, vpn Healthy"
    );
    assert_eq!(verdicts(2, |_, task| task.set_suspension(Suspension::Paused)), "client Healthy, vpn Paused");
}

#[test]
fn a_crashing_guest_does_not_hide_behind_its_host() {
    let seen = verdicts(60, |_, task| {
        task.containers[0].state = "restarting".into();
        task.containers[0].restarts = 5;
        task.state_time = Some(timestamp(second(59)));
    });
    assert_eq!(seen, "client Failed, vpn Healthy");
}

#[test]
fn restarts_in_place_fail_a_service_only_by_a_crash_long_after_the_last_edit() {
    for (edited, crashed, expected) in [(0, 14, "Started"), (0, 16, "Failed"), (10, 16, "Started")] {
        let seen = verdicts(60, |job, task| {
            job.edit_time = Some(timestamp(second(edited)));
            task.running_since = None;
            task.restarts = 7;
            task.state_time = Some(timestamp(second(crashed)));
        });
        assert!(seen.ends_with(expected), "{edited} {crashed}: {seen}");
    }
}

#[test]
fn a_guest_that_has_ended_is_not_awaited() {
    for (state, expected) in
        [("complete", "client Completed, vpn Healthy"), ("failed", "client Failed, vpn Healthy")]
    {
        assert_eq!(verdicts(2, |_, task| task.containers[0].state = state.into()), expected);
    }
}

#[test]
fn a_pre_start_hook_that_keeps_failing_fails_its_service() {
    let seen = verdicts(60, |_, task| {
        let name = "vpn-pre-start-1".into();
        task.containers.push(ContainerStatus {
            name,
            hook: "prestart".into(),
            exit_code: Some(1),
            ..Default::default()
        });
        task.set_state(TaskState::Starting);
        task.restarts = 7;
        task.state_time = Some(timestamp(second(59)));
    });
    assert!(seen.ends_with("vpn Failed"), "{seen}");
}

#[test]
fn only_a_lack_of_room_calls_for_another_node() {
    for (filter, detail, remedy) in [
        ("cpu", "need 1 CPU, best free 0.6", "add a node"),
        ("volume", "the restore of volume data has failed", "repeat quorate compose restore"),
        ("volume", "volume data is being moved", "wait for the move"),
    ] {
        let counts = Some(TaskCounts { desired: 1, ..TaskCounts::default() });
        let job = Job { counts, settled: false, ..shared_network().0 };
        let reasons = vec![PlacementReason { filter: filter.into(), nodes: 1, detail: detail.into() }];
        let placement_failure = Some(PlacementFailure { reasons, ..PlacementFailure::default() });
        let task = Task { state: TaskState::Pending.into(), placement_failure, ..Task::default() };
        let status = services(&[(job, vec![task])], 0, second(60)).pop().unwrap();
        assert!(status.remedy.contains(remedy), "{status:?}");
    }
}
