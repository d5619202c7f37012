//! Rollouts at cluster version 1.

use std::time::Duration;

use quorate_model::{ClusterVersion, JobId, JobSpec, Resources, Task, TaskState, TaskStatus};
use quorate_state::{Command, lab::with_image};

use crate::cluster::{Cluster, service};

/// How long a replacement must be up: the reconciler's constant.
const MIN_UP: Duration = Duration::from_secs(2);

fn second(replicas: u32) -> JobSpec {
    with_image(service(replicas), "app:2")
}

fn running(cluster: &Cluster, job: JobId, version: u32) -> usize {
    cluster.live(job).into_values().filter(|t| t.version.0 == version && t.is_up()).count()
}

#[test]
fn a_quarter_of_the_slots_is_replaced_at_a_time() {
    let (mut cluster, job) = Cluster::v1_with(3, service(8));
    cluster.submit(second(8));
    let mut least = 8;
    let mut rounds = 0;
    while running(&cluster, job, 2) < 8 {
        cluster.settle();
        least = least.min(running(&cluster, job, 1) + running(&cluster, job, 2));
        cluster.step_agents();
        cluster.lab.pass(MIN_UP);
        rounds += 1;
        assert!(rounds < 50, "the rollout stands still");
    }
    assert_eq!(least, 6, "two of eight at a time, and never more");
    assert_eq!(cluster.slots(job), [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn the_next_slot_waits_for_the_replacement_to_run() {
    let (mut cluster, job) = Cluster::v1_with(2, service(2));
    cluster.submit(second(2));
    cluster.settle();
    assert_eq!((running(&cluster, job, 1), cluster.count(job, TaskState::Running)), (1, 2), "slot 0 stops");
    cluster.step_agents();
    cluster.settle();
    assert_eq!(running(&cluster, job, 1), 1);
    let new = cluster.live(job)[&0].clone();
    assert_eq!((new.version.0, new.status.state), (2, TaskState::Assigned));
    cluster.end(new.id, TaskState::Preparing);
    cluster.settle();
    assert_eq!(running(&cluster, job, 1), 1, "slot 1 keeps serving");
    cluster.converge();
    assert_eq!(running(&cluster, job, 2), 2);
}

/// Two replicas, where the replacement in slot 0 has just started.
fn half_way() -> (Cluster, JobId, Task) {
    let (mut cluster, job) = Cluster::v1_with(2, service(2));
    cluster.submit(second(2));
    while running(&cluster, job, 2) == 0 {
        cluster.settle();
        cluster.step_agents();
    }
    let new = cluster.live(job)[&0].clone();
    (cluster, job, new)
}

#[test]
fn the_next_slot_waits_until_the_replacement_has_been_up_for_a_while() {
    let (mut cluster, job, new) = half_way();
    let since = new.status.running_since.unwrap();
    cluster.settle();
    assert_eq!(running(&cluster, job, 1), 1, "slot 1 keeps serving");
    assert_eq!(cluster.outcome("service").wake_at, Some(since.saturating_add(MIN_UP)));
    cluster.lab.pass(MIN_UP - Duration::from_millis(1));
    assert_eq!(cluster.commands("service"), []);
    cluster.lab.pass(Duration::from_millis(1));
    assert!(
        matches!(&cluster.commands("service")[..], [Command::SetDesired { tasks, .. }] if tasks.len() == 1)
    );
    assert_eq!(cluster.outcome("service").wake_at, None, "nothing more is held up by time");
}

#[test]
fn a_version_that_starts_and_crashes_again_and_again_stops_its_own_rollout() {
    let (mut cluster, job, new) = half_way();
    for _ in 0..5 {
        cluster.wait_for_restart(new.id);
        cluster.lab.pass(Duration::from_secs(10));
        cluster.settle();
        cluster.end(new.id, TaskState::Running);
        cluster.settle();
    }
    assert_eq!(running(&cluster, job, 1), 1, "slot 1 keeps serving");
    cluster.lab.pass(MIN_UP);
    cluster.converge();
    assert_eq!(running(&cluster, job, 2), 2, "it came up after all");
}

#[test]
fn an_old_version_that_crashes_again_and_again_is_replaced_in_one_step() {
    let (mut cluster, job) = Cluster::v1_with(3, service(8));
    cluster.live(job).into_values().for_each(|t| cluster.wait_for_restart(t.id));
    cluster.submit(second(8));
    cluster.settle();
    let stopping = cluster.lab.state.tasks_of(job).filter(|t| t.desired == TaskState::Shutdown).count();
    assert_eq!(stopping, 8, "what serves nobody need not wait for its turn");
}

#[test]
fn a_beginning_in_the_far_future_holds_nothing_up() {
    let (mut cluster, job, new) = half_way();
    let ahead = cluster.lab.now.saturating_add(Duration::from_secs(3600));
    cluster.tell(new.id, TaskStatus { running_since: Some(ahead), ..new.status.clone() });
    assert_eq!(cluster.outcome("service").wake_at, None);
    cluster.converge();
    assert_eq!(running(&cluster, job, 2), 2);
}

#[test]
fn new_jobs_and_new_replicas_are_all_started_at_once() {
    let (mut cluster, job) = Cluster::v1_with(3, service(2));
    cluster.scale(8);
    cluster.settle();
    assert_eq!(cluster.live(job).len(), 8);
    assert_eq!(cluster.outcome("service").wake_at, None);
}

#[test]
fn a_version_that_cannot_run_stops_its_own_rollout() {
    let (mut cluster, job) = Cluster::v1_with(2, service(4));
    cluster.submit(second(4));
    for _ in 0..10 {
        cluster.settle();
        let bad: Vec<_> =
            cluster.live(job).into_values().filter(|t| t.version.0 == 2 && t.node.is_some()).collect();
        bad.iter().for_each(|t| cluster.end(t.id, TaskState::Rejected));
        let stop: Vec<_> = cluster
            .lab
            .state
            .tasks_of(job)
            .filter(|t| t.desired == TaskState::Shutdown && !t.status.state.is_terminal())
            .map(|t| t.id)
            .collect();
        stop.iter().for_each(|id| cluster.end(*id, TaskState::Shutdown));
        cluster.lab.pass(std::time::Duration::from_secs(700));
    }
    assert_eq!(running(&cluster, job, 1), 3, "three of four still serve");
    cluster.submit(with_image(service(4), "app:3"));
    cluster.converge();
    assert_eq!(running(&cluster, job, 3), 4, "a version that runs goes through");
}

#[test]
fn a_slot_that_never_had_a_node_does_not_hold_up_the_rollout() {
    let mut spec = service(3);
    spec.containers.values_mut().for_each(|c| c.reserve = Resources { cpu_millis: 1000, memory_bytes: 0 });
    let (mut cluster, job) = Cluster::v1_with(2, spec.clone());
    assert_eq!(running(&cluster, job, 1), 2);
    cluster.submit(with_image(spec, "app:2"));
    cluster.converge();
    assert_eq!(running(&cluster, job, 2), 2);
}

#[test]
fn tasks_that_do_not_run_yet_are_replaced_in_one_step() {
    let mut cluster = Cluster::on(quorate_state::lab::Lab::new(), 0);
    let job = cluster.submit(service(5));
    cluster.settle();
    cluster.submit(second(5));
    cluster.pass();
    let live = cluster.live(job);
    assert!(live.len() == 5 && live.values().all(|t| t.version.0 == 2 && t.attempt == 0), "{live:?}");
}

#[test]
fn labels_priority_and_scale_replace_nothing() {
    let (mut cluster, job) = Cluster::v1_with(2, service(2));
    let before: Vec<_> = cluster.live(job).into_values().map(|t| t.id).collect();
    let mut spec = service(2);
    spec.priority = 90;
    spec.labels.insert("team".into(), "a".into());
    cluster.submit(spec);
    cluster.converge();
    assert_eq!(cluster.live(job).into_values().map(|t| t.id).collect::<Vec<_>>(), before);
}

#[test]
fn a_rollout_continues_as_a_deployment_when_the_cluster_version_rises() {
    let (mut cluster, job, new) = half_way();
    cluster.lab.done(Command::RaiseVersion { version: ClusterVersion::V2 }).unwrap();
    cluster.converge();
    assert_eq!((running(&cluster, job, 2), cluster.live(job)[&0].id), (2, new.id));
    let deployment = cluster.lab.state.deployment(&cluster.lab.job_record(job).unwrap()).unwrap();
    assert_eq!((deployment.from_version, deployment.status().as_str()), (1, "successful"));
}

#[test]
fn an_upgrade_adopts_a_rollout_whose_outdated_slots_are_between_tasks() {
    // Cluster version 2 is released, so it cannot change.
    for (version, is_adopted) in [(ClusterVersion::V2, false), (ClusterVersion::V3, true)] {
        let (mut cluster, job) = Cluster::v1_with(1, service(1));
        cluster.submit(with_image(service(1), "app:2"));
        cluster.end(cluster.live(job)[&0].id, TaskState::Failed);
        cluster.run(Command::RaiseVersion { version });
        let state = &cluster.lab.state;
        assert_eq!(state.deployment(state.job(job).unwrap()).is_some(), is_adopted);
    }
}
