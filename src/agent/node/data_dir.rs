//! The agent's data directory: identity and locking. Only its owner can read it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::{Flock, FlockArg};
use quorate_base::{Clock, Rng, durable, next_incarnation};
use quorate_model::Name;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::task::ledger::Ledger;

/// The identity file.
const IDENTITY: &str = "identity.json";
/// The format of the directory that this agent writes and reads.
const FORMAT: u32 = 1;

/// Why a data directory cannot be used.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// A file operation failed.
    #[error("cannot {what} {path}: {reason}; give the agent a writable data directory")]
    Io {
        /// The operation.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The operating system's error.
        reason: String,
    },
    /// Another agent holds the lock.
    #[error(
        "the data directory {path} is in use by process {pid}; stop that agent or choose another directory"
    )]
    InUse {
        /// The directory.
        path: PathBuf,
        /// The PID of the holder, or `?` if unknown.
        pid: String,
    },
    /// The directory contains unrelated files.
    #[error(
        "{path} is not empty and has no identity.json: it looks like {looks}; choose an empty directory \
         for the agent"
    )]
    NotOurs {
        /// The directory.
        path: PathBuf,
        /// A guess at what it contains.
        looks: String,
    },
    /// It belongs to another node.
    #[error(
        "the data directory {path} belongs to node {owner:?}, not to {node:?}: start the agent under its old name, or \
         choose an empty directory for the new one"
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The node that owns it.
        owner: String,
        /// The configured node.
        node: Name,
    },
    /// A newer agent wrote it.
    #[error(
        "the data directory {path} has format {found}, but this agent supports format {FORMAT}: run the \
         newer version"
    )]
    Newer {
        /// The directory.
        path: PathBuf,
        /// Its format.
        found: u32,
    },
    /// The identity is damaged.
    #[error(
        "{path} is damaged ({reason}): restore it from a backup, or move the data directory away to start \
         as a new node and stop its old processes manually"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
}

/// The persistent identity of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    format: u32,
    node: String,
    /// Generated once per data directory.
    pub agent_id: String,
    /// Grows with every start.
    pub incarnation: u64,
    /// Starts so far, this one included.
    pub starts: u64,
}

impl Identity {
    fn fresh(node: &Name, rng: &mut Rng) -> Self {
        let agent_id = format!("{:032x}", u128::from_be_bytes(rng.bytes()));
        Self { format: FORMAT, node: node.to_string(), agent_id, incarnation: 0, starts: 0 }
    }

    fn next(self, clock: &Clock, rng: &mut Rng) -> Self {
        let previous = (self.starts > 0).then_some(self.incarnation);
        Self {
            incarnation: next_incarnation(previous, clock.now(), rng),
            starts: self.starts.saturating_add(1),
            ..self
        }
    }

    /// The identity of an agent without a data directory.
    #[must_use]
    pub(crate) fn in_memory(node: &Name, clock: &Clock, rng: &mut Rng) -> Self {
        Self::fresh(node, rng).next(clock, rng)
    }
}

/// A data directory, locked until dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: Flock<File>,
}

impl DataDir {
    /// Opens or creates it for `node` and counts a start.
    ///
    /// # Errors
    /// [`DataDirError`]; nothing is changed then.
    pub(crate) fn open(
        path: &Path,
        node: &Name,
        clock: &Clock,
        rng: &mut Rng,
    ) -> Result<(Self, Identity), DataDirError> {
        let cannot = |what, path: &Path| {
            let path = path.to_owned();
            move |error: io::Error| DataDirError::Io { what, path, reason: durable::error_text(&error) }
        };
        fs::create_dir_all(path).map_err(cannot("create", path))?;
        let foreign = foreign(path).map_err(cannot("read", path))?;
        if let Some(looks) = foreign {
            return Err(DataDirError::NotOurs { path: path.to_owned(), looks });
        }
        let lock_path = path.join("lock");
        let mut options = OpenOptions::new();
        let lock = options.create(true).truncate(false).read(true).write(true).open(&lock_path);
        let mut lock = lock.map_err(cannot("open", &lock_path))?;
        lock = match Flock::lock(lock, FlockArg::LockExclusiveNonblock) {
            Ok(mut lock) => {
                let pid = std::process::id();
                let written = lock.set_len(0).and_then(|()| writeln!(lock, "{pid}"));
                // A full disk must not prevent the agent from supervising its tasks.
                if let Err(error) = written {
                    tracing::warn!(path = %lock_path.display(), %error, "cannot write the pid into the lock file");
                }
                return Self::identify(path, node, clock, rng, lock);
            }
            Err((lock, _)) => lock,
        };
        let mut pid = String::new();
        let _ = lock.read_to_string(&mut pid);
        let pid = Some(pid.trim()).filter(|pid| !pid.is_empty()).unwrap_or("?").to_owned();
        Err(DataDirError::InUse { path: path.to_owned(), pid })
    }

    fn identify(
        path: &Path,
        node: &Name,
        clock: &Clock,
        rng: &mut Rng,
        lock: Flock<File>,
    ) -> Result<(Self, Identity), DataDirError> {
        let file = path.join(IDENTITY);
        let damaged = |reason: String| DataDirError::Damaged { path: file.clone(), reason };
        let identity = match fs::read(&file) {
            Ok(bytes) => {
                let stored: Identity =
                    serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
                if stored.format != FORMAT {
                    return Err(DataDirError::Newer { path: path.to_owned(), found: stored.format });
                }
                if stored.node != node.as_str() {
                    let owner = stored.node;
                    return Err(DataDirError::OtherNode { path: path.to_owned(), owner, node: node.clone() });
                }
                stored
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Identity::fresh(node, rng),
            Err(error) => return Err(damaged(durable::error_text(&error))),
        };
        // This fails in a directory that belongs to another user, where the agent must still supervise its tasks.
        if let Err(error) = fs::set_permissions(path, fs::Permissions::from_mode(0o700)) {
            tracing::warn!(path = %path.display(), %error, "cannot make the data directory private");
        }
        let first = identity.starts == 0;
        let identity = identity.next(clock, rng);
        let bytes = serde_json::to_vec_pretty(&identity).map_err(|error| damaged(error.to_string()))?;
        match durable::replace(&file, &bytes) {
            Err(error) if first => {
                let reason = durable::error_text(&error);
                return Err(DataDirError::Io { what: "write", path: file, reason });
            }
            // The identity exists, so continue on a full disk, although the incarnation may repeat.
            Err(error) => tracing::warn!(path = %file.display(), %error, "cannot update the identity file"),
            Ok(()) => {}
        }
        Ok((Self { path: path.to_owned(), _lock: lock }, identity))
    }

    /// The directory itself.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The directory with the project files that the node has fetched.
    pub(crate) fn files(&self) -> PathBuf {
        self.path.join("files")
    }

    /// The path of the ledger.
    pub(crate) fn ledger(&self) -> PathBuf {
        self.path.join("ledger")
    }

    /// The path of the single-instance lease.
    pub(crate) fn lease(&self) -> PathBuf {
        self.path.join("lease")
    }

    /// The path of the file that marks the directory as a clone.
    pub(crate) fn clone_marker(&self) -> PathBuf {
        self.path.join(CLONE_MARKER)
    }

    /// The path of the list of pulled images.
    pub(crate) fn images(&self) -> PathBuf {
        self.path.join("images.json")
    }

    /// The path of the record of private images.
    pub(crate) fn image_access(&self) -> PathBuf {
        self.path.join("image-access.json")
    }

    /// The directory with the records of the files that were copied into volumes.
    pub(crate) fn copies(&self) -> PathBuf {
        self.path.join("copies")
    }

    /// The directory for the repositories of sources, while they are read.
    pub(crate) fn sources(&self) -> PathBuf {
        self.path.join("sources")
    }

    /// The process runtime's root directory.
    pub(crate) fn tasks(&self) -> PathBuf {
        self.path.join("tasks")
    }
}

const CLONE_MARKER: &str = "clone";

/// Whether the agent in `data_dir` was refused as a copy of another.
#[must_use]
pub fn is_refused_copy(data_dir: &Path) -> bool {
    data_dir.join(CLONE_MARKER).exists()
}

/// The cluster that the agent in `data_dir` has joined, if any.
#[must_use]
pub fn stored_cluster(data_dir: &Path) -> Option<Arc<str>> {
    let cluster = Arc::clone(&Ledger::open(data_dir.join("ledger")).0.read().cluster);
    (!cluster.is_empty()).then_some(cluster)
}

/// Describes a directory with unrelated contents. `None` if it is empty or belongs to an agent.
fn foreign(path: &Path) -> io::Result<Option<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // Ignore `lost+found`, certificates, volumes and the leftovers of an interrupted first start.
        if !matches!(name.as_str(), "lock" | "lost+found" | "tls" | "volumes" | "identity.tmp" | IDENTITY) {
            names.push(name);
        }
    }
    if names.is_empty() || path.join(IDENTITY).try_exists()? {
        return Ok(None);
    }
    let has = |name: &str| names.iter().any(|found| found == name);
    let first = names.iter().min().map_or("", String::as_str);
    Ok(Some(if has("header") && (has("log") || has("images")) {
        "a manager's data directory".to_owned()
    } else if has("ledger") || has("tasks") {
        "an agent's data directory that lost this file".to_owned()
    } else {
        format!("an unrelated directory (it contains {first:?})")
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::Timestamp;

    fn open(path: &Path, node: &str) -> Result<(DataDir, Identity), DataDirError> {
        let clock = Clock::manual(Timestamp::from_millis(1_000));
        DataDir::open(path, &Name::parse("node", node).unwrap(), &clock, &mut Rng::seeded(1))
    }

    #[test]
    fn an_identity_stays_and_its_incarnation_grows() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/agent");
        let (first, a) = open(&path, "n1").unwrap();
        drop(first);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        let (_second, b) = open(&path, "n1").unwrap();
        assert_eq!(a.agent_id, b.agent_id);
        assert!(b.incarnation > a.incarnation, "also when the clock stands still");
        assert_eq!((a.starts, b.starts), (1, 2));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn two_agents_on_one_directory_are_refused_with_the_pid() {
        let dir = tempfile::tempdir().unwrap();
        let _first = open(dir.path(), "n1").unwrap();
        let message = open(dir.path(), "n1").unwrap_err().to_string();
        assert!(message.contains(&format!("is in use by process {};", std::process::id())), "{message}");
    }

    #[test]
    fn the_directory_of_another_node_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "n1").unwrap());
        let message = open(dir.path(), "n2").unwrap_err().to_string();
        assert!(message.contains("belongs to node \"n1\", not to \"n2\""), "{message}");
        open(dir.path(), "n1").unwrap();
    }

    #[test]
    fn a_directory_that_is_not_an_agents_is_refused_and_left_as_it_is() {
        let managers: &[&str] = &["header", "lock", "log"];
        for (names, looks) in [
            (managers, "looks like a manager's data directory"),
            (&["ledger"], "looks like an agent's data directory that lost this file"),
            (&["notes.txt", "photos"], "looks like an unrelated directory (it contains \"notes.txt\")"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            names.iter().for_each(|name| fs::write(dir.path().join(name), "x").unwrap());
            let message = open(dir.path(), "n1").unwrap_err().to_string();
            assert!(message.starts_with(&format!("{} is not empty", dir.path().display())), "{message}");
            assert!(message.contains(looks) && message.contains("choose an empty directory"), "{message}");
            let mut left: Vec<_> =
                fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
            left.sort();
            assert_eq!(left, names, "nothing was written");
        }
    }

    #[test]
    fn an_interrupted_first_start_is_resumed() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("lock"), "7\n").unwrap();
        fs::write(dir.path().join("identity.tmp"), "{").unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        open(dir.path(), "n1").unwrap();
    }

    #[test]
    fn a_damaged_or_newer_identity_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path(), "n1").unwrap());
        let file = dir.path().join("identity.json");
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("\"format\": 1", "\"format\": 2")).unwrap();
        assert!(open(dir.path(), "n1").unwrap_err().to_string().contains("has format 2"));
        fs::write(&file, "{").unwrap();
        assert!(open(dir.path(), "n1").unwrap_err().to_string().contains("identity.json is damaged"));
    }

    #[test]
    fn a_path_that_cannot_be_had_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "").unwrap();
        let message = open(&file, "n1").unwrap_err().to_string();
        assert!(message.starts_with(&format!("cannot create {}", file.display())), "{message}");
    }
}
