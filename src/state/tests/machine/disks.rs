//! Synchronous disks: what their pairs record when claims, promotions, moves, deletions and restores meet.

mod evidence;

use quorate_base::id::ClusterId;
use quorate_model::{
    ClusterVersion, Epoch, JobSpec, Mount, NodeStatus, Resources, TaskState, Term, Volume, VolumeOptions,
    disk::{DiskClaim, DiskRole, DiskStamp, SyncState},
    options::{MountOptions, StandbyOptions},
};
use quorate_proto::{
    agent::{DiskPart, DiskStatus, NodeVolume, VolumeStatus},
    common::CopyOf,
};
use quorate_state::{
    Command,
    lab::{self, Lab},
    pb::{
        self, DiskPair, PairedDisk, TransferStepKind, VolumeRecord, network_operation,
        volume_operation::Action,
    },
    volume::{self, CopyRole, VolumeTransfer, disks, locations},
};

use crate::{create, name, refusal, service};

const NAMESPACE: &str = "default";
const DATA: &str = "data";
const PATH: &str = "/srv/data";
const SECRET: &str = "c0ffee";
const NODES: [&str; 2] = ["n1", "n2"];

fn act(lab: &mut Lab, action: Action) {
    lab.done(action.into()).unwrap();
}

/// Two nodes that can have synchronous disks.
fn cluster() -> Lab {
    cluster_at(ClusterVersion::NEWEST)
}

fn cluster_at(version: ClusterVersion) -> Lab {
    let mut lab = Lab::at_version(version);
    let mut settings = lab.state.network_settings().clone();
    settings.mode = "overlay".into();
    lab.done(network_operation::Action::Configure(settings).into()).unwrap();
    let facts = lab::facts(Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 });
    for number in [1, 2] {
        let node = lab.node_with(number, facts.clone()).unwrap().0;
        let peer = pb::NetworkPeer { node, address: format!("192.0.2.{number}"), ..Default::default() };
        lab.done(network_operation::Action::Announce(peer).into()).unwrap();
    }
    create_volumes(&mut lab);
    for node in NODES {
        act(&mut lab, Action::ReportDisks(pb::DiskReport { node: node.into(), ..Default::default() }));
    }
    lab
}

/// Has both nodes report that they have all their volumes.
fn create_volumes(lab: &mut Lab) {
    for node in NODES {
        let mut volumes = volume::orders(&lab.state, node).keep;
        volumes.iter_mut().for_each(|status| status.created = true);
        let mut report = pb::StorageReport { node: node.into(), volumes, ..Default::default() };
        report.classes.entry("local".into()).or_default().capacity_bytes = 100 << 30;
        act(lab, Action::Report(report));
    }
}

fn database(volume: Volume) -> JobSpec {
    let mut spec = service(1);
    spec.job_options.survive = "node-loss".into();
    spec.job_options.standby = Some(StandbyOptions { sync: true, ..Default::default() }.into());
    for container in spec.containers.values_mut() {
        container.mounts.push(Mount { volume: name(DATA), target: "/data".into(), read_only: false });
    }
    spec.volumes.insert(name(DATA), volume);
    spec
}

/// A task that runs on n1, whose volume has a standby on n2 that is in sync.
fn in_sync() -> Lab {
    in_sync_at(ClusterVersion::NEWEST)
}

fn in_sync_at(version: ClusterVersion) -> Lab {
    let mut lab = cluster_at(version);
    let options = VolumeOptions { managed: true, ..Default::default() };
    let job = lab.job(database(Volume::Named { source: DATA.into(), options })).unwrap();
    create(&mut lab, job, 1);
    let task = lab.state.tasks().next().unwrap().id;
    let node = volume::node(&lab.state, "n1").unwrap().id;
    lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
    lab.report(task, TaskState::Running).unwrap();
    create_volumes(&mut lab);
    let standby = pb::StandbyCreate { namespace: NAMESPACE.into(), name: DATA.into(), node: "n2".into() };
    act(&mut lab, Action::CreateStandby(standby));
    create_volumes(&mut lab);
    link(&mut lab);
    build_standby(&mut lab);
    let claim = claim(&pair(&lab), DiskClaim::InSync);
    act(&mut lab, claim);
    assert_eq!(layout(&lab), (vec!["n1".to_owned(), "n2".to_owned()], SyncState::InSync));
    lab
}

fn pairs(lab: &Lab) -> Vec<DiskPair> {
    lab.state.list::<DiskPair>("").cloned().collect()
}

/// The pair that has the volume.
fn pair(lab: &Lab) -> DiskPair {
    disks::of_volume(&lab.state, lab.state.volume(NAMESPACE, DATA).unwrap().spec()).unwrap().clone()
}

/// The nodes of its primary and its standby, and its state.
fn layout(lab: &Lab) -> (Vec<String>, SyncState) {
    let pair = pair(lab);
    (pair.disks().map(|disk| disk.node.clone()).collect(), pair.state())
}

/// The role, the node and the disk of each copy.
fn copies(lab: &Lab) -> Vec<(CopyRole, String, String)> {
    let describe = |record: &VolumeRecord| {
        Some((record.spec().role()?, record.home()?.to_owned(), record.spec().disk_id()?.to_owned()))
    };
    lab.state.list::<VolumeRecord>("").filter_map(describe).collect()
}

/// A report of the primary, in the session of `seen`.
fn report(seen: &DiskPair, status: DiskStatus) -> Action {
    report_on(seen, seen.primary(), status)
}

fn report_on(seen: &DiskPair, disk: &PairedDisk, status: DiskStatus) -> Action {
    let status =
        DiskStatus { id: disk.id.clone(), namespace: NAMESPACE.into(), session: seen.session, ..status };
    Action::ReportDisks(pb::DiskReport { node: disk.node.clone(), disks: vec![status], ..Default::default() })
}

fn claim(seen: &DiskPair, claim: DiskClaim) -> Action {
    report(seen, DiskStatus { claim: claim.into(), is_mounted: true, ..Default::default() })
}

fn promotion(automatic: bool) -> Action {
    Action::Promote(pb::VolumePromote {
        namespace: NAMESPACE.into(),
        name: DATA.into(),
        automatic,
        ..Default::default()
    })
}

fn lose_n1(lab: &mut Lab) {
    let node = volume::node(&lab.state, "n1").unwrap().id;
    lab.done(Command::SetNodeStatus { node, status: NodeStatus::Down, reason: Default::default() }).unwrap();
}

/// A step of the active move.
fn step(lab: &Lab, kind: TransferStepKind) -> Action {
    let transfer = lab.state.list::<VolumeTransfer>("").find(|one| one.is_active()).unwrap();
    Action::Step(pb::TransferStep {
        namespace: NAMESPACE.into(),
        id: transfer.id.clone(),
        phase_revision: transfer.phase_revision,
        kind: kind.into(),
        ..Default::default()
    })
}

fn take_step(lab: &mut Lab, kind: TransferStepKind) {
    let step = step(lab, kind);
    act(lab, step);
}

/// A move to the standby's node, whose task has stopped.
fn frozen() -> Lab {
    let mut lab = in_sync();
    let start = pb::MoveStart {
        namespace: NAMESPACE.into(),
        name: DATA.into(),
        node: "n2".into(),
        ..Default::default()
    };
    act(&mut lab, Action::StartMove(start));
    let task = lab.state.tasks().next().unwrap().id;
    // First, because a task whose deployment has not ended is not stopped for a move.
    lab.report(task, TaskState::Shutdown).unwrap();
    take_step(&mut lab, TransferStepKind::Freeze);
    lab
}

#[test]
fn a_primary_that_may_write_alone_prevents_the_promotion() {
    let mut lab = in_sync();
    let before = pair(&lab);
    lose_n1(&mut lab);
    assert!(lab.clone().done(promotion(true).into()).is_ok());

    act(&mut lab, claim(&before, DiskClaim::Alone));
    refusal(&mut lab, promotion(true).into());
    assert_eq!((pair(&lab).state(), pair(&lab).session), (SyncState::Stale, before.session + 1));

    act(&mut lab, claim(&before, DiskClaim::InSync));
    assert_eq!(pair(&lab).state(), SyncState::Stale, "a late claim belongs to the session that has ended");
}

#[test]
fn a_promotion_keeps_the_former_primary_from_writing_alone() {
    let mut lab = in_sync();
    let before = pair(&lab);
    lose_n1(&mut lab);
    act(&mut lab, promotion(true));
    let promoted = pair(&lab);
    assert_eq!(layout(&lab), (vec!["n2".to_owned(), "n1".to_owned()], SyncState::Stale));
    assert!(promoted.session > before.session);

    // Not even in the new session does the claim of a standby count.
    for session in [before.session, promoted.session] {
        act(&mut lab, claim(&DiskPair { session, ..before.clone() }, DiskClaim::Alone));
        assert_eq!(pair(&lab).session, promoted.session);
    }
    assert_eq!(disks::orders::of_node(&lab.state, "n1").keep[0].role(), DiskRole::Standby);
}

#[test]
fn a_move_to_the_standby_swaps_the_roles_and_stays_in_sync() {
    let mut lab = frozen();
    let before = pair(&lab);
    assert!(disks::orders::of_node(&lab.state, "n1").keep[0].release);
    act(&mut lab, report(&before, DiskStatus { is_released: true, ..Default::default() }));
    take_step(&mut lab, TransferStepKind::Switch);
    take_step(&mut lab, TransferStepKind::Succeed);

    let after = pair(&lab);
    assert_eq!(layout(&lab), (vec!["n2".to_owned(), "n1".to_owned()], SyncState::InSync));
    assert!(after.session > before.session && after.role_changed_ms > before.role_changed_ms);
    assert_eq!(pairs(&lab).len(), 1, "no disk is made");
    assert_eq!(copies(&lab), [(CopyRole::Standby, "n1".to_owned(), before.primary().id.clone())]);
    assert!(!disks::orders::of_node(&lab.state, "n2").keep[0].release);
}

#[test]
fn undoing_a_swap_of_roles_swaps_them_back_and_deletes_nothing() {
    let mut lab = frozen();
    let before = pair(&lab);
    act(&mut lab, report(&before, DiskStatus { is_released: true, ..Default::default() }));
    take_step(&mut lab, TransferStepKind::Switch);
    let job = lab.state.jobs().next().unwrap().id;
    create(&mut lab, job, 1);
    let task = lab.state.tasks().map(|task| task.id).max().unwrap();
    let node = volume::node(&lab.state, "n2").unwrap().id;
    lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
    lab.report(task, TaskState::Rejected).unwrap();
    take_step(&mut lab, TransferStepKind::Undo);

    assert_eq!(layout(&lab).0, NODES);
    assert_eq!(copies(&lab), [(CopyRole::Standby, "n2".to_owned(), before.standby.unwrap().id)]);
    assert_eq!(volume::orders(&lab.state, "n2").delete, []);
}

#[test]
fn a_kept_copy_follows_its_disk_through_a_failover() {
    let mut lab = in_sync();
    let before = pair(&lab);
    let kept = NodeVolume {
        name: "old.1".into(),
        id: "old.1".into(),
        copy: Some(CopyOf { volume: "old".into(), ..Default::default() }),
        disk: Some(DiskPart { disk_id: before.primary().id.clone(), directory: "old.0".into() }),
        ..lab.state.volume(NAMESPACE, DATA).unwrap().spec().clone()
    };
    let volumes = vec![VolumeStatus { volume: Some(kept), created: true, ..Default::default() }];
    act(&mut lab, Action::Report(pb::StorageReport { node: "n1".into(), volumes, ..Default::default() }));
    lose_n1(&mut lab);
    act(&mut lab, promotion(true));

    assert_eq!(disks::orders::of_node(&lab.state, "n1").keep[0].role(), DiskRole::Standby);
    let is_kept = |record: &&VolumeRecord| record.spec().role() == Some(CopyRole::Kept);
    let [kept] = Vec::from_iter(lab.state.list::<VolumeRecord>("").filter(is_kept))[..] else {
        panic!("one copy")
    };
    let part = DiskPart { disk_id: before.standby.unwrap().id, directory: "old.0".into() };
    assert_eq!((kept.home(), &kept.spec().disk), (Some("n2"), &Some(part)));
    let deleted = volume::orders(&lab.state, "n1").delete;
    assert_eq!(Vec::from_iter(deleted.iter().map(NodeVolume::role)), [Some(CopyRole::Standby)]);
}

#[test]
fn a_primary_that_has_failed_during_a_replacement_gets_its_standby_back() {
    let mut lab = in_sync();
    let former = standby(&lab);
    replace_standby(&mut lab, 3);
    assert_gets_back(&mut lab, &former);
    assert_eq!(copies(&lab), [(CopyRole::Standby, former.node, former.id)]);
}

#[test]
fn a_failed_primary_also_gets_back_a_standby_that_was_last_reported_as_catching_up() {
    let mut lab = in_sync();
    report_catch_up_after_a_loss(&mut lab);
    let former = standby(&lab);
    replace_standby(&mut lab, 3);
    assert_gets_back(&mut lab, &former);
}

#[test]
fn a_failed_primary_gets_back_its_last_standby_and_not_an_older_complete_one() {
    let mut lab = in_sync();
    let complete = standby(&lab);
    replace_standby(&mut lab, 3);
    link(&mut lab);
    report_catch_up(&mut lab);
    let former = standby(&lab);
    replace_standby(&mut lab, 4);
    assert_gets_back(&mut lab, &former);
    assert!(copies(&lab).contains(&(CopyRole::Standby, complete.node, complete.id)));
}

#[test]
fn standbys_that_were_never_linked_do_not_displace_the_last_one_that_was() {
    let mut lab = in_sync();
    report_catch_up_after_a_loss(&mut lab);
    let former = standby(&lab);
    replace_standby(&mut lab, 3);
    replace_standby(&mut lab, 4);
    assert_gets_back(&mut lab, &former);
    assert_eq!(copies(&lab), [(CopyRole::Standby, former.node, former.id)]);
}

#[test]
fn a_standby_that_has_returned_does_so_again_if_it_is_replaced_before_it_is_linked() {
    let mut lab = in_sync();
    replace_standby(&mut lab, 3);
    link(&mut lab);
    let former = standby(&lab);
    replace_standby(&mut lab, 4);
    report_outdated(&mut lab);
    replace_standby(&mut lab, 5);
    assert_gets_back(&mut lab, &former);
}

#[test]
fn promoting_an_older_copy_of_a_failed_disk_keeps_the_last_standby() {
    let mut lab = in_sync();
    replace_standby(&mut lab, 3);
    link(&mut lab);
    report_catch_up(&mut lab);
    let last = standby(&lab);
    for node in ["n1", "n3"] {
        let mut volumes = volume::orders(&lab.state, node).keep;
        for status in &mut volumes {
            status.created = true;
            status.disk_failed = node == "n1";
        }
        act(&mut lab, Action::Report(pb::StorageReport { node: node.into(), volumes, ..Default::default() }));
    }
    act(&mut lab, promotion(false));
    assert_eq!(pair(&lab).primary().node, "n2");
    assert!(copies(&lab).contains(&(CopyRole::Kept, last.node, last.id)), "{:?}", copies(&lab));
}

fn standby(lab: &Lab) -> PairedDisk {
    pair(lab).standby.unwrap()
}

/// Adds the node with this number, and gives it the standby.
fn replace_standby(lab: &mut Lab, number: u32) {
    let node = format!("n{number}");
    let facts = lab::facts(Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 });
    lab.node_with(number, facts).unwrap();
    let mut storage = pb::StorageReport { node: node.clone(), ..Default::default() };
    storage.classes.entry("local".into()).or_default().capacity_bytes = 100 << 30;
    act(lab, Action::Report(storage));
    act(lab, Action::ReportDisks(pb::DiskReport { node: node.clone(), ..Default::default() }));
    let standby = pb::StandbyCreate { namespace: NAMESPACE.into(), name: DATA.into(), node };
    act(lab, Action::CreateStandby(standby));
}

/// Has the primary propose the secret with which the two disks connect.
fn link(lab: &mut Lab) {
    let status = DiskStatus { is_mounted: true, secret: SECRET.into(), ..Default::default() };
    let proposal = report(&pair(lab), status);
    act(lab, proposal);
}

/// Has the standby report that it was built from the pair's seed.
fn build_standby(lab: &mut Lab) {
    let (pair, standby) = (pair(lab), standby(lab));
    let seed = pair.seed.as_ref().map_or(0, |seed| seed.id);
    let stamp = Some(DiskStamp { number: standby.stamp_number() + 1, doubted: 0, seed });
    act(lab, report_on(&pair, &standby, DiskStatus { stamp, ..Default::default() }));
}

fn report_catch_up(lab: &mut Lab) {
    let status = DiskStatus { is_mounted: true, percent: Some(50), ..Default::default() };
    let progress = report(&pair(lab), status);
    act(lab, progress);
    assert_eq!(pair(lab).synced_ms, 0);
}

fn report_catch_up_after_a_loss(lab: &mut Lab) {
    let alone = claim(&pair(lab), DiskClaim::Alone);
    act(lab, alone);
    report_catch_up(lab);
}

fn report_outdated(lab: &mut Lab) {
    let status =
        DiskStatus { claim: DiskClaim::Outdated.into(), secret: SECRET.into(), ..Default::default() };
    let outdated = report(&pair(lab), status);
    act(lab, outdated);
}

/// The first report of an outdated primary swaps its unused standby for `former`, and the second links the two.
fn assert_gets_back(lab: &mut Lab, former: &PairedDisk) {
    let unused = standby(lab);
    for secret in ["", SECRET] {
        report_outdated(lab);
        assert_eq!((&standby(lab).id, pair(lab).secret.as_str()), (&former.id, secret));
        assert_eq!(pairs(lab).len(), copies(lab).len(), "each other copy is on a parked disk");
    }
    assert_eq!(disks::orders::of_node(&lab.state, &unused.node).delete, [unused.id]);
}

#[test]
fn a_pair_takes_the_size_of_a_primary_that_has_grown_unrecorded() {
    let mut lab = in_sync();
    let before = pair(&lab);
    let size_bytes = 3 * before.size_bytes;
    act(&mut lab, report(&before, DiskStatus { is_mounted: true, size_bytes, ..Default::default() }));
    assert_eq!(disks::orders::of_node(&lab.state, "n2").keep[0].size_bytes, size_bytes);
}

#[test]
fn a_move_does_not_switch_to_a_standby_that_has_become_stale() {
    let mut lab = frozen();
    let switch = step(&lab, TransferStepKind::Switch);
    assert!(lab.clone().done(switch.clone().into()).is_ok());
    let claim = claim(&pair(&lab), DiskClaim::Alone);
    act(&mut lab, claim);
    refusal(&mut lab, switch.into());
}

#[test]
fn a_users_promotion_of_a_stale_copy_keeps_the_data_of_both_disks() {
    let mut lab = in_sync();
    let before = pair(&lab);
    act(&mut lab, claim(&before, DiskClaim::Alone));
    lose_n1(&mut lab);
    act(&mut lab, promotion(false));

    assert_eq!(pair(&lab).primary().id, before.standby.as_ref().unwrap().id);
    assert_eq!(copies(&lab), [(CopyRole::Kept, "n1".to_owned(), before.primary().id.clone())]);
    for node in NODES {
        let orders = disks::orders::of_node(&lab.state, node);
        let roles: Vec<_> = orders.keep.iter().map(|order| (order.role(), order.has_peer)).collect();
        assert_eq!(roles, [(DiskRole::Primary, false)], "neither may overwrite the other");
        assert!(orders.delete.is_empty());
    }
}

fn path_job(path: &str) -> JobSpec {
    let mut spec = database(Volume::Bind { source: path.into() });
    spec.job_options.placement.get_or_insert_default().with_data.push(path.into());
    for container in spec.containers.values_mut() {
        let options = MountOptions { target: "/data".into(), holds_data: true, ..Default::default() };
        container.options.mount_options.push(options);
    }
    spec
}

/// A path on n1 that is yet to be converted.
fn plain_path() -> Lab {
    let mut lab = cluster();
    lab.job(path_job(PATH)).unwrap();
    let locate = pb::VolumeLocate {
        namespace: NAMESPACE.into(),
        location: PATH.into(),
        node: "n1".into(),
        written: true,
        ..Default::default()
    };
    act(&mut lab, Action::Locate(locate));
    create_volumes(&mut lab);
    lab
}

fn converted_path() -> Lab {
    let mut lab = plain_path();
    let start = pb::MoveStart {
        namespace: NAMESPACE.into(),
        name: locations::name_of(PATH),
        node: "n1".into(),
        limit_rate: 0,
        conversion: Some(pb::Conversion { standby_node: "n2".into() }),
    };
    act(&mut lab, Action::StartMove(start));
    create_volumes(&mut lab);
    for kind in [TransferStepKind::Freeze, TransferStepKind::Switch, TransferStepKind::Succeed] {
        take_step(&mut lab, kind);
    }
    lab
}

#[test]
fn a_synchronous_path_cannot_be_widened() {
    let mut lab = converted_path();
    let refusal = format!("{:?}", lab.job(path_job("/srv")).unwrap_err());
    assert!(refusal.contains("/srv contains /srv/data") && refusal.contains("standby.sync"), "{refusal}");
    lab.job(path_job("/srv/data/part")).unwrap();
}

#[test]
fn a_synchronous_path_that_only_its_node_knows_is_mounted_again() {
    let name = locations::name_of(PATH);
    let known = converted_path().state.volume(NAMESPACE, &name).unwrap().spec().clone();
    let status = VolumeStatus { volume: Some(known.clone()), created: true, ..Default::default() };
    // A new cluster, and one that was restored from before the conversion.
    for (mut lab, expected_name, role) in
        [(cluster(), &name, None), (plain_path(), &known.id, Some(CopyRole::Kept))]
    {
        let report =
            pb::StorageReport { node: "n1".into(), volumes: vec![status.clone()], ..Default::default() };
        act(&mut lab, Action::Report(report));
        let recovered = lab.state.volume(NAMESPACE, expected_name).unwrap().spec();
        assert_eq!((&recovered.id, recovered.role()), (&known.id, role));
        let is_disputed = recovered.role_changed_ms < known.role_changed_ms;
        assert_eq!(is_disputed, role.is_some());
        let orders = disks::orders::of_node(&lab.state, "n1").keep;
        assert_eq!((orders[0].id.as_str(), orders[0].role()), (known.disk_id().unwrap(), DiskRole::Primary));
    }
}

#[test]
fn a_synchronous_path_is_deleted_only_by_force_and_leaves_its_files_as_a_copy() {
    let mut lab = converted_path();
    let record = locations::name_of(PATH);
    let disk = lab.state.volume(NAMESPACE, &record).unwrap().spec().disk_id().unwrap().to_owned();

    let delete =
        |force| Action::Delete(pb::VolumeDelete { namespace: NAMESPACE.into(), name: record.clone(), force });
    assert!(refusal(&mut lab, delete(false).into()).to_string().contains("--force"));
    act(&mut lab, delete(true));
    assert!(lab.state.volume(NAMESPACE, &record).is_none());
    assert!(copies(&lab).contains(&(CopyRole::Kept, "n1".to_owned(), disk.clone())), "{:?}", copies(&lab));
    let orders = disks::orders::of_node(&lab.state, "n1");
    assert_eq!((&orders.keep[0].id, orders.delete.len()), (&disk, 0));
}

#[test]
fn a_restored_state_trusts_no_standby_until_its_primary_says_so_again() {
    let mut lab = in_sync();
    let backed_up = pair(&lab);
    lab.state = lab.state.renewed(ClusterId::from_u128(5), Epoch(3_600), Term(2));
    lab.at = lab.state.applied();
    lose_n1(&mut lab);
    refusal(&mut lab, promotion(true).into());

    // The nodes may have seen many sessions since the backup.
    for session in backed_up.session..backed_up.session + 100 {
        act(&mut lab, claim(&DiskPair { session, ..backed_up.clone() }, DiskClaim::InSync));
    }
    assert_eq!(pair(&lab).state(), SyncState::Stale);

    let claim = claim(&pair(&lab), DiskClaim::InSync);
    act(&mut lab, claim);
    act(&mut lab, promotion(true));
    assert_eq!(pair(&lab).primary().node, "n2");
}
