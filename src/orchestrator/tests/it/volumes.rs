//! Cluster volumes, through the state machine, the scheduler and the reconcilers.

use quorate_model::{Constraint, JobKind, JobSpec, NodeId, NodeStatus, Volume, VolumeOptions};
use quorate_state::{
    Command, Receipt,
    lab::{self, with_image},
    pb::{self, rollout_operation::Kind, volume_operation::Action},
    volume::{changes, orders},
};

use crate::{
    cluster::service,
    image_copies::for_arm64,
    scenario::{Scenario, apply, drain, release},
};

const GIB: u64 = 1 << 30;

/// The report of a node with `gib` of local storage and the shared class `san`.
pub(crate) fn storage(node: usize, gib: u64) -> pb::StorageReport {
    let mut report = pb::StorageReport { node: format!("n{node}"), ..Default::default() };
    report.classes.entry("local".into()).or_default().capacity_bytes = gib * GIB;
    report.classes.entry("san".into()).or_default().shared = true;
    report
}

pub(crate) fn scenario(capacities: &[u64]) -> Scenario {
    let mut s = Scenario::new(capacities.len() as u32, service(0));
    for (node, gib) in capacities.iter().enumerate() {
        s.run(Action::Report(storage(node, *gib)), 0);
    }
    s
}

pub(crate) fn sized(gib: u64) -> VolumeOptions {
    VolumeOptions { managed: true, size: gib * GIB, ..Default::default() }
}

fn mounting(mut spec: JobSpec, options: VolumeOptions) -> JobSpec {
    spec.volumes.insert("data".parse().unwrap(), Volume::Named { source: "data".into(), options });
    spec
}

pub(crate) fn database(replicas: u32, gib: u64) -> JobSpec {
    mounting(service(replicas), VolumeOptions { per_slot: true, ..sized(gib) })
}

pub(crate) fn create(name: &str, gib: u64, node: &str) -> Action {
    let namespace = "default".into();
    let options = Some(sized(gib));
    Action::Create(pb::VolumeCreate { namespace, name: name.into(), options, node: node.into(), image: None })
}

pub(crate) fn delete(name: &str, force: bool) -> Action {
    Action::Delete(pb::VolumeDelete { namespace: "default".into(), name: name.into(), force })
}

fn homes(s: &Scenario) -> String {
    let all = s.cluster.lab.state.list::<pb::VolumeRecord>("");
    Vec::from_iter(all.map(|one| format!("{}@{}", one.spec().name, one.home().unwrap_or("")))).join(" ")
}

fn why(s: &Scenario, slot: u32) -> String {
    s.cluster.live(s.job)[&slot].explanation.as_ref().unwrap().to_string()
}

#[track_caller]
pub(crate) fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[test]
fn capacity_is_counted_at_submission_placement_and_assignment() {
    let mut s = scenario(&[1, 9, 4]);
    has(&s.refused(apply(database(4, 4))), "replica 3 fits on no node");
    has(&s.refused(create("big", 10, "")), "fits on no node");
    s.run(apply(database(3, 4)), 20);
    assert_eq!(homes(&s), "web.data.0@n1 web.data.1@n2 web.data.2@n1");
    s.cluster.scale(4);
    s.wait(1);
    has(&why(&s, 3), "in storage class local");
    let task = s.cluster.live(s.job)[&3].id;
    let forced = s.cluster.lab.done(Command::AssignTasks { placements: vec![(task, NodeId(0))] });
    assert_eq!(forced.unwrap(), Receipt::Changed { changed: 0, refused: vec![task] });
    s.run(Action::Report(storage(0, 4)), 0);
    assert_eq!(s.nodes(), [1, 2, 1, 0]);
}

#[test]
fn a_task_follows_its_volume_until_it_is_deleted() {
    let mut s = scenario(&[0, 4]);
    s.run(apply(database(1, 2)), 20);
    s.run(Action::Report(storage(0, 100)), 0);
    has(&s.refused(apply(database(1, 5))), "fits on no node");
    s.run(apply(with_image(database(1, 3), "app:2")), 20);
    assert_eq!((s.nodes(), s.serving("app:2")), (vec![1], 1));
    has(&s.refused(create("other", 2, "n1")), "fits on no node");
    for purge in [false, true] {
        s.cluster.delete("web", purge);
        s.wait(5);
        s.job = s.cluster.submit(database(1, 2));
        s.wait(20);
        assert_eq!(s.nodes(), [1]);
    }
    s.run(drain("n1", None), 30);
    assert_eq!(s.nodes(), [1]);
    has(&s.refused(delete("web.data.0", true)), "is in use by task");
    s.cluster.judge(NodeId(1), NodeStatus::Down);
    s.wait(1);
    has(&why(&s, 0), "volume is on n1");
    s.run(Kind::RemoveNode(pb::NodeRemove { node: "n1".into(), force: false }), 1);
    has(&why(&s, 0), "is on n1, which was removed");
    has(&s.refused(delete("web.data.0", false)), "--force");
    s.run(delete("web.data.0", true), 0);
    assert_eq!((s.nodes(), orders(&s.cluster.lab.state, "n1").delete.len()), (vec![0], 1));
}

#[test]
fn a_forced_deletion_replaces_a_task_that_waits_for_its_node() {
    let mut s = scenario(&[1, 1]);
    let mut spec = database(1, 1);
    spec.job_options.on_node_loss.get_or_insert_default().replace_after = "1h".into();
    s.run(apply(spec), 20);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.run(delete("web.data.0", true), 5);
    assert_eq!(s.nodes(), [1]);
}

#[test]
fn jobs_that_share_a_volume_meet_on_a_node_that_suits_all() {
    let mut s = scenario(&[0, 0, 0]);
    let mut other = mounting(lab::spec("backup", JobKind::Service { replicas: 1 }).unwrap(), sized(0));
    other.placement.constraints = vec![Constraint::parse("c", "node.name == n2").unwrap()];
    s.cluster.lab.job(mounting(service(2), sized(0))).unwrap();
    s.run(apply(other), 20);
    assert_eq!((s.nodes(), s.cluster.lab.state.unplaced_count()), (vec![2, 2], 0));
    s.run(apply(mounting(lab::spec("logs", JobKind::Global).unwrap(), sized(0))), 1);
    assert_eq!(homes(&s), "data@n2 data.0@n0 data.1@n1 data.2@n2");
}

#[test]
fn a_shared_volume_goes_where_the_images_of_all_its_jobs_run() {
    let mut s = scenario(&[0, 0]);
    s.cluster.join_preparing("aarch64");
    s.run(Action::Report(storage(2, 0)), 0);
    let other = lab::spec("backup", JobKind::Service { replicas: 1 }).unwrap();
    // Its lower priority lets the job that can run anywhere bind the volume.
    let other = for_arm64(&mut s.cluster, mounting(JobSpec { priority: 10, ..other }, sized(0)));
    s.cluster.lab.job(mounting(service(2), sized(0))).unwrap();
    s.run(apply(other), 20);
    assert_eq!((homes(&s).as_str(), s.cluster.lab.state.unplaced_count()), ("data@n2", 0));
}

#[test]
fn a_shared_per_slot_volume_moves_but_never_has_two_writers() {
    let mut s = scenario(&[1, 1]);
    let spec = mounting(service(1), VolumeOptions { class: "san".into(), per_slot: true, ..sized(5) });
    has(
        &s.refused(apply(release(spec.clone(), "app:1", |u| u.order = "start-first".into()))),
        "two tasks would write",
    );
    s.run(apply(spec), 20);
    assert_eq!(s.nodes(), [0]);
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(1);
    assert!(s.nodes().is_empty(), "the old task may still be running");
    s.wait(120);
    assert_eq!((s.nodes(), homes(&s).as_str()), (vec![1], "web.data.0@"));
}

#[test]
fn a_plain_name_means_the_cluster_volume_unless_the_job_already_mounts_the_engines() {
    let plain = mounting(service(1), VolumeOptions::default());
    for (existing, node) in [(true, 0), (false, 1)] {
        let mut s = scenario(&[1, 1]);
        if existing {
            s.run(apply(plain.clone()), 20);
            has(&s.refused(apply(mounting(service(1), sized(1)))), "would start empty");
        }
        s.run(create("data", 1, "n1"), 0);
        s.run(apply(with_image(plain.clone(), "app:2")), 20);
        assert_eq!((s.nodes(), s.serving("app:2")), (vec![node], 1));
        assert_eq!(s.cluster.lab.apply(apply(with_image(plain.clone(), "app:2"))).events, []);
    }
}

#[test]
fn a_request_that_cannot_be_met_is_refused() {
    let mut s = scenario(&[1]);
    let refused = |s: &mut Scenario, options| s.refused(apply(mounting(service(1), options)));
    has(&refused(&mut s, VolumeOptions { external: true, ..sized(0) }), "does not exist");
    has(&refused(&mut s, VolumeOptions { class: "ssd".into(), ..sized(0) }), "has no storage class ssd");
    has(&refused(&mut s, VolumeOptions { size: 10, ..sized(0) }), "out of range");
    has(&s.refused(create("../x", 0, "")), "invalid volume name");
    s.run(create("data", 0, ""), 0);
    has(&s.refused(create("data", 0, "")), "already exists");
    has(&refused(&mut s, sized(1)), "exists with no size");
    has(&refused(&mut s, VolumeOptions { class: "san".into(), ..sized(0) }), "another storage class");
}

#[test]
fn a_forgotten_volume_is_recovered_and_a_deleted_one_is_not() {
    let mut s = scenario(&[1, 1]);
    let backup = s.cluster.lab.state.clone();
    s.run(create("data", 1, "n0"), 0);
    let mut report = pb::StorageReport { volumes: orders(&s.cluster.lab.state, "n0").keep, ..storage(0, 1) };
    report.volumes[0].created = true;

    s.run(delete("data", false), 0);
    assert_eq!(changes(&s.cluster.lab.state, report.clone()), None);
    has(&s.refused(create("next", 1, "n0")), "fits on no node");
    s.run(
        Action::Report(pb::StorageReport {
            deleted: orders(&s.cluster.lab.state, "n0").delete,
            ..storage(0, 1)
        }),
        0,
    );
    s.run(create("next", 1, "n0"), 0);

    s.cluster.lab.state = backup.clone();
    s.cluster.run(Action::Report(report.clone()).into());
    assert_eq!(homes(&s), "data@n0");
    has(&s.refused(create("next", 1, "n0")), "fits on no node");

    s.cluster.lab.state = backup;
    s.cluster.run(create("data", 1, "n1").into());
    s.cluster.run(Action::Report(report.clone()).into());
    assert_eq!(homes(&s), format!("data@n1 {}@n0", report.volumes[0].volume.as_ref().unwrap().id));
    assert_eq!(changes(&s.cluster.lab.state, report), None);
}

#[test]
fn an_uploaded_image_is_immutable_and_kept_while_a_job_version_uses_it() {
    let mut s = scenario(&[0]);
    let reference = "quorate.internal/default/web:0a";
    let mut image = pb::ImageRecord {
        reference: reference.into(),
        blobs: vec![Default::default()],
        ..Default::default()
    };
    s.run(Action::CreateImage(image.clone()), 0);
    image.blobs[0].digest = "other".into();
    has(&s.refused(Action::CreateImage(image)), "other content");
    s.run(apply(with_image(service(1), reference)), 20);
    s.run(apply(service(1)), 20);
    has(&s.refused(Action::DeleteImage(reference.into())), "a job uses");
    s.cluster.delete("web", true);
    s.wait(5);
    s.run(Action::DeleteImage(reference.into()), 0);
    assert_eq!(s.cluster.lab.state.count::<pb::ImageRecord>(), 0);
}

/// What a node reports when the engine has created a volume for `/data` of a task's image.
fn found(node: u32, task: quorate_model::TaskId) -> Action {
    let mut report = storage(node as usize, 1);
    report.found.push(Default::default());
    let volume = &mut report.found[0];
    volume.engine_name = "a".repeat(64);
    volume.task_id = task.0;
    volume.container = "app".into();
    volume.path = "/data".into();
    Action::Report(report)
}

#[test]
fn a_replica_follows_the_volume_of_its_image_unless_it_discards_it() {
    let mut s = scenario(&[1, 1, 1]);
    s.run(apply(service(1)), 20);
    s.run(found(s.nodes()[0], s.ids()[0]), 0);
    assert_eq!(homes(&s), "");

    let mut keeping = service(1);
    keeping.job_options.image_volumes = "keep".into();
    s.run(apply(keeping.clone()), 20);
    let home = s.nodes()[0];
    s.run(found((home + 1) % 3, s.ids()[0]), 0);
    assert_eq!(homes(&s), "", "only the task's own node has its volume");
    s.run(found(home, s.ids()[0]), 0);
    has(&homes(&s), "web.image.0.app-data-");

    s.run(drain(&format!("n{home}"), None), 60);
    assert_eq!(s.nodes(), [home]);
    keeping.job_options.image_volumes = "discard".into();
    s.run(apply(with_image(keeping, "app:2")), 60);
    assert_ne!(s.nodes(), [home]);
    has(&homes(&s), &format!("@n{home}"));
}

#[test]
fn the_volumes_of_images_count_against_the_cap() {
    let keeping = |name: &str, replicas| {
        let mut spec = JobSpec { name: name.parse().unwrap(), ..service(replicas) };
        spec.job_options.image_volumes = "keep".into();
        apply(spec)
    };
    let cap = |limit| {
        let limits = [("volumes".to_owned(), limit)].into();
        pb::quota_operation::Action::Set(pb::QuotaSet {
            namespace: "default".into(),
            limits,
            ..Default::default()
        })
    };
    let mut s = scenario(&[1]);
    s.run(cap(2), 0);
    s.run(keeping("web", 1), 20);
    s.run(found(0, s.ids()[0]), 0);
    has(&s.refused(keeping("web", 3)), "cap on volumes");
    s.run(keeping("web", 2), 20);
    s.run(cap(0), 0);
    has(&s.refused(keeping("other", 1)), "cap on volumes");
}

#[test]
fn a_path_keeps_its_node_when_its_job_is_gone_and_no_node_hears_of_it() {
    let mut s = scenario(&[1, 1, 1]);
    let locate = |location: &str, node: &str| {
        let location = location.into();
        let node = node.into();
        Action::Locate(pb::VolumeLocate { namespace: "default".into(), location, node, ..Default::default() })
    };
    let following = |path: &str| {
        let mut spec = service(2);
        spec.job_options.placement.get_or_insert_default().with_data = vec![path.into()];
        spec
    };
    s.run(locate("/srv/media", "n2"), 0);
    s.run(locate("/srv/media", "n1"), 0);
    for path in ["/srv/media", "/srv/media/photos", "/srv"] {
        s.cluster.delete("web", true);
        s.wait(20);
        s.job = s.cluster.submit(following(path));
        s.wait(20);
        assert_eq!(s.nodes(), [2, 2], "{path}");
    }
    assert!(orders(&s.cluster.lab.state, "n2").keep.is_empty());
}

#[test]
fn a_volume_is_bound_without_a_task_once_and_only_to_a_node_with_storage() {
    let bind = |name: &str, node: &str| {
        Action::Bind(pb::VolumeBind { namespace: "default".into(), name: name.into(), node: node.into() })
    };
    let mut s = Scenario::new(3, service(0));
    s.run(Action::Report(storage(1, 1)), 0);
    s.run(Action::Report(storage(2, 1)), 0);
    s.run(create("data", 0, ""), 0);
    has(&s.refused(bind("gone", "")), "there is no volume");
    has(&s.refused(bind("data", "n0")), "fits on no node");

    s.run(bind("data", ""), 0);
    assert_eq!(homes(&s), "data@n1");
    s.run(bind("data", "n2"), 0);
    assert_eq!(orders(&s.cluster.lab.state, "n1").keep.len(), 1);
    assert_eq!(orders(&s.cluster.lab.state, "n2").keep, []);
}
