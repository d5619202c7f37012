//! Keeps devices, routes and tunnel peers equal to the plan.

use super::command::{batch, json};
use super::wireguard::{self, Key};
use crate::plan::links::{self, Link, PROTOCOL, Route};
use crate::plan::{
    GATEWAY_DEVICE, TRANSIT_DEVICE, Topology, VXLAN_DEVICE, Vxlan, WIREGUARD_DEVICE, task_of_device,
};

/// The host's devices, without the floating addresses, which the node must not take for its own.
pub(crate) async fn list() -> Result<Vec<Link>, String> {
    let floating = crate::floating::addresses();
    let mut links: Vec<Link> = json("ip -json -details address show").await?;
    for link in &mut links {
        link.addr_info.retain(|address| address.local.is_none_or(|ip| !floating.contains(&ip)));
    }
    Ok(links)
}

pub(crate) async fn routes() -> Result<Vec<Route>, String> {
    json("ip -json -4 route show").await
}

/// Makes the changes that are needed, and returns whether there were any. `key` is set if the tunnel is WireGuard.
pub(crate) async fn reconcile(
    topology: &Topology,
    previous: Option<&Topology>,
    key: Option<&Key>,
) -> Result<bool, String> {
    let mut devices = list().await?;
    if batch("ip", &links::obsolete(topology, &devices)).await? {
        devices = list().await?;
    }
    if key.is_some() && !devices.iter().any(|link| link.ifname == WIREGUARD_DEVICE) {
        wireguard::create().await?;
    }
    let mut changed = batch("ip", &links::devices(topology, &devices)).await.map_err(|error| {
        let failed = topology.vxlan().filter(|vxlan| error.contains(vxlan.name));
        let port = failed.map_or(topology.port, |vxlan| vxlan.port);
        format!("{error}; check that UDP port {port} is free, and run quorate doctor")
    })?;
    if let Some(key) = key {
        changed |= wireguard::configure(topology, previous, key).await?;
    }
    if let Some(Vxlan { name, .. }) = topology.vxlan() {
        let observed = json(&format!("bridge -json fdb show dev {name}")).await?;
        changed |= batch("bridge", &links::forwarding(topology, name, &observed)).await?;
        let observed = json(&format!("ip -json -4 neighbour show dev {name} nud permanent")).await?;
        changed |= batch("ip", &links::neighbours(topology, name, &observed)).await?;
    }
    let commands = links::routes(topology, &devices, &routes().await?);
    Ok(batch("ip", &commands).await? || changed)
}

/// Deletes all devices and routes. wireguard-go exits with its device.
pub(crate) async fn remove() -> Result<(), String> {
    let remaining = async || {
        let ours = |name: &String| {
            [GATEWAY_DEVICE, TRANSIT_DEVICE, VXLAN_DEVICE, WIREGUARD_DEVICE].contains(&name.as_str())
                || task_of_device(name).is_some()
        };
        let own_routes = routes().await?.into_iter().filter(|route| route.protocol == PROTOCOL);
        let mut commands: Vec<_> =
            own_routes.map(|route| format!("route delete {} proto {PROTOCOL}", route.dst)).collect();
        let devices = list().await?.into_iter().map(|link| link.ifname).filter(ours);
        commands.extend(devices.map(|name| format!("link delete {name}")));
        Ok::<_, String>(commands)
    };
    // The device of a stopped task can vanish between the listing and its deletion.
    if batch("ip", &remaining().await?).await.is_err() {
        batch("ip", &remaining().await?).await?;
    }
    Ok(())
}
