//! Counted devices.

use quorate_model::{
    JobId, JobSpec, NodeFacts, NodeStatus, TaskState,
    device::{Device, DeviceRequest, ResourceOptions},
};
use quorate_state::Command;

use crate::cluster::{Cluster, service};

pub(crate) fn with_gpus(mut spec: JobSpec, count: u32) -> JobSpec {
    let devices = vec![DeviceRequest { kind: "gpu".into(), count: Some(count) }];
    spec.containers.values_mut().next().unwrap().options.resources = Some(ResourceOptions { devices });
    spec
}

/// Gives the first node one GPU per letter.
pub(crate) fn offer(cluster: &mut Cluster, ids: &str) {
    let devices =
        ids.chars().map(|id| Device { kind: "gpu".into(), id: id.into(), ..Device::default() }).collect();
    let facts = cluster.lab.state.node(cluster.nodes[0]).unwrap().facts.clone();
    cluster.lab.node_with(0, NodeFacts { devices, ..facts }).unwrap();
}

fn assigned(cluster: &Cluster, job: JobId) -> Vec<String> {
    cluster
        .live(job)
        .values()
        .map(|task| task.tracking.devices().iter().map(|one| &*one.id).collect())
        .collect()
}

fn running(ids: &str, replicas: u32, count: u32) -> (Cluster, JobId) {
    let (mut cluster, job) = Cluster::with(2, with_gpus(service(replicas), count));
    assert_eq!(
        cluster.live(job)[&0].explanation.as_ref().unwrap().to_string(),
        "2 of 2 nodes: has no gpu device"
    );
    offer(&mut cluster, ids);
    cluster.converge();
    (cluster, job)
}

#[test]
fn a_device_is_assigned_once_even_if_a_plan_says_otherwise() {
    let (mut cluster, job) = running("abcde", 3, 2);
    assert_eq!(assigned(&cluster, job), ["ab", "cd", ""]);
    let pending = cluster.live(job)[&2].clone();
    assert_eq!(pending.explanation.unwrap().to_string(), "2 of 2 nodes: need 2 gpu, best free 1");
    let placements = vec![(pending.id, cluster.nodes[0])];
    assert!(!cluster.lab.done(Command::AssignTasks { placements }).unwrap().is_whole());
}

#[test]
fn a_lost_task_keeps_its_device_until_it_has_stopped() {
    let (mut cluster, job) = running("a", 1, 1);
    let old = cluster.live(job)[&0].id;
    cluster.judge(cluster.nodes[0], NodeStatus::Down);
    cluster.settle();
    cluster.run(Command::SetDesired { desired: TaskState::Shutdown, tasks: vec![old] });
    cluster.judge(cluster.nodes[0], NodeStatus::Ready);
    cluster.settle();
    assert_eq!(assigned(&cluster, job), [""]);
    cluster.end(old, TaskState::Shutdown);
    cluster.settle();
    assert_eq!(assigned(&cluster, job), ["a"]);
}

#[test]
fn a_changed_offer_leaves_assignments_alone() {
    let (mut cluster, job) = running("ab", 4, 1);
    offer(&mut cluster, "bc");
    cluster.converge();
    assert_eq!(assigned(&cluster, job), ["a", "b", "c", ""]);
}

#[test]
fn an_update_keeps_its_device_from_a_waiting_job() {
    let (mut cluster, job) = running("a", 1, 1);
    let other = cluster.submit(JobSpec { name: "other".parse().unwrap(), ..with_gpus(service(1), 1) });
    cluster.converge();
    cluster.submit(quorate_state::lab::with_image(with_gpus(service(1), 1), "app:2"));
    cluster.converge();
    assert_eq!(cluster.live(job)[&0].version.0, 2);
    assert_eq!([assigned(&cluster, job), assigned(&cluster, other)], [["a"], [""]]);
}
