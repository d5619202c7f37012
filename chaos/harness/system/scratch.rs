//! A run's temporary directory, and clean-up after runs that were killed.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result};

use crate::harness::system::procfs::began;
use crate::harness::system::sweep;

/// Name prefix of run directories.
const PREFIX: &str = "quorate-run-";
/// File with the owner's pid and start time.
const OWNER: &str = "owner";
/// File with the cluster id, which identifies the run's containers.
const CLUSTER: &str = "cluster-id";

/// A directory that is removed on drop unless it is kept.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    kept: bool,
}

impl Scratch {
    /// Creates a directory under the system's temporary directory.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn create() -> Result<Self> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let pid = std::process::id();
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        // Clean-up searches for the path, so none may be a prefix of another.
        let path = std::env::temp_dir().join(format!("{PREFIX}{pid}-{number:02}"));
        // Only an earlier process of the same id can have left it.
        sweep_one(&path);
        fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        let began = began(pid).unwrap_or_default();
        fs::write(path.join(OWNER), format!("{pid} {began}"))?;
        Ok(Self { path: path.canonicalize()?, kept: false })
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Records the cluster id for container clean-up.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn note_cluster(&self, cluster_id: &str) -> Result<()> {
        fs::write(self.path.join(CLUSTER), cluster_id).context("cannot record the cluster id")
    }

    /// Keeps the directory after the run, for reading its logs.
    pub fn keep(&mut self) {
        self.kept = true;
    }

    /// Kills the run's processes and containers, and removes the directory unless it is kept.
    fn clear(&self) {
        end(&self.path);
        // A directory without an owner is left alone by later runs.
        let gone =
            if self.kept { fs::remove_file(self.path.join(OWNER)) } else { fs::remove_dir_all(&self.path) };
        drop(gone);
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Cleans up after killed runs and returns their number.
pub fn sweep_leftovers() -> usize {
    let Ok(entries) = fs::read_dir(std::env::temp_dir()) else { return 0 };
    let runs = entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX));
    runs.filter(|entry| sweep_one(&entry.path())).count()
}

/// Removes `path` if its owner is dead, and returns whether it did.
fn sweep_one(path: &Path) -> bool {
    let Ok(owner) = fs::read_to_string(path.join(OWNER)) else { return false };
    let mut words = owner.split_whitespace();
    let pid = words.next().and_then(|pid| pid.parse::<u32>().ok());
    let then = words.next();
    let lives = pid.is_some_and(|pid| began(pid).as_deref() == Some(then.unwrap_or_default()));
    if lives {
        return false;
    }
    end(path);
    drop(fs::remove_dir_all(path));
    true
}

fn end(path: &Path) {
    sweep::end_processes(path);
    sweep::remove_cgroups(path);
    if let Ok(cluster_id) = fs::read_to_string(path.join(CLUSTER)) {
        sweep::remove_containers(cluster_id.trim());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left_behind(directory: &Path, owner: &str) -> PathBuf {
        let run = directory.join("quorate-run-1");
        fs::create_dir(&run).unwrap();
        fs::write(run.join(OWNER), owner).unwrap();
        run
    }

    #[test]
    fn a_run_whose_owner_is_gone_is_swept() {
        let directory = tempfile::tempdir().unwrap();
        let pid = std::process::id();
        let run = left_behind(directory.path(), &format!("{pid} 1"));
        assert!(sweep_one(&run), "an owner with another begin is another process");
        assert!(!run.exists());
    }

    #[test]
    fn a_run_whose_owner_lives_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let pid = std::process::id();
        let run = left_behind(directory.path(), &format!("{pid} {}", began(pid).unwrap()));
        assert!(!sweep_one(&run));
        assert!(run.exists());
    }

    #[test]
    fn a_kept_directory_stays_and_another_goes() {
        let mut scratch = Scratch::create().unwrap();
        let path = scratch.path().to_owned();
        scratch.keep();
        drop(scratch);
        assert!(path.exists() && !path.join(OWNER).exists());
        fs::remove_dir_all(&path).unwrap();
        let scratch = Scratch::create().unwrap();
        drop(scratch);
        assert!(!path.exists());
    }
}
