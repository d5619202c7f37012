//! Indexes, deadlines and retention of a single batch.

use std::time::Duration;

use quorate_model::{JobId, JobKind, JobSpec, JobStatus, NodeStatus, RestartCondition, Slot, TaskState};
use quorate_state::lab::with_image;

use crate::cluster::{Cluster, batch};

fn indexed(completions: u32, parallelism: u32) -> JobSpec {
    let mut spec = batch(completions, parallelism);
    spec.job_options.indexed = true;
    spec
}

fn end(cluster: &mut Cluster, job: JobId, index: u32, state: TaskState) -> Vec<u32> {
    cluster.end(cluster.live(job)[&index].id, state);
    cluster.converge();
    cluster.slots(job)
}

fn status_after(cluster: &mut Cluster, job: JobId, seconds: u64) -> Option<JobStatus> {
    cluster.lab.pass(Duration::from_secs(seconds));
    cluster.converge();
    cluster.lab.state.job(job).map(|job| job.status)
}

#[test]
fn a_failed_index_is_retried_and_a_successful_one_is_not() {
    let (mut cluster, job) = Cluster::with(1, indexed(3, 2));
    assert_eq!(end(&mut cluster, job, 0, TaskState::Failed), [0, 1]);
    assert_eq!(end(&mut cluster, job, 1, TaskState::Complete), [0, 2]);
    assert_eq!(end(&mut cluster, job, 2, TaskState::Complete), [0]);
    assert_eq!(status_after(&mut cluster, job, 5), Some(JobStatus::Active));
    end(&mut cluster, job, 0, TaskState::Complete);
    assert_eq!(status_after(&mut cluster, job, 0), Some(JobStatus::Complete));
    cluster.submit(with_image(indexed(3, 2), "app:2"));
    cluster.converge();
    assert_eq!(cluster.slots(job), [0, 1], "a new image starts over");
}

#[test]
fn the_other_indexes_finish_before_the_job_fails() {
    let mut spec = indexed(2, 1);
    spec.restart.condition = RestartCondition::Never;
    let (mut cluster, job) = Cluster::with(1, spec);
    assert_eq!(end(&mut cluster, job, 0, TaskState::Failed), [1]);
    end(&mut cluster, job, 1, TaskState::Complete);
    assert_eq!(status_after(&mut cluster, job, 0), Some(JobStatus::Failed));
    assert!(cluster.lab.state.open_indexes(job, 2).eq([Slot(0)]));
}

#[test]
fn an_index_that_succeeds_on_two_nodes_counts_once() {
    let (mut cluster, job) = Cluster::with(2, indexed(2, 1));
    let first = cluster.live(job)[&0].clone();
    cluster.judge(first.node.unwrap(), NodeStatus::Down);
    cluster.converge();
    assert_ne!(cluster.live(job)[&0].id, first.id);
    cluster.judge(first.node.unwrap(), NodeStatus::Ready);
    cluster.end(first.id, TaskState::Complete);
    assert_eq!(end(&mut cluster, job, 0, TaskState::Complete), [1]);
    assert_eq!(cluster.lab.job_record(job).unwrap().succeeded, 1);
}

#[test]
fn a_long_batch_runs_each_index_once_and_keeps_few_tasks() {
    let mut spec = indexed(4200, 300);
    spec.containers.values_mut().for_each(|app| app.reserve = Default::default());
    let (mut cluster, job) = Cluster::with(2, spec);
    let mut seen = Vec::new();
    for _ in 0..14 {
        for (index, task) in cluster.live(job) {
            seen.push(index);
            cluster.end(task.id, TaskState::Complete);
        }
        cluster.settle();
        assert!(cluster.lab.state.task_count() <= 800);
    }
    assert!(seen.into_iter().eq(0..4200));
    assert_eq!(status_after(&mut cluster, job, 0), Some(JobStatus::Complete));
}

#[test]
fn a_deadline_fails_the_job_and_retention_removes_it() {
    for mut spec in [indexed(2, 2), JobSpec { kind: JobKind::GlobalBatch, ..batch(1, 1) }] {
        spec.job_options.deadline = "1m".into();
        spec.job_options.keep_finished = "1h".into();
        let (mut cluster, job) = Cluster::with(2, spec.clone());
        let first = cluster.slots(job)[0];
        end(&mut cluster, job, first, TaskState::Complete);
        assert_eq!(status_after(&mut cluster, job, 59), Some(JobStatus::Active));
        // An edit that replaces no task does not reset the clock.
        cluster.submit(JobSpec { priority: 60, ..spec });
        assert_eq!(status_after(&mut cluster, job, 1), Some(JobStatus::Failed));
        assert!(cluster.lab.state.exceeded_deadline(job) && cluster.live(job).is_empty());
        assert_eq!(status_after(&mut cluster, job, 3599), Some(JobStatus::Failed));
        assert_eq!(status_after(&mut cluster, job, 1), None);
        assert_eq!(cluster.lab.state.records().count(), Cluster::new(2).lab.state.records().count());
    }
}

#[test]
fn a_success_that_commits_first_beats_the_deadline() {
    let mut spec = batch(1, 1);
    spec.job_options.deadline = "1s".into();
    let (mut cluster, job) = Cluster::with(1, spec);
    cluster.lab.pass(Duration::from_secs(1));
    let fail = cluster.commands("batch").remove(0);
    cluster.end(cluster.live(job)[&0].id, TaskState::Complete);
    cluster.run(fail);
    assert_eq!(status_after(&mut cluster, job, 0), Some(JobStatus::Complete));
}
