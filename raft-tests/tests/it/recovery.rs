//! Recovery from quorum loss, and restore from backup.

use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use quorate_base::Rng;
use quorate_base::time::Timestamp;
use quorate_model::{ClusterVersion, Epoch, Revision};
use quorate_pki::{EndpointError, Security};
use quorate_raft::{
    Backup, ChangeOptions, FatalError, MemberChange, MembershipError, NewEpoch, OfflineStore, RecoveryError,
    RestoreTarget, recover, restore,
};
use quorate_state::{Command, Envelope};
use quorate_storage::{LogOptions, OpenError, Storage};
use quorate_wire::store::digest;

use crate::cluster::{Cluster, Disk, config, eventually, put, reserved_addr, written};

const NOW: Timestamp = Timestamp::from_millis(1_800_000_000_000);

fn dir(cluster: &Cluster, n: usize) -> PathBuf {
    let Disk::Sled(dir) = &cluster.members[n].disk else { panic!("not on a disk") };
    dir.path().to_owned()
}

/// Three managers on real disks with so many writes, which all of them have.
async fn three(seed: u64, writes: u64) -> (Cluster, Revision) {
    let cluster = Cluster::started(Cluster::new(3, false, seed, config())).await;
    cluster.write_all(0..writes).await;
    let end = cluster.converged(Revision(writes)).await.applied().index;
    (cluster, end)
}

/// A killed manager's store takes a moment to close.
async fn open_offline(path: &Path) -> OfflineStore {
    eventually("the directory is free", || match OfflineStore::open(path) {
        Err(RecoveryError::Open(OpenError::Locked { .. })) => None,
        offline => Some(offline.unwrap()),
    })
    .await
}

async fn recover_from(offline: OfflineStore) -> NewEpoch {
    let known = (offline.epoch, offline.term);
    recover(offline, known, NOW, &mut Rng::seeded(5)).await.unwrap()
}

/// Gives a member an empty disk.
fn empty(cluster: &mut Cluster, n: usize) -> Disk {
    std::mem::replace(&mut cluster.members[n].disk, Disk::Sled(tempfile::tempdir().unwrap()))
}

async fn three_vote(cluster: &Cluster) {
    eventually("three vote, and nobody else is a member", || {
        let status = cluster.node(0).status();
        let voters = status.members.iter().filter(|m| m.voter).count();
        (voters == 3 && status.members.len() == 3 && !status.changing).then_some(())
    })
    .await;
}

#[tokio::test]
async fn one_disk_recovers_the_cluster_and_the_others_rejoin() {
    let (mut cluster, end) = three(31, 60).await;
    let old = cluster.node(0).identity();
    (0..3).for_each(|n| cluster.kill(n));
    let offline = open_offline(&dir(&cluster, 0)).await;
    assert_eq!((offline.manager.as_str(), offline.id, offline.last.index), ("m1", old.id, end));
    let absent: Vec<String> = offline.may_miss(&[]).into_iter().map(|voter| voter.name).collect();
    assert_eq!(absent, ["m1", "m2", "m3"], "with nothing at hand");
    let new = recover_from(offline).await;
    assert_eq!((new.epoch, new.cluster), (Epoch(1_800_000_000), old.cluster.unwrap()));
    assert_eq!(new.others, ["m2", "m3"]);
    assert_ne!(new.id, old.id);
    cluster.start(0).await;
    assert_eq!(cluster.leader().await, 0);
    let view = cluster.node(0).view();
    assert_eq!(written(&view), (0..60).collect(), "nothing that it had is lost");
    assert!(view.applied().index > Revision(end.0 + 1_000_000), "no revision stands for two things");
    for n in [1, 2] {
        empty(&mut cluster, n);
        cluster.start(n).await;
    }
    three_vote(&cluster).await;
    let revision = cluster.write(60).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..61).collect());
    assert_eq!(cluster.node(2).identity().epoch, new.epoch.0);
    // And it is a cluster like any other: it outlives the one that began it.
    cluster.kill(0);
    cluster.write(61).await;
}

#[tokio::test]
async fn a_flipped_bit_in_the_last_log_costs_only_what_follows_it() {
    let mut cluster = Cluster::new(3, false, 38, config());
    // Keep the entries out of sled, which would make up for the damage.
    cluster.checkpoint_delay = std::time::Duration::MAX;
    let mut cluster = Cluster::started(cluster).await;
    cluster.write_all(0..59).await;
    let end = cluster.write(59).await;
    cluster.converged(end).await;
    (0..3).for_each(|n| cluster.kill(n));
    let path = dir(&cluster, 0);
    drop(open_offline(&path).await);
    let journal = path.join("log/journal.1");
    let mut bytes = std::fs::read(&journal).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[used * 2 / 3] ^= 1;
    std::fs::write(&journal, bytes).unwrap();
    let offline = open_offline(&path).await;
    let last = offline.last.index;
    assert!(last > Revision(1) && last < end, "{last} of {end}");
    let reported = offline.damage.join("; ");
    assert!(reported.ends_with(&format!("; its log is used up to revision {last}")), "{reported}");
    assert_eq!(offline.may_miss(std::slice::from_ref(&offline)).len(), 3, "itself among them");
    recover_from(offline).await;
    cluster.start(0).await;
    assert_eq!(cluster.leader().await, 0);
    let kept = written(&cluster.node(0).view());
    assert!(!kept.is_empty() && kept == (0..kept.len() as u64).collect(), "{kept:?}");
}

#[tokio::test]
async fn members_of_the_old_epoch_stop_for_good_even_as_a_majority() {
    let (mut cluster, _) = three(32, 10).await;
    (0..3).for_each(|n| cluster.kill(n));
    recover_from(open_offline(&dir(&cluster, 0)).await).await;
    cluster.start(0).await;
    cluster.leader().await;
    for n in [1, 2] {
        cluster.start(n).await;
    }
    for n in [1, 2] {
        let fatal = cluster.node(n).fatal().await;
        assert!(matches!(fatal, FatalError::Superseded { epoch: 1, by: 1_800_000_000 }), "{fatal}");
        cluster.kill(n);
        let path = dir(&cluster, n);
        let refused = eventually("the store is closed", || {
            let opened =
                Storage::open(&path, &format!("m{}", n + 1), LogOptions::default(), &mut Rng::seeded(1));
            opened.err().filter(|e| !matches!(e, OpenError::Locked { .. }))
        })
        .await;
        assert!(matches!(refused, OpenError::Retired { epoch: 1, .. }), "{refused}");
    }
    assert!(cluster.node(0).leadership().borrow().me);
    cluster.write(10).await;
}

#[tokio::test]
async fn the_best_directory_is_found_and_what_may_be_missing_is_reported() {
    let (mut cluster, _) = three(33, 20).await;
    // m3 misses the last writes.
    cluster.kill(2);
    cluster.write_all(20..30).await;
    (0..2).for_each(|n| cluster.kill(n));
    let mut all = Vec::new();
    for n in 0..3 {
        all.push(open_offline(&dir(&cluster, n)).await);
    }
    assert!(all[0].rank() > all[2].rank() && all[1].rank() > all[2].rank());
    let names = |offline: &OfflineStore, given: &[OfflineStore]| -> Vec<String> {
        offline.may_miss(given).into_iter().map(|voter| voter.name).collect()
    };
    assert!(names(&all[0], &all[..2]).is_empty(), "m3 alone acknowledges nothing");
    assert_eq!(names(&all[0], &all[..1]), ["m2", "m3"]);
    assert!(all[0].newest.is_some());
    assert!(all[0].answering(&Security::PlaintextLoopback).await.unwrap().is_empty());
    let lagging = all.remove(2);
    drop(all);
    recover_from(lagging).await;
    cluster.start(2).await;
    assert_eq!(cluster.leader().await, 2);
    assert_eq!(written(&cluster.node(2).view()), (0..20).collect(), "as was told");
}

#[tokio::test]
async fn a_cluster_that_runs_is_seen_from_the_disk_of_one_that_does_not() {
    let (mut cluster, _) = three(34, 5).await;
    assert!(matches!(
        OfflineStore::open(&dir(&cluster, 2)),
        Err(RecoveryError::Open(OpenError::Locked { .. }))
    ));
    cluster.kill(2);
    let offline = open_offline(&dir(&cluster, 2)).await;
    let answering = offline.answering(&Security::PlaintextLoopback).await.unwrap();
    let names: Vec<&str> = answering.iter().map(|voter| voter.name.as_str()).collect();
    assert_eq!((names, offline.quorum()), (vec!["m1", "m2"], 2));
}

#[tokio::test]
async fn a_removed_members_store_detects_a_live_cluster_and_missing_writes() {
    let (mut cluster, _) = three(39, 5).await;
    let gone = ["m2".to_owned(), "m3".to_owned()];
    loop {
        let leader = cluster.node(cluster.leader().await);
        match leader.change_managers(MemberChange::Remove, &gone, ChangeOptions::default()).await {
            Ok(()) => break,
            Err(MembershipError::NotLeader { .. } | MembershipError::NoTransferTarget) => {
                tokio::task::yield_now().await
            }
            Err(other) => panic!("{other}"),
        }
    }
    cluster.write(5).await;
    (1..3).for_each(|n| cluster.kill(n));
    let left = [open_offline(&dir(&cluster, 1)).await, open_offline(&dir(&cluster, 2)).await];
    // One of them has the change that let them go: it was committed.
    let best = left.iter().max_by_key(|offline| offline.rank()).unwrap();
    let missing: Vec<String> = best.may_miss(&left).into_iter().map(|voter| voter.name).collect();
    assert_eq!(missing, ["m1"], "{:?}", best.voters);
    assert_eq!(best.leader(&Security::PlaintextLoopback).await.unwrap().as_deref(), Some("m1"));
}

#[tokio::test]
async fn a_manager_without_a_cluster_leaves_nothing_to_recover() {
    let dir = tempfile::tempdir().unwrap();
    let opened = Storage::open(dir.path(), "m1", LogOptions::default(), &mut Rng::seeded(1)).unwrap();
    opened.storage.close().await;
    assert!(matches!(OfflineStore::open(dir.path()), Err(RecoveryError::NothingThere { .. })));
}

/// Writes a backup of member `n` to a file of the directory.
fn back_up(cluster: &Cluster, n: usize, directory: &Path) -> PathBuf {
    let path = directory.join("backup");
    cluster.node(n).backup().write(std::fs::File::create(&path).unwrap()).unwrap();
    path
}

fn target(cluster: &Cluster, path: &Path) -> RestoreTarget {
    let path = path.to_owned();
    let managers = cluster.listed.clone();
    let addr = managers["m1"].clone();
    RestoreTarget { path, name: "m1".to_owned(), advertised: Default::default(), addr, managers }
}

/// The state knows which cluster it is of.
async fn name(cluster: &Cluster) {
    let leader = cluster.node(cluster.leader().await);
    let name = Command::InitCluster { cluster: leader.identity().cluster.unwrap(), epoch: Epoch(1) };
    let named = leader.propose(vec![Envelope { command: name, ..put(0) }]).await.unwrap()[0].0;
    cluster.converged(named).await;
}

#[tokio::test]
async fn a_backup_begins_a_cluster_of_three_with_the_same_state() {
    let (cluster, _) = three(35, 40).await;
    let addresses = cluster.listed.clone();
    name(&cluster).await;
    let directory = tempfile::tempdir().unwrap();
    let file = back_up(&cluster, cluster.follower().await, directory.path());
    let saved = cluster.node(0).view();
    drop(cluster);
    let backup = Backup::read(&file).unwrap();
    assert_eq!(digest(backup.state()), digest(&saved));
    assert_eq!(backup.managers().count(), 3);

    let mut cluster = Cluster::new(3, false, 36, config()).at(addresses);
    // It lists nobody else, as the first manager of a cluster that grew: the backup knows the others.
    let mut target = target(&cluster, &dir(&cluster, 0));
    target.managers.clear();
    let new = restore(backup, target.clone(), NOW, &mut Rng::seeded(3)).await.unwrap();
    assert_eq!(new.others, ["m2", "m3"]);
    assert_eq!((Some(new.cluster), new.epoch), (saved.cluster(), Epoch(1_800_000_000)));
    cluster.start(0).await;
    let members = || Some(cluster.node(0).status().members).filter(|members| members.len() == 3);
    let members = eventually("it lists the others", members).await;
    assert!(members.iter().all(|member| member.supports >= ClusterVersion::FLOOR), "none holds up the raise");
    for n in 1..3 {
        cluster.start(n).await;
    }
    three_vote(&cluster).await;
    let revision = cluster.write(40).await;
    assert_eq!(written(&cluster.converged(revision).await), (0..41).collect());

    // Over data nothing is restored.
    let again = restore(Backup::read(&file).unwrap(), target, NOW, &mut Rng::seeded(3)).await;
    assert!(matches!(again, Err(RecoveryError::Open(OpenError::NotEmpty { .. }))), "{again:?}");
    cluster.write(41).await;
}

#[tokio::test]
async fn a_flipped_bit_of_a_backup_is_found_or_changes_nothing() {
    let cluster = Cluster::started(Cluster::new(1, true, 37, config())).await;
    cluster.write_all(0..30).await;
    let directory = tempfile::tempdir().unwrap();
    let file = back_up(&cluster, 0, directory.path());
    let bytes = std::fs::read(&file).unwrap();
    let whole = digest(Backup::read(&file).unwrap().state());
    let mut found = 0;
    for at in (0..bytes.len()).step_by(bytes.len() / 40) {
        let mut out = std::fs::OpenOptions::new().write(true).open(&file).unwrap();
        out.seek(SeekFrom::Start(at as u64)).unwrap();
        out.write_all(&[bytes[at] ^ 0x10]).unwrap();
        match Backup::read(&file) {
            // The format of the compression has bits without a meaning.
            Ok(read) => assert_eq!(digest(read.state()), whole, "byte {at}"),
            Err(error) => {
                assert!(error.is_damage() && error.to_string().contains("backup"), "byte {at}: {error}");
                found += 1;
            }
        }
        std::fs::write(&file, &bytes).unwrap();
    }
    assert!(found >= 38, "{found} flips were found");
    std::fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
    assert!(Backup::read(&file).unwrap_err().is_damage());
}

#[tokio::test]
async fn a_forbidden_probe_is_an_error_not_a_dead_peer() {
    let (cluster, _) = three(41, 5).await;
    name(&cluster).await;
    let directory = tempfile::tempdir().unwrap();
    let backup = Backup::read(&back_up(&cluster, 0, directory.path())).unwrap();
    // Not a loopback address, yet a call that slipped through would reach only this test's port.
    let addr = format!("0.0.0.0:{}", reserved_addr().port());
    let listed = backup.still_running([("m2", addr.as_str())], &Security::PlaintextLoopback).await;
    assert!(matches!(listed, Err(EndpointError::Unprotected { .. })), "{listed:?}");
    let path = directory.path().join("m1");
    let target = RestoreTarget { addr, path: path.clone(), ..target(&cluster, &path) };
    restore(backup, target, NOW, &mut Rng::seeded(4)).await.unwrap();
    let offline = open_offline(&path).await;
    assert!(offline.answering(&Security::PlaintextLoopback).await.is_err());
    assert!(offline.leader(&Security::PlaintextLoopback).await.is_err());
}
