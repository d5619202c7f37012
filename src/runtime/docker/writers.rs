//! Finds the running containers that can write some volumes.

use std::path::{Path, PathBuf};

use bollard::models::MountPoint;
use bollard::query_parameters::ListContainersOptions;
use quorate_model::TaskId;

use super::DockerRuntime;
use super::fault::{Operation, is_status};
use super::volumes::unit;
use crate::fault::Fault;

/// Some volumes, and the other ways in which containers reach them.
#[derive(Debug, Clone, Copy)]
pub struct Written<'a> {
    /// Their names in the engine.
    pub volumes: &'a [String],
    /// The paths of the node that are volumes. Mounting a path below one counts too.
    pub paths: &'a [PathBuf],
    /// The IDs of the tasks that mount them.
    pub tasks: &'a [u64],
    /// Where the agent binds parts of volumes. The engine sees only such a path.
    pub parts_dir: &'a Path,
}

/// A running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writer {
    /// Its ID in the engine.
    pub container_id: String,
    /// Its first process.
    pub pid: i64,
    /// Its task, if it has one.
    pub task: Option<TaskId>,
}

impl DockerRuntime {
    /// The containers that have any of the volumes mounted for writing, ordered by ID.
    pub async fn volume_writers(&self, written: Written<'_>) -> Result<Vec<Writer>, Fault> {
        let engine = self.engine().await?;
        let listed = engine.list_containers(None::<ListContainersOptions>).await;
        let mut writers = Vec::new();
        for container in listed.map_err(|error| Operation::List.fault(&error))? {
            let task = unit(&container).map(|unit| unit.task);
            let is_user = task.is_some_and(|task| written.tasks.contains(&task.0));
            let writes = |mount: &MountPoint| {
                let is_volume = mount.name.as_ref().is_some_and(|name| written.volumes.contains(name));
                let is_below = |outer: &Path| {
                    mount.source.as_ref().is_some_and(|path| Path::new(path).starts_with(outer))
                };
                let is_path = written.paths.iter().any(|path| is_below(path));
                // A task may also reach a path from above, through a link, or as the device of a volume.
                let is_indirect = is_below(written.parts_dir) || !written.paths.is_empty();
                mount.rw != Some(false) && (is_volume || is_path || (is_user && is_indirect))
            };
            let is_writer = container.mounts.iter().flatten().any(writes);
            let Some(container_id) = container.id.filter(|_| is_writer) else { continue };
            let state = match engine.inspect_container(&container_id, None).await {
                Err(error) if is_status(&error, 404) => continue,
                found => found.map_err(|error| Operation::List.fault(&error))?.state,
            };
            let pid = state.and_then(|state| state.pid).filter(|pid| *pid > 0);
            writers.extend(pid.map(|pid| Writer { container_id, pid, task }));
        }
        writers.sort_by(|one, other| one.container_id.cmp(&other.container_id));
        Ok(writers)
    }
}
