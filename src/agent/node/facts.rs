//! The node facts that the agent reports.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{NodeFacts, Resources, RuntimeKind, capability};
use sysinfo::System;

use crate::config::AgentConfig;
use crate::machine::MachineState;

/// Builds the facts from the configuration, the available runtimes and the machine's state.
#[must_use]
pub(crate) fn gather(
    config: &AgentConfig,
    runtimes: BTreeMap<RuntimeKind, String>,
    MachineState { capacity, conditions }: MachineState,
) -> NodeFacts {
    NodeFacts {
        hostname: System::host_name().unwrap_or_default(),
        os: std::env::consts::OS.to_owned(),
        arch: std::env::consts::ARCH.to_owned(),
        kernel: System::kernel_version().unwrap_or_default(),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        labels: config.labels.clone(),
        runtimes,
        capacity,
        reserved: config.reserved,
        conditions,
        max_tasks: config.max_tasks,
        devices: config.runtimes.devices.clone(),
        capabilities: capabilities(),
    }
}

fn capabilities() -> BTreeSet<String> {
    let mut all = capability::supported();
    // Only root can enter the engine's volumes.
    all.extend(nix::unistd::geteuid().is_root().then(|| capability::VOLUME_FILES.to_owned()));
    all
}

/// Detects CPU and memory capacity, honouring cgroup limits.
pub(crate) fn capacity() -> Resources {
    let memory_bytes = System::new().map_or_else(
        |error| {
            tracing::error!(%error, "cannot detect the machine's memory: configure the node's capacity");
            0
        },
        |mut system| {
            system.refresh_memory();
            let total = system.total_memory();
            let limit = system.cgroup_limits().map(|limits| limits.total_memory).filter(|limit| *limit > 0);
            limit.map_or(total, |limit| limit.min(total))
        },
    );
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    Resources { cpu_millis: cores.saturating_mul(1_000), memory_bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_processors_and_memory() {
        let capacity = capacity();
        assert!(capacity.cpu_millis >= 1_000 && capacity.cpu_millis.is_multiple_of(1_000));
        assert!(capacity.memory_bytes > 64 << 20, "{capacity}");
    }
}
