//! The engine's side of cluster volumes.

use std::collections::{BTreeMap, HashMap};

use bollard::errors::Error;
use bollard::models::{ContainerSummary, VolumeCreateRequest};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, RemoveContainerOptionsBuilder, RemoveVolumeOptions,
};

use super::fault::{Operation, is_status};
use super::{DockerRuntime, create};
use crate::runtime::Unit;
use crate::step::Fault;

fn fault(error: &Error) -> Fault {
    match error {
        Error::DockerResponseServerError { message, .. } => Fault::transient(message.clone()),
        other => Operation::Connect.fault(other),
    }
}

impl DockerRuntime {
    /// The mount point of a volume, if it exists.
    pub(crate) async fn find_volume(&self, name: &str) -> Result<Option<String>, Fault> {
        match self.engine().await?.inspect_volume(name).await {
            Ok(volume) => Ok(Some(volume.mountpoint)),
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(fault(&error)),
        }
    }

    /// Creates a volume, and returns its mount point.
    pub(crate) async fn create_volume(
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
    pub(crate) async fn remove_volume(&self, name: &str) -> Result<(), Fault> {
        let engine = self.engine().await?;
        for container in self.mounting(name, true).await? {
            if let (Some(id), Some(_)) = (&container.id, unit(&container)) {
                // This fails for a running container, and then so does the removal of the volume.
                let options = RemoveContainerOptionsBuilder::new().v(true).build();
                let _reported_below = engine.remove_container(id, Some(options)).await;
            }
        }
        match engine.remove_volume(name, None::<RemoveVolumeOptions>).await {
            Err(error) if !is_status(&error, 404) => Err(fault(&error)),
            _ => Ok(()),
        }
    }

    /// The running containers that mount a volume. `None` stands for one that is not a task's.
    pub(crate) async fn volume_users(&self, name: &str) -> Result<Vec<Option<Unit>>, Fault> {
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

fn unit(container: &ContainerSummary) -> Option<Unit> {
    create::read_labels(container.labels.as_ref()?)
}
