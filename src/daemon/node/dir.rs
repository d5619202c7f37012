//! The layout and lock of a node's directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::unistd::Pid;
use quorate_daemon_shared::{NodeOptions, quoted, user_files};
use quorate_pki::{Departure, LocalRoute, Membership, Mode, PkiError, Role};
use serde::{Deserialize, Serialize};

use crate::config::flags::{AgentRunArgs, LogArgs, ManagerRunArgs};
use crate::error::Error;
use crate::services::notify::Health;
use crate::{config, files};

/// The default directory of root's node.
pub const SYSTEM_DIR: &str = "/var/lib/quorate/node";
/// The name of the manager's configuration file.
pub const MANAGER_FILE: &str = "manager.toml";
/// The name of the agent's configuration file.
pub const AGENT_FILE: &str = "agent.toml";
const RECORD: &str = "setup.json";
const HEALTH: &str = "health.json";
const LOCK: &str = "lock";
/// The default directory of the volumes, which outlive the node.
pub(super) const VOLUMES: &str = "volumes";
/// Everything that a node keeps in its directory, in the order of deletion.
pub(super) const ENTRIES: [&str; 8] =
    ["manager", "agent", "tls", HEALTH, MANAGER_FILE, AGENT_FILE, RECORD, LOCK];

/// How a node was set up, so that repeating the command is recognized and leaving undoes it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// The flags that it was set up with.
    pub options: NodeOptions,
    /// The public ID of the token that it joined with.
    pub token_id: Option<String>,
    /// The path of its systemd unit.
    pub unit: Option<PathBuf>,
}

/// The configuration of both halves of a node.
pub struct NodeConfig {
    /// Present on an agent too, which may be promoted.
    pub manager: config::manager::Loaded,
    /// Present on a dedicated manager too, which starts no agent.
    pub agent: config::agent::Loaded,
}

/// The absolute path of a node's directory, which need not exist.
#[derive(Clone, Debug)]
pub struct NodeDir(PathBuf);

impl NodeDir {
    /// The given directory, or this user's default one.
    pub fn locate(given: Option<&Path>) -> Result<Self, Error> {
        let Some(path) = given.map(Path::to_owned).or_else(default_path) else {
            return Err(Error::usage("cannot choose a data directory: set HOME or add --data-dir"));
        };
        let absolute = fs::canonicalize(&path).or_else(|_| std::path::absolute(&path));
        match absolute.ok().filter(|path| path.to_str().is_some_and(|text| !text.contains(char::is_control)))
        {
            Some(path) => Ok(Self(path)),
            None => {
                Err(Error::invalid(format!("invalid data directory {path:?}: use a printable UTF-8 path")))
            }
        }
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The directory of the key and the certificates.
    pub fn tls(&self) -> PathBuf {
        self.0.join("tls")
    }

    /// The manager's data directory.
    pub fn manager(&self) -> PathBuf {
        self.0.join("manager")
    }

    /// The agent's data directory.
    pub fn agent(&self) -> PathBuf {
        self.0.join("agent")
    }

    /// `command` for a hint, with `--data-dir` unless this is the default directory.
    pub fn command(&self, command: &str) -> String {
        if default_path().as_ref() == Some(&self.0) {
            return format!("quorate {command}");
        }
        format!("quorate {command} --data-dir {}", quoted(&self.0.to_string_lossy()))
    }

    /// Whether the node has a certificate.
    pub fn is_enrolled(&self) -> bool {
        quorate_pki::is_enrolled(&self.tls())
    }

    /// Whether both configuration files exist. They are deleted after everything that depends on them.
    pub fn is_configured(&self) -> bool {
        [MANAGER_FILE, AGENT_FILE].iter().all(|name| self.0.join(name).exists())
    }

    /// The cluster's root certificates in PEM, or an empty string.
    pub fn roots(&self) -> String {
        fs::read_to_string(self.tls().join("ca.pem")).unwrap_or_default()
    }

    /// The node's certificate and private key in PEM.
    pub fn identity(&self) -> Option<(String, String)> {
        let read = |name: &str| fs::read_to_string(self.tls().join(name)).ok();
        read("node.pem").zip(read("node-key.pem"))
    }

    /// The node's role and managers as last stored.
    pub fn membership(&self) -> Option<Membership> {
        let membership = Mode::Mtls.load(&self.tls()).ok()?.tls()?.membership();
        Some(membership.borrow().clone())
    }

    /// How the node was set up, or `None` if there is no node.
    pub fn record(&self) -> Result<Option<Record>, Error> {
        let path = self.0.join(RECORD);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(files::cannot("read", &path)),
        }
    }

    /// Fails if the directory only seems empty, because its file system is not mounted.
    pub fn require_mounted(&self) -> Result<(), Error> {
        quorate_agent::volumes::require_mounted(&self.0).map_err(Error::failed)
    }

    /// Like [`NodeDir::record`], but fails if there is no node.
    pub fn require_record(&self) -> Result<Record, Error> {
        self.require_mounted()?;
        self.record()?.ok_or_else(|| {
            Error::not_found(format!("there is no node in {}", self.0.display()))
                .hint("pass the node's --data-dir, as the user that set it up")
                .hint("quorate cluster init, or quorate cluster join    set up a node")
        })
    }

    /// Stores how the node was set up.
    pub fn save_record(&self, record: &Record) -> Result<(), Error> {
        self.write(RECORD, &format!("{:#}\n", serde_json::json!(record)))
    }

    /// Replaces a file in the directory atomically and durably.
    pub fn write(&self, name: &str, text: &str) -> Result<(), Error> {
        let path = self.0.join(name);
        user_files::write_private(&path, text).map_err(files::cannot("write", &path))
    }

    /// The last health report of the running daemon.
    pub fn health(&self) -> Option<Health> {
        serde_json::from_slice(&fs::read(self.0.join(HEALTH)).ok()?).ok()
    }

    /// Not synced: readers poll, and a daemon must survive a full disk.
    pub(super) fn save_health(&self, health: &Health) {
        let _ = fs::write(self.0.join(HEALTH), serde_json::json!(health).to_string());
    }

    /// How other programs on this machine reach the node's manager. Empty if it has none, or its files are unreadable.
    pub fn local_routes(&self) -> Vec<LocalRoute> {
        let Some(membership) = self.membership().filter(|now| now.role == Role::Manager) else {
            return Vec::new();
        };
        let Ok(manager) = self.manager_config(&LogArgs::default()) else { return Vec::new() };
        let listeners = [&manager.config.api, &manager.config.agents, &manager.config.raft];
        let routes = listeners.into_iter().filter_map(|address| address.local_route(address.listen));
        routes.filter(|route| !route.is_shared(&membership.managers)).collect()
    }

    fn manager_config(&self, log: &LogArgs) -> Result<config::manager::Loaded, Error> {
        let args = ManagerRunArgs {
            config: vec![text(self.0.join(MANAGER_FILE))],
            data_dir: Some(text(self.manager())),
            tls_dir: Some(text(self.tls())),
            log: log.clone(),
            ..ManagerRunArgs::default()
        };
        Ok(config::manager::load(&args, config::environment(), Some(Mode::Mtls))?)
    }

    /// Reads both configuration files and the environment.
    pub fn config(&self, log: &LogArgs) -> Result<NodeConfig, Error> {
        let manager = self.manager_config(log)?;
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
            crate::process::shim_command()?,
        )?;
        // Outside the agent's directory, which leaving the cluster deletes.
        if let Some(docker) = &mut agent.config.runtimes.docker {
            docker.volumes_dir.get_or_insert_with(|| self.0.join(VOLUMES));
        }
        Ok(NodeConfig { manager, agent })
    }

    /// Asks the cluster to forget this agent's key.
    pub async fn revoke_key(&self) -> Result<Departure, PkiError> {
        // The key is its original's, which may be down right now.
        if quorate_agent::is_refused_copy(&self.agent()) {
            return Ok(Departure::OfCopy);
        }
        match Mode::Mtls.load(&self.tls())?.tls() {
            Some(tls) => Box::pin(tls.leave(&[])).await,
            None => Ok(Departure::Revoked),
        }
    }

    /// Locks the directory until the file is closed. This is a POSIX lock, because those identify their owner.
    pub fn lock(&self) -> Result<File, Error> {
        let path = self.0.join(LOCK);
        let file = File::create(&path).map_err(files::cannot("create", &path))?;
        if let Err(error) = fcntl(&file, FcntlArg::F_SETLK(&whole_file())) {
            return Err(match self.owner() {
                Some(pid) => Error::conflict(format!(
                    "the node in {} is running as process {pid}; stop it first",
                    self.0.display()
                )),
                None => files::cannot("lock", &path)(error.into()),
            });
        }
        files::remove(&self.0.join(HEALTH))?;
        Ok(file)
    }

    /// The process that has the lock; 0 if it is in another PID namespace. Calling this releases the caller's own lock.
    pub fn owner(&self) -> Option<Pid> {
        let mut lock = whole_file();
        fcntl(File::open(self.0.join(LOCK)).ok()?, FcntlArg::F_GETLK(&mut lock)).ok()?;
        (i32::from(lock.l_type) != libc::F_UNLCK).then(|| Pid::from_raw(lock.l_pid))
    }

    /// Deletes the node's files and no others.
    pub fn clear(&self) -> Result<(), Error> {
        ENTRIES.iter().try_for_each(|name| files::remove(&self.0.join(name)))
    }
}

fn text(path: PathBuf) -> String {
    path.to_string_lossy().into_owned()
}

fn default_path() -> Option<PathBuf> {
    if nix::unistd::geteuid().is_root() {
        return Some(SYSTEM_DIR.into());
    }
    Some(user_files::user_dir("XDG_DATA_HOME", ".local/share")?.join("node"))
}

const fn whole_file() -> libc::flock {
    libc::flock { l_type: libc::F_WRLCK as _, l_whence: libc::SEEK_SET as _, l_start: 0, l_len: 0, l_pid: 0 }
}
