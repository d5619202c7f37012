//! The restic program on a directory.

#![cfg(test)]

use std::fs;
use std::path::Path;

use quorate_base::Clock;
use quorate_model::options::RetentionOptions;
use quorate_restic::{Access, ErrorKind, Repository, Save};

fn repository(path: &Path, password: &str) -> Repository {
    repository_with(path, password, Clock::system())
}

fn repository_with(path: &Path, password: &str, clock: Clock) -> Repository {
    let target = path.to_str().unwrap();
    let access =
        Access { target, password: password.as_bytes(), credentials: b"", region: "", limit_rate: 0 };
    Repository::new(access, None, clock).unwrap()
}

#[tokio::test]
async fn snapshots_are_saved_retained_restored_and_found_damaged() {
    let temp = tempfile::tempdir().unwrap();
    let target = temp.path().join("repository");
    let source = temp.path().join("source");
    fs::create_dir_all(source.join("db")).unwrap();
    fs::create_dir_all(source.join("db.other")).unwrap();
    let repository = repository(&target, "secret\n");
    assert_eq!(repository.open(false).await.unwrap_err().kind, ErrorKind::Missing);
    repository.open(true).await.unwrap();
    let refused = self::repository(&target, "wrong").open(true).await.unwrap_err();
    assert!(refused.message.contains("password does not open"), "{refused}");

    let names = ["db".to_owned(), "db.other".to_owned()];
    let tags = |set: &str| ["quorate".to_owned(), set.to_owned()];
    let vanished = self::repository(&temp.path().join("vanished"), "secret");
    let save = Save { directory: &source, names: &names, tags: &tags("own"), lock: None };
    assert_eq!(vanished.save(&save, &|_, _| {}).await.unwrap_err().kind, ErrorKind::Missing);
    let mut ids = Vec::new();
    for (set, rows) in [("other", "1"), ("own", "22"), ("own", "333")] {
        fs::write(source.join("db/rows"), rows).unwrap();
        let save = Save { directory: &source, names: &names, tags: &tags(set), lock: None };
        ids.push(repository.save(&save, &|_, _| {}).await.unwrap());
    }
    // To this clock, the last snapshot is in the future.
    let earlier = Clock::manual(repository.snapshots(&tags("own")).await.unwrap()[0].time);
    let corrected = repository_with(&target, "secret", earlier);
    corrected.forget(&tags("own"), RetentionOptions { last: 1, ..Default::default() }).await.unwrap();
    assert_eq!(repository.snapshots(&tags("own")).await.unwrap().len(), 2);
    repository.forget(&tags("own"), RetentionOptions { last: 1, ..Default::default() }).await.unwrap();
    let left = repository.snapshots(&["quorate".to_owned()]).await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|one| &one.id[..8])), [&ids[0][..8], &ids[2][..8]]);

    let restored = temp.path().join("restored");
    assert_eq!(repository.contents(&ids[2]).await.unwrap()["db"].total_bytes, 3);
    repository.restore(&ids[2], &["db"], &restored, None).await.unwrap();
    assert_eq!(fs::read_to_string(restored.join("db/rows")).unwrap(), "333");
    assert_eq!(fs::read_dir(&restored).unwrap().count(), 1);

    repository.verify(&ids[2], &|_| {}).await.unwrap();
    for pack in
        fs::read_dir(target.join("data")).unwrap().flat_map(|dir| fs::read_dir(dir.unwrap().path()).unwrap())
    {
        let path = pack.unwrap().path();
        let damaged: Vec<u8> = fs::read(&path).unwrap().into_iter().map(|byte| !byte).collect();
        fs::remove_file(&path).unwrap();
        fs::write(path, damaged).unwrap();
    }
    let damaged = repository.verify(&ids[2], &|_| {}).await.unwrap_err();
    assert!(damaged.message.contains("restic check"), "{damaged}");
}
