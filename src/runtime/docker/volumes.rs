//! The engine's side of cluster volumes.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerSummary, Volume, VolumeCreateRequest};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, RemoveContainerOptionsBuilder, RemoveVolumeOptions,
};
use quorate_model::image::is_digest;
use quorate_wire::agent::ImageVolume;

use super::access::Local;
use super::fault::{Operation, is_status};
use super::{DockerRuntime, create};
use crate::fault::Fault;
use crate::unit::{Owner, Unit};
use crate::work::Work;

/// The label with which Docker Compose marks the containers and volumes of a project.
pub(super) const PROJECT_LABEL: &str = "com.docker.compose.project";

/// The extension of a [`volume_record`].
pub const VOLUME_RECORD_EXTENSION: &str = "volume";

/// The file in `volumes_dir` that makes the engine's volume of this name a cluster volume. The agent writes it, and the runtime
/// then no longer removes the volume with a container.
#[must_use]
pub fn volume_record(volumes_dir: &Path, engine_name: &str) -> PathBuf {
    volumes_dir.join(format!("{engine_name}.{VOLUME_RECORD_EXTENSION}"))
}

/// A volume as the engine describes it.
#[derive(Debug)]
pub struct EngineVolume {
    /// Where the engine mounts it, or keeps it if it is a plain volume.
    pub mount_point: String,
    /// The directory that has its data even while no container runs. `None` if a driver has to mount it first.
    pub data: Option<PathBuf>,
    /// The Compose project that created it, or nothing.
    pub compose_project: String,
}

impl From<Volume> for EngineVolume {
    fn from(volume: Volume) -> Self {
        let mut mount_flags = volume.options.get("o").into_iter().flat_map(|flags| flags.split(','));
        let is_bind = mount_flags.any(|flag| matches!(flag.trim(), "bind" | "rbind"));
        let data = match volume.options.get("device") {
            _ if volume.driver != "local" => None,
            Some(device) => is_bind.then(|| PathBuf::from(device)),
            None => Some(PathBuf::from(&volume.mountpoint)),
        };
        let compose_project = volume.labels.get(PROJECT_LABEL).cloned().unwrap_or_default();
        Self { mount_point: volume.mountpoint, data, compose_project }
    }
}

pub(super) fn fault(error: &Error) -> Fault {
    match error {
        Error::DockerResponseServerError { message, .. } => Fault::transient(message.clone()),
        other => Operation::Connect.fault(other),
    }
}

impl DockerRuntime {
    /// The directories in which the engine keeps its images, containers and volumes.
    pub async fn directories(&self) -> Result<Vec<PathBuf>, Fault> {
        self.engine().await?;
        Ok(self.host().roots)
    }

    /// The mount point of a volume, if it exists.
    pub async fn find_volume(&self, name: &str) -> Result<Option<String>, Fault> {
        Ok(self.describe_volume(name).await?.map(|volume| volume.mount_point))
    }

    /// A volume, if it exists.
    pub async fn describe_volume(&self, name: &str) -> Result<Option<EngineVolume>, Fault> {
        match self.engine().await?.inspect_volume(name).await {
            Ok(volume) => Ok(Some(volume.into())),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(fault(&error)),
        }
    }

    /// Creates a volume, and returns its mount point.
    pub async fn create_volume(
        &self,
        name: &str,
        (driver, options): (&str, &BTreeMap<String, String>),
        labels: BTreeMap<String, String>,
    ) -> Result<String, Fault> {
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            driver: Some(driver.to_owned()),
            driver_opts: Some(options.clone().into_iter().collect()),
            labels: Some(labels.into_iter().collect()),
            ..VolumeCreateRequest::default()
        };
        Ok(self.engine().await?.create_volume(request).await.map_err(|error| fault(&error))?.mountpoint)
    }

    /// Removes a volume, and the stopped task containers that would keep the engine from doing so.
    pub async fn remove_volume(&self, name: &str) -> Result<(), Fault> {
        let engine = self.engine().await?;
        for container in self.mounting(name, true).await? {
            if let (Some(id), Some(_)) = (&container.id, unit(&container)) {
                // This fails for a running container, and then so does the removal of the volume.
                let _reported_below = self.remove_container(&engine, id).await;
            }
        }
        match engine.remove_volume(name, None::<RemoveVolumeOptions>).await {
            Err(error) if !is_status(&error, 404) => Err(fault(&error)),
            _ => Ok(()),
        }
    }

    /// Removes a container with its anonymous volumes, except those that have become cluster volumes.
    pub(super) async fn remove_container(&self, engine: &Docker, container: &str) -> Result<(), Error> {
        let is_kept = |name: &String| {
            self.config.volumes_dir.as_ref().is_some_and(|dir| volume_record(dir, name).exists())
        };
        let found = engine.inspect_container(container, None).await?;
        let requested = found.host_config.and_then(|host| host.mounts).unwrap_or_default();
        let is_named = |name: &String| requested.iter().any(|mount| mount.source.as_ref() == Some(name));
        let names = found.mounts.into_iter().flatten().filter_map(|mount| mount.name);
        let (kept, private): (Vec<String>, Vec<String>) =
            names.filter(|name| is_digest(name) && !is_named(name)).partition(is_kept);
        let options = RemoveContainerOptionsBuilder::new().v(kept.is_empty()).build();
        engine.remove_container(container, Some(options)).await?;
        for volume in private.iter().filter(|_| !kept.is_empty()) {
            if let Err(error) = engine.remove_volume(volume, None::<RemoveVolumeOptions>).await {
                tracing::warn!(volume, %error, "cannot remove an anonymous volume");
            }
        }
        Ok(())
    }

    /// The paths that the container's image declares with `VOLUME`. None if the engine lacks the image.
    pub async fn declared_volumes(&self, work: &Work) -> Result<Vec<String>, Fault> {
        let engine = self.engine().await?;
        let reference = work.spec.pinned_image();
        let (_, Local::Usable(image)) =
            self.find_image(&engine, &work.unit.namespace, (&reference, work.spec.platform())).await?
        else {
            return Ok(Vec::new());
        };
        let paths = image.config.and_then(|config| config.volumes).unwrap_or_default();
        Ok(paths
            .iter()
            .map(|path| Path::new("/").join(path).components().collect::<PathBuf>().display().to_string())
            .collect())
    }

    /// The anonymous volumes of a node's containers.
    pub async fn anonymous_volumes(&self, owner: &Owner) -> Result<Vec<ImageVolume>, Fault> {
        let filters = HashMap::from([("label", create::owner_labels(owner))]);
        let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        let listed = self.engine().await?.list_containers(Some(options)).await;
        let mut found = Vec::new();
        for container in listed.map_err(|error| Operation::List.fault(&error))? {
            let Some(unit) = unit(&container) else { continue };
            found.extend(container.mounts.into_iter().flatten().filter_map(|mount| {
                Some(ImageVolume {
                    // The engine names an anonymous volume like a digest.
                    engine_name: mount.name.filter(|name| is_digest(name))?,
                    task_id: unit.task.0,
                    container: unit.container.to_string(),
                    path: mount.destination?,
                })
            }));
        }
        Ok(found)
    }

    /// The running containers that mount a volume. `None` stands for one that is not a task's.
    pub async fn volume_users(&self, name: &str) -> Result<Vec<Option<Unit>>, Fault> {
        Ok(self.mounting(name, false).await?.iter().map(unit).collect())
    }

    async fn mounting(&self, volume: &str, stopped: bool) -> Result<Vec<ContainerSummary>, Fault> {
        let filters = HashMap::from([("volume", vec![volume])]);
        let options = ListContainersOptionsBuilder::new().all(stopped).filters(&filters).build();
        self.engine()
            .await?
            .list_containers(Some(options))
            .await
            .map_err(|error| Operation::List.fault(&error))
    }
}

pub(super) fn unit(container: &ContainerSummary) -> Option<Unit> {
    create::read_labels(container.labels.as_ref()?)
}
