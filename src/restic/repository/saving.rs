//! Makes snapshots, and reads them back.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use quorate_base::Timestamp;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{ChildStdout, Command};
use tokio::time::timeout;

use super::{Repository, hold};
use crate::process::{self, Patience, broken, discard, line, stalled};
use crate::retention::in_utc;
use crate::{Error, ErrorKind, tags};

/// How long a backup may take to print anything, before the target is checked.
const SILENT_START: Duration = Duration::from_secs(5);
/// How long a backup or a verification may make no progress. At the lowest rate, a pack file takes 17 minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long a backup waits for a live process that has locked the repository since it was checked.
const LOCK_WAIT: Duration = Duration::from_secs(60);
const LOCK_POLL: Duration = Duration::from_millis(500);
/// The host of every snapshot. Volumes move between nodes.
const HOST: &str = "quorate";
/// The status of a backup that has saved a snapshot without some of its files.
const INCOMPLETE: i32 = 3;

/// What a snapshot is made of.
#[derive(Clone, Copy)]
pub struct Save<'a> {
    /// A directory that nothing changes meanwhile.
    pub directory: &'a Path,
    /// The entries of it that become the top of the snapshot.
    pub names: &'a [String],
    /// None may contain a comma.
    pub tags: &'a [String],
    /// The moment that the directory shows.
    pub time: Timestamp,
    /// A locked file that restic keeps open. The lock then lasts as long as restic does, even if the caller dies.
    pub lock: Option<&'a File>,
}

/// A line of `restic backup --json`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct BackupLine {
    bytes_done: u64,
    files_done: u64,
    total_bytes: u64,
    snapshot_id: Option<String>,
}

impl Repository {
    /// Makes a snapshot, and returns its ID. `progress` gets the bytes that are done, and their total.
    ///
    /// # Errors
    /// No complete snapshot was made.
    pub async fn save(&self, save: &Save<'_>, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<String, Error> {
        self.save_after(save, None, progress).await
    }

    /// Like [`Self::save`], but reads the snapshot back. `read` gets the bytes that have been read.
    ///
    /// The snapshot is [`tags::UNVERIFIED`] at first, so that it is never trusted after a failure or a crash. Changing its
    /// tags would need an exclusive lock, which other backups may hold up. A second snapshot of the same files takes its
    /// place instead.
    ///
    /// # Errors
    /// No verified snapshot was made.
    pub async fn save_verified(
        &self,
        save: &Save<'_>,
        progress: &(dyn Fn(u64, u64) + Sync),
        read: &(dyn Fn(u64) + Sync),
    ) -> Result<String, Error> {
        let with_tag = |tag: String| [save.tags, &[tag]].concat();
        let first_tags = with_tag(tags::UNVERIFIED.to_owned());
        let first = Box::pin(self.save(&Save { tags: &first_tags, ..*save }, progress)).await?;
        let unreadable = |error| Error::other(format!("cannot read backup {first} back: {error}"));
        Box::pin(self.verify(&first, read)).await.map_err(unreadable)?;

        let second_tags = with_tag(tags::confirms(&first));
        let second = Save { tags: &second_tags, ..*save };
        let id = Box::pin(self.save_after(&second, Some(&first), &|_, _| {})).await?;
        // Listings hide the duplicate, and retention removes it later.
        let _may_be_locked = Box::pin(self.remove(&first)).await;
        Ok(id)
    }

    /// The bytes that a snapshot would add to the repository, if restic says so. It reads all files that have changed.
    ///
    /// # Errors
    /// The repository or the directory cannot be read.
    pub async fn estimate(&self, save: &Save<'_>) -> Result<Option<u64>, Error> {
        // Only the text of restic 0.14 has the size after compression.
        let command = self.backup_command(save, &["--dry-run", "--no-lock"])?;
        let mut bytes = None;
        let read = async |mut output| {
            while let Some(text) = line(&mut output).await? {
                bytes = stored_bytes(&String::from_utf8_lossy(&text)).or(bytes);
            }
            Ok(())
        };
        self.run(command, read).await?;
        Ok(bytes)
    }

    fn backup_command(&self, save: &Save<'_>, flags: &[&str]) -> Result<Command, Error> {
        let mut command = self.command("backup", true);
        command.current_dir(save.directory).args(["--host", HOST]).args(flags).arg("--").args(save.names);
        hold(&mut command, save.lock)?;
        Ok(command)
    }

    /// Removes one snapshot, unless the repository is in use.
    async fn remove(&self, id: &str) -> Result<(), Error> {
        let mut command = self.command("forget", true);
        command.args(["--", id]);
        self.probe(command, discard).await
    }

    async fn save_after(
        &self,
        save: &Save<'_>,
        parent: Option<&str>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<String, Error> {
        let began = self.clock.monotonic();
        loop {
            match self.save_once(save, parent, progress).await {
                Err(error)
                    if error.kind == ErrorKind::Locked && self.clock.monotonic().since(began) < LOCK_WAIT => {
                }
                result => return result,
            }
            self.unlock().await?;
            tokio::time::sleep(LOCK_POLL).await;
        }
    }

    async fn save_once(
        &self,
        save: &Save<'_>,
        parent: Option<&str>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<String, Error> {
        let time = in_utc(save.time).strftime("%Y-%m-%d %H:%M:%S%.3f").to_string();
        let tags = save.tags.join(",");
        let mut flags = vec!["--json", "--time", &time, "--tag", &tags];
        flags.extend(parent.into_iter().flat_map(|id| ["--parent", id]));
        let command = self.backup_command(save, &flags)?;
        let mut id = None;
        let follow = async |mut output: BufReader<ChildStdout>| {
            // restic is silent while it loads a large index, but also while it retries a target that does not respond.
            if timeout(SILENT_START, output.fill_buf()).await.is_err() {
                Box::pin(self.open()).await?;
            }
            let mut done = (0, 0);
            let mut advanced = self.clock.monotonic();
            loop {
                let patience = STALL_TIMEOUT.saturating_sub(self.clock.monotonic().since(advanced));
                let next = timeout(patience, line(&mut output)).await.map_err(|_| stalled(STALL_TIMEOUT))?;
                let Some(text) = next? else { return Ok(()) };
                let status: BackupLine = serde_json::from_slice(&text).unwrap_or_default();
                id = status.snapshot_id.or(id.take());
                if (status.bytes_done, status.files_done) > done {
                    done = (status.bytes_done, status.files_done);
                    advanced = self.clock.monotonic();
                    progress(status.bytes_done, status.total_bytes);
                }
            }
        };
        let ended = process::run(command, Patience::Long, follow).await?;
        let failure = || Error::of_output("backup", &self.target, &ended.errors);
        match id {
            Some(id) if ended.succeeded() => Ok(id),
            // It would be listed like a complete one.
            Some(id) if ended.code == Some(INCOMPLETE) => {
                let left = self.remove(&id).await.err().map(|_| format!("; its snapshot {id} is incomplete"));
                Err(Error::other(format!("{}{}", failure(), left.unwrap_or_default())))
            }
            _ => Err(failure()),
        }
    }

    /// Reads all of a snapshot from the target, which checks every hash. `progress` gets the bytes that are done.
    ///
    /// # Errors
    /// Something is missing or damaged.
    pub async fn verify(&self, id: &str, progress: &(dyn Fn(u64) + Sync)) -> Result<(), Error> {
        let mut command = self.command("dump", false);
        command.args(["--no-lock", "--", id, "/"]);
        let count = async |mut output: BufReader<ChildStdout>| {
            let mut total = 0;
            loop {
                let filled =
                    timeout(STALL_TIMEOUT, output.fill_buf()).await.map_err(|_| stalled(STALL_TIMEOUT))?;
                let length = filled.map_err(broken)?.len();
                if length == 0 {
                    return Ok(());
                }
                output.consume(length);
                total += length as u64;
                progress(total);
            }
        };
        self.run(command, count).await
    }
}

/// Reads `Would add to the repository: 15.473 MiB (2.864 MiB stored)`.
fn stored_bytes(line: &str) -> Option<u64> {
    let (_, stored) = line.strip_prefix("Would add to the repo")?.split_once('(')?;
    let mut words = stored.split_whitespace();
    let number: f64 = words.next()?.parse().ok()?;
    let unit = words.next()?;
    let power = ["B", "KiB", "MiB", "GiB", "TiB"].iter().position(|known| *known == unit)?;
    Some((number * (1_u64 << (10 * power)) as f64) as u64)
}
