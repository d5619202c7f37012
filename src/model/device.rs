//! Counted devices, such as GPUs: what nodes offer and what jobs ask for.

use std::collections::{BTreeMap, BTreeSet};

pub use quorate_proto::common::{AssignedDevice, Device, DeviceRequest, ResourceOptions};

use crate::{ContainerOptions, ContainerSpec, InvalidList, JobSpec, Name, options::format, task::cut};

/// The maximum number of devices on a node.
pub const MAX_DEVICES: usize = 256;
/// The driver for NVIDIA GPUs.
pub const NVIDIA: &str = "nvidia";
/// The driver for names of the Container Device Interface.
pub const CDI: &str = "cdi";
const MAX_ID_BYTES: usize = 255;
/// The limit on one device's model, paths and variables together.
const MAX_DETAIL_BYTES: usize = 1024;

/// Numbers of devices by kind.
pub type DeviceCounts = BTreeMap<String, u32>;

/// The environment variable with a container's comma-separated IDs of one kind.
#[must_use]
pub fn variable(kind: &str) -> String {
    format!("QUORATE_DEVICE_{}", kind.to_ascii_uppercase().replace('-', "_"))
}

impl ContainerSpec {
    /// The kinds and numbers of devices that the container needs.
    pub fn devices(&self) -> impl Iterator<Item = (&str, u32)> {
        let requests = self.options.resources.iter().flat_map(|resources| &resources.devices);
        requests.map(|one| (one.kind.as_str(), one.count.unwrap_or(1))).filter(|(_, count)| *count > 0)
    }
}

impl JobSpec {
    /// The devices that one task needs. Does not allocate if there are none.
    #[must_use]
    pub fn devices(&self) -> DeviceCounts {
        let mut counts = DeviceCounts::new();
        for (kind, count) in self.containers.values().flat_map(|container| container.devices()) {
            let total = counts.entry(kind.to_owned()).or_default();
            *total = total.saturating_add(count);
        }
        counts
    }
}

/// Makes equivalent requests equal, so that respelling them replaces no task.
pub(crate) fn normalize(options: &mut ContainerOptions) {
    let Some(ResourceOptions { devices }) = &mut options.resources else { return };
    devices.retain(|request| request.count != Some(0));
    for request in devices.iter_mut() {
        request.kind = request.kind.trim().to_ascii_lowercase();
        request.count = request.count.filter(|count| *count != 1);
    }
    // An error refers to the position of an invalid request.
    if devices.iter().all(|request| Name::parse("", &request.kind).is_ok()) {
        devices.sort_by(|a, b| a.kind.cmp(&b.kind));
    }
}

pub(crate) fn check_requests(path: &str, container: &ContainerSpec, out: &mut InvalidList) {
    let mut seen = BTreeSet::new();
    if let Some((kind, _)) = container.devices().find(|(kind, _)| !seen.insert(*kind)) {
        out.push(format!("{path}.resources.devices"), format!("{kind:?} is listed twice: use count instead"));
    }
}

/// Checks the devices of a node.
///
/// # Errors
/// The first problem.
pub fn check(devices: &[Device]) -> Result<(), String> {
    if devices.len() > MAX_DEVICES {
        return Err(format!("too many devices: {}, at most {MAX_DEVICES}", devices.len()));
    }
    let mut seen = BTreeSet::new();
    for device in devices {
        check_device(device)?;
        if !seen.insert((&device.kind, &device.id)) {
            return Err(format!("ID {:?} is listed twice: remove one", device.id));
        }
    }
    Ok(())
}

fn check_device(Device { kind, id, model, paths, driver, env }: &Device) -> Result<(), String> {
    Name::parse("", kind).map_err(|invalid| invalid.reason)?;
    let legal = |c: char| c.is_ascii_alphanumeric() || "-_.:/=@+".contains(c);
    if id.is_empty() || id.len() > MAX_ID_BYTES || !id.chars().all(legal) {
        let id = cut(id, MAX_ID_BYTES);
        return Err(format!("invalid ID {id:?}: use 1 to {MAX_ID_BYTES} letters, digits and -_.:/=@+"));
    }
    if paths.iter().chain(env).chain([model, driver]).map(String::len).sum::<usize>() > MAX_DETAIL_BYTES {
        return Err(format!("the settings of {id:?} are longer than {MAX_DETAIL_BYTES} bytes"));
    }
    if !["", NVIDIA, CDI].contains(&driver.as_str()) {
        return Err(format!("unknown driver {driver:?}: use {NVIDIA} or {CDI}"));
    }
    if let Some(path) = paths.iter().find(|path| format::device(path).is_none()) {
        return Err(format!("invalid path {path:?}: use /HOST_PATH[:/CONTAINER_PATH][:PERMISSIONS]"));
    }
    let is_variable =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    match env.iter().find(|name| !is_variable(name)) {
        Some(name) => Err(format!("invalid variable name {name:?}: use letters, digits and _")),
        None => Ok(()),
    }
}
