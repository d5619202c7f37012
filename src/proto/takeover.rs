//! Takeovers of Docker Compose projects.

use crate::common::{ComposeMount, ComposeProject, TakeoverPhase, TakeoverStatus};

impl ComposeProject {
    /// Its volumes and paths, once for each container that mounts them.
    pub fn mounts(&self) -> impl Iterator<Item = &ComposeMount> {
        self.containers.iter().flat_map(|container| &container.mounts).chain(&self.unmounted_volumes)
    }

    /// Whether any of its containers runs.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.containers.iter().any(|container| container.running)
    }
}

impl ComposeMount {
    /// Whether it is a volume that the engine has named.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.volume.len() == 64 && self.volume.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    /// How a message names it.
    #[must_use]
    pub fn title(&self) -> String {
        match self.volume.as_str() {
            "" => self.path.clone(),
            _ if self.is_anonymous() => format!("the anonymous volume at {}", self.target),
            name => format!("the Docker volume {name}"),
        }
    }
}

impl TakeoverStatus {
    /// Whether the node has work left for it.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        use TakeoverPhase::{Preparing, Reverting, Switching};
        matches!(self.phase(), Preparing | Switching | Reverting) && self.error.is_empty()
    }
}
