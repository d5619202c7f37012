//! The restic program on a directory.

#![cfg(test)]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use quorate_base::{Clock, Timestamp};
use quorate_model::options::RetentionOptions;
use quorate_restic::{Access, ErrorKind, Repository, Save, tags};

fn repository(path: &Path, password: &str) -> Repository {
    let target = path.to_str().unwrap();
    let access =
        Access { target, password: password.as_bytes(), credentials: b"", region: "", limit_rate: 0 };
    Repository::new(access, None, Clock::system()).unwrap()
}

#[tokio::test]
async fn snapshots_are_saved_retained_restored_and_found_damaged() {
    let temp = tempfile::tempdir().unwrap();
    let target = temp.path().join("repository");
    let source = temp.path().join("source");
    fs::create_dir_all(source.join("db")).unwrap();
    fs::create_dir_all(source.join("db.other")).unwrap();
    let repository = repository(&target, "secret\n");
    assert_eq!(repository.open().await.unwrap_err().kind, ErrorKind::Missing);
    repository.open_for_writing(true).await.unwrap();
    let refused = self::repository(&target, "wrong").open_for_writing(true).await.unwrap_err();
    assert!(refused.message.contains("password does not open"), "{refused}");

    let names = ["db".to_owned(), "db.other".to_owned()];
    let tags = |set: &str, cluster: &str| ["quorate".to_owned(), set.to_owned(), tags::cluster(cluster)];
    let own = tags("own", "A");
    let save = Save { directory: &source, names: &names, tags: &own, time: days_ago(0), lock: None };
    let vanished = self::repository(&temp.path().join("vanished"), "secret");
    assert_eq!(vanished.save(&save, &|_, _| {}).await.unwrap_err().kind, ErrorKind::Missing);
    let mut ids = Vec::new();
    for (cluster, days, rows) in [("B", 4, "1"), ("A", 3, "22")] {
        fs::write(source.join("db/rows"), rows).unwrap();
        let save = Save { tags: &tags("own", cluster), time: days_ago(days), ..save };
        ids.push(repository.save(&save, &|_, _| {}).await.unwrap());
    }
    fs::write(source.join("db/rows"), "333").unwrap();
    assert!(repository.estimate(&save).await.unwrap().is_some_and(|bytes| bytes > 0));
    ids.push(repository.save_verified(&save, &|_, _| {}, &|_| {}).await.unwrap());
    repository.forget(&own[..2], RetentionOptions { last: 1, ..Default::default() }, "A").await.unwrap();
    let left = repository.snapshots(&own[..1], &[]).await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|one| &one.id[..8])), [&ids[0][..8], &ids[2][..8]]);
    assert_eq!(left[1].time, save.time);
    assert_eq!(fs::read_dir(target.join("snapshots")).unwrap().count(), 2);

    let restored = temp.path().join("restored");
    assert_eq!(repository.contents(&ids[2]).await.unwrap()["db"].total_bytes, 3);
    repository.restore(&ids[2], &["db"], &restored, None).await.unwrap();
    assert_eq!(fs::read_to_string(restored.join("db/rows")).unwrap(), "333");
    assert_eq!(fs::read_dir(&restored).unwrap().count(), 1);

    repository.verify(&ids[2], &|_| {}).await.unwrap();
    damage(&target);
    let damaged = repository.verify(&ids[2], &|_| {}).await.unwrap_err();
    assert!(damaged.message.contains("restic check"), "{damaged}");
}

#[tokio::test]
async fn a_snapshot_that_cannot_be_read_back_stays_unverified() {
    let temp = tempfile::tempdir().unwrap();
    let target = temp.path().join("repository");
    let repository = repository(&target, "secret");
    repository.open_for_writing(true).await.unwrap();
    fs::create_dir(temp.path().join("db")).unwrap();
    fs::write(temp.path().join("db/rows"), "1").unwrap();
    let names = ["db".to_owned()];
    let save = Save { directory: temp.path(), names: &names, tags: &names, time: days_ago(1), lock: None };
    repository.save(&save, &|_, _| {}).await.unwrap();
    // The index still lists the data, so the next snapshot does not upload it again. An earlier time gives it no parent.
    damage(&target);
    let save = Save { time: days_ago(2), ..save };
    let error = repository.save_verified(&save, &|_, _| {}, &|_| {}).await.unwrap_err();
    assert!(error.message.starts_with("cannot read backup"), "{error}");
    let all = repository.snapshots(&names, &[]).await.unwrap();
    assert_eq!(Vec::from_iter(all.iter().map(|one| tags::is_unverified(&one.tags))), [true, false]);
}

#[tokio::test]
async fn a_damaged_pack_is_found_by_its_share_alone() {
    let temp = tempfile::tempdir().unwrap();
    let target = temp.path().join("repository");
    let repository = repository(&target, "secret");
    repository.open_for_writing(true).await.unwrap();
    fs::create_dir(temp.path().join("db")).unwrap();
    // Incompressible enough to make its pack larger than that of the directories.
    fs::copy("/bin/sh", temp.path().join("db/rows")).unwrap();
    let names = ["db".to_owned()];
    let save = Save { directory: temp.path(), names: &names, tags: &names, time: days_ago(1), lock: None };
    repository.save(&save, &|_, _| {}).await.unwrap();
    repository.check_share(1, 1).await.unwrap();

    damage_pack(&packs(&target).max_by_key(|pack| pack.metadata().unwrap().len()).unwrap());
    let first = repository.check_share(1, 2).await;
    let second = repository.check_share(2, 2).await;
    assert_ne!(first.is_ok(), second.is_ok(), "{first:?} {second:?}");
}

#[tokio::test]
async fn only_the_locks_of_dead_runs_are_removed() {
    let temp = tempfile::tempdir().unwrap();
    let repository = repository(temp.path(), "secret");
    repository.open_for_writing(true).await.unwrap();
    let locks = || {
        let names = fs::read_dir(temp.path().join("locks")).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.len() == 64).count()
    };
    let mut command = Command::new("restic");
    command.args(["backup", "--stdin", "--no-cache", "--quiet", "--repo"]).arg(temp.path());
    let mut run = command.env("RESTIC_PASSWORD", "secret").stdin(Stdio::piped()).spawn().unwrap();
    while locks() == 0 {
        assert_eq!(run.try_wait().unwrap(), None);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let host = repository.remove_dead_locks(&[].into()).await.unwrap().pop_first().unwrap();
    assert_eq!(locks(), 1);
    assert_eq!(repository.prune().await.unwrap_err().kind, ErrorKind::Locked);

    // The process still exists, so only the loss of its host explains the removal.
    let remaining = repository.remove_dead_locks(&[(host, days_ago(0))].into()).await.unwrap();
    assert_eq!((remaining.len(), locks()), (0, 0));
    run.kill().unwrap();
    run.wait().unwrap();
}

fn days_ago(count: u64) -> Timestamp {
    Timestamp::from_millis(Clock::system().now().as_millis() - count * 86_400_000)
}

fn packs(target: &Path) -> impl Iterator<Item = PathBuf> {
    let directories = fs::read_dir(target.join("data")).unwrap();
    directories.flat_map(|dir| fs::read_dir(dir.unwrap().path()).unwrap()).map(|pack| pack.unwrap().path())
}

/// Inverts every byte of the data of a repository.
fn damage(target: &Path) {
    for pack in Vec::from_iter(packs(target)) {
        damage_pack(&pack);
    }
}

fn damage_pack(path: &Path) {
    let damaged: Vec<u8> = fs::read(path).unwrap().into_iter().map(|byte| !byte).collect();
    fs::remove_file(path).unwrap();
    fs::write(path, damaged).unwrap();
}
