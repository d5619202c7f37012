use quorate_state::pb::VolumeCopy;
use quorate_wire::common::BackupSource;

use super::*;

/// This cluster is `OWN`, and was created at minute 1000. It is now minute 2000.
const OWN: &str = "OWN";

fn minute(count: u64) -> Timestamp {
    Timestamp::from_millis(count * 60_000)
}

/// A backup whose ID is its minute.
fn backup(at: u64, cluster: &str, created: u64, flags: &str) -> Backup {
    let saved = Saved {
        name: "db".into(),
        created_ms: minute(created).as_millis(),
        is_empty: flags.contains("empty"),
        is_refilled: flags.contains("refilled"),
        was_restored: flags.contains("restored"),
        ..Saved::default()
    };
    Backup {
        id: at.to_string(),
        time: minute(at),
        cluster: cluster.to_owned(),
        volumes: vec![saved],
        is_unverified: flags.contains("unverified"),
        is_scheduled: flags.contains("scheduled"),
    }
}

fn volume(created: u64) -> VolumeRecord {
    let nodes = [("n1".to_owned(), VolumeCopy::default())].into();
    VolumeRecord { created_ms: minute(created).as_millis(), nodes, ..VolumeRecord::default() }
}

/// The ID of the choice, or the name of the refusal.
fn chosen(backups: &[Backup], record: Option<&VolumeRecord>, wish: &Wish) -> String {
    let entries = entries(backups, "db");
    let history =
        History { entries, record, cluster: OWN.into(), cluster_created: minute(1000), now: minute(2000) };
    match history.choose(wish) {
        Ok(choice) => choice.backup.id.clone(),
        Err(refusal) => format!("{refusal:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    }
}

fn by_default(backups: &[Backup], record: Option<&VolumeRecord>) -> String {
    chosen(backups, record, &Wish::default())
}

#[test]
fn another_clusters_backup_replaces_data_only_on_request() {
    let backups = [backup(1200, OWN, 1100, ""), backup(1300, "OTHER", 1250, ""), backup(1400, "", 1350, "")];
    let own = volume(1100);
    assert_eq!(by_default(&backups, Some(&own)), "1200");
    assert_eq!(by_default(&backups, None), "1200");
    assert_eq!(by_default(&backups[1..], Some(&own)), "OtherClusters");
    let from = |cluster: &str| Wish { cluster: cluster.into(), ..Wish::default() };
    assert_eq!(chosen(&backups, Some(&own), &from("her")), "1300");
    assert_eq!(chosen(&backups, Some(&own), &from("O")), "OtherClusters");
}

#[test]
fn a_new_cluster_takes_the_data_of_its_only_predecessor() {
    let first = backup(100, "A", 1, "");
    assert_eq!(by_default(std::slice::from_ref(&first), None), "100");
    assert_eq!(by_default(&[first.clone(), backup(300, "B", 200, "restored")], None), "300");
    assert_eq!(by_default(&[first.clone(), backup(300, "B", 200, "")], None), "OtherClusters");
    let cloned = [first.clone(), backup(300, "B", 200, "restored"), backup(400, "A", 1, "")];
    assert_eq!(by_default(&cloned, None), "OtherClusters");

    let adopt = Wish { adopt: true, ..Wish::default() };
    let deployed = [first.clone(), backup(1991, OWN, 1990, "scheduled")];
    assert_eq!(chosen(&deployed, Some(&volume(1990)), &adopt), "100");
    assert_eq!(by_default(&deployed, Some(&volume(1990))), "OtherClusters");
    assert_eq!(chosen(&[first], Some(&volume(1100)), &adopt), "OtherClusters");
    let living = [backup(1500, "A", 1, "")];
    assert_eq!(chosen(&living, Some(&volume(1990)), &adopt), "OtherClusters");
}

#[test]
fn the_backups_that_the_data_descends_from_are_its_own() {
    let backups = [backup(100, "", 1, ""), backup(200, "A", 1, ""), backup(1500, "A", 1, "")];
    assert_eq!(by_default(&backups[..1], Some(&volume(1))), "100");
    assert_eq!(by_default(&backups[..1], Some(&volume(1100))), "100");
    assert_eq!(by_default(&backups[..2], Some(&volume(1))), "200", "the cluster state was restored");
    let restored = Some(BackupSource { cluster: "A".into(), backup_time: Some(timestamp(minute(150))) });
    let clone =
        VolumeRecord { backup: Some(BackupStatus { restored, ..Default::default() }), ..volume(1100) };
    assert_eq!(by_default(&backups, Some(&clone)), "200");
}

#[test]
fn an_unverified_backup_is_taken_only_on_request() {
    let backups = [backup(1200, OWN, 1100, ""), backup(1300, OWN, 1100, "unverified")];
    assert_eq!(by_default(&backups, None), "1200");
    assert_eq!(by_default(&backups[1..], None), "OnlyUnverified");
    assert_eq!(chosen(&backups, None, &Wish { allow_unverified: true, ..Wish::default() }), "1300");
}

#[test]
fn an_empty_volume_or_a_fresh_successor_yields_to_the_data() {
    for (at, created, flags, expected) in [
        (1600, 1100, "empty", "1101"),
        (1501, 1500, "empty", "1101"),
        (1501, 1500, "scheduled", "1101"),
        (1501, 1500, "", "1501"),
        (1501, 1500, "scheduled restored", "1501"),
        (1900, 1500, "scheduled", "1900"),
    ] {
        let backups = [backup(1101, OWN, 1100, "scheduled"), backup(at, OWN, created, flags)];
        assert_eq!(by_default(&backups, Some(&volume(created))), expected, "{flags}");
    }
    assert_eq!(by_default(&[backup(1200, OWN, 1100, "empty")], None), "1200");
}

#[test]
fn new_files_in_an_emptied_volume_are_given_up_only_for_a_day() {
    let backups =
        [backup(100, OWN, 1, ""), backup(200, OWN, 1, "refilled"), backup(1900, OWN, 1, "refilled")];
    assert_eq!(by_default(&backups[..2], None), "100");
    assert_eq!(by_default(&backups, None), "Refilled");
    assert_eq!(chosen(&backups, None, &Wish { at: Some(minute(300)), ..Wish::default() }), "200");
}

#[test]
fn a_time_selects_the_newest_backup_up_to_it() {
    let backups = [backup(100, "A", 1, ""), backup(1200, OWN, 1100, ""), backup(1300, OWN, 1100, "")];
    let at =
        |count| chosen(&backups, Some(&volume(1100)), &Wish { at: Some(minute(count)), ..Wish::default() });
    assert_eq!([at(1300), at(1299), at(1199)], ["1300", "1200", "NoneAtThatTime"]);
    assert_eq!(by_default(&[], None), "NoBackup");
}

#[test]
fn a_backup_that_is_dated_ahead_is_not_taken_for_the_latest() {
    let backups = [1200, 1300, 9000].map(|at| backup(at, OWN, 1100, ""));
    for (recorded, expected) in
        [("1300", "1300"), ("9000", "9000"), ("1200", "DatedAhead"), ("", "DatedAhead")]
    {
        let status = BackupStatus { backup_id: recorded.into(), ..Default::default() };
        assert_eq!(
            by_default(&backups, Some(&VolumeRecord { backup: Some(status), ..volume(1100) })),
            expected
        );
    }
}
