//! The relay that works on a backup repository.

mod save;
mod target;

use std::time::Duration;

use quorate_restic::{Access, ErrorKind, Repository};
use quorate_wire::agent::backup_order::Action;
use quorate_wire::agent::{
    BackupCheck, BackupList, BackupOrder, BackupRepository, BackupRestore, BackupSnapshot, BackupUnlock,
    CopyResult,
};
use quorate_wire::common::{moment, timestamp};
use quorate_wire::status::{ApiError, Reason};

use super::link::{Link, Progress};
use super::{Ended, Relays};
use crate::volumes::delivery_record;
use crate::volumes::mirror::{Shared, failure};
use crate::volumes::restore::Restore;
use crate::volumes::staging::Staging;

/// Bounds the message with a listing.
const MAX_LISTED: usize = 1000;
const MAX_LISTED_BYTES: usize = 1 << 20;
/// How often the disk is checked while restic fills it.
const DISK_POLL: Duration = Duration::from_millis(100);

impl Relays {
    pub(super) async fn backup(&self, order: BackupOrder, mut link: Link<'_>) -> Result<(), Ended> {
        let progress = Progress::default();
        let access = order.repository.unwrap_or_default();
        let result = match order.action {
            Some(Action::Save(save)) => Box::pin(self.save(&access, &save, &mut link, &progress)).await?,
            Some(action) => link.attend(&progress, Box::pin(self.act(&access, action, &progress))).await?,
            None => {
                let text = "this agent does not support the backup order: upgrade it";
                return Err(ApiError::new(Reason::Unsupported, text).into());
            }
        };
        link.finish(result).await
    }

    async fn repository(&self, access: &BackupRepository) -> Result<Repository, ApiError> {
        target::admit(access).await?;
        let BackupRepository { target, password, credentials, region, limit_rate, confined: _ } = access;
        let access = Access { target, password, credentials, region, limit_rate: *limit_rate };
        Repository::new(access, Some(self.volumes()?.restic_cache()), self.core.clock.clone())
            .map_err(failure)
    }

    async fn act(
        &self,
        access: &BackupRepository,
        action: Action,
        progress: &Progress,
    ) -> Result<CopyResult, ApiError> {
        match action {
            Action::Discard(volume) => Staging::discard(self.volumes()?, &volume).await?,
            Action::List(list) => return listed(&self.repository(access).await?, &list).await,
            Action::Check(check) => return self.check_target(access, check).await,
            Action::Unlock(unlock) => return unlocked(&self.repository(access).await?, unlock).await,
            Action::Restore(restore) => {
                self.restore(&self.repository(access).await?, &restore, progress).await?
            }
            Action::Verify(id) => {
                progress.begin("reading the backup back", 0);
                let repository = self.repository(access).await?;
                repository.verify(&id, &|bytes| progress.advance(bytes, None)).await.map_err(failure)?;
            }
            Action::Forget(forget) => {
                let repository = self.repository(access).await?;
                let keep = forget.keep.unwrap_or_default();
                repository.forget(&forget.tags, keep, &forget.cluster).await.map_err(restic_failure)?;
                if forget.prune {
                    repository.prune().await.map_err(restic_failure)?;
                }
            }
            // The caller handles it, because its hooks must outlast the relay.
            Action::Save(_) => {}
        }
        Ok(CopyResult::default())
    }

    async fn check_target(
        &self,
        access: &BackupRepository,
        check: BackupCheck,
    ) -> Result<CopyResult, ApiError> {
        match self.repository(access).await?.open().await {
            Err(error) if error.kind == ErrorKind::Missing && check.may_be_missing => {}
            opened => opened.map_err(unsaved)?,
        }
        Ok(CopyResult {
            warnings: Vec::from_iter(target::warning(&access.target).await),
            ..CopyResult::default()
        })
    }

    async fn restore(
        &self,
        repository: &Repository,
        order: &BackupRestore,
        progress: &Progress,
    ) -> Result<(), ApiError> {
        progress.begin("checking the backup", 0);
        let contents = repository.contents(&order.snapshot).await.map_err(failure)?;
        let fills_holes = !repository.restores_holes().await;
        for volume in &order.volumes {
            let name = volume.directory.clone();
            let sizes = *contents
                .get(&name)
                .ok_or_else(|| failure(format_args!("the backup has no volume {name}")))?;
            let record = delivery_record::name_in_backup(&name);
            let mut names = vec![name.as_str()];
            let mut largest_bytes = sizes.largest_bytes;
            if let Some(of_record) = contents.get(&record) {
                names.push(&record);
                largest_bytes = largest_bytes.max(of_record.largest_bytes);
            }
            let restore =
                Shared::new(Restore::open(self.volumes()?, &volume.engine_name, sizes.total_bytes).await?);
            let at_once = if fills_holes { largest_bytes } else { 0 };
            let (parent, lock) = restore.run(move |restore, _| restore.prepare(at_once)).await?;
            progress.begin(&format!("restoring {name}"), sizes.total_bytes);
            let watch_disk = async {
                loop {
                    tokio::time::sleep(DISK_POLL).await;
                    match restore.run(Restore::written_bytes).await {
                        Ok(bytes) => progress.advance(bytes.min(sizes.total_bytes), None),
                        Err(error) => return error,
                    }
                }
            };
            tokio::select! {
                done = Box::pin(repository.restore(&order.snapshot, &names, &parent, Some(&lock))) => done.map_err(failure)?,
                error = watch_disk => return Err(error),
            }
            restore.run(move |restore, _| restore.commit(&name)).await?;
        }
        Ok(())
    }
}

fn unsaved(error: quorate_restic::Error) -> ApiError {
    match error.kind {
        ErrorKind::Missing => failure(format_args!(
            "{error}, although earlier backups went there: bring it back, or start a new one with quorate volume backup --init"
        )),
        _ => restic_failure(error),
    }
}

/// A lock has a reason of its own, because the leader may know that its process is dead.
fn restic_failure(error: quorate_restic::Error) -> ApiError {
    match error.kind {
        ErrorKind::Locked => ApiError::new(Reason::ResourceInUse, error.message),
        _ => failure(error),
    }
}

async fn unlocked(repository: &Repository, order: BackupUnlock) -> Result<CopyResult, ApiError> {
    let lost_hosts = order.lost_hosts.into_iter().map(|(host, time)| (host, moment(&time))).collect();
    let remaining = Box::pin(repository.remove_dead_locks(&lost_hosts)).await.map_err(failure)?;
    Ok(CopyResult { lock_hosts: remaining.into_iter().collect(), ..CopyResult::default() })
}

async fn listed(repository: &Repository, order: &BackupList) -> Result<CopyResult, ApiError> {
    let unlisted = |error: quorate_restic::Error| match error.kind {
        ErrorKind::Missing => ApiError::new(Reason::ResourceNotFound, error.message),
        _ => failure(error),
    };
    let all = repository.snapshots(&order.tags, &order.any_tags).await.map_err(unlisted)?;
    let until = order.until.as_ref().map(moment);
    let (earlier, later): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|snapshot| until.is_none_or(|until| snapshot.time <= until));
    let mut bytes = 0;
    let fitting = earlier.into_iter().rev().chain(later).take(MAX_LISTED).take_while(|snapshot| {
        bytes += snapshot.tags.iter().map(String::len).sum::<usize>();
        bytes <= MAX_LISTED_BYTES
    });
    let mut fitting = Vec::from_iter(fitting);
    fitting.sort_by_key(|snapshot| snapshot.time);
    let snapshots = fitting.into_iter().map(|one| BackupSnapshot {
        id: one.id,
        time: Some(timestamp(one.time)),
        tags: one.tags,
    });
    Ok(CopyResult { snapshots: snapshots.collect(), ..CopyResult::default() })
}
