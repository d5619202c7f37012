//! Agent capabilities. `spec/N` stands for the spec fields introduced in cluster version N.

use std::collections::BTreeSet;

use crate::{ClusterVersion, Feature, NodeFacts};

/// The agent can deliver project files into the engine's volumes.
pub const VOLUME_FILES: &str = "volume-files";

/// The agent prepares for tasks, keeps spare images and copies them to other nodes.
pub const PREPARATION: &str = "preparation";

/// The agent carries out a task's [`crate::control::Control`].
pub const CONTROL: &str = "control";

/// The agent stops containers and copies volumes while its engine is down.
pub const ENGINE_OUTAGE: &str = "engine-outage";

/// The agent's mirrors can send single pages and renames.
pub const COMPACT_MIRROR: &str = "compact-mirror";

/// The agent turns data that a copy has replaced into a standby copy, and deletes such data at its location.
pub const RETURNS: &str = "returns";

/// The agent reads the Git repositories of sources, and deploys their commits.
pub const SOURCES: &str = "sources";

/// The agent's runs know a source's variables, keys and fingerprints. A cluster has it if its version can store those.
pub const SOURCE_INPUTS: &str = "source-inputs";

/// The node's engine discards memory limits, because the kernel has no memory controller. It is stated in this sense because
/// older agents say nothing.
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
    (ClusterVersion::V2.0..=quorate_proto::fields::NEWEST_VERSION).map(spec_capability).collect()
}

impl NodeFacts {
    /// See [`PREPARATION`].
    #[must_use]
    pub fn prepares(&self) -> bool {
        self.capabilities.contains(PREPARATION)
    }

    /// Whether the agent does its part of a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.supports(feature.since())
    }

    /// Whether the agent supports the spec fields of `version`. One that does not would silently ignore them.
    #[must_use]
    pub fn supports(&self, version: ClusterVersion) -> bool {
        version <= ClusterVersion::V1 || self.capabilities.contains(&spec_capability(version.0))
    }
}
