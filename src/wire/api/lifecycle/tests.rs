use super::*;
use crate::{
    api::{BatchSpec, Deployment, GlobalBatchSpec, JobSpec, TaskCounts, TaskEvent, TaskEventKind},
    common::{Dependency, JobOptions},
};

fn job(name: &str, dependencies: &[&str]) -> Job {
    let dependency = |job: &&str| Dependency { job: (*job).into(), condition: String::new() };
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
fn the_order_holds_across_a_job_that_is_not_selected() {
    let all = [job("db", &[]), job("api", &["db"]), job("web", &["api", "elsewhere"]), job("mail", &[])];
    let selected = [all[0].clone(), all[2].clone()];
    let names = |wave: Vec<&Job>| wave.iter().map(|job| job.name.clone()).collect::<Vec<_>>();
    assert_eq!(stop_waves(&all, &selected).into_iter().map(names).collect::<Vec<_>>(), [["web"], ["db"]]);
    assert_eq!(names(with_dependencies(&all, &selected[1..]).iter().collect()), ["db", "api", "web"]);
}

#[test]
fn a_finished_one_shot_job_keeps_its_result_unless_it_could_run_on_another_node() {
    let batch = with(JobStatus::Complete, Some(Kind::Batch(BatchSpec::default())));
    assert!(!needs_stop(&batch) && is_stopped(&batch));
    assert_eq!(start(&batch, &[]), Start::Rerun);
    assert!(needs_stop(&with(JobStatus::Complete, Some(Kind::GlobalBatch(GlobalBatchSpec {})))));
}

#[test]
fn a_service_is_stopped_only_if_no_replica_runs_or_will() {
    let service = |counts| Job { counts: Some(counts), ..job("app", &[]) };
    let exited = TaskCounts { desired: 2, given_up: 2, ..TaskCounts::default() };
    assert!(is_stopped(&service(exited)));
    assert_eq!(start(&service(exited), &[]), Start::Rerun);
    // Between a crash and its replacement, and without replicas.
    assert!(!is_stopped(&service(TaskCounts { given_up: 1, ..exited })));
    assert!(!is_stopped(&service(TaskCounts::default())));
    let spared_by_update = service(TaskCounts { outdated: 1, ..exited });
    assert!(!is_stopped(&spared_by_update));
    assert_eq!(start(&spared_by_update, &[]), Start::Nothing);
}

#[test]
fn a_start_replaces_only_the_replicas_that_have_exited() {
    let counts = Some(TaskCounts { desired: 3, running: 1, given_up: 2, ..TaskCounts::default() });
    let service = |status: DeploymentStatus| {
        let deployment = Some(Deployment { version: 4, status: status.into(), ..Deployment::default() });
        Job { counts, deployment, ..job("app", &[]) }
    };
    assert_eq!(start(&service(DeploymentStatus::Successful), &[]), Start::Refill);
    assert_eq!(start(&service(DeploymentStatus::Failed), &[]), Start::RetryDeployment(4));

    let task = |id, slot, state: TaskState| Task { slot, state: state.into(), ..running(id) };
    let cancelled = Task { desired_state: TaskState::Shutdown.into(), ..task("t6", 2, TaskState::Shutdown) };
    let tasks = [
        task("t1", 0, TaskState::Failed),
        task("t4", 0, TaskState::Running),
        task("t2", 1, TaskState::Failed),
        task("t5", 1, TaskState::Failed),
        task("t3", 2, TaskState::Complete),
        cancelled,
    ];
    assert_eq!(exited_replicas(&tasks).iter().map(|task| task.id.as_str()).collect::<Vec<_>>(), ["t5", "t3"]);
}

#[test]
fn starting_does_not_spread_an_update_that_was_held_back() {
    let stopped = |status: DeploymentStatus| {
        let update =
            Deployment { version: 2, previous_version: 1, status: status.into(), ..Default::default() };
        Job { version: 2, edit_revision: 10, deployment: Some(update), ..with(JobStatus::Stopped, None) }
    };
    let old = |revision| [Task { revision, ..ended("t1", TaskState::Shutdown, 0) }];
    assert_eq!(start(&stopped(DeploymentStatus::Cancelled), &old(11)), Start::Resume(1));
    assert_eq!(start(&stopped(DeploymentStatus::Failed), &old(11)), Start::Resume(1));
    // The update had replaced every replica before the stop.
    assert_eq!(start(&stopped(DeploymentStatus::Cancelled), &old(9)), Start::Resume(2));
    assert_eq!(start(&stopped(DeploymentStatus::Successful), &old(11)), Start::Resume(2));
}

#[test]
fn a_restart_is_done_only_with_a_new_run_that_is_as_healthy_as_the_old_one() {
    let before = running("t1");
    let again = Task { restarts: 1, ..before.clone() };
    let unready = Task { ready: false, ..again.clone() };
    let progress = |now: &Task| restart_progress(&before, now);
    assert_eq!(
        [&before, &unready, &again].map(progress),
        [Restart::Pending, Restart::Pending, Restart::Done]
    );
    assert_eq!(restart_progress(&Task { ready: false, ..before.clone() }, &unready), Restart::Done);
    for failed in [
        Task { health: TaskHealth::Unhealthy.into(), ..unready.clone() },
        Task { restarts: 4, running_since: None, ..unready.clone() },
        Task { node_down: true, ..before.clone() },
        Task { state: TaskState::Failed.into(), ..again.clone() },
        ended("t1", TaskState::Complete, 0),
    ] {
        assert!(matches!(progress(&failed), Restart::Failed(_)), "{failed:?}");
    }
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
