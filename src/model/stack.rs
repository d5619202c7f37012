//! How the objects of a stack are recognized.

use std::collections::BTreeMap;

use crate::group::Role;
use crate::{JobSpec, Name};

/// The label that names the stack of a network, secret, config or volume.
pub const STACK_LABEL: &str = "quorate.stack";
/// The label of a volume that says which of the project's paths it holds. Release 0.2.0 did not set it.
pub const SOURCE_LABEL: &str = "quorate.source";
/// The label of a volume whose path of the project holds data, and so is never sent as project files.
pub const DATA_LABEL: &str = "quorate.data";
/// The length of the hash that ends a derived name, before hexadecimal encoding.
pub const HASH_BYTES: usize = 4;

/// The key under which jobs would mount `volume` if it held the data of a `./directory` of the stack. `None` if its name
/// rules that out.
#[must_use]
pub fn directory_key<'a>(stack: &str, volume: &'a str) -> Option<&'a str> {
    let key = volume.strip_prefix(stack)?.strip_prefix('_')?;
    let ending = key.rsplit('-').next()?;
    let ends_in_hash = ending.len() == 2 * HASH_BYTES && ending.bytes().all(|byte| byte.is_ascii_hexdigit());
    ends_in_hash.then_some(key)
}

/// Whether these are the labels of a network, secret or config of `stack`.
#[must_use]
pub fn is_labelled(labels: &BTreeMap<String, String>, stack: &Name) -> bool {
    labels.get(STACK_LABEL).is_some_and(|owner| owner == stack.as_str())
}

/// The container label that names a container's Compose service.
pub const CONTAINER_SERVICE_LABEL: &str = "com.docker.compose.service";

/// The services that share the network of this job's service, each with the name of the sidecar that runs it.
pub fn guests(spec: &JobSpec) -> impl Iterator<Item = (&str, &Name)> {
    let sidecars = spec.containers.iter().filter(|(_, container)| container.role() == Role::Sidecar);
    sidecars.filter_map(|(name, container)| {
        Some((container.options.container_labels.get(CONTAINER_SERVICE_LABEL)?.as_str(), name))
    })
}
