//! Removes bridge networks and shared tmpfs volumes after their last container.

use std::collections::HashMap;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListNetworksOptionsBuilder, ListVolumesOptionsBuilder, RemoveVolumeOptions,
};

use super::create;
use super::fault::is_status;
use crate::unit::Owner;

/// The label of a shared tmpfs volume. No other volume is ever removed here.
pub(super) const TMPFS_LABEL: &str = "quorate.tmpfs";

pub(super) async fn remove(engine: &Docker, owner: &Owner) -> Result<(), Error> {
    let filters = HashMap::from([("label", vec![format!("quorate.cluster={}", owner.cluster)])]);
    for network in
        engine.list_networks(Some(ListNetworksOptionsBuilder::new().filters(&filters).build())).await?
    {
        let Some(name) = network.name else { continue };
        // The engine would remove a network whose containers are all stopped, and could not restart them.
        let filters = HashMap::from([("network", vec![name.clone()])]);
        let users = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
        if engine.list_containers(Some(users)).await?.is_empty() {
            unless_gone_or_used(engine.remove_network(&name).await)?;
        }
    }
    let labels = [create::owner_labels(owner), vec![TMPFS_LABEL.to_owned()]].concat();
    let filters = HashMap::from([("label", labels), ("dangling", vec!["true".to_owned()])]);
    let listed =
        engine.list_volumes(Some(ListVolumesOptionsBuilder::new().filters(&filters).build())).await?;
    for volume in listed.volumes.unwrap_or_default() {
        unless_gone_or_used(engine.remove_volume(&volume.name, None::<RemoveVolumeOptions>).await)?;
    }
    Ok(())
}

fn unless_gone_or_used(result: Result<(), Error>) -> Result<(), Error> {
    result.or_else(|error| {
        if [403, 404, 409].iter().any(|status| is_status(&error, *status)) { Ok(()) } else { Err(error) }
    })
}
