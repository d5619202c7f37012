//! Finds the file system of a running container, with its mounts, through its first process.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_wire::status::{ApiError, Reason};

use super::DockerRuntime;
use crate::streams::{failed, not_running};
use crate::unit::Unit;

/// The engine puts this file in the root of every container.
const ROOT_MARKER: &str = ".dockerenv";

impl DockerRuntime {
    pub(super) async fn container_root(&self, unit: &Unit) -> Result<PathBuf, ApiError> {
        let container = self.inspect_container(unit).await.map_err(|fault| failed(&fault))?;
        let container = container.ok_or_else(|| not_running(unit))?;
        let pid = container.state.and_then(|state| state.pid).filter(|pid| *pid > 0);
        let (Some(pid), Some(id)) = (pid, container.id) else { return Err(not_running(unit)) };
        let process = PathBuf::from(format!("/proc/{pid}"));
        let why = match shows_container(&process, &id) {
            Ok(true) => return Ok(process.join("root")),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => "the agent does not run as root",
            Ok(false) | Err(_) => {
                "it is ending, has changed its root, or runs in a sandbox or on another machine"
            }
        };
        Err(ApiError::new(
            Reason::TransferFailed,
            format!(
                "cannot reach the files of task {}, because {why}: run tar with quorate exec instead",
                unit.task
            ),
        ))
    }
}

/// The process ID of a remote engine names some other process here, and that of a virtual machine sees the node's files.
fn shows_container(process: &Path, container_id: &str) -> io::Result<bool> {
    let identity = |path: &Path| fs::metadata(path).map(|found| (found.dev(), found.ino()));
    let root = process.join("root");
    let is_in_container = fs::read_to_string(process.join("cgroup"))?.contains(container_id);
    let has_own_root = identity(&root)? != identity(Path::new("/"))?;
    let has_marker = fs::symlink_metadata(root.join(ROOT_MARKER)).is_ok();
    Ok(is_in_container && has_own_root && has_marker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_of_the_container_in_its_root_is_accepted() {
        let process = tempfile::tempdir().unwrap();
        let root = process.path().join("root");
        fs::write(process.path().join("cgroup"), "0::/docker/abc123\n").unwrap();
        std::os::unix::fs::symlink("/", &root).unwrap();
        assert!(!shows_container(process.path(), "abc123").unwrap(), "the node's root");

        fs::remove_file(&root).unwrap();
        fs::create_dir(&root).unwrap();
        assert!(!shows_container(process.path(), "abc123").unwrap(), "a changed root");

        fs::write(root.join(ROOT_MARKER), "").unwrap();
        assert!(shows_container(process.path(), "abc123").unwrap());
        assert!(!shows_container(process.path(), "def456").unwrap(), "another container");
    }
}
