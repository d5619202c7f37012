//! Placement groups and device files.

use quorate_model::{JobId, JobKind, JobSpec, NodeId, NodeStatus, TaskId};
use quorate_state::{
    lab,
    pb::{DeviceOperation, DevicePath},
};

use crate::{
    cluster::{Cluster, service},
    scenario::{drain, reserving, with_volume},
};

const STICK: &str = "/dev/ttyUSB0";
const NAMES: [&str; 3] = ["a", "b", "c"];

pub(crate) fn member(name: &str) -> JobSpec {
    let mut spec = lab::spec(name, JobKind::Service { replicas: 1 }).unwrap();
    spec.job_options.stack = "shop".into();
    spec.job_options.placement.get_or_insert_default().group = "machine".into();
    spec
}

fn with_stick(mut spec: JobSpec) -> JobSpec {
    spec.containers.values_mut().for_each(|container| container.options.devices = vec![STICK.into()]);
    spec
}

fn plug_into(cluster: &mut Cluster, nodes: &[NodeId]) {
    let nodes = nodes.iter().map(|node| node.0).collect();
    cluster.run(DeviceOperation { paths: vec![DevicePath { path: STICK.into(), nodes }] }.into());
}

fn deploy<const N: usize>(cluster: &mut Cluster, specs: [JobSpec; N]) -> [JobId; N] {
    let jobs = specs.map(|spec| cluster.submit(spec));
    cluster.converge();
    jobs
}

fn tasks(cluster: &Cluster, jobs: &[JobId]) -> Vec<TaskId> {
    jobs.iter().map(|job| cluster.live(*job)[&0].id).collect()
}

/// The node on which all the jobs run.
#[track_caller]
fn common_node(cluster: &Cluster, jobs: &[JobId]) -> NodeId {
    let nodes: Vec<_> = jobs.iter().map(|job| cluster.live(*job)[&0].node.unwrap()).collect();
    assert!(nodes.iter().all(|node| *node == nodes[0]), "{nodes:?}");
    nodes[0]
}

#[test]
fn a_group_fails_over_together_and_then_stays_through_an_update() {
    let mut cluster = Cluster::new(3);
    let jobs = deploy(&mut cluster, NAMES.map(member));
    let first = common_node(&cluster, &jobs);
    cluster.judge(first, NodeStatus::Down);
    cluster.converge();
    let second = common_node(&cluster, &jobs);
    assert_ne!(second, first);

    cluster.judge(first, NodeStatus::Ready);
    cluster.wait_out();
    let before = tasks(&cluster, &jobs);
    deploy(&mut cluster, NAMES.map(|name| lab::with_image(member(name), "app:2")));
    assert!(tasks(&cluster, &jobs).iter().all(|task| !before.contains(task)));
    assert_eq!(common_node(&cluster, &jobs), second);
}

#[test]
fn a_drain_moves_the_whole_group() {
    let mut cluster = Cluster::new(3);
    let jobs = deploy(&mut cluster, NAMES.map(member));
    let first = common_node(&cluster, &jobs);
    let name = cluster.lab.state.node(first).unwrap().name.to_string();
    cluster.run(drain(&name, None).into());
    cluster.wait_out();
    assert_ne!(common_node(&cluster, &jobs), first);
}

#[test]
fn members_without_data_fail_over_and_return_to_the_one_with_data() {
    let mut cluster = Cluster::new(3);
    let jobs = deploy(&mut cluster, [with_volume(member("db")), member("a"), member("b")]);
    let home = common_node(&cluster, &jobs);
    cluster.judge(home, NodeStatus::Down);
    cluster.converge();
    assert_ne!(common_node(&cluster, &jobs[1..]), home);
    cluster.judge(home, NodeStatus::Ready);
    cluster.wait_out();
    assert_eq!(common_node(&cluster, &jobs), home);
}

#[test]
fn a_group_starts_where_all_of_it_fits() {
    let mut cluster = Cluster::new(2);
    let [other] = deploy(&mut cluster, [reserving(service(1), 500)]);
    let packed = |name| {
        let mut spec = reserving(member(name), 300);
        spec.placement.strategy = Some(quorate_model::Strategy::Binpack);
        spec
    };
    let jobs = deploy(&mut cluster, NAMES.map(packed));
    assert_ne!(common_node(&cluster, &jobs), common_node(&cluster, &[other]));
}

#[test]
fn a_group_that_fits_on_no_remaining_node_fails_over_apart() {
    let mut cluster = Cluster::new(3);
    let jobs = deploy(&mut cluster, ["a", "b"].map(|name| reserving(member(name), 400)));
    deploy(&mut cluster, [reserving(service(2), 500)]);
    cluster.judge(common_node(&cluster, &jobs), NodeStatus::Down);
    cluster.converge();
    let state = &cluster.lab.state;
    assert!(jobs.iter().all(|job| state.tasks_of(*job).any(|task| state.is_ready(task))));
}

#[test]
fn a_running_group_follows_a_new_member_to_its_device_and_comes_to_rest() {
    let mut cluster = Cluster::new(3);
    let mut jobs = deploy(&mut cluster, NAMES.map(member)).to_vec();
    let owner = cluster.nodes[2];
    assert_ne!(common_node(&cluster, &jobs), owner);
    plug_into(&mut cluster, &[owner]);
    jobs.extend(deploy(&mut cluster, [with_stick(member("radio"))]));
    cluster.wait_out();
    assert_eq!(common_node(&cluster, &jobs), owner);
    let settled = tasks(&cluster, &jobs);
    cluster.wait_out();
    assert_eq!(tasks(&cluster, &jobs), settled);
}

#[test]
fn a_task_keeps_its_device_in_an_update_and_fails_over_only_to_another() {
    let mut cluster = Cluster::new(3);
    let spare = cluster.nodes[1];
    let owner = cluster.nodes[2];
    plug_into(&mut cluster, &[owner]);
    let jobs = deploy(&mut cluster, [with_stick(service(1))]);
    plug_into(&mut cluster, &[spare, owner]);
    deploy(&mut cluster, [lab::with_image(with_stick(service(1)), "app:2")]);
    assert_eq!(common_node(&cluster, &jobs), owner);

    cluster.judge(owner, NodeStatus::Down);
    cluster.converge();
    assert_eq!(common_node(&cluster, &jobs), spare);
    cluster.judge(spare, NodeStatus::Down);
    cluster.converge();
    let why = cluster.live(jobs[0])[&0].explanation.clone().unwrap().to_string();
    assert!(why.contains("device /dev/ttyUSB0 is missing"), "{why}");
}
