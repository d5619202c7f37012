//! Backs up the cluster state to a namespace's repository. The leader runs restic itself.

use std::{fs::File, os::unix::fs::PermissionsExt as _, sync::Arc};

use futures::FutureExt as _;
use quorate_model::options::BackupOptions;
use quorate_orchestrator::volumes::backups::History;
use quorate_raft::Backup;
use quorate_restic::{Access, ErrorKind, Repository, Save};
use quorate_state::{
    pb::{SavedBackup, backup_report::Outcome},
    volume::{VolumePolicy, transfers::clip},
};
use quorate_wire::agent::BackupRepository;
use tempfile::TempDir;
use tracing::{info, warn};

use super::{
    backups::{lock_exclusively, lock_for_backup, locks, report},
    duty::Duty,
};
use crate::relay::copies::{self, location, tags};

/// The one file of a snapshot.
const FILE: &str = "cluster.backup";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

pub(super) fn plan(duty: &Arc<Duty>, policy: &VolumePolicy) {
    let options = policy.backup.clone().unwrap_or_default();
    let history = History::of_cluster_state(policy);
    if history.is_due(&options, duty.moment().now) {
        let namespace = policy.namespace.clone();
        duty.spawn(format!("state {namespace}"), |duty| {
            async move { run(&duty, &namespace, &options, &history).await }.boxed()
        });
    }
}

async fn run(duty: &Duty, namespace: &str, options: &BackupOptions, history: &History) {
    let record = async |outcome| duty.propose(report(namespace, Vec::new(), outcome)).await;
    let cluster = tags::cluster_id(&duty.view());
    let tags = tags::of_cluster_state(&cluster);
    match Box::pin(save(duty, namespace, options, &tags)).await {
        Ok(saved) => {
            info!(namespace, backup = saved.id, "saved the cluster state to the repository");
            record(Outcome::Saved(saved)).await;
        }
        Err(error) => {
            warn!(namespace, %error, "cannot save the cluster state to the repository");
            record(Outcome::Failed(clip(&format!("manager {}: {error}", duty.core().name)))).await;
            return;
        }
    }
    let Some(keep) = options.keep else { return };
    let prune = history.needs_pruning(duty.moment().now);
    let retain = async {
        let _lock = lock_exclusively(duty, &options.target).await;
        let repository = repository(duty, namespace, options)?;
        repository.forget(&tags, keep, &cluster).await?;
        if prune {
            repository.prune().await?;
        }
        Result::Ok(Outcome::Retained(prune))
    };
    record(Box::pin(retain).await.unwrap_or_else(|error| Outcome::RetentionFailed(clip(&error.to_string()))))
        .await;
}

fn repository(duty: &Duty, namespace: &str, options: &BackupOptions) -> Result<Repository> {
    let opened =
        copies::repository(duty.core(), &duty.view(), namespace, options).map_err(|error| error.message)?;
    let BackupRepository { target, password, credentials, region, limit_rate, confined: _ } = &opened;
    let access = Access { target, password, credentials, region, limit_rate: *limit_rate };
    Ok(Repository::new(access, None, duty.core().clock.clone())?)
}

async fn save(duty: &Duty, namespace: &str, options: &BackupOptions, tags: &[String]) -> Result<SavedBackup> {
    let core = duty.core();
    let location = location(&options.target, core.name.as_str());
    let repository = repository(duty, namespace, options)?;
    let (_lock, may_create) = lock_for_backup(duty, namespace, (&options.target, &location), false).await;
    match repository.open_for_writing(may_create).await {
        Err(error) if error.kind == ErrorKind::Locked => {
            Box::pin(remove_dead_locks(duty, &repository, namespace, options)).await?;
            repository.open_for_writing(may_create).await?;
        }
        opened => opened?,
    }

    // A leader that has lost its quorum must not push out backups with copies of a stale state.
    core.view(None).await.map_err(|error| error.message)?;
    let time = duty.moment().now;
    let backup = core.node.backup();
    let directory = tokio::task::spawn_blocking(move || write(&backup)).await??;
    let names = [FILE.to_owned()];
    let contents = Save { directory: directory.path(), names: &names, tags, time, lock: None };
    let id = Box::pin(repository.save_verified(&contents, &|_, _| {}, &|_| {})).await?;
    Ok(SavedBackup { id, time_ms: time.as_millis(), location, verified: true, ..SavedBackup::default() })
}

async fn remove_dead_locks(
    duty: &Duty,
    repository: &Repository,
    namespace: &str,
    options: &BackupOptions,
) -> Result<()> {
    let turn = locks::take_turn(duty, &options.target).await;
    let lost = locks::lost_hosts(&duty.view(), duty.moment().now);
    let hosts = Vec::from_iter(repository.remove_dead_locks(&lost).await?);
    drop(turn);
    locks::unlock_on(duty, &hosts, (namespace, options)).await;
    Ok(())
}

/// Writes the backup into a private directory, and checks it. Blocks.
fn write(backup: &Backup) -> Result<TempDir> {
    let directory = tempfile::Builder::new()
        .prefix("quorate-")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir()?;
    let path = directory.path().join(FILE);
    let file = File::create_new(&path)?;
    file.set_permissions(std::fs::Permissions::from_mode(0o600))?;
    backup.write(file)?;
    Backup::read(&path)?;
    Ok(directory)
}
