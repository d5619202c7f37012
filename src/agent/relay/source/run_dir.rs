//! The files of one order. They never include a credential.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A process that was just killed may still create a file.
const REMOVAL_ATTEMPTS: usize = 5;
const REMOVAL_PAUSE: Duration = Duration::from_millis(200);

/// The user and group of a root agent's sandboxes. Other agents cannot switch users.
///
/// Debian and systemd assign this ID to no one. Tasks may run as `nobody`, and could inspect that user's processes.
pub(super) fn sandbox_user() -> Option<u32> {
    nix::unistd::geteuid().is_root().then_some(65_530)
}

/// A private directory, which is removed on drop.
pub(super) struct RunDir(PathBuf);

impl RunDir {
    pub(super) fn create(parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        let private = Permissions::from_mode(0o700);
        let parent = parent.canonicalize()?;
        let dir = tempfile::Builder::new().prefix("source-").permissions(private).tempdir_in(parent)?;
        Ok(Self(dir.keep()))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn checkout(&self) -> PathBuf {
        self.0.join("checkout")
    }

    /// Creates a directory in which a sandbox may write, unless it exists.
    pub(super) fn directory(&self, name: impl AsRef<Path>) -> io::Result<PathBuf> {
        let path = self.0.join(name);
        fs::create_dir_all(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        chown(&path, sandbox_user(), sandbox_user())?;
        Ok(path)
    }

    /// Creates a file that a sandbox may read, unless it exists.
    pub(super) fn file(&self, name: &str, text: &str) -> io::Result<PathBuf> {
        let path = self.0.join(name);
        if !path.exists() {
            fs::write(&path, text)?;
            fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        }
        Ok(path)
    }
}

impl Drop for RunDir {
    fn drop(&mut self) {
        remove_in_background(std::mem::take(&mut self.0));
    }
}

/// Removes the directories that `parent` holds now.
pub(super) fn remove_leftovers(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        remove_in_background(entry.path());
    }
}

fn remove_in_background(path: PathBuf) {
    let remove = move || {
        for _ in 0..REMOVAL_ATTEMPTS {
            if fs::remove_dir_all(&path).is_ok() || !path.exists() {
                return;
            }
            std::thread::sleep(REMOVAL_PAUSE);
        }
        tracing::warn!(path = %path.display(), "cannot remove the files of a source");
    };
    if let Err(error) = quorate_base::tasks::spawn_thread("source-cleanup", remove) {
        tracing::warn!(%error, "the files of a source stay until the agent restarts");
    }
}
