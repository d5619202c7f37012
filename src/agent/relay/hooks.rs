//! The commands that run in a task before and after the pause of a backup.
//!
//! `before` may lock a database, so from its start the task is owed an `after`. That is recorded on disk, and outlasts the
//! relay, an outage of the engine and the agent itself.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use prost::Message as _;
use quorate_base::{TaskKind, durable};
use quorate_wire::agent::BackupHooks;
use quorate_wire::status::ApiError;

use super::link::{Link, Progress};
use super::{Ended, Relays};
use crate::task::health::{Target, command};
use crate::volumes::mirror::failure;

/// The pause between attempts while the engine does not respond.
const RETRY: Duration = Duration::from_secs(2);

/// The hooks whose `after` is owed although their backup has ended, by task.
pub(super) type Overdue = BTreeMap<u64, BackupHooks>;

impl Relays {
    /// Runs overdue hooks in the background, starting with those that an earlier agent has left.
    pub(crate) fn resume_hooks(self: &Arc<Self>) {
        let Some(volumes) = &self.core.volumes else { return };
        self.overdue_hooks.send_replace(load(&volumes.owed_hooks()));
        self.tasks.spawn(TaskKind::best_effort("backup hooks"), Arc::clone(self).run_overdue_hooks());
    }

    async fn run_overdue_hooks(self: Arc<Self>) -> Result<(), Infallible> {
        let mut overdue = self.overdue_hooks.subscribe();
        while overdue.wait_for(|all| !all.is_empty()).await.is_ok() {
            let all = overdue.borrow().clone();
            for hooks in all.values() {
                if let Err(error) = Box::pin(self.run_after(hooks)).await {
                    tracing::warn!(error = error.message, "cannot run the hook of an interrupted backup");
                }
            }
            self.core.clock.sleep(RETRY).await;
        }
        Ok(())
    }

    /// Runs each `before`, and counts in `begun` the tasks that are then owed [`Self::run_after`].
    pub(super) async fn run_before(
        &self,
        all: &[BackupHooks],
        begun: &mut usize,
        link: &mut Link<'_>,
        progress: &Progress,
    ) -> Result<(), Ended> {
        for hooks in all {
            progress.begin("running the hook", 0);
            // A late `after` of an earlier backup would undo this one's `before`.
            let mut overdue = self.overdue_hooks.subscribe();
            let is_settled = |overdue: &Overdue| !overdue.contains_key(&hooks.task_id);
            let settled = async { overdue.wait_for(is_settled).await.map(drop).map_err(failure) };
            link.attend(progress, settled).await?;

            self.record_owed(hooks).await?;
            *begun += 1;
            let mut hook = Box::pin(self.run_hook(hooks, &hooks.before));
            match link.attend(progress, async { Ok((&mut hook).await) }).await {
                Ok(outcome) => require_success(hooks, "before", outcome)?,
                Err(end) => {
                    // The command goes on in its task. Neither the second hook nor the next backup may overlap it.
                    let _is_moot = hook.await;
                    return Err(end);
                }
            }
        }
        Ok(())
    }

    /// Runs a task's `after`. If the engine does not respond, that fails, and the hook is left to the background.
    pub(super) async fn run_after(&self, hooks: &BackupHooks) -> Result<(), ApiError> {
        let outcome = self.run_hook(hooks, &hooks.after).await;
        if outcome.is_some() {
            // A record that stays only makes the next agent repeat the hook.
            let _absent = tokio::fs::remove_file(self.record_path(hooks)?).await;
            self.overdue_hooks.send_modify(|all| drop(all.remove(&hooks.task_id)));
        } else {
            self.overdue_hooks.send_modify(|all| drop(all.insert(hooks.task_id, hooks.clone())));
        }
        require_success(hooks, "after", outcome)
    }

    /// `None` if the engine did not respond.
    async fn run_hook(&self, hooks: &BackupHooks, words: &[String]) -> Option<Result<(), String>> {
        if words.is_empty() {
            return Some(Ok(()));
        }
        let (work, runtime) = match self.task(hooks.task_id, "") {
            Ok(found) => found,
            Err(error) => return Some(Err(error.message)),
        };
        let clock = self.core.clock.clone();
        let secrets = self.core.secrets.of_container(&work);
        let target = Target { runtime, work: Box::new(work), address: None, secrets, clock, pauses: None };
        command::run(&target, words, Duration::from_millis(hooks.timeout_ms)).await
    }

    fn record_path(&self, hooks: &BackupHooks) -> Result<PathBuf, ApiError> {
        Ok(self.volumes()?.owed_hooks().join(format!("t{}", hooks.task_id)))
    }

    async fn record_owed(&self, hooks: &BackupHooks) -> Result<(), ApiError> {
        if hooks.after.is_empty() {
            return Ok(());
        }
        let directory = self.volumes()?.owed_hooks();
        let path = self.record_path(hooks)?;
        let bytes = hooks.encode_to_vec();
        let write =
            move || fs::create_dir_all(directory).and_then(|()| durable::replace_private(&path, &bytes));
        let cannot = |error: io::Error| {
            failure(format_args!("cannot record backup.after on the node: {}", durable::error_text(&error)))
        };
        tokio::task::spawn_blocking(write).await.map_err(failure)?.map_err(cannot)
    }
}

fn require_success(
    hooks: &BackupHooks,
    name: &str,
    outcome: Option<Result<(), String>>,
) -> Result<(), ApiError> {
    let result = outcome.unwrap_or_else(|| Err("the engine did not respond".to_owned()));
    result.map_err(|why| failure(format_args!("backup.{name} failed in task t{}: {why}", hooks.task_id)))
}

fn load(directory: &Path) -> Overdue {
    let read = |entry: fs::DirEntry| {
        // Another name is that of an unfinished write, whose `before` never began.
        let task_id = entry.file_name().to_str()?.strip_prefix('t')?.parse().ok()?;
        let hooks = BackupHooks::decode(fs::read(entry.path()).ok()?.as_slice()).ok()?;
        (hooks.task_id == task_id).then_some((task_id, hooks))
    };
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(read).collect()
}
