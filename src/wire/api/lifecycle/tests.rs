use super::*;
use crate::{
    api::{JobSpec, TaskCounts, TaskEvent, TaskEventKind},
    common::{Dependency, JobOptions},
};

fn job(name: &str, dependencies: &[&str]) -> Job {
    let dependency =
        |job: &&str| Dependency { job: (*job).into(), condition: String::new(), ..Dependency::default() };
    let options =
        JobOptions { depends_on: dependencies.iter().map(dependency).collect(), ..Default::default() };
    Job {
        name: name.into(),
        version: 1,
        status: JobStatus::Active.into(),
        spec: Some(JobSpec { job_options: Some(options), ..JobSpec::default() }),
        counts: Some(TaskCounts { desired: 1, ..TaskCounts::default() }),
        ..Job::default()
    }
}

fn with(status: JobStatus, kind: Option<Kind>) -> Job {
    Job { status: status.into(), spec: Some(JobSpec { kind, ..JobSpec::default() }), ..job("app", &[]) }
}

fn running(id: &str) -> Task {
    Task {
        id: id.into(),
        job_version: 1,
        state: TaskState::Running.into(),
        desired_state: TaskState::Running.into(),
        running_since: Some(Default::default()),
        ready: true,
        ..Task::default()
    }
}

fn ended(id: &str, state: TaskState, code: i32) -> Task {
    Task { state: state.into(), exit_code: Some(code), ..running(id) }
}

/// The exit codes after each observation, or `None` while the job has not completed.
fn codes(since: Since, job: &Job, observations: &[&[Task]]) -> Vec<Option<Vec<Option<i32>>>> {
    let mut exits = Exits::new(since);
    let observe = |tasks: &&[Task]| {
        exits.observe(job, tasks);
        exits.is_complete(job).then(|| exits.seen().map(|exit| exit.code).collect())
    };
    observations.iter().map(observe).collect()
}

#[test]
fn a_service_is_stopped_only_if_no_replica_runs_or_will() {
    let service = |counts| Job { counts: Some(counts), ..job("app", &[]) };
    let exited = TaskCounts { desired: 2, given_up: 2, ..TaskCounts::default() };
    assert!(is_stopped(&service(exited)));
    // Between a crash and its replacement, and without replicas.
    assert!(!is_stopped(&service(TaskCounts { given_up: 1, ..exited })));
    assert!(!is_stopped(&service(TaskCounts::default())));
    let spared_by_update = service(TaskCounts { outdated: 1, ..exited });
    assert!(!is_stopped(&spared_by_update));
}

#[test]
fn a_wait_ends_with_the_next_exit_even_if_the_container_is_restarted() {
    let first = Task { restarts: 2, exit_code: Some(1), ..running("t1") };
    let next = Task { restarts: 3, exit_code: Some(7), ..running("t1") };
    assert_eq!(codes(Since::LastStart, &job("app", &[]), &[&[first], &[next]]), [None, Some(vec![Some(7)])]);
}

#[test]
fn a_success_after_a_quick_restart_does_not_hide_the_failure() {
    let exit =
        |code| TaskEvent { kind: TaskEventKind::Exited.into(), code: Some(code), ..Default::default() };
    let task = Task { restarts: 1, events: vec![exit(3), exit(0)], ..ended("t1", TaskState::Complete, 0) };
    assert_eq!(codes(Since::Version(1), &job("app", &[]), &[&[task]]), [Some(vec![Some(3)])]);
}

#[test]
fn the_exit_of_an_earlier_run_counts_only_while_the_job_is_stopped() {
    let old = [Task { desired_state: TaskState::Shutdown.into(), ..ended("t1", TaskState::Shutdown, 137) }];
    assert_eq!(codes(Since::LastStart, &with(JobStatus::Stopped, None), &[&old]), [Some(vec![Some(137)])]);
    for since in [Since::LastStart, Since::Now, Since::Version(2)] {
        assert_eq!(codes(since, &job("app", &[]), &[&old]), [None], "{since:?}");
    }
}

#[test]
fn every_replica_must_exit_and_a_lost_one_has_no_code() {
    let two = Job { counts: Some(TaskCounts { desired: 2, ..TaskCounts::default() }), ..job("app", &[]) };
    let first = ended("t1", TaskState::Complete, 0);
    let lost = Task { slot: 1, ..ended("t2", TaskState::Orphaned, 0) };
    let seen = codes(Since::LastStart, &two, &[std::slice::from_ref(&first), &[first.clone(), lost]]);
    assert_eq!(seen, [None, Some(vec![Some(0), None])]);
}
