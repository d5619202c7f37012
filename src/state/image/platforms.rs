//! Which nodes can run an image.

use std::collections::BTreeSet;

use quorate_model::recorded::placement as recorded;
use quorate_model::{ContainerSpec, JobSpec, Name, Node, capability, platform::Platform};

use crate::{Resource, State, feature, pb::ImagePlatforms};

const MAX_PLATFORMS: usize = 32;
const MAX_PLATFORM_BYTES: usize = 32;

impl Resource for ImagePlatforms {
    const KIND: u32 = 112;

    fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.image_id)
    }
}

/// The platforms of one image, as a requirement for nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlatformNeed {
    /// Each is `OS/ARCH`.
    platforms: Vec<String>,
    /// Whether an emulator will do, because the job may use no node with the right processor.
    may_emulate: bool,
}

impl PlatformNeed {
    /// Whether the node can run the image.
    #[must_use]
    pub fn admits(&self, node: &Node) -> bool {
        let emulates = |architecture: String| {
            let capabilities = &node.facts.capabilities;
            // The stored facts of an agent before 0.4.0 do not list its emulators.
            !capabilities.contains(feature::PREPARATION)
                || capabilities.contains(&capability::emulation(&architecture))
        };
        self.is_native(node) || (self.may_emulate && self.architectures_for(node).any(emulates))
    }

    fn is_native(&self, node: &Node) -> bool {
        let processor = Platform::parse(&node.facts.arch);
        self.architectures_for(node).any(|architecture| processor.runs(&architecture))
    }

    /// The architectures that the image has for the node's operating system.
    fn architectures_for(&self, node: &Node) -> impl Iterator<Item = String> {
        let for_os = self.platforms.iter().filter(|one| one.split('/').next() == Some(&node.facts.os));
        for_os.map(|platform| Platform::parse(platform).architecture)
    }
}

impl std::fmt::Display for PlatformNeed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&recorded::other_platforms(&self.platforms))
    }
}

impl State {
    /// What the images of a spec require of a node, as far as that is known. A task that `is_bound` to one node has no better one.
    #[must_use]
    pub fn platform_needs(&self, spec: &JobSpec, is_bound: bool) -> BTreeSet<PlatformNeed> {
        spec.containers
            .values()
            .filter_map(|container| self.platform_need(spec, container, is_bound))
            .collect()
    }

    fn platform_need(
        &self,
        spec: &JobSpec,
        container: &ContainerSpec,
        is_bound: bool,
    ) -> Option<PlatformNeed> {
        let chosen = Platform::parse(container.platform()).architecture;
        let platforms = if chosen.is_empty() {
            let key = format!("{}/{}", spec.namespace, container.image_id()?);
            self.get::<ImagePlatforms>(&key)?.platforms.clone()
        } else {
            vec![format!("linux/{chosen}")]
        };
        let need = PlatformNeed { platforms, may_emulate: false };
        let is_usable = |node: &Node| node.takes_tasks() && spec.placement.violated_by(node).is_none();
        let has_native_node = !is_bound && self.nodes().any(|node| need.is_native(node) && is_usable(node));
        // Whoever names a platform that no node has relies on an emulator, which an agent cannot always see.
        (has_native_node || chosen.is_empty())
            .then_some(PlatformNeed { may_emulate: !has_native_node, ..need })
    }
}

/// The record of an image's platforms, unless they are unknown, implausible or already recorded.
#[must_use]
pub fn new_platforms(
    state: &State,
    namespace: &Name,
    image_id: String,
    platforms: Vec<String>,
) -> Option<ImagePlatforms> {
    let is_plausible = |platform: &String| {
        platform.len() <= MAX_PLATFORM_BYTES
            && platform.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_-".contains(&byte))
    };
    let is_valid = (1..=MAX_PLATFORMS).contains(&platforms.len()) && platforms.iter().all(is_plausible);
    let record = ImagePlatforms { namespace: namespace.to_string(), image_id, platforms, created_ms: 0 };
    let is_new =
        state.get::<ImagePlatforms>(&record.key()).is_none_or(|known| known.platforms != record.platforms);
    (state.keeps_images() && is_valid && is_new).then_some(record)
}
