//! The node facts that the agent reports.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{NodeFacts, RuntimeKind, capability};
use sysinfo::System;

use crate::config::AgentConfig;
use crate::node::machine::MachineState;

/// Builds the facts from the configuration, the available runtimes and the machine's state.
#[must_use]
pub(crate) fn gather(
    config: &AgentConfig,
    runtimes: BTreeMap<RuntimeKind, String>,
    MachineState { capacity, task_memory_limit, conditions }: MachineState,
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
        task_memory_limit,
        conditions,
        max_tasks: config.max_tasks,
        devices: config.runtimes.devices.clone(),
        capabilities: capabilities(),
    }
}

fn capabilities() -> BTreeSet<String> {
    let mut all = capability::supported();
    all.extend(
        quorate_runtime::emulators::installed().iter().flatten().map(|one| capability::emulation(one)),
    );
    // Only root can enter the engine's volumes.
    all.extend(nix::unistd::geteuid().is_root().then(|| capability::VOLUME_FILES.to_owned()));
    all
}
