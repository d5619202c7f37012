//! Counts free devices. The state machine chooses their IDs.

use std::collections::BTreeMap;

use quorate_model::{Node, device::DeviceCounts};
use quorate_state::State;

/// The free devices of each node. Nothing is counted until a task asks for one.
pub(crate) struct Devices<'a> {
    view: &'a State,
    /// What this pass has placed or set aside, by position.
    taken: BTreeMap<u32, DeviceCounts>,
}

impl<'a> Devices<'a> {
    pub(crate) fn new(view: &'a State) -> Self {
        Self { view, taken: BTreeMap::new() }
    }

    fn free(&self, at: u32, node: &Node, kind: &str) -> u32 {
        if node.facts.devices.is_empty() {
            return 0;
        }
        let free: u32 = self.view.free_devices(node).iter().map(|one| u32::from(one.kind == kind)).sum();
        free.saturating_sub(self.taken.get(&at).and_then(|taken| taken.get(kind)).copied().unwrap_or(0))
    }

    /// The first kind of which a node has too few, with the number that is free.
    pub(crate) fn shortage<'w>(
        &self,
        at: u32,
        node: &Node,
        wanted: &'w DeviceCounts,
    ) -> Option<(&'w str, u32)> {
        wanted.iter().find_map(|(kind, count)| {
            let free = self.free(at, node, kind);
            (free < *count).then_some((kind.as_str(), free))
        })
    }

    /// Takes as many of `wanted` as are free, and returns those.
    pub(crate) fn take(&mut self, at: u32, node: &Node, wanted: &DeviceCounts) -> DeviceCounts {
        let mut got = wanted.clone();
        for (kind, count) in &mut got {
            *count = self.free(at, node, kind).min(*count);
            *self.taken.entry(at).or_default().entry(kind.clone()).or_default() += *count;
        }
        got
    }

    /// Undoes [`Self::take`].
    pub(crate) fn release(&mut self, at: u32, got: DeviceCounts) {
        for (kind, count) in got {
            *self.taken.entry(at).or_default().entry(kind).or_default() -= count;
        }
    }
}

/// The nodes that lack devices, for an explanation.
#[derive(Default)]
pub(crate) struct Shortages {
    pub(crate) nodes: u32,
    /// The most free devices of each kind; `None` if none of these nodes has the kind.
    best: BTreeMap<String, Option<u32>>,
}

impl Shortages {
    pub(crate) fn add(&mut self, node: &Node, (kind, free): (&str, u32)) {
        self.nodes += 1;
        let best = self.best.entry(kind.to_owned()).or_default();
        *best = node.facts.devices.iter().any(|one| one.kind == kind).then_some(free).max(*best);
    }

    pub(crate) fn describe(&self, wanted: &DeviceCounts) -> String {
        let kinds = self.best.iter().take(3).map(|(kind, best)| match (wanted.get(kind), best) {
            (Some(count), Some(free)) => format!("need {count} {kind}, best free {free}"),
            _ => format!("has no {kind} device"),
        });
        kinds.collect::<Vec<_>>().join(", or ")
    }
}
