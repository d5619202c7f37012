//! Volumes that the application replicates.

use quorate_model::{JobKind, JobSpec, NodeId, NodeStatus, Volume, VolumeOptions};
use quorate_orchestrator::{DrainStep, drain_report, volumes::destination};
use quorate_state::{
    pb::{self, rollout_operation::Kind, volume_operation::Action},
    volume::{CopyRole, groups::Group, orders},
};

use crate::{
    cluster::service,
    scenario::{Scenario, apply, drain},
    volumes::{has, scenario, storage},
};

fn store(edit: impl FnOnce(&mut VolumeOptions)) -> JobSpec {
    let mut options =
        VolumeOptions { per_slot: true, replication: "synchronous".into(), ..Default::default() };
    edit(&mut options);
    let mut spec = service(3);
    spec.volumes.insert("data".parse().unwrap(), Volume::Named { source: "data".into(), options });
    spec
}

fn deployed(nodes: usize) -> Scenario {
    let mut s = scenario(&vec![1; nodes]);
    s.run(apply(store(|_| ())), 30);
    assert_eq!(s.nodes(), [0, 1, 2]);
    s
}

fn remove(s: &mut Scenario, node: &str) {
    s.run(Kind::RemoveNode(pb::NodeRemove { node: node.into(), force: true }), 30);
}

/// The nodes of the volumes that were set aside.
fn kept(s: &Scenario) -> Vec<&str> {
    let all = s.cluster.lab.state.list::<pb::VolumeRecord>("");
    all.filter(|one| one.spec().role() == Some(CopyRole::Kept)).filter_map(pb::VolumeRecord::home).collect()
}

#[test]
fn a_replica_is_rebuilt_once_its_node_is_removed_and_no_data_is_deleted() {
    let mut s = deployed(4);
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    s.wait(120);
    assert_eq!((s.nodes(), kept(&s)), (vec![0, 2], vec![]));
    remove(&mut s, "n1");
    assert_eq!((s.nodes(), kept(&s)), (vec![0, 3, 2], vec!["n1"]));
    assert_eq!(orders(&s.cluster.lab.state, "n1").delete, []);
}

#[test]
fn a_replica_keeps_its_volume_until_a_node_without_a_peer_can_take_it() {
    let mut s = deployed(4);
    s.cluster.judge(NodeId(3), NodeStatus::Down);
    remove(&mut s, "n1");
    assert_eq!((s.nodes(), kept(&s)), (vec![0, 2], vec![]));
    has(&s.cluster.live(s.job)[&1].explanation.as_ref().unwrap().to_string(), "cannot be rebuilt yet");
    s.cluster.judge(NodeId(3), NodeStatus::Ready);
    s.wait(10);
    assert_eq!(s.nodes(), [0, 3, 2]);
}

#[test]
fn nothing_is_rebuilt_from_a_minority() {
    let mut s = deployed(5);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    remove(&mut s, "n1");
    assert_eq!((s.nodes(), kept(&s)), (vec![2], vec![]));
    let stale = Action::RebuildReplica(pb::ReplicaRebuild { job: s.job.0, slot: 1 });
    has(&s.refused(stale), "the state changed");
    s.cluster.judge(NodeId(0), NodeStatus::Ready);
    s.wait(10);
    assert_eq!(s.nodes(), [0, 3, 2]);
}

#[test]
fn an_empty_machine_under_the_old_name_gets_a_new_volume() {
    let mut s = deployed(3);
    let mut volumes = orders(&s.cluster.lab.state, "n1").keep;
    volumes[0].created = true;
    volumes[0].lost = true;
    let old = volumes[0].volume.clone().unwrap();
    s.run(Action::Report(pb::StorageReport { volumes, ..storage(1, 1) }), 10);
    assert!(kept(&s).is_empty(), "a task that serves is not stopped");

    let task = s.ready()[1].clone();
    s.cluster
        .tell(task.id, quorate_model::TaskStatus { state: quorate_model::TaskState::Failed, ..task.status });
    s.wait(30);
    assert_eq!((s.nodes(), kept(&s)), (vec![0, 1, 2], vec!["n1"]));
    assert_ne!(s.cluster.lab.state.volume("default", &old.name).unwrap().spec().id, old.id);
}

#[test]
fn a_drain_stops_a_replica_only_while_a_majority_remains() {
    let mut s = deployed(3);
    let step = |s: &Scenario, node| drain_report(&s.cluster.lab.state, NodeId(node), false)[0].step;
    assert_eq!(step(&s, 0), DrainStep::Dispensable);
    s.cluster.lab.done(drain("n0", None).into()).unwrap();
    s.run(drain("n1", None), 60);
    assert_eq!((s.nodes(), step(&s, 1)), (vec![1, 2], DrainStep::Blocked));
    let drained = s.cluster.lab.state.node(NodeId(0)).unwrap();
    assert!(drained.drain.as_ref().unwrap().completed_at.is_some());
    assert!(kept(&s).is_empty());
}

#[test]
fn two_replicas_never_get_one_node() {
    has(&scenario(&[1, 1]).refused(apply(store(|_| ()))), "each needs a node of its own");
    let s = deployed(4);
    let view = &s.cluster.lab.state;
    let group = Group::containing(view, "default", "web.data.0");
    let obstacle = |node| destination::obstacle(view, &group, view.node(NodeId(node)).unwrap());
    has(&obstacle(1).unwrap(), "another replica");
    assert_eq!(obstacle(3), None);
}

#[test]
fn only_local_volumes_of_numbered_replicas_can_be_replicated() {
    let error = |spec: JobSpec| spec.validate().unwrap_err().to_string();
    has(&error(store(|options| options.per_slot = false)), "add perSlot");
    has(&error(store(|options| options.shared = true)), "shared storage");
    has(&error(JobSpec { kind: JobKind::Global, ..store(|_| ()) }), "a global job");
}
