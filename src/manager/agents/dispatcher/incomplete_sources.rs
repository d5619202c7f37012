//! Computes `Heard.incomplete_sources` for all sessions at once, because it takes a scan of the volumes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::NodeId;
use quorate_state::{State, fencing};

/// The result for one revision.
#[derive(Debug, Default)]
pub(super) struct Cache {
    revision: u64,
    sources: BTreeMap<NodeId, BTreeSet<u32>>,
}

impl Cache {
    pub(super) fn of(&mut self, view: &State, node: NodeId) -> Vec<u32> {
        let revision = view.applied().index.0;
        if self.revision != revision {
            *self = Self { revision, sources: fencing::incomplete_sources(view) };
        }
        self.sources.get(&node).into_iter().flatten().copied().collect()
    }
}
