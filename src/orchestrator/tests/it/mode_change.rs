//! The job of a stack changes between replicated, global and one-shot.

use std::time::Duration;

use quorate_model::{JobId, JobKind, JobSpec, JobStatus, Port, TaskId, TaskState};
use quorate_state::{Rejection, lab, pb::DeploymentStatus};

use crate::{cluster::Cluster, scenario::apply};

const REPLICATED: JobKind = JobKind::Service { replicas: 1 };
const ONE_SHOT: JobKind = JobKind::Batch { completions: 1, parallelism: 1 };

fn web(kind: JobKind) -> JobSpec {
    let mut spec = lab::spec("web", kind).unwrap();
    spec.job_options.stack = "shop".to_owned();
    spec
}

fn with_host_port(mut spec: JobSpec) -> JobSpec {
    spec.ports.insert("http".parse().unwrap(), Port { container: 80, host: Some(8080), ..Port::default() });
    spec
}

/// How many placed tasks are of an earlier mode, and how many of the present one.
fn placed(cluster: &Cluster, id: JobId) -> (usize, usize) {
    let state = &cluster.lab.state;
    let tasks = || state.tasks_of(id).filter(|task| task.holds_resources());
    let old = tasks().filter(|task| state.is_of_earlier_mode(state.job(id).unwrap(), task)).count();
    (old, tasks().count() - old)
}

/// Lets five minutes pass. `check` must hold throughout.
fn work(cluster: &mut Cluster, mut check: impl FnMut(&mut Cluster)) {
    for _ in 0..300 {
        cluster.lab.pass(Duration::from_secs(1));
        cluster.settle();
        check(cluster);
        cluster.step_agents();
    }
}

fn deployment(cluster: &Cluster, id: JobId) -> DeploymentStatus {
    let state = &cluster.lab.state;
    state.deployment(state.job(id).unwrap()).unwrap().status()
}

#[test]
fn a_service_becomes_global_and_replicated_again() {
    let (mut cluster, job) = Cluster::with(3, web(JobKind::Service { replicas: 2 }));
    for (kind, replicas) in [(JobKind::Global, 3), (JobKind::Service { replicas: 2 }, 2)] {
        assert_eq!(cluster.submit(web(kind)), job);
        work(&mut cluster, |cluster| {
            let state = &cluster.lab.state;
            assert!(state.tasks_of(job).any(|task| state.is_ready(task)));
        });
        assert_eq!(placed(&cluster, job), (0, replicas));
        assert_eq!(deployment(&cluster, job), DeploymentStatus::Successful);
    }
}

#[test]
fn a_replica_outlasts_a_global_release_that_fails() {
    let (mut cluster, job) = Cluster::with(3, web(JobKind::Service { replicas: 4 }));
    cluster.submit(web(JobKind::Global));
    work(&mut cluster, |cluster| {
        let state = &cluster.lab.state;
        assert!(state.tasks_of(job).any(|task| task.version.0 == 1 && state.is_ready(task)));
        let new = state.tasks_of(job).filter(|task| task.version.0 == 2 && task.holds_resources());
        let new: Vec<TaskId> = new.map(|task| task.id).collect();
        new.into_iter().for_each(|task| cluster.end(task, TaskState::Failed));
    });
}

#[test]
fn tasks_that_cannot_overlap_end_before_those_of_the_new_mode_begin() {
    let (mut cluster, job) = Cluster::with(3, with_host_port(web(REPLICATED)));
    cluster.submit(with_host_port(web(JobKind::Global)));
    work(&mut cluster, |cluster| assert!(matches!(placed(cluster, job), (0, _) | (_, 0))));
    assert_eq!(placed(&cluster, job), (0, 3));
    assert_eq!(deployment(&cluster, job), DeploymentStatus::Successful);
}

#[test]
fn a_service_becomes_a_one_shot_and_a_service_again() {
    let (mut cluster, job) = Cluster::with(2, web(JobKind::Service { replicas: 2 }));
    cluster.submit(web(ONE_SHOT));
    work(&mut cluster, |cluster| assert!(matches!(placed(cluster, job), (0, _) | (_, 0))));
    assert_eq!(placed(&cluster, job), (0, 1));
    cluster.end(cluster.live(job)[&0].id, TaskState::Complete);
    cluster.settle();
    assert_eq!(cluster.lab.state.job(job).unwrap().status, JobStatus::Complete);

    cluster.submit(web(REPLICATED));
    work(&mut cluster, |_| {});
    assert_eq!(placed(&cluster, job), (0, 1));
    assert_eq!(deployment(&cluster, job), DeploymentStatus::Successful);
}

#[test]
fn a_job_outside_a_stack_keeps_its_type() {
    let (mut cluster, _) = Cluster::with(1, lab::spec("web", REPLICATED).unwrap());
    let outcome = cluster.lab.apply(apply(lab::spec("web", JobKind::Global).unwrap())).outcome;
    assert!(matches!(outcome, Err(Rejection::JobTypeChanged { .. })), "{outcome:?}");
}
