//! Which changes replace tasks, and services that were rolled out before there were deployments.

use quorate_model::{ClusterVersion, JobId, JobSpec, Slot, TaskId, TaskState};
use quorate_state::{
    Command, NewTasks,
    lab::{Lab, with_image},
};

use crate::cluster::{Cluster, service};

fn second(replicas: u32) -> JobSpec {
    with_image(service(replicas), "app:2")
}

fn running(cluster: &Cluster, job: JobId, version: u32) -> usize {
    cluster.live(job).into_values().filter(|t| t.version.0 == version && t.is_up()).count()
}

fn ids(cluster: &Cluster, job: JobId) -> Vec<TaskId> {
    cluster.live(job).into_values().map(|task| task.id).collect()
}

/// Starts a task of the job's newest version in a slot, as a leader of 0.1.0 did.
fn start(cluster: &mut Cluster, job: JobId, slot: u32) -> TaskId {
    let version = cluster.lab.job_record(job).unwrap().version;
    let groups = vec![NewTasks { first: Slot(slot), count: 1, attempt: 0, not_before: cluster.lab.now }];
    cluster.run(Command::CreateTasks { job, version, groups });
    let task = cluster.live(job)[&slot].id;
    cluster.run(Command::AssignTasks { placements: vec![(task, cluster.nodes[slot as usize])] });
    cluster.step_agents();
    task
}

/// A service with a replica on each node, at cluster version 1.
fn without_deployment(replicas: u32) -> (Cluster, JobId) {
    let mut cluster = Cluster::on(Lab::at_version(ClusterVersion::V1), replicas);
    let job = cluster.submit(service(replicas));
    for slot in 0..replicas {
        start(&mut cluster, job, slot);
    }
    (cluster, job)
}

#[test]
fn new_replicas_are_all_started_at_once() {
    let (mut cluster, job) = Cluster::with(3, service(2));
    cluster.scale(8);
    cluster.settle();
    assert_eq!(cluster.live(job).len(), 8);
}

#[test]
fn labels_and_priority_replace_nothing() {
    let (mut cluster, job) = Cluster::with(2, service(2));
    let before = ids(&cluster, job);
    let mut spec = service(2);
    spec.priority = 90;
    spec.labels.insert("team".into(), "a".into());
    cluster.submit(spec);
    cluster.converge();
    assert_eq!(ids(&cluster, job), before);
}

#[test]
fn a_service_without_a_deployment_keeps_its_tasks_and_can_be_updated() {
    let (mut cluster, job) = without_deployment(2);
    let before = ids(&cluster, job);
    cluster.run(Command::RaiseVersion { version: ClusterVersion::NEWEST });
    cluster.wait_out();
    assert_eq!((ids(&cluster, job), running(&cluster, job, 1)), (before, 2));
    cluster.submit(second(2));
    cluster.converge();
    assert_eq!(running(&cluster, job, 2), 2);
}

#[test]
fn a_rollout_continues_as_a_deployment_when_the_cluster_version_rises() {
    let (mut cluster, job) = without_deployment(2);
    cluster.submit(second(2));
    cluster.run(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![cluster.live(job)[&0].id] });
    cluster.step_agents();
    let new = start(&mut cluster, job, 0);
    cluster.run(Command::RaiseVersion { version: ClusterVersion::NEWEST });
    cluster.converge();
    assert_eq!((running(&cluster, job, 2), cluster.live(job)[&0].id), (2, new));
    let deployment = cluster.lab.state.deployment(&cluster.lab.job_record(job).unwrap()).unwrap();
    assert_eq!((deployment.from_version, deployment.status().as_str()), (1, "successful"));
}

#[test]
fn an_upgrade_adopts_a_rollout_whose_outdated_slots_are_between_tasks() {
    // A raise to version 2 is replayed as release 0.2.0 applied it.
    for (version, is_adopted) in [(ClusterVersion::V2, false), (ClusterVersion::NEWEST, true)] {
        let (mut cluster, job) = without_deployment(1);
        cluster.submit(second(1));
        cluster.end(cluster.live(job)[&0].id, TaskState::Failed);
        cluster.run(Command::RaiseVersion { version });
        let state = &cluster.lab.state;
        assert_eq!(state.deployment(state.job(job).unwrap()).is_some(), is_adopted);
    }
}
