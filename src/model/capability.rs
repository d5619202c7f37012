//! Agent capabilities. `spec/N` stands for the spec fields and the duties introduced in cluster version N.

use std::collections::BTreeSet;

use crate::{ClusterVersion, JobSpec, NodeFacts};

/// What every agent can do. Managers of 0.5.0 look for each of these during a rolling upgrade, and so does the state
/// machine, which must apply entries as they do.
const BASELINE: [&str; 10] = [
    "spec/2",
    "spec/3",
    "spec/4",
    "preparation",
    "control",
    "engine-outage",
    "compact-mirror",
    "returns",
    "sources",
    "source-inputs",
];

/// The agent can deliver project files into the engine's volumes.
pub const VOLUME_FILES: &str = "volume-files";

/// The node's engine discards memory limits, because the kernel has no memory controller.
pub const NO_MEMORY_LIMITS: &str = "no-memory-limits";
/// What to do about [`NO_MEMORY_LIMITS`].
pub const MEMORY_LIMITS_REMEDY: &str =
    "boot the machine with cgroup_enable=memory (on Raspberry Pi OS, add it to /boot/firmware/cmdline.txt)";

/// Not of an agent, but of a cluster: its tasks are on an overlay, whose addresses the engines do not know.
pub const OVERLAY: &str = "overlay";

/// The capability of a node that runs the programs of another architecture, as engines spell it.
#[must_use]
pub fn emulation(architecture: &str) -> String {
    format!("emulates/{architecture}")
}

/// The capability that stands for the spec fields of a cluster version.
#[must_use]
pub fn spec_capability(version: u32) -> String {
    format!("spec/{version}")
}

/// The capabilities of this build's agent.
#[must_use]
pub fn supported() -> BTreeSet<String> {
    let specs = (ClusterVersion::FLOOR.0..=ClusterVersion::NEWEST.0).map(spec_capability);
    specs.chain(BASELINE.map(str::to_owned)).collect()
}

impl NodeFacts {
    /// Whether the agent is of [`crate::FLOOR_RELEASE`] or later. Managers refuse an older one, but its facts stay
    /// stored until it is upgraded.
    #[must_use]
    pub fn meets_floor(&self) -> bool {
        self.supports(ClusterVersion::FLOOR)
    }

    /// Whether the agent may get new tasks of `spec`.
    #[must_use]
    pub fn can_run(&self, spec: &JobSpec) -> bool {
        self.supports(spec.agent_version().max(ClusterVersion::FLOOR))
    }

    /// Whether the agent supports the spec fields of `version`. One that does not would silently ignore them.
    #[must_use]
    pub fn supports(&self, version: ClusterVersion) -> bool {
        version <= ClusterVersion::V1 || self.capabilities.contains(&spec_capability(version.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_floor_divides_agents_of_0_4_0_from_this_one() {
        let facts = |capabilities| NodeFacts { capabilities, ..NodeFacts::default() };
        assert!(facts(supported()).meets_floor());
        assert!(!facts((2..=4).map(spec_capability).collect()).meets_floor());
    }
}
