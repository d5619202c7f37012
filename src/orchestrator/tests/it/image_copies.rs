//! Which nodes keep an image, and which can run it.

use std::{collections::BTreeSet, time::Duration};

use quorate_model::{ImagePull, JobId, JobSpec, NodeId, NodeStatus};
use quorate_orchestrator::{image_copies::plan, volumes::destination};
use quorate_state::{
    image::copies::sources,
    pb::{DeploymentStatus, ImageCopy, ImageOperation, ImagePlatforms},
    volume::groups::Group,
};

use crate::{
    cluster::{Cluster, service},
    conditions::{in_shop, summary},
    scenario::release,
};

fn digest(digit: u8) -> String {
    format!("sha256:{digit:064}")
}

/// A service whose updates start first, and so need no preparation.
fn pinned(replicas: u32, digit: u8) -> JobSpec {
    let mut spec =
        release(service(replicas), &format!("app:{digit}"), |update| update.order = "start-first".into());
    spec.containers.values_mut().for_each(|container| container.digest = Some(digest(digit)));
    spec
}

/// Gives a spec an image that is built only for arm64.
pub(crate) fn for_arm64(cluster: &mut Cluster, mut spec: JobSpec) -> JobSpec {
    let put_platforms = vec![built_for(1, "linux/arm64")];
    cluster.run(ImageOperation { put_platforms, ..Default::default() }.into());
    spec.containers.values_mut().for_each(|container| container.digest = Some(digest(1)));
    spec
}

fn built_for(digit: u8, platform: &str) -> ImagePlatforms {
    ImagePlatforms {
        namespace: "default".into(),
        image_id: digest(digit),
        platforms: vec![platform.to_owned()],
        created_ms: 0,
    }
}

/// Carries out the plan, on nodes that all succeed except for `failing`.
pub(crate) fn keep(cluster: &mut Cluster, failing: Option<NodeId>) {
    let plan = plan(&cluster.lab.state, cluster.lab.now);
    let reported = plan.wanted.into_values().map(|wanted| {
        let problem = if failing == Some(NodeId(wanted.copy.node)) { "the disk is full" } else { "" };
        ImageCopy { configuration: "c".into(), problem: problem.into(), ..wanted.copy }
    });
    let put_copies = plan.updated.into_iter().chain(reported).collect();
    cluster.run(ImageOperation { put_copies, delete_copies: plan.expired, ..Default::default() }.into());
}

fn wanted(cluster: &Cluster, digit: u8) -> BTreeSet<NodeId> {
    let all = plan(&cluster.lab.state, cluster.lab.now).wanted.into_values();
    all.filter(|one| one.copy.image.ends_with(&digest(digit))).map(|one| NodeId(one.copy.node)).collect()
}

/// A service of one replica on five nodes, with its node and its spare.
fn kept() -> (Cluster, JobId, NodeId, NodeId) {
    let mut cluster = Cluster::preparing(5);
    let job = cluster.submit(pinned(1, 1));
    assert_eq!(wanted(&cluster, 1), BTreeSet::new(), "it has not run yet");
    cluster.converge();
    keep(&mut cluster, None);
    let host = cluster.live(job)[&0].node.unwrap();
    let [spare] = Vec::from_iter(&wanted(&cluster, 1) - &[host].into()).try_into().unwrap();
    (cluster, job, host, spare)
}

#[test]
fn a_failover_goes_to_the_spare_which_then_gets_a_spare_of_its_own() {
    let (mut cluster, job, host, spare) = kept();
    // The spare is busier than the other nodes.
    let mut busy = JobSpec { name: "busy".parse().unwrap(), ..service(1) };
    let name = &cluster.lab.state.node(spare).unwrap().name;
    busy.placement
        .constraints
        .push(quorate_model::Constraint::parse("", &format!("node.name == {name}")).unwrap());
    cluster.submit(busy);
    cluster.converge();
    cluster.judge(host, NodeStatus::Down);
    cluster.converge();
    assert_eq!(cluster.live(job)[&0].node, Some(spare));
    let next = wanted(&cluster, 1);
    assert!(next.len() == 2 && next.contains(&spare) && !next.contains(&host), "{next:?}");
}

#[test]
fn a_tag_without_a_digest_gets_a_spare_unless_it_is_never_pulled() {
    for (pull, copies) in [(ImagePull::default(), 2), (ImagePull::Never, 0)] {
        let mut cluster = Cluster::preparing(5);
        let mut spec = release(service(1), "app:1", |_| {});
        spec.containers.values_mut().for_each(|container| container.pull = pull);
        cluster.submit(spec);
        cluster.converge();
        assert_eq!(plan(&cluster.lab.state, cluster.lab.now).wanted.len(), copies, "{pull:?}");
    }
}

#[test]
fn a_tag_that_gets_its_digest_under_a_running_task_gets_a_spare() {
    let mut cluster = Cluster::preparing(5);
    let mut unpinned = pinned(1, 1);
    unpinned.containers.values_mut().for_each(|container| container.digest = None);
    let job = cluster.submit(unpinned);
    cluster.converge();
    let task = cluster.live(job)[&0].id;
    cluster.submit(JobSpec { priority: 60, ..pinned(1, 1) });
    cluster.converge();
    assert_eq!(cluster.live(job)[&0].id, task);
    assert_eq!(wanted(&cluster, 1).len(), 2);
}

#[test]
fn a_spare_that_fails_is_joined_by_another() {
    let (mut cluster, _, _, spare) = kept();
    keep(&mut cluster, Some(spare));
    assert_eq!(wanted(&cluster, 1).len(), 3);
}

#[test]
fn the_previous_image_stays_and_older_ones_are_collected() {
    let (mut cluster, ..) = kept();
    for digit in [2, 3] {
        cluster.submit(pinned(1, digit));
        cluster.converge();
        keep(&mut cluster, None);
    }
    assert_eq!([1, 2, 3].map(|digit| wanted(&cluster, digit).len()), [0, 2, 2]);
    assert_eq!(cluster.lab.state.count::<ImageCopy>(), 6);
    cluster.lab.pass(Duration::from_secs(600));
    keep(&mut cluster, None);
    assert_eq!(cluster.lab.state.count::<ImageCopy>(), 4);
}

#[test]
fn a_copy_comes_only_from_the_same_namespace_and_from_nodes_that_agree() {
    let (mut cluster, _, host, spare) = kept();
    let spec = pinned(1, 1);
    let receiver = *cluster.nodes.iter().find(|node| ![host, spare].contains(node)).unwrap();
    let count = |cluster: &Cluster, namespace: &str| {
        let state = &cluster.lab.state;
        let container = spec.containers.values().next().unwrap();
        sources(state, &namespace.parse().unwrap(), container, state.node(receiver).unwrap()).len()
    };
    assert_eq!([count(&cluster, "default"), count(&cluster, "other")], [2, 0]);
    let copy = cluster.lab.state.list::<ImageCopy>("").next().unwrap().clone();
    let put_copies = vec![ImageCopy { configuration: "forged".into(), ..copy }];
    cluster.run(ImageOperation { put_copies, ..Default::default() }.into());
    assert_eq!(count(&cluster, "default"), 0);
}

#[test]
fn tasks_go_only_where_their_image_can_run() {
    let mut cluster = Cluster::preparing(2);
    cluster.join_preparing("aarch64");
    let put_platforms = vec![built_for(1, "linux/arm64"), built_for(2, "linux/s390x")];
    cluster.run(ImageOperation { put_platforms, ..Default::default() }.into());
    let job = cluster.submit(pinned(3, 1));
    cluster.converge();
    let old = cluster.live(job);
    assert!(old.values().all(|task| task.node == Some(cluster.nodes[2])), "{old:?}");
    assert_eq!(wanted(&cluster, 1), [cluster.nodes[2]].into());

    cluster.submit(release(pinned(3, 2), "app:2", |update| update.on_failure = "pause".into()));
    cluster.converge();
    let state = &cluster.lab.state;
    let deployment = state.deployment(state.job(job).unwrap()).unwrap();
    assert_eq!(deployment.status(), DeploymentStatus::Failed);
    assert!(deployment.reason.contains("the image runs only on linux/s390x"), "{}", deployment.reason);
    assert_eq!(cluster.live(job), old);
}

#[test]
fn a_stack_warns_of_an_image_without_a_spare() {
    let mut cluster = Cluster::preparing(2);
    let job = cluster.submit(in_shop(pinned(1, 1)));
    cluster.converge();
    cluster.wait_out();
    let spare = NodeId(1 - cluster.live(job)[&0].node.unwrap().0);
    keep(&mut cluster, Some(spare));
    assert_eq!(summary(&cluster), "Healthy image/no-spare");
    keep(&mut cluster, None);
    assert_eq!(summary(&cluster), "Healthy");
}

#[test]
fn data_goes_only_where_its_image_runs_even_before_the_first_task() {
    let mut cluster = Cluster::preparing(1);
    cluster.join_preparing("aarch64");
    let spec = for_arm64(&mut cluster, service(1));
    let job = cluster.submit(spec);
    let view = &cluster.lab.state;
    let jobs = vec![view.job(job).unwrap().as_ref()];
    let group = Group { jobs, ..Group::default() };
    let obstacles: Vec<_> = view.nodes().map(|node| destination::obstacle(view, &group, node)).collect();
    assert_eq!(obstacles, [Some("cannot run job web: the image runs only on linux/arm64".to_owned()), None]);
}
