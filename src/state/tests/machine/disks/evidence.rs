//! What a pair records when its disks are damaged, on trial, or were not stopped cleanly.

use quorate_model::disk::{DiskFault, DiskOrder};
use quorate_proto::agent::{DiskComparison, DiskSeed};

use super::*;

fn report_primary(lab: &mut Lab, status: DiskStatus) {
    let report = report(&pair(lab), status);
    act(lab, report);
}

fn report_standby(lab: &mut Lab, status: DiskStatus) {
    let report = report_on(&pair(lab), &standby(lab), status);
    act(lab, report);
}

fn faulty(fault: DiskFault) -> DiskStatus {
    DiskStatus { fault: fault.into(), ..Default::default() }
}

fn unable(fault: DiskFault) -> DiskStatus {
    DiskStatus { claim: DiskClaim::Unable.into(), ..faulty(fault) }
}

fn replicating() -> DiskStatus {
    DiskStatus { claim: DiskClaim::InSync.into(), is_mounted: true, ..Default::default() }
}

/// The status of a standby after an unclean stop.
fn rebooted() -> DiskStatus {
    DiskStatus { stamp: Some(DiskStamp { number: 9, doubted: 9, seed: 0 }), ..Default::default() }
}

fn order(lab: &Lab, node: &str) -> DiskOrder {
    disks::orders::of_node(&lab.state, node).keep.remove(0)
}

fn alerts(lab: &Lab) -> Vec<String> {
    let incidents = lab.state.list::<pb::IncidentRecord>("").filter_map(|record| record.incident.clone());
    incidents.filter_map(|incident| Some(incident.alert?.message)).collect()
}

/// A pair whose standby is stale, and has been stopped uncleanly.
fn doubted() -> Lab {
    let mut lab = in_sync();
    report_primary(&mut lab, DiskStatus { claim: DiskClaim::Alone.into(), ..replicating() });
    report_standby(&mut lab, rebooted());
    lab
}

/// A pair whose primary on n1 has had this fault, so that the disk on n2 is on trial.
fn on_trial(fault: DiskFault) -> Lab {
    let mut lab = in_sync();
    report_primary(&mut lab, unable(fault));
    act(&mut lab, promotion(true));
    create_volumes(&mut lab);
    assert!(order(&lab, "n2").is_on_trial);
    assert_eq!(order(&lab, "n1").link, None);
    lab
}

#[test]
fn a_damaged_standby_fires_an_alert_and_is_built_anew_in_place() {
    let mut lab = in_sync();
    let id = standby(&lab).id;
    report_standby(&mut lab, faulty(DiskFault::RolledBack));
    assert_eq!(
        alerts(&lab),
        ["its standby copy on n2 has been rolled back to an earlier time, and is built anew"]
    );
    report_primary(&mut lab, replicating());
    assert_eq!((pair(&lab).state(), pair(&lab).synced_ms), (SyncState::Stale, 0));
    assert!(order(&lab, "n1").awaits_seed && order(&lab, "n1").link.is_none());

    let seed = DiskSeed { generation: 8, bounds_mib: vec![0, 5], ..Default::default() };
    let proposal = DiskStatus { secret: "5eed".into(), seed: Some(seed.clone()), ..Default::default() };
    report_primary(&mut lab, DiskStatus { is_mounted: true, ..proposal });
    let seeded = order(&lab, "n2");
    assert_eq!((seeded.seed, seeded.link), (Some(DiskSeed { id: seeded.session, ..seed }), None));

    let late = report_on(&pair(&lab), &standby(&lab), faulty(DiskFault::RolledBack));
    build_standby(&mut lab);
    assert_eq!(order(&lab, "n2").link.unwrap().secret, "5eed");
    report_primary(&mut lab, replicating());
    act(&mut lab, late);
    assert_eq!((pair(&lab).state(), standby(&lab).id, alerts(&lab).len()), (SyncState::InSync, id, 1));
}

#[test]
fn a_failed_trial_goes_back_and_has_its_disk_built_anew() {
    let mut lab = in_sync();
    lose_n1(&mut lab);
    act(&mut lab, promotion(true));
    let facts = volume::node(&lab.state, "n1").unwrap().facts.clone();
    lab.node_with(1, facts).unwrap();
    create_volumes(&mut lab);
    refusal(&mut lab, promotion(true).into());

    report_primary(&mut lab, unable(DiskFault::Unusable));
    act(&mut lab, promotion(true));
    assert_eq!(layout(&lab), (NODES.map(str::to_owned).into(), SyncState::Stale));
    assert!(order(&lab, "n2").awaits_seed);
}

#[test]
fn a_trial_fails_when_its_node_goes_down() {
    let mut lab = in_sync();
    report_primary(&mut lab, DiskStatus { claim: DiskClaim::Alone.into(), ..Default::default() });
    report_standby(&mut lab, DiskStatus::default());
    assert_eq!((pair(&lab).is_on_trial, pair(&lab).state()), (true, SyncState::Stale));
    lose_n1(&mut lab);
    report_standby(&mut lab, DiskStatus::default());
    act(&mut lab, promotion(true));
    assert_eq!(pair(&lab).primary().node, "n2");
}

#[test]
fn an_outdated_primary_does_not_overwrite_a_damaged_standby() {
    let mut lab = in_sync();
    report_standby(&mut lab, faulty(DiskFault::Altered));
    let proposal =
        DiskStatus { secret: "5eed".into(), seed: Some(DiskSeed::default()), ..Default::default() };
    report_primary(&mut lab, DiskStatus { claim: DiskClaim::Outdated.into(), ..proposal });
    assert_eq!(order(&lab, "n2").seed, None);
}

#[test]
fn only_a_working_standby_limits_the_room() {
    let mut lab = in_sync();
    for (error, expected) in [("", Some(5)), ("its disk has failed", None)] {
        report_standby(
            &mut lab,
            DiskStatus { capacity_bytes: Some(5), error: error.into(), ..Default::default() },
        );
        assert_eq!(order(&lab, "n1").peer_capacity_bytes, expected);
    }
}

#[test]
fn a_trial_ends_with_the_mount_and_cannot_fail_afterwards() {
    let mut lab = on_trial(DiskFault::FileSystem);
    report_primary(&mut lab, DiskStatus { is_mounted: true, ..Default::default() });
    assert!(!order(&lab, "n2").is_on_trial && order(&lab, "n1").link.is_some());
    report_primary(&mut lab, unable(DiskFault::Truncated));
    refusal(&mut lab, promotion(true).into());
}

#[test]
fn a_disk_that_has_stood_down_returns_at_once_only_if_it_is_whole_and_its_successor_is_not() {
    for (first, second, expected) in [
        (DiskFault::FileSystem, DiskFault::Truncated, SyncState::InSync),
        (DiskFault::FileSystem, DiskFault::Unusable, SyncState::Stale),
        (DiskFault::RolledBack, DiskFault::Truncated, SyncState::Stale),
    ] {
        let mut lab = on_trial(first);
        report_primary(&mut lab, unable(second));
        assert_eq!(pair(&lab).state(), expected, "{first:?}, then {second:?}");
    }
}

#[test]
fn after_an_unclean_stop_only_a_later_comparison_puts_the_standby_in_sync() {
    let mut lab = doubted();
    let number = order(&lab, "n1").comparison;
    let compared = |number| Some(DiskComparison { number, differing_bytes: 0 });
    for (comparison, is_in_sync) in [(None, false), (compared(number - 1), false), (compared(number), true)] {
        report_primary(&mut lab, DiskStatus { comparison, ..replicating() });
        assert_eq!(pair(&lab).is_in_sync(), is_in_sync, "{comparison:?}");
    }
}

#[test]
fn a_primary_whose_disk_has_failed_hands_over_without_a_comparison() {
    let mut lab = doubted();
    let mut volumes = volume::orders(&lab.state, "n1").keep;
    volumes.iter_mut().for_each(|status| status.disk_failed = true);
    act(&mut lab, Action::Report(pb::StorageReport { node: "n1".into(), volumes, ..Default::default() }));
    report_primary(&mut lab, replicating());
    act(&mut lab, promotion(true));
    assert_eq!(pair(&lab).primary().node, "n2");
}

#[test]
fn cluster_version_5_ignores_all_evidence() {
    let mut lab = in_sync_at(ClusterVersion::V5);
    let before = pair(&lab);
    let evidence = DiskStatus {
        fault: DiskFault::RolledBack.into(),
        seed: Some(DiskSeed { generation: 8, ..Default::default() }),
        parent: 6,
        capacity_bytes: Some(1 << 30),
        promised_bytes: 1 << 20,
        has_older: true,
        is_preparing: true,
        comparison: Some(DiskComparison { number: 0, differing_bytes: 4096 }),
        ..rebooted()
    };
    report_standby(&mut lab, evidence.clone());
    report_primary(&mut lab, DiskStatus { claim: DiskClaim::Unable.into(), is_mounted: true, ..evidence });
    assert_eq!((pair(&lab), alerts(&lab)), (before, Vec::new()));

    lose_n1(&mut lab);
    act(&mut lab, promotion(true));
    for order in NODES.map(|node| order(&lab, node)) {
        assert!(!order.keeps_evidence && !order.is_on_trial && !order.awaits_seed, "{order:?}");
        assert!(!order.link.unwrap().has_digests);
    }
}
