//! Paths on nodes as data: placement, moves, standby copies and restores.

use quorate_model::{
    Constraint, JobSpec, Mount, Name, NodeId, NodeStatus, TaskState, Volume, VolumeOptions,
    options::{BackupOptions, MountOptions, StandbyOptions},
    volume::normalize,
};
use quorate_orchestrator::volumes::coverage;
use quorate_state::{
    lab::with_image,
    pb::{self, TransferStepKind, volume_operation::Action},
    volume::{
        VolumePolicy, VolumeTransferPhase as Phase, groups::Group, locations::name_of, orders, policies,
    },
};

use crate::{
    cluster::service,
    scenario::{Scenario, apply},
    volume_copies::{last, lead, lead_once_with, lead_to, places, running, state},
    volumes::{database, has, scenario},
};

pub(crate) fn mount(mut spec: JobSpec, volume: Volume, read_only: bool) -> JobSpec {
    let key: Name = format!("v{}", spec.volumes.len()).parse().unwrap();
    let target = format!("/{key}");
    spec.containers.values_mut().next().unwrap().mounts.push(Mount {
        volume: key.clone(),
        target,
        read_only,
    });
    spec.volumes.insert(key, volume);
    spec
}

/// Mounts a path, as a service from a Compose file does.
pub(crate) fn following(mut spec: JobSpec, path: &str, read_only: bool) -> JobSpec {
    spec.job_options.placement.get_or_insert_default().with_data.push(normalize(path));
    mount(spec, Volume::Bind { source: path.into() }, read_only)
}

pub(crate) fn writing(path: &str) -> JobSpec {
    let mut spec = following(service(1), path, false);
    let options = MountOptions { target: "/v0".into(), holds_data: true, ..MountOptions::default() };
    spec.containers.values_mut().next().unwrap().options.mount_options.push(options);
    spec
}

pub(crate) fn named(name: &str, spec: JobSpec) -> JobSpec {
    JobSpec { name: name.parse().unwrap(), ..spec }
}

pub(crate) fn only_on(node: &str, mut spec: JobSpec) -> JobSpec {
    spec.placement.constraints = vec![Constraint::parse("", &format!("node.name == {node}")).unwrap()];
    spec
}

pub(crate) fn locate(location: &str, node: &str, written: bool) -> Action {
    let namespace = "default".into();
    let location = location.into();
    Action::Locate(pb::VolumeLocate { namespace, location, node: node.into(), written, ..Default::default() })
}

fn move_to(path: &str, node: &str) -> Action {
    let namespace = "default".into();
    Action::StartMove(pb::MoveStart {
        namespace,
        name: name_of(path),
        node: node.into(),
        limit_rate: 0,
        conversion: None,
    })
}

fn home<'a>(s: &'a Scenario, path: &str) -> Option<&'a str> {
    state(s).volume("default", &name_of(path))?.home()
}

fn nodes_of(s: &Scenario, job: &str) -> Vec<u32> {
    let job = state(s).job_named(&Name::default_namespace(), &job.parse().unwrap()).unwrap();
    s.cluster.live(job.id).values().filter_map(|task| Some(task.node?.0)).collect()
}

#[test]
fn a_path_moves_with_its_task_and_can_return_to_its_kept_copy() {
    let mut s = running(writing("/srv//data/"));
    for (node, number) in [("n1", 1), ("n0", 0)] {
        s.run(move_to("/srv/data", node), 0);
        lead_to(&mut s, Phase::Succeeded);
        assert_eq!((s.nodes(), home(&s, "/srv/data")), (vec![number], Some(node)));
    }
    has(&places(&s), "Kept@n0 Kept@n1");
}

#[test]
fn nested_paths_and_bind_backed_volumes_are_copied_once_and_follow() {
    let mut s = running(writing("/srv/app"));
    let driver_options = [("o".into(), "bind".into()), ("device".into(), "/srv/app/db".into())].into();
    let options = VolumeOptions { managed: true, driver_options, ..VolumeOptions::default() };
    s.run(apply(named("db", mount(service(1), Volume::Named { source: "db".into(), options }, false))), 20);
    s.run(apply(named("reader", following(service(1), "/srv/app/www", true))), 20);
    lead(&mut s, 1);
    assert_eq!([nodes_of(&s, "db"), nodes_of(&s, "reader")], [[0], [0]]);
    let group = Group::containing(state(&s), "default", "db");
    assert_eq!(
        (Vec::from_iter(group.locations()), group.volumes.len(), group.jobs.len()),
        (vec!["/srv/app"], 1, 3)
    );

    s.run(move_to("/srv/app", "n2"), 0);
    lead_to(&mut s, Phase::Succeeded);
    assert_eq!([s.nodes(), nodes_of(&s, "db"), nodes_of(&s, "reader")], [[2], [2], [2]]);
    assert_eq!(home(&s, "/srv/app/db"), Some("n2"));
    has(&places(&s), "db@n2");
}

#[test]
fn a_path_that_is_only_read_holds_back_a_move() {
    let mut s = running(following(writing("/srv/data"), "/srv/config", true));
    s.run(locate("/srv/config", "n0", false), 0);
    has(&s.refused(move_to("/srv/data", "n1")), "also reads /srv/config");
    has(&s.refused(move_to("/srv/config", "n1")), "no job is known to write it");
}

#[test]
fn a_path_without_a_node_holds_nothing_back() {
    let mut s = scenario(&[1, 1]);
    s.run(locate("/srv/old", "n1", true), 0);
    s.run(locate("/srv/new", "", true), 0);
    s.cluster.submit(following(writing("/srv/old"), "/srv/new", false));
    assert_eq!(Group::containing(state(&s), "default", &name_of("/srv/old")).immovable(state(&s)), None);
}

#[test]
fn a_task_waits_rather_than_start_away_from_its_path() {
    let mut s = scenario(&[1, 1, 1]);
    s.run(locate("/srv/a", "n1", true), 0);
    s.run(locate("/srv/b", "n2", true), 0);
    s.run(apply(named("excluded", only_on("n0", writing("/srv/a")))), 20);
    s.run(apply(named("torn", writing("/srv"))), 20);
    assert_eq!([nodes_of(&s, "excluded"), nodes_of(&s, "torn")], [[0; 0]; 2]);
}

#[test]
fn jobs_that_share_a_new_path_go_where_both_can_run() {
    let mut s = scenario(&[1, 1, 1]);
    s.run(locate("/srv/a", "", true), 0);
    s.cluster.submit(named("free", writing("/srv/a")));
    s.cluster.submit(named("pinned", only_on("n2", writing("/srv/a"))));
    s.wait(20);
    assert_eq!([nodes_of(&s, "free"), nodes_of(&s, "pinned")], [[2], [2]]);
}

#[test]
fn a_mount_that_has_left_the_job_no_longer_binds_it() {
    let mut s = running(writing("/srv/old"));
    s.run(locate("/srv/new", "n2", true), 0);
    s.run(apply(writing("/srv/new")), 60);
    assert_eq!((s.nodes(), home(&s, "/srv/old")), (vec![2], Some("n0")));
}

#[test]
fn a_path_that_is_narrowed_is_no_longer_copied_as_a_whole() {
    let mut s = running(writing("/srv"));
    s.run(apply(writing("/srv/a")), 60);
    assert_eq!(places(&s), format!("{}@n0", name_of("/srv/a")));
}

#[test]
fn a_reader_of_two_paths_leaves_their_protection_in_force() {
    let mut spec = writing("/srv/a");
    spec.job_options.standby = Some(StandbyOptions { every: "10s".into(), ..Default::default() }.into());
    let mut s = running(spec);
    s.run(apply(named("other", only_on("n0", writing("/srv/b")))), 20);
    s.run(apply(named("reader", following(service(1), "/srv", true))), 20);
    let group = Group::containing(state(&s), "default", &name_of("/srv/a"));
    assert_eq!(
        (group.volumes.len(), policies::standby(state(&s), "default", &group).every.as_str()),
        (2, "10s")
    );
}

#[test]
fn running_jobs_gain_a_record_and_keep_the_data_that_each_has() {
    let untracked = mount(service(1), Volume::Bind { source: "/etc/myapp".into() }, false);
    let mut s = running(untracked.clone());
    s.run(apply(named("other", only_on("n1", untracked))), 20);
    let before = s.ids();
    let tracked = following(service(1), "/etc/myapp", false);
    let other = named("other", only_on("n1", tracked.clone()));
    s.run(apply(tracked), 0);
    s.run(apply(other.clone()), 0);
    lead(&mut s, 5);
    assert_eq!((s.ids(), home(&s, "/etc/myapp")), (before, Some("n0")));

    s.run(apply(with_image(other, "app:2")), 60);
    assert_eq!(nodes_of(&s, "other"), [1]);
    has(&s.refused(move_to("/etc/myapp", "n2")), "has its own /etc/myapp on node n1");
}

#[test]
fn the_standby_copy_avoids_a_node_with_other_data_and_takes_over() {
    let mut spec = writing("/srv/data");
    spec.job_options.standby = Some(
        StandbyOptions {
            every: "10s".into(),
            max_age: "1m".into(),
            auto_promote: true,
            ..Default::default()
        }
        .into(),
    );
    spec.job_options.on_node_loss.get_or_insert_default().single_instance = true;
    let mut s = running(spec);
    for _ in 0..40 {
        lead_once_with(&mut s, &|node, status| {
            if node == 1 {
                status.created = false;
                status.occupied = true;
                status.error = "not empty".into();
            }
        });
    }
    assert_eq!(places(&s), format!("Standby@n2 {}@n0", name_of("/srv/data")));
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    lead(&mut s, 120);
    assert_eq!((s.nodes(), home(&s, "/srv/data")), (vec![2], Some("n2")));
}

#[test]
fn a_policy_reaches_paths_only_if_its_author_may_mount_them() {
    let mut s = running(following(database(1, 1), "/srv/data", false));
    for (covers_paths, members) in [(false, 1), (true, 2)] {
        let mut policy = VolumePolicy { namespace: "default".into(), covers_paths, ..Default::default() };
        policy.standby =
            Some(StandbyOptions { every: "10s".into(), node: "n1".into(), ..Default::default() });
        s.run(Action::SetPolicy(policy), 0);
        let view = state(&s);
        let of_path = Group::containing(view, "default", &name_of("/srv/data"));
        assert_eq!(of_path.volumes.len(), members);
        assert_eq!(policies::standby(view, "default", &of_path).every.is_empty(), !covers_paths);
        assert_eq!(coverage::left_out(view, "default", &of_path.jobs).is_empty(), covers_paths);
        let of_volume = Group::containing(view, "default", "web.data.0");
        assert_eq!(policies::standby(view, "default", &of_volume).every, "10s");
    }
}

#[test]
fn a_path_that_becomes_scratch_loses_its_record_and_others_are_named() {
    let mut s = running(writing("/srv/cache"));
    let mut spec = service(1);
    for path in ["/srv/cache", "/mnt/nfs/a", "/var/log", "/run/app.sock", "/srv/unlisted"] {
        spec = mount(spec, Volume::Bind { source: path.into() }, false);
    }
    spec.job_options.scratch_paths = vec!["/srv/cache/".into()];
    spec.job_options.shared_paths = vec!["/mnt/nfs".into()];
    s.run(apply(spec), 60);
    assert_eq!(places(&s), "");
    let left_out = coverage::left_out(state(&s), "default", &[state(&s).job(s.job).unwrap().as_ref()]);
    let sources = Vec::from_iter(left_out.iter().map(|one| (one.source.as_str(), one.is_declared)));
    assert_eq!(sources, [("/mnt/nfs/a", true), ("/var/log", true), ("/srv/unlisted", false)]);
}

#[test]
fn giving_up_a_lost_path_lets_its_task_start_elsewhere() {
    let mut s = running(writing("/srv/data"));
    let delete = |force| {
        Action::Delete(pb::VolumeDelete { namespace: "default".into(), name: name_of("/srv/data"), force })
    };
    has(&s.refused(delete(true)), "stop the job first");
    s.cluster.judge(NodeId(0), NodeStatus::Down);
    s.wait(60);
    assert_eq!(s.nodes(), [0; 0]);
    s.run(delete(true), 60);
    assert_eq!((s.nodes(), home(&s, "/srv/data")), (vec![1], Some("n1")));
}

#[test]
fn a_restored_path_is_used_by_the_next_job() {
    let restore = |location: &str| {
        let volume = pb::RestoredVolume {
            name: name_of(location),
            name_in_backup: name_of(location),
            location: location.into(),
            ..Default::default()
        };
        Action::StartRestore(pb::RestoreStart {
            namespace: "default".into(),
            volumes: vec![volume],
            node: "n2".into(),
            repository: Some(BackupOptions::default()),
            ..Default::default()
        })
    };
    let mut s = scenario(&[1, 1, 1]);
    has(&s.refused(restore("/etc")), "never copied");
    s.run(restore("/srv/data"), 0);
    s.run(apply(writing("/srv/data")), 20);
    assert_eq!(s.nodes(), [0; 0], "it waits for the restore");
    let transfer = last(&s);
    let step = pb::TransferStep {
        namespace: transfer.namespace,
        id: transfer.id,
        phase_revision: transfer.phase_revision,
        kind: TransferStepKind::Succeed.into(),
        ..Default::default()
    };
    s.run(Action::Step(step), 20);
    assert_eq!(s.nodes(), [2]);
    assert_eq!(orders(state(&s), "n2").keep.len(), 1);
    has(&s.refused(restore("/srv/data/inner")), "shares data with /srv/data");
}

#[test]
fn an_older_agent_never_hears_of_a_path() {
    let mut s = scenario(&[1]);
    let mut facts = state(&s).node(NodeId(0)).unwrap().facts.clone();
    facts.capabilities.remove(&quorate_model::capability::spec_capability(4));
    s.cluster.lab.node_with(1, facts).unwrap();
    s.run(locate("/srv/data", "n1", true), 0);
    assert_eq!(orders(state(&s), "n1").keep, []);
    has(&s.refused(move_to("/srv/data", "n0")), "upgrade it");
    let name = name_of("/srv/data");
    s.run(Action::Delete(pb::VolumeDelete { namespace: "default".into(), name, force: false }), 0);
    assert_eq!(orders(state(&s), "n1").delete, []);
}

#[test]
fn a_promotion_ends_the_back_off_of_a_failing_task() {
    let mut spec = writing("/srv/data");
    spec.job_options.standby =
        Some(StandbyOptions { every: "10s".into(), node: "n1".into(), ..Default::default() }.into());
    let mut s = running(spec);
    lead(&mut s, 5);
    s.cluster.end(s.ids()[0], TaskState::Failed);
    s.wait(0);
    let waiting = s.cluster.live(s.job).remove(&0).unwrap();
    assert!(waiting.not_before > s.cluster.lab.now);
    let name = name_of("/srv/data");
    let promote = pb::VolumePromote { namespace: "default".into(), name, force: true, ..Default::default() };
    s.run(Action::Promote(promote), 0);
    assert_eq!(nodes_of(&s, "web"), [1]);
}
