//! What ties a job to one machine: device files, its placement group, and the engine's socket.

pub mod proxy;

use crate::{ContainerSpec, InvalidList, JobSpec};

/// Whether a path on a node is the socket of its Docker engine.
#[must_use]
pub fn is_engine_socket(path: &str) -> bool {
    path.ends_with("/docker.sock")
}

/// Why a container cannot have this name in the engine, if it cannot.
#[must_use]
pub fn container_name_error(name: &str) -> Option<&'static str> {
    /// The length of a container ID as `docker ps` shows it.
    const SHORT_ID: usize = 12;
    let is_well_formed = name.len() >= 2
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    let looks_like_id = name.len() >= SHORT_ID && name.chars().all(|c| c.is_ascii_hexdigit());
    if !is_well_formed {
        Some("needs at least two letters, digits, '_', '.' or '-', and a letter or digit first")
    } else if looks_like_id {
        Some("must not look like a container ID")
    } else if name.starts_with("quorate-") {
        Some("must not start with \"quorate-\", as the generated names do")
    } else {
        None
    }
}

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    if spec.placement_group().is_some() {
        if spec.job_options.stack.is_empty() {
            out.push("placement.group", "a group belongs to a stack: set `stack` too");
        } else if spec.kind.is_global() {
            out.push("placement.group", "a global job runs on every node: remove the group");
        }
    }
    for (key, container) in &spec.containers {
        if let Some(why) = container.engine_name().and_then(container_name_error) {
            out.push(format!("containers.{key}.engine.containerName"), why);
        }
    }
}

impl ContainerSpec {
    /// The name in `engine.containerName`.
    #[must_use]
    pub fn engine_name(&self) -> Option<&str> {
        Some(self.options.engine.as_ref()?.container_name.as_str()).filter(|name| !name.is_empty())
    }
}

impl JobSpec {
    /// The paths on the node in the containers' `devices`.
    pub fn device_paths(&self) -> impl Iterator<Item = &str> {
        let devices = self.containers.values().flat_map(|container| &container.options.devices);
        devices.filter_map(|device| device.split(':').next())
    }

    /// The name in `placement.group`.
    #[must_use]
    pub fn placement_group(&self) -> Option<&str> {
        Some(self.job_options.placement.as_ref()?.group.as_str()).filter(|group| !group.is_empty())
    }
}
