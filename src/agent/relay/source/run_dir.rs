//! The files of one order. They never include a credential.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{getegid, geteuid};

use super::switch::Switch;

/// A process that was just killed may still create a file.
const REMOVAL_ATTEMPTS: usize = 5;
const REMOVAL_PAUSE: Duration = Duration::from_millis(200);

/// The user and group of a root agent's sandboxes. Other agents cannot switch users.
///
/// Debian and systemd assign this ID to no one. Tasks may run as `nobody`, and could inspect that user's processes.
pub(super) fn sandbox_user() -> Option<u32> {
    geteuid().is_root().then_some(65_530)
}

/// A private directory, which is removed on drop.
pub(super) struct RunDir {
    path: PathBuf,
    switch: Switch,
}

impl RunDir {
    pub(super) fn create(parent: &Path, switch: Switch) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        let private = Permissions::from_mode(0o700);
        let parent = parent.canonicalize()?;
        let dir = tempfile::Builder::new().prefix("source-").permissions(private).tempdir_in(parent)?;
        Ok(Self { path: dir.keep(), switch })
    }

    /// That of all sandboxes of the order, because it decides who owns their files.
    pub(super) fn switch(&self) -> Switch {
        self.switch
    }

    /// The user and group whose files are root's to the sandboxes.
    pub(super) fn apparent_root(&self) -> (u32, u32) {
        match (sandbox_user(), self.switch) {
            (Some(_), Switch::Inside) => (0, 0),
            (Some(user), Switch::Before) => (user, user),
            (None, _) => (geteuid().as_raw(), getegid().as_raw()),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn checkout(&self) -> PathBuf {
        self.path.join("checkout")
    }

    /// Creates a directory in which a sandbox may write, unless it exists.
    pub(super) fn directory(&self, name: impl AsRef<Path>) -> io::Result<PathBuf> {
        let path = self.path.join(name);
        fs::create_dir_all(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        chown(&path, sandbox_user(), sandbox_user())?;
        Ok(path)
    }

    /// Creates a file that a sandbox may read, unless it exists.
    pub(super) fn file(&self, name: &str, text: &str) -> io::Result<PathBuf> {
        let path = self.path.join(name);
        if !path.exists() {
            fs::write(&path, text)?;
            fs::set_permissions(&path, Permissions::from_mode(0o644))?;
        }
        Ok(path)
    }
}

impl Drop for RunDir {
    fn drop(&mut self) {
        remove_in_background(std::mem::take(&mut self.path));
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
