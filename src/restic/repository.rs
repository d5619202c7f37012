//! The commands on a repository.

mod locks;
mod saving;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quorate_base::{Clock, Timestamp};
use quorate_model::options::RetentionOptions;
use quorate_model::protection::is_directory;
use serde::Deserialize;
use tokio::io::BufReader;
use tokio::process::{ChildStdout, Command};
use tokio::time::timeout;

pub use self::saving::Save;
use crate::listing::{Checker, Contents};
use crate::process::{self, Patience, broken, discard, line, stalled};
use crate::{Error, ErrorKind, credentials, retention, tags};

/// How long a command may take that transfers next to nothing, however busy the machine is.
const PROBE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a short command is repeated that has run into another process.
const REPEATS: usize = 2;
/// Bounds a command line.
const MAX_IDS_PER_RUN: usize = 1000;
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
            // `--time` is read in the local zone.
            ("TZ", "UTC".to_owned()),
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
        self.run_with(command, Patience::Long, read).await
    }

    /// Runs a command that should end within seconds.
    async fn probe(
        &self,
        command: Command,
        read: impl AsyncFnOnce(BufReader<ChildStdout>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let running = self.run_with(command, Patience::Probe, read);
        timeout(PROBE_TIMEOUT, running).await.unwrap_or_else(|_| Err(stalled(PROBE_TIMEOUT)))
    }

    async fn run_with(
        &self,
        command: Command,
        patience: Patience,
        read: impl AsyncFnOnce(BufReader<ChildStdout>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let name = command.as_std().get_args().next().unwrap_or_default().to_string_lossy().into_owned();
        let ended = process::run(command, patience, read).await?;
        if ended.succeeded() { Ok(()) } else { Err(Error::of_output(&name, &self.target, &ended.errors)) }
    }

    /// All that a short command prints.
    async fn output(&self, command: Command) -> Result<Vec<u8>, Error> {
        let mut text = Vec::new();
        self.probe(command, async |output| process::read_all(output, &mut text).await).await?;
        Ok(text)
    }

    /// Checks that the repository can be read. Writes nothing.
    ///
    /// # Errors
    /// The target cannot be reached, the password is wrong, or there is no repository.
    pub async fn open(&self) -> Result<(), Error> {
        let mut command = self.command("cat", false);
        command.args(["--no-lock", "config"]);
        self.probe(command, discard).await
    }

    /// Checks that a backup could begin, and creates the repository if it is missing and `may_create` is set.
    ///
    /// # Errors
    /// As [`Self::open`], or the repository is locked or cannot be written.
    pub async fn open_for_writing(&self, may_create: bool) -> Result<(), Error> {
        for _ in 0..REPEATS {
            match self.try_lock().await {
                Err(error) if error.kind == ErrorKind::Missing && may_create => {
                    return self.probe(self.command("init", false), discard).await;
                }
                Err(error) if error.kind == ErrorKind::Locked => self.unlock().await?,
                result => return result,
            }
        }
        self.try_lock().await
    }

    /// Takes the lock that a backup takes, which is a write, and releases it.
    async fn try_lock(&self) -> Result<(), Error> {
        let mut command = self.command("cat", false);
        command.arg("config");
        self.probe(command, discard).await
    }

    /// The snapshots that have all of `tags` and one of `any_tags`, unless that is empty. The oldest comes first.
    ///
    /// # Errors
    /// The repository cannot be read.
    pub async fn snapshots(&self, tags: &[String], any_tags: &[String]) -> Result<Vec<Snapshot>, Error> {
        let (_duplicates, mut snapshots) = retention::split_confirmed(self.list(tags).await?);
        snapshots.retain(|one| any_tags.is_empty() || any_tags.iter().any(|tag| one.tags.contains(tag)));
        Ok(snapshots)
    }

    async fn list(&self, tags: &[String]) -> Result<Vec<Snapshot>, Error> {
        for _ in 0..REPEATS {
            match self.list_once(tags).await {
                Err(error) if error.kind == ErrorKind::Locked => {}
                result => return result,
            }
        }
        self.list_once(tags).await
    }

    async fn list_once(&self, tags: &[String]) -> Result<Vec<Snapshot>, Error> {
        let mut command = self.command("snapshots", true);
        command.args(["--no-lock", "--json", "--tag", &tags.join(",")]);
        let mut text = Vec::new();
        let read = async |mut output| {
            text = line(&mut output).await?.unwrap_or_default();
            discard(output).await
        };
        self.run_with(command, Patience::Short, read).await?;
        let unreadable = |why: String| Error::other(format!("cannot read restic's list of snapshots: {why}"));
        let listed: Option<Vec<Listed>> =
            serde_json::from_slice(&text).map_err(|error| unreadable(error.to_string()))?;
        let mut snapshots = Vec::new();
        for Listed { id, time, tags } in listed.into_iter().flatten() {
            let time = parse_time(&time).map_err(|error| unreadable(error.to_string()))?;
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

    /// Applies retention to the snapshots that have all these tags, except those that name another cluster.
    ///
    /// # Errors
    /// The repository is locked or cannot be changed.
    pub async fn forget(&self, tags: &[String], keep: RetentionOptions, cluster: &str) -> Result<(), Error> {
        if tags.is_empty() {
            return Ok(());
        }
        let mut own = self.list(tags).await?;
        own.retain(|one| tags::cluster_id(&one.tags).is_none_or(|id| id == cluster));
        let (duplicates, series) = retention::split_confirmed(own);
        let expired = retention::expired(&series, keep, self.clock.now());
        let ids: Vec<String> = duplicates.iter().chain(expired).map(|one| one.id.clone()).collect();
        for some in ids.chunks(MAX_IDS_PER_RUN) {
            self.exclusively("forget", &[&["--".to_owned()], some].concat()).await?;
        }
        Ok(())
    }

    /// Checks the repository's structure, and reads one of `count` shares of its data. `number` counts from 1.
    ///
    /// # Errors
    /// Something is missing or damaged, or the repository keeps changing.
    pub async fn check_share(&self, number: u32, count: u32) -> Result<(), Error> {
        let command = || {
            let mut command = self.command("check", true);
            // Its own lock is exclusive, and would have to wait for the backups of all other volumes.
            command.arg("--no-lock").arg(format!("--read-data-subset={number}/{count}"));
            // Otherwise it downloads the directories of every snapshot.
            command.args(self.cache.is_some().then_some("--with-cache"));
            command
        };
        for _ in 0..REPEATS {
            match self.run(command(), discard).await {
                Err(error) if error.kind == ErrorKind::Locked => {}
                result => return result,
            }
        }
        self.run(command(), discard).await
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

fn parse_time(text: &str) -> Result<Timestamp, jiff::Error> {
    let time: jiff::Timestamp = text.parse()?;
    Ok(Timestamp::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0)))
}

fn hold(command: &mut Command, lock: Option<&File>) -> Result<(), Error> {
    if let Some(lock) = lock {
        command.stdin(lock.try_clone().map_err(broken)?);
    }
    Ok(())
}
