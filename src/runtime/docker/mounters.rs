//! Lists what the running containers can write, whoever has started them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bollard::models::MountPoint;
use bollard::query_parameters::{ListContainersOptions, ListVolumesOptions};

use super::fault::Operation;
use super::volumes::{PROJECT_LABEL, unit};
use super::{DockerRuntime, EngineVolume};
use crate::fault::Fault;
use crate::unit::Unit;

/// A container that runs, is paused, or is about to be restarted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mounter {
    /// Its name in the engine.
    pub name: String,
    /// Set if it is a task's, of any cluster.
    pub unit: Option<Unit>,
    /// The project of Docker Compose that has created it, or nothing.
    pub compose_project: String,
    /// What it can write.
    pub mounts: Vec<WritableMount>,
}

/// A volume or a path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WritableMount {
    /// The name of the engine's volume. Empty for a bind mount.
    pub volume: String,
    /// The directory or file of the node. `None` if a driver keeps the data.
    pub path: Option<PathBuf>,
}

impl DockerRuntime {
    /// The containers that have a writable mount.
    pub async fn mounters(&self) -> Result<Vec<Mounter>, Fault> {
        let engine = self.engine().await?;
        let listed = engine.list_containers(None::<ListContainersOptions>).await;
        let mut mounters = Vec::new();
        for container in listed.map_err(|error| Operation::List.fault(&error))? {
            let unit = unit(&container);
            let project = container.labels.as_ref().and_then(|labels| labels.get(PROJECT_LABEL));
            let name =
                container.names.iter().flatten().next().map_or("", |name| name.trim_start_matches('/'));
            let writable = container.mounts.iter().flatten().filter(|mount| mount.rw != Some(false));
            mounters.push(Mounter {
                name: name.to_owned(),
                // Tasks have that label too.
                compose_project: project.filter(|_| unit.is_none()).cloned().unwrap_or_default(),
                unit,
                mounts: writable.map(describe).collect(),
            });
        }
        mounters.retain(|mounter| !mounter.mounts.is_empty());
        let mut outsiders = mounters.iter().filter(|mounter| mounter.unit.is_none());
        if outsiders.any(|outsider| outsider.mounts.iter().any(|mount| !mount.volume.is_empty())) {
            // A container does not show that its volume stands for a path.
            let volumes = self.all_volumes().await?;
            for mount in mounters.iter_mut().flat_map(|mounter| &mut mounter.mounts) {
                if let Some(volume) = volumes.get(&mount.volume) {
                    mount.path.clone_from(&volume.data);
                }
            }
        }
        Ok(mounters)
    }

    /// The engine's volumes, by name.
    pub(super) async fn all_volumes(&self) -> Result<BTreeMap<String, EngineVolume>, Fault> {
        let listed = self.engine().await?.list_volumes(None::<ListVolumesOptions>).await;
        let volumes = listed.map_err(|error| Operation::List.fault(&error))?.volumes.unwrap_or_default();
        Ok(volumes.into_iter().map(|volume| (volume.name.clone(), volume.into())).collect())
    }
}

fn describe(mount: &MountPoint) -> WritableMount {
    let path = mount.source.as_ref().filter(|source| source.starts_with('/')).map(PathBuf::from);
    WritableMount { volume: mount.name.clone().unwrap_or_default(), path }
}
