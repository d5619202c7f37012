//! No task is stopped before its successor's node is ready for it.

use std::time::Duration;

use quorate_model::{JobId, JobSpec, NodeId, TaskId};
use quorate_orchestrator::{DrainStep, drain_report, dry_run, pending_reason, preparation::is_obsolete};
use quorate_state::{
    lab::with_image,
    pb::{DeploymentStatus, ImageOperation, Preparation, PreparationFailure, PreparationState, RolloutVerb},
    preemption::configure,
};

use crate::{
    cluster::{Cluster, service},
    scenario::{control, drain, release, reserving, with_volume},
};

fn running(nodes: u32, spec: JobSpec) -> (Cluster, JobId) {
    let mut cluster = Cluster::preparing(nodes);
    let job = cluster.submit(spec);
    cluster.converge();
    (cluster, job)
}

fn ids(cluster: &Cluster, job: JobId) -> Vec<TaskId> {
    cluster.live(job).values().map(|task| task.id).collect()
}

fn attempts(cluster: &Cluster) -> Vec<Preparation> {
    let all = cluster.lab.state.list::<Preparation>("");
    all.filter(|one| one.state() == PreparationState::Running).cloned().collect()
}

/// Ends an attempt as the leader would, and lets the cluster act on it.
fn end(cluster: &mut Cluster, mut attempt: Preparation, failure: Option<PreparationFailure>) {
    attempt.set_state(if failure.is_some() { PreparationState::Failed } else { PreparationState::Ready });
    attempt.failures.extend(failure.map(|failure| PreparationFailure { node: attempt.node, ..failure }));
    cluster.run(ImageOperation { report: vec![attempt], ..Default::default() }.into());
    cluster.converge();
}

/// Ends the only attempt, and returns its node.
fn end_only(cluster: &mut Cluster, failure: Option<PreparationFailure>) -> NodeId {
    let [attempt] = attempts(cluster).try_into().unwrap();
    let node = NodeId(attempt.node);
    end(cluster, attempt, failure);
    node
}

fn missing() -> Option<PreparationFailure> {
    Some(PreparationFailure { reason: "no such image".into(), permanent: true, ..Default::default() })
}

fn deployment(cluster: &Cluster, job: JobId) -> (DeploymentStatus, String) {
    let state = &cluster.lab.state;
    let deployment = state.deployment(state.job(job).unwrap()).unwrap();
    let waiting = deployment.progress.iter().map(|progress| progress.waiting.clone());
    let reason = waiting.chain([deployment.reason.clone()]).rfind(|text| !text.is_empty());
    (deployment.status(), reason.unwrap_or_default())
}

fn pausing(spec: JobSpec, image: &str) -> JobSpec {
    release(spec, image, |update| update.on_failure = "pause".into())
}

fn single_instance(replicas: u32) -> JobSpec {
    let mut spec = service(replicas);
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    spec
}

#[test]
fn an_update_waits_for_the_node_and_shows_its_progress() {
    let (mut cluster, job) = running(3, service(1));
    let old = ids(&cluster, job);
    cluster.submit(with_image(service(1), "app:2"));
    cluster.converge();
    let [attempt] = attempts(&cluster).try_into().unwrap();
    let report = vec![Preparation { activity: "pulling app:2".into(), ..attempt }];
    cluster.run(ImageOperation { report, ..Default::default() }.into());
    cluster.converge();
    assert_eq!(ids(&cluster, job), old);
    assert!(deployment(&cluster, job).1.ends_with(": pulling app:2"), "{:?}", deployment(&cluster, job));

    let prepared = end_only(&mut cluster, None);
    assert_eq!(cluster.live(job)[&0].node, Some(prepared));
    assert_eq!(deployment(&cluster, job).0, DeploymentStatus::Successful);
    let mut records = cluster.lab.state.list::<Preparation>("");
    assert!(records.all(|record| is_obsolete(&cluster.lab.state, record, cluster.lab.now)));
}

#[test]
fn the_successor_goes_to_the_prepared_node_although_a_better_one_has_joined() {
    let (mut cluster, job) = running(1, service(1));
    cluster.submit(JobSpec { name: "other".parse().unwrap(), ..reserving(service(1), 500) });
    cluster.submit(with_image(service(1), "app:2"));
    cluster.converge();
    cluster.join_preparing("x86_64");
    assert_eq!(end_only(&mut cluster, None), cluster.nodes[0]);
    assert_eq!(cluster.live(job)[&0].node, Some(cluster.nodes[0]));
}

#[test]
fn a_failed_preparation_fails_the_deployment_and_stops_nothing() {
    let (mut cluster, job) = running(3, with_volume(service(1)));
    let old = ids(&cluster, job);
    cluster.submit(pausing(with_volume(service(1)), "app:typo"));
    cluster.converge();
    end_only(&mut cluster, missing());
    let (status, reason) = deployment(&cluster, job);
    assert_eq!((status, ids(&cluster, job)), (DeploymentStatus::Failed, old));
    assert!(
        reason.contains("keeps running") && reason.ends_with("could not prepare: no such image"),
        "{reason}"
    );

    cluster.lab.pass(Duration::from_secs(1));
    cluster.run(control(RolloutVerb::Resume).into());
    cluster.converge();
    end_only(&mut cluster, None);
    assert_eq!(deployment(&cluster, job).0, DeploymentStatus::Successful);
}

#[test]
fn other_nodes_are_tried_unless_the_registry_limits_the_rate_or_hangs() {
    let throttled = Some(PreparationFailure { throttled: true, ..Default::default() });
    let stalled = Some(PreparationFailure { stalled: true, ..Default::default() });
    for (failure, expected) in [(missing(), 3), (throttled, 1), (stalled, 1)] {
        let (mut cluster, job) = running(5, service(1));
        cluster.submit(pausing(service(1), "app:2"));
        cluster.converge();
        let mut tried: Vec<_> = (0..expected).map(|_| end_only(&mut cluster, failure.clone())).collect();
        tried.sort();
        tried.dedup();
        assert_eq!((tried.len(), attempts(&cluster)), (expected, Vec::new()));
        assert_eq!(deployment(&cluster, job).0, DeploymentStatus::Failed);
    }
}

#[test]
fn each_slot_goes_ahead_when_its_own_node_is_ready() {
    let (mut cluster, job) = running(3, service(3));
    let old = ids(&cluster, job);
    cluster.submit(release(service(3), "app:2", |update| update.parallelism = "2".into()));
    cluster.converge();
    let [_, second] = attempts(&cluster).try_into().unwrap();
    end(&mut cluster, second, None);
    let kept: Vec<bool> = ids(&cluster, job).iter().map(|id| old.contains(id)).collect();
    assert_eq!(kept, [true, false, true]);
    assert_eq!(Vec::from_iter(attempts(&cluster).iter().map(|one| one.slot)), [0, 2]);
}

#[test]
fn a_drain_keeps_a_single_instance_that_cannot_be_prepared_for_and_moves_the_next() {
    let (mut cluster, job) = running(1, single_instance(2));
    let old = ids(&cluster, job);
    cluster.join_preparing("x86_64");
    let name = cluster.lab.state.node(cluster.nodes[0]).unwrap().name.to_string();
    cluster.run(drain(&name, None).into());
    cluster.converge();
    assert_eq!(ids(&cluster, job), old);
    end_only(&mut cluster, missing());
    end_only(&mut cluster, None);
    let nodes: Vec<_> = cluster.live(job).values().map(|task| task.node.unwrap()).collect();
    assert_eq!((nodes, ids(&cluster, job)[0]), (cluster.nodes.clone(), old[0]));
    let [report] = drain_report(&cluster.lab.state, cluster.nodes[0], false).try_into().unwrap();
    assert!(report.step == DrainStep::Blocked && report.reason.ends_with("no such image"), "{report:?}");
}

#[test]
fn nothing_is_preempted_for_a_task_that_could_not_start() {
    for (failure, is_preempted) in [(missing(), false), (None, true)] {
        let (mut cluster, low) = running(1, JobSpec { priority: 10, ..reserving(service(1), 800) });
        let old = ids(&cluster, low);
        cluster.run(configure(true));
        let high = cluster.submit(JobSpec {
            name: "high".parse().unwrap(),
            priority: 90,
            ..reserving(service(1), 800)
        });
        cluster.converge();
        assert_eq!(ids(&cluster, low), old);
        end_only(&mut cluster, failure);
        assert_eq!(ids(&cluster, low) != old, is_preempted);
        let task = &cluster.live(high)[&0];
        assert!(task.node.is_some() || pending_reason(&cluster.lab.state, task).ends_with("no such image"));
    }
}

#[test]
fn a_plan_assumes_that_the_nodes_can_prepare() {
    let (cluster, _) = running(2, service(2));
    let plan = dry_run(&cluster.lab.state, with_image(service(2), "app:2").into(), cluster.lab.now).unwrap();
    assert!(
        plan.blocked.is_none() && plan.slots.iter().all(|slot| slot.before != slot.after),
        "{:?}",
        plan.slots
    );
}
