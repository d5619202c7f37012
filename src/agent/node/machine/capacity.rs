//! The machine's capacity.

use quorate_model::Resources;
use sysinfo::System;

/// Detects CPU and memory capacity, honouring cgroup limits.
pub(super) fn detect() -> Resources {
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
        let capacity = detect();
        assert!(capacity.cpu_millis >= 1_000 && capacity.cpu_millis.is_multiple_of(1_000));
        assert!(capacity.memory_bytes > 64 << 20, "{capacity}");
    }
}
