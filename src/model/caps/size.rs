//! The size of a spec as the `job-bytes` cap counts it. Every manager must get the same result, so it does not depend on
//! the layout of types in memory.

use prost::Message as _;

use crate::{ContainerSpec, JobSpec, Volume};

/// What a container counts apart from its text.
const CONTAINER_BYTES: usize = 1024;
/// What a string or a list entry counts apart from its content.
const ENTRY_BYTES: usize = 32;
/// What a compiled pattern or another constraint counts.
const CONSTRAINT_BYTES: usize = 1024;
/// Decoded options take several times their encoded size.
const OPTIONS_FACTOR: usize = 2;

fn of_strings<'a>(strings: impl IntoIterator<Item = &'a String>) -> usize {
    strings.into_iter().map(|text| ENTRY_BYTES + text.len()).sum()
}

pub(super) fn of_spec(spec: &JobSpec) -> usize {
    let labels = of_strings(spec.labels.iter().flat_map(|(key, value)| [key, value]));
    let constraints = spec.placement.constraints.iter().map(|one| CONSTRAINT_BYTES + one.to_string().len());
    let ports = spec.ports.values().map(|port| 4 * ENTRY_BYTES + port.options.encoded_len());
    let volumes = spec.volumes.values().map(of_volume);
    let containers = spec.containers.values().map(|container| of_container(container));
    let options = OPTIONS_FACTOR * (spec.job_options.encoded_len() + spec.task_options.encoded_len());
    labels + options + constraints.chain(ports).chain(volumes).chain(containers).sum::<usize>()
}

fn of_volume(volume: &Volume) -> usize {
    let content = match volume {
        Volume::Bind { source } => source.len(),
        Volume::Named { source, options } => source.len() + OPTIONS_FACTOR * options.encoded_len(),
        Volume::Tmpfs { .. } => 0,
    };
    4 * ENTRY_BYTES + content
}

fn of_container(container: &ContainerSpec) -> usize {
    let single = [&container.image, &container.digest, &container.user, &container.workdir];
    let env = container.env.iter().flat_map(|(key, value)| [key, value]);
    let targets = container.mounts.iter().map(|mount| &mount.target);
    let strings = single.into_iter().flatten().chain(&container.command).chain(&container.args).chain(env);
    CONTAINER_BYTES + of_strings(strings.chain(targets)) + OPTIONS_FACTOR * container.options.encoded_len()
}
