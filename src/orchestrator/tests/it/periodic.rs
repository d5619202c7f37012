//! Ticks, overlap, catch-up and the retention of runs.

use std::time::Duration;

use quorate_model::{JobId, JobSpec, JobStatus, TaskState, batch::PeriodicOptions};
use quorate_orchestrator::Passes;
use quorate_state::{
    Command,
    lab::{Lab, with_image},
    pb::{BatchDispatch, BatchPause, QuotaSet, batch_operation::Action, quota_operation},
};

use crate::cluster::{Cluster, batch};

fn minutely(edit: impl FnOnce(&mut PeriodicOptions)) -> JobSpec {
    let mut periodic = PeriodicOptions { cron: vec!["* * * * *".into()], ..Default::default() };
    edit(&mut periodic);
    let mut spec = batch(1, 1);
    spec.job_options.periodic = Some(Box::new(periodic));
    spec
}

fn wait(cluster: &mut Cluster, minutes: u64) {
    cluster.lab.pass(Duration::from_secs(minutes * 60));
}

/// The ticks of the retained runs in minutes since the start, and the number of skipped ticks.
fn ticks(cluster: &Cluster, job: JobId) -> (Vec<u64>, u64) {
    let state = &cluster.lab.state;
    let start = Lab::new().now.as_millis();
    let minutes = state.runs_of(job).map(|run| (state.run(run.id).unwrap().time_ms - start) / 60_000);
    (minutes.collect(), state.template(job).unwrap().skipped)
}

fn ticks_after(cluster: &mut Cluster, job: JobId, minutes: u64) -> (Vec<u64>, u64) {
    wait(cluster, minutes);
    cluster.converge();
    ticks(cluster, job)
}

fn finish_tasks(cluster: &mut Cluster) {
    for task in cluster.lab.state.clone().tasks().filter(|task| task.is_live()) {
        cluster.end(task.id, TaskState::Complete);
    }
}

fn dispatch() -> Command {
    Action::Dispatch(BatchDispatch {
        namespace: "default".into(),
        job: "import".into(),
        ..Default::default()
    })
    .into()
}

#[test]
fn a_failover_at_any_point_neither_skips_nor_doubles_a_tick() {
    for committed in 0..=3 {
        let (mut cluster, job) = Cluster::with(1, minutely(|_| {}));
        wait(&mut cluster, 3);
        let plan = cluster.commands("periodic");
        plan[..committed].iter().for_each(|tick| cluster.run(tick.clone()));
        let successor = Passes::default().pass(&cluster.lab.state, cluster.lab.now, &[]);
        successor.commands.into_iter().for_each(|command| cluster.run(command));
        assert!(plan.into_iter().all(|tick| cluster.lab.done(tick).is_err()));
        assert_eq!(ticks(&cluster, job), (vec![1, 2, 3], 0));
    }
}

#[test]
fn an_outage_is_caught_up_within_the_window() {
    for (overlap, expected) in
        [("", (vec![8, 9, 10], 7)), ("forbid", (vec![10], 9)), ("replace", (vec![10], 9))]
    {
        let spec = minutely(|p| (p.overlap, p.catch_up) = (overlap.into(), "2m30s".into()));
        let (mut cluster, job) = Cluster::with(1, spec);
        assert_eq!(ticks_after(&mut cluster, job, 10), expected, "{overlap}");
    }
}

#[test]
fn forbid_skips_a_tick_unless_only_a_report_was_missing() {
    let (mut cluster, job) = Cluster::with(1, minutely(|p| p.overlap = "forbid".into()));
    ticks_after(&mut cluster, job, 1);
    assert_eq!(ticks_after(&mut cluster, job, 1), (vec![1], 1));
    assert!(cluster.lab.done(dispatch()).unwrap_err().to_string().contains("import-run-1 has not finished"));
    wait(&mut cluster, 1);
    assert_eq!(Passes::default().pass(&cluster.lab.state, cluster.lab.now, &[]).commands, []);
    finish_tasks(&mut cluster);
    assert_eq!(ticks_after(&mut cluster, job, 0), (vec![1, 3], 1));
}

#[test]
fn a_quota_skips_a_tick_but_has_room_for_a_replacement() {
    for (overlap, expected) in [("", (vec![1], 1)), ("replace", (vec![1, 2], 0))] {
        let (mut cluster, job) = Cluster::with(1, minutely(|p| p.overlap = overlap.into()));
        let quota =
            QuotaSet { namespace: "default".into(), limits: [("tasks".into(), 1)].into(), remove: vec![] };
        cluster.run(quota_operation::Action::Set(quota).into());
        ticks_after(&mut cluster, job, 1);
        wait(&mut cluster, 1);
        cluster.settle();
        assert_eq!(cluster.lab.state.task_count(), 1, "the earlier task has not stopped");
        assert_eq!(ticks_after(&mut cluster, job, 0), expected);
        let latest = cluster.lab.state.runs_of(job).next_back().unwrap().id;
        assert_eq!(cluster.count(latest, TaskState::Running), 1);
    }
}

#[test]
fn a_pause_a_stop_and_a_new_schedule_drop_past_ticks_and_a_new_image_does_not() {
    let pause =
        |paused| Action::Pause(BatchPause { namespace: "default".into(), job: "import".into(), paused });
    let (mut cluster, job) = Cluster::with(1, minutely(|_| {}));
    cluster.run(pause(true).into());
    ticks_after(&mut cluster, job, 2);
    cluster.run(pause(false).into());
    wait(&mut cluster, 1);
    cluster.submit(with_image(minutely(|_| {}), "app:2"));
    assert_eq!(ticks_after(&mut cluster, job, 0), (vec![3], 0));
    cluster.delete("import", false);
    ticks_after(&mut cluster, job, 2);
    assert!(cluster.lab.state.jobs().all(|job| job.status == JobStatus::Stopped));
    cluster.submit(minutely(|_| {}));
    assert_eq!(ticks_after(&mut cluster, job, 1), (vec![3, 6], 0));
    wait(&mut cluster, 3);
    cluster.submit(minutely(|p| p.cron = vec!["*/2 * * * *".into()]));
    assert_eq!(ticks_after(&mut cluster, job, 1), (vec![3, 6, 10], 0));
}

#[test]
fn jitter_delays_runs_within_its_bound() {
    let (mut cluster, job) =
        Cluster::with(1, minutely(|p| (p.jitter, p.catch_up) = ("50s".into(), "0s".into())));
    let mut delays = std::collections::BTreeSet::new();
    for _ in 0..5 {
        cluster.lab.now = cluster.outcome("periodic").wake_at.unwrap();
        delays.insert(cluster.lab.now.as_millis() % 60_000);
        cluster.converge();
    }
    assert!(delays.len() == 5 && delays.iter().all(|delay| *delay < 50_000), "{delays:?}");
    assert_eq!(ticks(&cluster, job), (vec![1, 2, 3, 4, 5], 0));
}

#[test]
fn old_runs_and_a_purged_template_leave_no_records() {
    let (mut cluster, job) = Cluster::with(1, minutely(|_| {}));
    let mut sizes = Vec::new();
    for _ in 0..12 {
        ticks_after(&mut cluster, job, 1);
        sizes.push(cluster.lab.state.records().count());
        finish_tasks(&mut cluster);
    }
    assert_eq!(sizes[6], sizes[11]);
    assert_eq!(ticks_after(&mut cluster, job, 1).0, [8, 9, 10, 11, 12, 13]);
    cluster.delete("import", true);
    cluster.converge();
    assert_eq!(cluster.lab.state.records().count(), Cluster::new(1).lab.state.records().count());
}

#[test]
fn a_finished_batch_becomes_periodic_and_its_runs_avoid_other_jobs() {
    let named = |name: &str| JobSpec { name: name.parse().unwrap(), ..batch(1, 1) };
    let (mut cluster, job) = Cluster::with(1, batch(1, 1));
    finish_tasks(&mut cluster);
    cluster.submit(named("import-run-1"));
    cluster.converge();
    assert!(cluster.lab.done(dispatch()).unwrap_err().to_string().contains("neither periodic nor"));
    cluster.submit(minutely(|_| {}));
    assert_eq!(ticks_after(&mut cluster, job, 1), (vec![1], 0));
    assert!(cluster.lab.job(named("import-run-2")).unwrap_err().to_string().contains("is a run of import"));
}

#[test]
fn a_run_that_cannot_start_gives_way_to_the_corrected_template() {
    let template = minutely(|periodic| periodic.overlap = "forbid".into());
    let (mut cluster, job) = Cluster::with(1, crate::scenario::reserving(template.clone(), 5_000));
    ticks_after(&mut cluster, job, 1);
    assert_eq!(ticks_after(&mut cluster, job, 1), (vec![1], 1), "it piles up no others");
    cluster.submit(template.clone());
    assert_eq!(ticks_after(&mut cluster, job, 1), (vec![1, 3], 1));
    cluster.submit(with_image(template, "app:2"));
    assert_eq!(ticks_after(&mut cluster, job, 1), (vec![1, 3], 2), "a run that works is left alone");
}
