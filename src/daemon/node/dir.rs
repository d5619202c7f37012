//! The layout and lock of a node's directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::unistd::Pid;
use quorate_client::{Client, Options};
use quorate_pki::{Membership, Mode};
use serde::{Deserialize, Serialize};

pub(crate) use super::args::DirArgs;
use super::args::NodeOptions;
use crate::cli::print::quoted;
use crate::config::flags::{AgentRunArgs, LogArgs, ManagerRunArgs};
use crate::daemon::notify::Health;
use crate::failure::Failure;
use crate::{config, files};

pub(super) const SYSTEM_DIR: &str = "/var/lib/quorate/node";
pub(crate) const MANAGER_FILE: &str = "manager.toml";
pub(crate) const AGENT_FILE: &str = "agent.toml";
const RECORD: &str = "setup.json";
const HEALTH: &str = "health.json";
const LOCK: &str = "lock";
/// The default directory of the volumes, which outlive the node.
pub(super) const VOLUMES: &str = "volumes";
/// Everything that a node keeps in its directory, in the order of deletion.
pub(super) const ENTRIES: [&str; 8] =
    ["manager", "agent", "tls", HEALTH, MANAGER_FILE, AGENT_FILE, RECORD, LOCK];

impl DirArgs {
    pub(crate) fn locate(&self) -> Result<NodeDir, Failure> {
        NodeDir::locate(self.data_dir.as_deref())
    }
}

/// How a node was set up, so that repeating the command is recognized and leaving undoes it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(crate) options: NodeOptions,
    /// The public ID of the token that it joined with.
    pub(crate) token_id: Option<String>,
    /// The path of its systemd unit.
    pub(crate) unit: Option<PathBuf>,
}

/// The configuration of both halves of a node.
pub(crate) struct NodeConfig {
    pub(crate) manager: config::manager::Loaded,
    pub(crate) agent: config::agent::Loaded,
}

#[derive(Clone, Debug)]
pub(crate) struct NodeDir(PathBuf);

impl NodeDir {
    pub(crate) fn locate(given: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = given.map(Path::to_owned).or_else(default_path) else {
            return Err(Failure::new(2, "cannot choose a data directory: set HOME or add --data-dir"));
        };
        let absolute = fs::canonicalize(&path).or_else(|_| std::path::absolute(&path));
        match absolute.ok().filter(|path| path.to_str().is_some_and(|text| !text.contains(char::is_control)))
        {
            Some(path) => Ok(Self(path)),
            None => {
                Err(Failure::new(5, format!("invalid data directory {path:?}: use a printable UTF-8 path")))
            }
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn tls(&self) -> PathBuf {
        self.0.join("tls")
    }

    pub(crate) fn manager(&self) -> PathBuf {
        self.0.join("manager")
    }

    pub(crate) fn agent(&self) -> PathBuf {
        self.0.join("agent")
    }

    /// `command` for a hint, with `--data-dir` unless this is the default directory.
    pub(crate) fn command(&self, command: &str) -> String {
        if default_path().as_ref() == Some(&self.0) {
            return format!("quorate {command}");
        }
        format!("quorate {command} --data-dir {}", quoted(&self.0.to_string_lossy()))
    }

    pub(crate) fn is_enrolled(&self) -> bool {
        quorate_pki::is_enrolled(&self.tls())
    }

    /// The cluster's root certificates in PEM, or an empty string.
    pub(crate) fn roots(&self) -> String {
        fs::read_to_string(self.tls().join("ca.pem")).unwrap_or_default()
    }

    /// The node's certificate and private key in PEM.
    pub(super) fn identity(&self) -> Option<(String, String)> {
        let read = |name: &str| fs::read_to_string(self.tls().join(name)).ok();
        read("node.pem").zip(read("node-key.pem"))
    }

    /// The node's role and managers as last stored.
    pub(crate) fn membership(&self) -> Option<Membership> {
        let membership = Mode::Mtls.load(&self.tls()).ok()?.tls()?.membership();
        Some(membership.borrow().clone())
    }

    pub(crate) fn record(&self) -> Result<Option<Record>, Failure> {
        let path = self.0.join(RECORD);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(files::cannot("read", &path)),
        }
    }

    /// Fails if the directory only seems empty, because its file system is not mounted.
    pub(crate) fn require_mounted(&self) -> Result<(), Failure> {
        quorate_agent::volumes::require_mounted(&self.0).map_err(|why| Failure::new(1, why))
    }

    pub(crate) fn require_record(&self) -> Result<Record, Failure> {
        self.require_mounted()?;
        self.record()?.ok_or_else(|| {
            Failure::new(6, format!("there is no node in {}", self.0.display()))
                .hint("pass the node's --data-dir, as the user that set it up")
                .hint("quorate cluster init, or quorate cluster join    set up a node")
        })
    }

    pub(super) fn save_record(&self, record: &Record) -> Result<(), Failure> {
        self.write(RECORD, &format!("{:#}\n", serde_json::json!(record)))
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.0.join(name);
        files::write_private(&path, text).map_err(files::cannot("write", &path))
    }

    /// The last health report of the running daemon.
    pub(crate) fn health(&self) -> Option<Health> {
        serde_json::from_slice(&fs::read(self.0.join(HEALTH)).ok()?).ok()
    }

    /// Not synced: readers poll, and a daemon must survive a full disk.
    pub(super) fn save_health(&self, health: &Health) {
        let _ = fs::write(self.0.join(HEALTH), serde_json::json!(health).to_string());
    }

    /// Reads both configuration files and the environment.
    pub(crate) fn config(&self, log: &LogArgs) -> Result<NodeConfig, Failure> {
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let args = ManagerRunArgs {
            config: vec![text(self.0.join(MANAGER_FILE))],
            data_dir: Some(text(self.manager())),
            tls_dir: Some(text(self.tls())),
            log: log.clone(),
            ..ManagerRunArgs::default()
        };
        let manager = config::manager::load(&args, config::environment(), Some(Mode::Mtls))?;
        let args = AgentRunArgs {
            config: vec![text(self.0.join(AGENT_FILE))],
            name: Some(manager.config.name.to_string()),
            data_dir: Some(text(self.agent())),
            log: log.clone(),
            ..AgentRunArgs::default()
        };
        let mut agent = config::agent::load(
            &args,
            config::environment(),
            Some(Mode::Mtls),
            crate::daemon::shim_command()?,
        )?;
        // Outside the agent's directory, which leaving the cluster deletes.
        if let Some(docker) = &mut agent.config.runtimes.docker {
            docker.volumes_dir.get_or_insert_with(|| self.0.join(VOLUMES));
        }
        Ok(NodeConfig { manager, agent })
    }

    /// A client that uses the node's own certificate.
    pub(crate) fn client(&self, options: Options) -> Result<Client, Failure> {
        let security = Mode::Mtls.load(&self.tls()).map_err(|error| Failure::new(5, error.to_string()))?;
        let known = self.membership().into_iter().flat_map(|membership| membership.managers);
        let mut managers: Vec<String> = known.map(|manager| manager.api).collect();
        if managers.is_empty() {
            let api = self.config(&LogArgs::default())?.manager.config.api;
            managers.push(api.advertised(api.listen));
        }
        Ok(Client::new(&managers, Options { security, ..options })?)
    }

    /// Asks the cluster to forget this agent's key.
    pub(crate) async fn revoke_key(&self) -> Result<(), Failure> {
        match Mode::Mtls.load(&self.tls())?.tls() {
            Some(tls) => Ok(Box::pin(tls.leave(&[])).await?),
            None => Ok(()),
        }
    }

    /// Locks the directory until the file is closed. This is a POSIX lock, because those identify their owner.
    pub(crate) fn lock(&self) -> Result<File, Failure> {
        let path = self.0.join(LOCK);
        let file = File::create(&path).map_err(files::cannot("create", &path))?;
        if let Err(error) = fcntl(&file, FcntlArg::F_SETLK(&whole_file())) {
            return Err(match self.owner() {
                Some(pid) => Failure::new(
                    7,
                    format!("the node in {} is running as process {pid}; stop it first", self.0.display()),
                ),
                None => files::cannot("lock", &path)(error.into()),
            });
        }
        files::remove(&self.0.join(HEALTH))?;
        Ok(file)
    }

    /// The process that has the lock; 0 if it is in another PID namespace. Calling this releases the caller's own lock.
    pub(crate) fn owner(&self) -> Option<Pid> {
        let mut lock = whole_file();
        fcntl(File::open(self.0.join(LOCK)).ok()?, FcntlArg::F_GETLK(&mut lock)).ok()?;
        (i32::from(lock.l_type) != libc::F_UNLCK).then(|| Pid::from_raw(lock.l_pid))
    }

    /// Deletes the node's files and no others.
    pub(crate) fn clear(&self) -> Result<(), Failure> {
        ENTRIES.iter().try_for_each(|name| files::remove(&self.0.join(name)))
    }
}

fn default_path() -> Option<PathBuf> {
    if nix::unistd::geteuid().is_root() {
        return Some(SYSTEM_DIR.into());
    }
    Some(files::user_dir("XDG_DATA_HOME", ".local/share")?.join("node"))
}

const fn whole_file() -> libc::flock {
    libc::flock { l_type: libc::F_WRLCK as _, l_whence: libc::SEEK_SET as _, l_start: 0, l_len: 0, l_pid: 0 }
}
