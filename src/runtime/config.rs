//! The settings of the runtimes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// How long a runtime may be unavailable by default. This outlasts an engine restart.
pub const OUTAGE_GRACE: Duration = Duration::from_secs(60);

/// The command that starts a process supervisor: `program args… DIR`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimCommand {
    /// The executable: `quorate` itself, outside tests.
    pub program: PathBuf,
    /// The arguments before the directory.
    pub args: Vec<String>,
}

impl ShimCommand {
    /// This executable with the subcommand `agent-shim`.
    ///
    /// # Errors
    /// The path of the executable cannot be determined.
    pub fn current_exe() -> std::io::Result<Self> {
        Ok(Self { program: std::env::current_exe()?, args: vec!["agent-shim".to_owned()] })
    }
}

/// Log rotation limits of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Maximum size of one file.
    pub file_bytes: u64,
    /// Number of files kept, including the current one. At least 1.
    pub files: u32,
}

impl Default for LogLimits {
    /// Three files of 10 MiB.
    fn default() -> Self {
        Self { file_bytes: 10 << 20, files: 3 }
    }
}

/// The process runtime's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessConfig {
    /// Its supervisor.
    pub shim: ShimCommand,
    /// Log rotation limits.
    pub logs: LogLimits,
}

/// The Docker runtime's settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DockerConfig {
    /// Path of the engine's socket. Defaults to `DOCKER_HOST`, then the standard path.
    pub socket: Option<PathBuf>,
    /// Default log rotation limits.
    pub logs: LogLimits,
    /// Registry credentials in the format of Docker's `config.json`. Defaults to the user's file, if any.
    pub auth_file: Option<PathBuf>,
    /// How long the engine may be unreachable before its tasks are replaced. Defaults to [`OUTAGE_GRACE`].
    pub outage_grace: Option<Duration>,
    /// Parses image references outside the agent's process, to save memory.
    pub shim: Option<ShimCommand>,
    /// The directory for cluster volumes and their records. Defaults to `volumes` in the data directory.
    pub volumes_dir: Option<PathBuf>,
    /// The storage classes by name. The default class exists in any case.
    pub storage: BTreeMap<String, StorageClass>,
}

impl DockerConfig {
    /// The settings with the default of `volumes_dir` filled in. A runtime without it removes a container's image volumes
    /// with the container.
    #[must_use]
    pub fn in_data_dir(&self, data_dir: &std::path::Path) -> Self {
        let dir = self.volumes_dir.clone().unwrap_or_else(|| data_dir.join("volumes"));
        Self { volumes_dir: std::path::absolute(dir).ok(), ..self.clone() }
    }
}

/// A storage class in the agent's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorageClass {
    /// The directory for its volumes. Defaults to the agent's volume directory.
    pub path: Option<PathBuf>,
    /// The total size of its volumes. Defaults to most of the free space.
    pub capacity: Option<u64>,
    /// A Docker volume driver, instead of a directory.
    pub driver: Option<String>,
    /// The driver's options. `{name}`, `{size}` and `{size_gib}` are replaced.
    pub options: BTreeMap<String, String>,
    /// Whether every node with this class reaches the same data.
    pub shared: bool,
}
