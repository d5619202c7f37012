//! The commands on a repository.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quorate_base::{Clock, Timestamp};
use quorate_model::options::RetentionOptions;
use quorate_model::protection::is_directory;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{ChildStdout, Command};
use tokio::time::timeout;

use crate::listing::{Checker, Contents};
use crate::process::{self, broken, discard, line, stalled};
use crate::{Error, ErrorKind, credentials};

/// How long a target may take to show that it has a repository.
const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a backup may take to print anything, before the target is checked.
const SILENT_START: Duration = Duration::from_secs(5);
/// How long a backup or a verification may make no progress. At the lowest rate, a pack file takes 17 minutes.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);
/// What restic may take from the node's environment. The rest could point it at other credentials.
const INHERITED: [&str; 10] = [
    "PATH",
    "TMPDIR",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
];
/// The host of every snapshot. Volumes move between nodes.
const HOST: &str = "quorate";
/// The status of a backup that has saved a snapshot without some of its files.
const INCOMPLETE: i32 = 3;

/// How to reach a repository.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    /// A directory, or an S3 address with its endpoint.
    pub target: &'a str,
    /// The value of the secret with the password.
    pub password: &'a [u8],
    /// The value of the secret with the S3 keys.
    pub credentials: &'a [u8],
    /// May be empty.
    pub region: &'a str,
    /// In bytes per second. 0 means no limit.
    pub limit_rate: u64,
}

/// A repository, which need not exist yet.
pub struct Repository {
    target: String,
    variables: Vec<(&'static str, String)>,
    limit_rate: u64,
    cache: Option<PathBuf>,
    clock: Clock,
}

/// What a snapshot is made of.
pub struct Save<'a> {
    /// A directory that nothing changes meanwhile.
    pub directory: &'a Path,
    /// The entries of it that become the top of the snapshot.
    pub names: &'a [String],
    /// None may contain a comma.
    pub tags: &'a [String],
    /// A locked file that restic keeps open. The lock then lasts as long as restic does, even if the caller dies.
    pub lock: Option<&'a File>,
}

/// A snapshot in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Its ID.
    pub id: String,
    /// When it was made.
    pub time: Timestamp,
    /// Its tags.
    pub tags: Vec<String>,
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

#[derive(Deserialize)]
struct Listed {
    id: String,
    time: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl Repository {
    /// `cache` is a directory for what restic would otherwise download each time.
    ///
    /// # Errors
    /// A secret is malformed.
    pub fn new(access: Access<'_>, cache: Option<PathBuf>, clock: Clock) -> Result<Self, Error> {
        let mut variables = vec![
            ("RESTIC_REPOSITORY", access.target.to_owned()),
            ("RESTIC_PASSWORD", credentials::password(access.password)?),
            ("RESTIC_PROGRESS_FPS", "1".to_owned()),
        ];
        if !is_directory(access.target) {
            variables.extend(credentials::variables(access.credentials)?);
            variables.push(("AWS_DEFAULT_REGION", access.region.to_owned()));
        }
        Ok(Self { target: access.target.to_owned(), variables, limit_rate: access.limit_rate, cache, clock })
    }

    fn command(&self, name: &str, is_cached: bool) -> Command {
        let mut command = Command::new("restic");
        let inherited = INHERITED.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command
            .env_clear()
            .envs(inherited)
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null())
            .arg(name);
        match self.cache.as_ref().filter(|_| is_cached) {
            Some(cache) => command.arg("--cache-dir").arg(cache).arg("--cleanup-cache"),
            None => command.arg("--no-cache"),
        };
        if self.limit_rate > 0 {
            let kibibytes = self.limit_rate.div_ceil(1024).min(i32::MAX as u64 / 1024);
            command.args([format!("--limit-upload={kibibytes}"), format!("--limit-download={kibibytes}")]);
        }
        command
    }

    async fn run(
        &self,
        command: Command,
        read: impl AsyncFnOnce(BufReader<ChildStdout>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let name = command.as_std().get_args().next().unwrap_or_default().to_string_lossy().into_owned();
        let ended = process::run(command, read).await?;
        if ended.status.success() {
            Ok(())
        } else {
            Err(Error::of_output(&name, &self.target, &ended.errors))
        }
    }

    /// Checks that the repository can be read, and creates it if it is missing and `may_create` is set.
    ///
    /// # Errors
    /// The target cannot be reached, the password is wrong, or there is no repository.
    pub async fn open(&self, may_create: bool) -> Result<(), Error> {
        let opening = async {
            let mut command = self.command("cat", false);
            command.args(["--no-lock", "config"]);
            match self.run(command, discard).await {
                Err(error) if error.kind == ErrorKind::Missing && may_create => {
                    self.run(self.command("init", false), discard).await
                }
                result => result,
            }
        };
        timeout(OPEN_TIMEOUT, opening).await.unwrap_or_else(|_| Err(stalled(OPEN_TIMEOUT)))
    }

    /// Removes the locks of processes that have died. Those of other machines count as such after half an hour.
    async fn unlock(&self) -> Result<(), Error> {
        self.run(self.command("unlock", false), discard).await
    }

    /// Makes a snapshot, and returns its ID. `progress` gets the bytes that are done, and their total.
    ///
    /// # Errors
    /// No complete snapshot was made.
    pub async fn save(&self, save: &Save<'_>, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<String, Error> {
        match self.save_once(save, progress).await {
            Err(error) if error.kind == ErrorKind::Locked => self.unlock().await?,
            result => return result,
        }
        self.save_once(save, progress).await
    }

    async fn save_once(
        &self,
        save: &Save<'_>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<String, Error> {
        let mut command = self.command("backup", true);
        command.current_dir(save.directory).args(["--json", "--host", HOST, "--tag", &save.tags.join(",")]);
        command.arg("--").args(save.names);
        hold(&mut command, save.lock)?;
        let mut id = None;
        let follow = async |mut output: BufReader<ChildStdout>| {
            // restic is silent while it loads a large index, but also while it retries a target that does not respond.
            if timeout(SILENT_START, output.fill_buf()).await.is_err() {
                Box::pin(self.open(false)).await?;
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
        let ended = process::run(command, follow).await?;
        let failure = || Error::of_output("backup", &self.target, &ended.errors);
        match id {
            Some(id) if ended.status.success() => Ok(id),
            // It would be listed like a complete one.
            Some(id) if ended.status.code() == Some(INCOMPLETE) => {
                let mut command = self.command("forget", true);
                command.arg("--").arg(&id);
                let left = self
                    .run(command, discard)
                    .await
                    .err()
                    .map(|_| format!("; its snapshot {id} is incomplete"));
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

    /// The snapshots that have all these tags, oldest first.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub async fn snapshots(&self, tags: &[String]) -> Result<Vec<Snapshot>, Error> {
        let mut command = self.command("snapshots", true);
        command.args(["--no-lock", "--json", "--tag", &tags.join(",")]);
        let mut text = Vec::new();
        let read = async |mut output| {
            text = line(&mut output).await?.unwrap_or_default();
            discard(output).await
        };
        self.run(command, read).await?;
        let unreadable = |why: String| Error::other(format!("cannot read restic's list of snapshots: {why}"));
        let listed: Option<Vec<Listed>> =
            serde_json::from_slice(&text).map_err(|error| unreadable(error.to_string()))?;
        let mut snapshots = Vec::new();
        for Listed { id, time, tags } in listed.into_iter().flatten() {
            let time: jiff::Timestamp =
                time.parse().map_err(|error: jiff::Error| unreadable(error.to_string()))?;
            let time = Timestamp::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0));
            snapshots.push(Snapshot { id, time, tags });
        }
        snapshots.sort_by_key(|snapshot| snapshot.time);
        Ok(snapshots)
    }

    /// The top-level directories of a snapshot.
    ///
    /// # Errors
    /// The snapshot cannot be read, or is not safe to restore.
    pub async fn contents(&self, id: &str) -> Result<BTreeMap<String, Contents>, Error> {
        let mut command = self.command("ls", true);
        command.args(["--no-lock", "--json", "--", id]);
        let mut checker = Checker::new();
        let check = async |mut output| {
            while let Some(text) = line(&mut output).await? {
                checker.add(&text)?;
            }
            Ok(())
        };
        self.run(command, check).await?;
        Ok(checker.directories)
    }

    /// Whether [`Self::restore`] leaves holes, which needs restic 0.15.
    pub async fn restores_holes(&self) -> bool {
        let mut command = self.command("restore", false);
        command.args(["--sparse", "--help"]);
        self.run(command, discard).await.is_ok()
    }

    /// Restores some of the [`Self::contents`] into `parent`. See [`Save::lock`].
    ///
    /// # Errors
    /// The restored files are incomplete.
    pub async fn restore(
        &self,
        id: &str,
        names: &[&str],
        parent: &Path,
        lock: Option<&File>,
    ) -> Result<(), Error> {
        let mut command = self.command("restore", true);
        // A target that is full or read-only cannot take a lock.
        command.args(["--no-lock", "--quiet", "--target"]).arg(parent);
        command.args(names.iter().map(|name| format!("--include=/{name}")));
        if self.restores_holes().await {
            command.arg("--sparse");
        }
        command.args(["--", id]);
        hold(&mut command, lock)?;
        self.run(command, discard).await
    }

    /// Removes the snapshots that have all these tags and that no rule keeps. Without a rule, it removes none.
    ///
    /// # Errors
    /// The repository is locked or cannot be changed.
    pub async fn forget(&self, tags: &[String], keep: RetentionOptions) -> Result<(), Error> {
        let RetentionOptions { last, hourly, daily, weekly, monthly, yearly } = keep;
        let rules = [
            ("last", last),
            ("hourly", hourly),
            ("daily", daily),
            ("weekly", weekly),
            ("monthly", monthly),
            ("yearly", yearly),
        ];
        let rules: Vec<_> = rules.into_iter().filter(|(_, count)| *count > 0).collect();
        if rules.is_empty() || tags.is_empty() {
            return Ok(());
        }
        // restic counts from the latest date, so those that a wrong clock dated ahead would push out the new ones.
        let snapshots = self.snapshots(tags).await?;
        let now = self.clock.now();
        let ahead = snapshots.iter().filter(|snapshot| snapshot.time > now).count() as u64;
        let rules: Vec<String> = rules
            .into_iter()
            .map(|(rule, count)| format!("--keep-{rule}={}", u64::from(count) + ahead))
            .collect();
        let selection = ["--group-by", "", "--tag", &tags.join(",")].map(str::to_owned);
        self.exclusively("forget", &[&selection[..], &rules].concat()).await
    }

    /// Frees the space of removed snapshots.
    ///
    /// # Errors
    /// As [`Self::forget`].
    pub async fn prune(&self) -> Result<(), Error> {
        self.exclusively("prune", &[]).await
    }

    async fn exclusively(&self, name: &str, arguments: &[String]) -> Result<(), Error> {
        let command = || {
            let mut command = self.command(name, true);
            command.args(arguments);
            command
        };
        match self.run(command(), discard).await {
            Err(error) if error.kind == ErrorKind::Locked => self.unlock().await?,
            result => return result,
        }
        self.run(command(), discard).await
    }
}

fn hold(command: &mut Command, lock: Option<&File>) -> Result<(), Error> {
    if let Some(lock) = lock {
        command.stdin(lock.try_clone().map_err(broken)?);
    }
    Ok(())
}
