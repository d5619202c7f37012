//! Scheduled backups. Every configured manager writes its own, so they do not depend on which one leads.

mod directory;

use std::{convert::Infallible, io, path::PathBuf, time::Duration};

use quorate_base::{TaskGroup, TaskKind};
use quorate_raft::Backup;
use tokio::sync::oneshot;
use tracing::{error, info};

use self::directory::Directory;
use crate::core::Core;

/// The longest delay after a failed backup.
const RETRY: Duration = Duration::from_secs(60);
/// The delay between attempts to reach a quorum.
const QUORUM_RETRY: Duration = Duration::from_secs(1);

/// Where and how often a manager saves backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// The directory, which is created if necessary.
    pub dir: PathBuf,
    /// The interval between backups.
    pub every: Duration,
    /// How many backups to keep.
    pub keep: usize,
}

/// Saves backups until `group` ends.
pub(crate) fn start(core: &Core, schedule: Option<&Schedule>, group: &TaskGroup) {
    if let Some(schedule) = schedule {
        group.spawn(TaskKind::best_effort("backups"), run(core.clone(), schedule.clone(), group.clone()));
    }
}

async fn run(core: Core, schedule: Schedule, group: TaskGroup) -> Result<(), Infallible> {
    let Schedule { dir, every, keep } = schedule;
    let report = |since, failure| core.backups.report(every, since, failure);
    let mut since = core.clock.now();
    report(since, None);
    let directory = Directory::new(&dir, &catch_up(&core).await, core.name.as_str());
    let files = directory.clone();
    let now = core.clock.now();
    if let Ok(Some(newest)) = on_thread(&group, move || Ok(files.newest(now))).await {
        // A restart keeps the schedule. Otherwise a restart loop would push out every older backup.
        since = newest;
        report(since, None);
        core.clock.sleep(every.saturating_sub(now.since(newest))).await;
    }
    loop {
        catch_up(&core).await;
        let backup = core.node.backup();
        let files = directory.clone();
        let now = core.clock.now();
        let saved = on_thread(&group, move || {
            files.add(
                now,
                keep,
                |file| backup.write(file),
                |path| Backup::read(path).map(drop).map_err(io::Error::other),
            )
        });
        let delay = match saved.await {
            Ok(path) => {
                info!(path = %path.display(), "saved a backup");
                since = now;
                report(since, None);
                every
            }
            Err(error) => {
                let failure = format!("the scheduled backup to {} failed: {error}", dir.display());
                error!("{failure}");
                report(since, Some(format!("{failure}; check that directory's space and permissions")));
                every.min(RETRY)
            }
        };
        core.clock.sleep(delay).await;
    }
}

/// Waits until the state has every acknowledged write, and returns the cluster ID. A partitioned manager would
/// otherwise replace its backups with copies of a stale state, and report them as fresh.
async fn catch_up(core: &Core) -> String {
    loop {
        if let Some(cluster) = core.view(None).await.ok().and_then(|view| view.cluster()) {
            return cluster.to_string();
        }
        core.clock.sleep(QUORUM_RETRY).await;
    }
}

/// Runs `work` outside Tokio's blocking pool, where a hung network file system would prevent the process from exiting.
async fn on_thread<T: Send + 'static>(
    group: &TaskGroup,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (done, result) = oneshot::channel();
    group.spawn_thread(TaskKind::best_effort("backup"), move || {
        let _ = done.send(work());
        Ok::<_, Infallible>(())
    })?;
    result.await.map_err(io::Error::other)?
}
