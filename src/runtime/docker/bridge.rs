//! Bridge mode: each of the cluster's networks is a Docker network, and a task's names are aliases in it.

use std::collections::HashMap;

use bollard::Docker;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, EndpointSettings, NetworkConnectRequest,
    NetworkCreateRequest, NetworkingConfig,
};
use quorate_wire::common::NetworkMembership;

use super::DockerRuntime;
use super::fault::{Operation, is_status};
use crate::fault::Fault;
use crate::unit::Unit;
use crate::work::Work;

/// The ID tells a network from a deleted one of the same name.
fn name(unit: &Unit, network: &NetworkMembership) -> String {
    format!("{}-{}-{}-{}", unit.owner.prefix(), unit.namespace, network.name, network.id)
}

fn endpoint(work: &Work, network: &NetworkMembership) -> EndpointSettings {
    let unit = &work.unit;
    let names = std::iter::once(unit.job.as_str()).chain(network.aliases.iter().map(String::as_str));
    let aliases =
        names.flat_map(|name| [name.to_owned(), format!("tasks.{name}"), format!("{}.{name}", unit.slot)]);
    let replica = work.sandbox.replica_name().into_iter().flat_map(|name| {
        // Compose's network `shop_default` is `shop-default` here.
        let qualified = network.aliases.iter().filter_map(|alias| alias.rsplit_once('.'));
        let suffixes =
            qualified.map(|(_, suffix)| suffix).filter(|suffix| suffix.replace('_', "-") == network.name);
        suffixes.take(1).map(move |suffix| format!("{name}.{suffix}")).chain([name.to_owned()])
    });
    EndpointSettings { aliases: Some(aliases.chain(replica).collect()), ..EndpointSettings::default() }
}

/// Puts the container in one of its networks. Older engines accept no more in a create request.
pub(super) fn apply(body: &mut ContainerCreateBody, work: &Work) {
    // The engine publishes no port through an internal network.
    let Some(first) = work.sandbox.bridges().iter().min_by_key(|network| network.internal) else { return };
    let name = name(&work.unit, first);
    body.host_config.get_or_insert_default().network_mode = Some(name.clone());
    body.networking_config =
        Some(NetworkingConfig { endpoints_config: Some([(name, endpoint(work, first))].into()) });
}

impl DockerRuntime {
    /// Creates the task's networks that the engine does not have.
    pub(super) async fn create_networks(&self, engine: &Docker, work: &Work) -> Result<(), Fault> {
        for network in work.sandbox.bridges() {
            let name = name(&work.unit, network);
            let _turn = self.setup.lock().await;
            match engine.inspect_network(&name, None).await {
                Ok(_) => continue,
                Err(error) if is_status(&error, 404) => {}
                Err(error) => return Err(Operation::Network(&network.name).fault(&error)),
            }
            // Older engines let two agents create networks of the same name, but not with the same device.
            let device = format!("br-q{:08x}", crc32fast::hash(name.as_bytes()));
            let request = NetworkCreateRequest {
                name,
                internal: Some(network.internal),
                options: Some(HashMap::from([("com.docker.network.bridge.name".to_owned(), device)])),
                labels: Some(HashMap::from([(
                    "quorate.cluster".to_owned(),
                    work.unit.owner.cluster.to_string(),
                )])),
                ..NetworkCreateRequest::default()
            };
            if let Err(error) = engine.create_network(request).await {
                let fault = Operation::Network(&network.name).fault(&error);
                // Another agent was first. That must not use up a restart.
                let raced = is_status(&error, 409) || error.to_string().contains("same bridge name");
                return Err(if raced {
                    Fault::unavailable(format!("waiting for network {}", network.name))
                } else {
                    fault
                });
            }
        }
        Ok(())
    }

    /// Puts a container that is about to start in all of the task's networks.
    pub(super) async fn connect_networks(
        &self,
        engine: &Docker,
        work: &Work,
        container: &ContainerInspectResponse,
    ) -> Result<(), Fault> {
        let _in_use = self.shared.read().await;
        self.create_networks(engine, work).await?;
        let joined = container.network_settings.as_ref().and_then(|settings| settings.networks.as_ref());
        for network in work.sandbox.bridges() {
            let name = name(&work.unit, network);
            if !joined.is_some_and(|joined| joined.contains_key(&name)) {
                let request = NetworkConnectRequest {
                    container: container.id.clone().unwrap_or_default(),
                    endpoint_config: Some(endpoint(work, network)),
                };
                let connected = engine.connect_network(&name, request).await;
                connected.map_err(|error| Operation::Network(&network.name).fault(&error))?;
            }
        }
        Ok(())
    }
}
