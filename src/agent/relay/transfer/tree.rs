//! Finds and opens the directory tree that a transfer names.

use std::io;
use std::path::{Path, PathBuf};

use quorate_archive::Root;
use quorate_wire::agent::transfer_order::Place;
use quorate_wire::status::{ApiError, Reason};

use crate::relay::Relays;
use crate::volumes::Opened;

/// The files of a container or a volume.
pub(super) struct Tree {
    pub(super) root: Root,
    pub(super) path: PathBuf,
    pub(super) compose_project: String,
    /// If the volume is a single file, its name in `root`. Nothing else there may be used.
    pub(super) single_file: Option<PathBuf>,
    /// The cluster volume, which is protected for as long as the tree is used.
    volume: Option<Opened>,
}

impl Tree {
    /// A directory on the disk that an upload must not fill.
    pub(super) fn shared_disk(&self) -> Option<PathBuf> {
        self.volume.as_ref().is_none_or(|volume| volume.shares_disk).then(|| self.path.clone())
    }
}

impl Relays {
    pub(super) async fn open_tree(&self, place: &Place, is_import: bool) -> Result<Tree, ApiError> {
        match place {
            Place::Task(task) => {
                let (work, runtime) = self.task(task.task_id, &task.container)?;
                let tree = self.open_path(runtime.root_directory(&work.unit).await?).await?;
                // The path names a process, whose ID another one may have taken before it was opened.
                self.confirm(place, &tree.path).await?;
                Ok(tree)
            }
            Place::Volume(name) => {
                let volumes = self.volumes()?;
                let volume = if is_import {
                    volumes.open_for_import(name).await?
                } else {
                    volumes.open_for_copy(name).await?
                };
                let is_file = tokio::fs::metadata(&volume.data).await.is_ok_and(|found| found.is_file());
                let single_file = volume.data.file_name().filter(|_| is_file).map(PathBuf::from);
                let directory = if is_file { volume.data.with_file_name("") } else { volume.data.clone() };
                let tree = self.open_path(directory).await?;
                Ok(Tree { volume: Some(volume), single_file, ..tree })
            }
            Place::DockerVolume(name) => {
                let found = self.volumes()?.idle_engine_volume(name).await?;
                let path = found.data.ok_or_else(|| {
                    let text = format!(
                        "a driver keeps the data of the Docker volume {name}: give a job the same driver"
                    );
                    ApiError::new(Reason::WrongState, text)
                })?;
                Ok(Tree { compose_project: found.compose_project, ..self.open_path(path).await? })
            }
        }
    }

    /// Fails if what was opened at `path` has gone. The mounts of a container that has ended look like empty directories.
    pub(super) async fn confirm(&self, place: &Place, path: &Path) -> Result<(), ApiError> {
        match place {
            Place::Task(task) => {
                let (work, runtime) = self.task(task.task_id, &task.container)?;
                if runtime.root_directory(&work.unit).await? == path {
                    return Ok(());
                }
                let text = format!("task {} was restarted during the copy: copy again", work.unit.task);
                Err(ApiError::new(Reason::TransferFailed, text))
            }
            Place::Volume(_) => Ok(()),
            Place::DockerVolume(name) => self.volumes()?.idle_engine_volume(name).await.map(drop),
        }
    }

    async fn open_path(&self, path: PathBuf) -> Result<Tree, ApiError> {
        // A network file system may hang.
        let opening = tokio::task::spawn_blocking({
            let path = path.clone();
            move || Root::open(&path)
        });
        let root = opening.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
            let advice = match error.kind() {
                io::ErrorKind::PermissionDenied => "run the agent as root",
                _ => "the agent must see the same files as the Docker engine",
            };
            let text = format!("node {} cannot open {} ({error}): {advice}", self.node, path.display());
            ApiError::new(Reason::TransferFailed, text)
        })?;
        Ok(Tree { root, path, compose_project: String::new(), single_file: None, volume: None })
    }
}
