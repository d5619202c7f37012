//! Makes a backup: checks the target, stages a copy, pauses for the last changes, and uploads.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_base::Timestamp;
use quorate_restic::{ErrorKind, Repository, Save, tags};
use quorate_wire::agent::{BackupRepository, BackupSave, BackupSnapshot, CopyResult};
use quorate_wire::status::ApiError;

use super::{target, unsaved};
use crate::relay::link::{Link, Progress};
use crate::relay::mirror::LONG_PASS;
use crate::relay::{Ended, Relays};
use crate::volumes::Paused;
use crate::volumes::mirror::{Shared, failure};
use crate::volumes::staging::{Sealed, Staging};

impl Relays {
    pub(super) async fn save(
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

        // No hook runs and nothing is paused for a target that cannot take the backup.
        progress.begin("staging a copy", 0);
        let opening = async {
            repository.open_for_writing(save.init).await.map_err(unsaved)?;
            Ok(target::warning(&access.target).await)
        };
        let staged = self.stage(&staging);
        let prepared = async { tokio::try_join!(Box::pin(opening), Box::pin(staged)) };
        let (warning, took) = link.attend(progress, prepared).await?;
        link.attend(progress, Box::pin(self.require_room(access, &repository, &staging))).await?;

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
        let paused = frozen?;
        released?;

        let clock = &self.core.clock;
        let began = paused.began;
        let mut result = paused.into_result(clock);
        let time = clock.now().saturating_sub(Duration::from_millis(result.age_ms));
        // After the pause, which the changes made during a long check would lengthen.
        let checking = async { Ok(Box::pin(check_share(&repository, save, progress)).await) };
        let doubt = link.attend(progress, checking).await?;
        // Equal data is stored once, so this backup may depend on what is damaged.
        let save = &BackupSave { verify: save.verify || doubt.is_some(), ..save.clone() };
        let upload = upload(&repository, save, &staging, (time, &result.emptied), progress);
        let id = link.attend(progress, Box::pin(upload)).await?;
        result.age_ms = clock.monotonic().since(began).as_millis() as u64;
        result.snapshots.push(BackupSnapshot { id, ..BackupSnapshot::default() });
        result.verified = save.verify;
        result.warnings.extend(warning.into_iter().chain(doubt));
        Ok(result)
    }

    /// Copies while the tasks run, and returns how long that took.
    async fn stage(&self, staging: &Shared<Staging>) -> Result<Duration, ApiError> {
        let began = self.core.clock.monotonic();
        staging.run(Staging::copy_live).await?;
        Ok(self.core.clock.monotonic().since(began))
    }

    async fn require_room(
        &self,
        access: &BackupRepository,
        repository: &Repository,
        staging: &Shared<Staging>,
    ) -> Result<(), ApiError> {
        let Some(free) = target::free_bytes(&access.target).await? else { return Ok(()) };
        let (Sealed { directory, names, lock }, data_bytes) = staging.run(Staging::preview).await?;
        let time = self.core.clock.now();
        let contents = Save { directory: &directory, names: &names, tags: &[], time, lock: Some(&lock) };
        target::require_room(&access.target, free, repository, &contents, data_bytes).await
    }

    /// Brings the staging copy to one moment.
    async fn freeze(
        &self,
        save: &BackupSave,
        staging: &Shared<Staging>,
        first_pass: Duration,
        progress: &Progress,
    ) -> Result<Paused, ApiError> {
        progress.begin("staging the changes", 0);
        if first_pass > LONG_PASS || !save.hooks.is_empty() {
            staging.run(Staging::copy_live).await?;
        }
        let names: Vec<String> = save.volumes.iter().map(|volume| volume.engine_name.clone()).collect();
        let pause = save.pause.clone().unwrap_or_default();
        self.volumes()?.while_paused(&names, &pause, staging).await
    }
}

/// Reads the share of the repository that is due, if any. Returns a warning if that fails.
async fn check_share(repository: &Repository, save: &BackupSave, progress: &Progress) -> Option<String> {
    let share = save.share.as_ref()?;
    progress.begin("checking the repository", 0);
    let error = repository.check_share(share.number, share.count).await.err()?;
    Some(format!("this backup is intact, but older ones may not be: {error}"))
}

/// Returns the ID of the snapshot, which shows `time`. `emptied` has the volumes that had lost their files by then.
async fn upload(
    repository: &Repository,
    save: &BackupSave,
    staging: &Shared<Staging>,
    (time, emptied): (Timestamp, &[String]),
    progress: &Progress,
) -> Result<String, ApiError> {
    let Sealed { directory, names, lock } = staging.run(Staging::seal).await?;
    let mut all_tags = save.tags.clone();
    for volume in &save.volumes {
        let path = directory.join(&volume.directory);
        let has_files = tokio::task::spawn_blocking(move || has_files(&path)).await.map_err(failure)?;
        let is_empty = !has_files || emptied.contains(&volume.engine_name);
        all_tags.extend(is_empty.then(|| tags::empty(&volume.directory)));
        all_tags.extend((is_empty && has_files).then(|| tags::refilled(&volume.directory)));
    }
    let contents = Save { directory: &directory, names: &names, tags: &all_tags, time, lock: Some(&lock) };

    progress.begin("uploading", 0);
    let sent = |done, total| progress.advance(done, Some(total));
    let read = |bytes| {
        progress.begin("reading the backup back", 0);
        progress.advance(bytes, None);
    };
    let saved = if save.verify {
        Box::pin(repository.save_verified(&contents, &sent, &read)).await
    } else {
        Box::pin(repository.save(&contents, &sent)).await
    };
    // The leader repeats an order that meets a lock, which would pause the tasks again.
    saved.map_err(|error| if error.kind == ErrorKind::Locked { failure(error) } else { unsaved(error) })
}

/// Whether a tree has anything but directories. One that cannot be read counts as having something. Blocks.
fn has_files(root: &Path) -> bool {
    let mut pending = vec![root.to_owned()];
    while let Some(directory) = pending.pop() {
        let Ok(entries) = fs::read_dir(directory) else { return true };
        for entry in entries {
            match entry {
                Ok(entry) if entry.file_type().is_ok_and(|kind| kind.is_dir()) => pending.push(entry.path()),
                _ => return true,
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_alone_are_no_data() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b")).unwrap();
        assert!(!has_files(root.path()));
        fs::write(root.path().join("a/b/c"), "").unwrap();
        assert!(has_files(root.path()));
    }
}
