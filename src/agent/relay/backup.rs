//! The relay that works on a backup repository.

use std::path::Path;
use std::time::Duration;

use quorate_base::Mono;
use quorate_model::protection::is_directory;
use quorate_restic::{Access, ErrorKind, Repository, Save};
use quorate_wire::agent::backup_order::Action;
use quorate_wire::agent::{
    BackupOrder, BackupRepository, BackupRestore, BackupSave, BackupSnapshot, CopyResult,
};
use quorate_wire::common::timestamp;
use quorate_wire::status::{ApiError, Reason};

use super::link::{Link, Progress};
use super::mirror::LONG_PASS;
use super::{Ended, Relays};
use crate::volumes::mirror::{Shared, failure};
use crate::volumes::restore::Restore;
use crate::volumes::staging::{Sealed, Staging};
use crate::volumes::{delivery_record, require_mounted};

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
        let BackupRepository { target, password, credentials, region, limit_rate } = access;
        if is_directory(target) {
            // Below an unused mount point, backups would land on the disk that they are meant to outlive.
            let directory = target.clone();
            let checked = tokio::task::spawn_blocking(move || require_mounted(Path::new(&directory))).await;
            checked.map_err(failure)?.map_err(failure)?;
        }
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
            Action::List(list) => return listed(&self.repository(access).await?, &list.tags).await,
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
                repository.forget(&forget.tags, forget.keep.unwrap_or_default()).await.map_err(failure)?;
                if forget.prune {
                    repository.prune().await.map_err(failure)?;
                }
            }
            // The caller handles it, because its hooks must outlast the relay.
            Action::Save(_) => {}
        }
        Ok(CopyResult::default())
    }

    async fn save(
        &self,
        access: &BackupRepository,
        save: &BackupSave,
        link: &mut Link<'_>,
        progress: &Progress,
    ) -> Result<CopyResult, Ended> {
        let repository = self.repository(access).await?;
        let counter = progress.clone();
        let count = move |copied, total| counter.advance(copied, Some(total));
        let staging = Shared::new(Staging::open(self.volumes()?, save, count).await?);
        progress.begin("staging a copy", 0);
        let began = self.core.clock.monotonic();
        // No hook runs for a repository that cannot be opened. Other backups save that run of restic, which takes half a
        // second just to derive the key.
        let opens_first = save.init || !save.hooks.is_empty();
        let opening =
            async { if opens_first { repository.open(save.init).await.map_err(unsaved) } else { Ok(()) } };
        let staged = async {
            staging.run(Staging::copy_live).await.map(|()| self.core.clock.monotonic().since(began))
        };
        let ((), took) = link.attend(progress, async { tokio::try_join!(Box::pin(opening), staged) }).await?;

        let mut begun = 0;
        let frozen = match Box::pin(self.run_before(&save.hooks, &mut begun, link, progress)).await {
            Ok(()) => link.attend(progress, Box::pin(self.freeze(save, &staging, took, progress))).await,
            Err(end) => Err(end),
        };
        // Whatever has happened, a task is not left in the state that its first hook has put it in.
        let mut released = Ok(());
        for hooks in &save.hooks[..begun] {
            released = released.and(Box::pin(self.run_after(hooks)).await);
        }
        let shown_moment = frozen?;
        released?;

        let upload = async {
            let Sealed { directory, names, lock } = staging.run(Staging::seal).await?;
            progress.begin("uploading", 0);
            let contents = Save { directory: &directory, names: &names, tags: &save.tags, lock: Some(&lock) };
            repository
                .save(&contents, &|done, total| progress.advance(done, Some(total)))
                .await
                .map_err(unsaved)
        };
        let id = link.attend(progress, Box::pin(upload)).await?;
        let age_ms = self.core.clock.monotonic().since(shown_moment).as_millis() as u64;
        Ok(CopyResult {
            age_ms,
            snapshots: vec![BackupSnapshot { id, ..BackupSnapshot::default() }],
            differs: false,
            ..CopyResult::default()
        })
    }

    /// Brings the staging copy to one moment, and returns that.
    async fn freeze(
        &self,
        save: &BackupSave,
        staging: &Shared<Staging>,
        first_pass: Duration,
        progress: &Progress,
    ) -> Result<Mono, ApiError> {
        progress.begin("staging the changes", 0);
        if first_pass > LONG_PASS || !save.hooks.is_empty() {
            staging.run(Staging::copy_live).await?;
        }
        let names: Vec<String> = save.volumes.iter().map(|volume| volume.engine_name.clone()).collect();
        let pause = save.pause.clone().unwrap_or_default();
        self.volumes()?.while_paused(&names, &pause, staging, Staging::copy_paused).await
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
            let restore = Shared::new(Restore::open(self.volumes()?, &volume.engine_name).await?);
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
        _ => failure(error),
    }
}

async fn listed(repository: &Repository, tags: &[String]) -> Result<CopyResult, ApiError> {
    let all = repository.snapshots(tags).await.map_err(failure)?;
    let mut bytes = 0;
    let newest = all.into_iter().rev().take(MAX_LISTED).take_while(|snapshot| {
        bytes += snapshot.tags.iter().map(String::len).sum::<usize>();
        bytes <= MAX_LISTED_BYTES
    });
    let mut snapshots: Vec<BackupSnapshot> = newest
        .map(|one| BackupSnapshot { id: one.id, time: Some(timestamp(one.time)), tags: one.tags })
        .collect();
    snapshots.reverse();
    Ok(CopyResult { snapshots, ..CopyResult::default() })
}
