//! Backups as clients get them.

use std::time::Duration;

use quorate_manager::backups::Schedule;
use quorate_raft::Backup;
use quorate_wire::{
    api::{self as pb, snapshot_service_client::SnapshotServiceClient},
    common::{Consistency, ReadOptions},
    store::digest,
};

use crate::{
    cluster::{Cluster, channel, until},
    writes::{apply, service},
};

/// The file that a manager sends, and what its first message says.
async fn save(
    cluster: &Cluster,
    at: usize,
    read: Option<ReadOptions>,
) -> (Vec<u8>, pb::SaveSnapshotResponse) {
    let mut client = SnapshotServiceClient::new(channel(&cluster.members[at].addresses.api.to_string()));
    let mut stream = client.save_snapshot(pb::SaveSnapshotRequest { read }).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap();
    let mut file = first.data.to_vec();
    while let Some(more) = stream.message().await.unwrap() {
        assert!(more.meta.is_none());
        file.extend(more.data);
    }
    (file, first)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_manager_sends_a_backup_with_every_write_that_was_acknowledged() {
    let mut cluster = Cluster::start(3).await;
    let dir = tempfile::tempdir().unwrap();
    let leader = cluster.leader().await;
    for at in 0..3 {
        let name = format!("job-{at}");
        let written = cluster.jobs(leader).apply_job(apply(service(&name, 3))).await.unwrap().into_inner();
        let (file, first) = save(&cluster, at, None).await;
        let meta = first.meta.unwrap();
        assert_eq!(meta.manager, cluster.members[at].name.as_str());
        assert!(meta.applied_revision >= written.revision);
        let path = dir.path().join(&name);
        std::fs::write(&path, file).unwrap();
        let backup = Backup::read(&path).unwrap();
        let state = backup.state();
        assert_eq!(state.jobs().count(), at + 1);
        assert_eq!(state.cluster(), cluster.manager(at).node().view().cluster());
        assert_eq!((backup.manager.as_str(), backup.managers().count()), (meta.manager.as_str(), 3));
        // The controller keeps writing, so the revision and the digest must come from one view.
        let view = cluster.manager(at).node().view();
        if state.applied() == view.applied() {
            assert_eq!(digest(state), digest(&view));
        }
    }
    // Without a quorum, the last manager still serves a stale backup.
    for at in (0..3).filter(|at| *at != leader) {
        cluster.stop(at).await;
    }
    let stale = ReadOptions { consistency: Consistency::Stale.into(), ..ReadOptions::default() };
    assert!(!save(&cluster, leader, Some(stale)).await.0.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_scheduled_backup_is_reported_until_one_succeeds() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("backups");
    std::fs::write(&dir, "a file is in the way").unwrap();
    let schedule = Schedule { dir: dir.clone(), every: Duration::from_millis(50), keep: 2 };
    let mut cluster = Cluster::start_with(1, |config| config.backup = Some(schedule.clone())).await;
    let failing = async || {
        let status = cluster.cluster(0).get_cluster_status(pb::GetClusterStatusRequest {}).await.unwrap();
        status.into_inner().notices.iter().any(|notice| notice.words.contains("scheduled backup"))
    };
    cluster.jobs(cluster.leader().await).apply_job(apply(service("web", 1))).await.unwrap();
    until("a notice", async || failing().await.then_some(())).await;
    std::fs::remove_file(&dir).unwrap();
    until("no notice", async || (!failing().await).then_some(())).await;
    until("a backup with the job", async || {
        let mut backups =
            std::fs::read_dir(&dir).ok()?.filter_map(|file| Backup::read(&file.ok()?.path()).ok());
        backups.find(|backup| backup.state().jobs().count() == 1)
    })
    .await;
    cluster.stop(0).await;
}
