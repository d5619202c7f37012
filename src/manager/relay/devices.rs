//! Asks the nodes which of them have the device files of jobs.

use std::collections::BTreeSet;

use quorate_model::{Node, NodeStatus};
use quorate_state::{
    Actor, State,
    pb::{DeviceOperation, DevicePath},
};
use quorate_wire::status::ApiError;

use super::{Relays, locate};
use crate::{agents::dispatcher::Dispatcher, core::Core};

impl Relays {
    /// What [`Self::record_devices`] would record, for a plan.
    pub(crate) async fn find_devices(&self, view: &State, paths: BTreeSet<String>) -> DeviceOperation {
        DeviceOperation { paths: Box::pin(changes(&self.core, &self.dispatcher, view, paths)).await }
    }

    /// Records where the paths are. It precedes the write of their jobs, whose first tasks would otherwise try any node.
    pub(crate) async fn record_devices(&self, paths: BTreeSet<String>) -> Result<(), ApiError> {
        let core = &self.core;
        let paths = Box::pin(changes(core, &self.dispatcher, &core.node.view(), paths)).await;
        if !paths.is_empty() {
            let actor = Actor::Manager(core.name.clone());
            Box::pin(core.submit_operation(actor, None, DeviceOperation { paths }.into())).await?;
        }
        Ok(())
    }
}

/// The records of `paths` that differ from those in `view`.
pub(crate) async fn changes(
    core: &Core,
    dispatcher: &Dispatcher,
    view: &State,
    paths: BTreeSet<String>,
) -> Vec<DevicePath> {
    if paths.is_empty() {
        return Vec::new();
    }
    let mut asked = locate::nodes(view);
    asked.retain(|node| node.status == NodeStatus::Ready);
    let locations = paths.iter().cloned().collect();
    let responses = locate::ask_all(
        core,
        dispatcher,
        &asked,
        quorate_wire::agent::LocateOrder { locations, ..Default::default() },
    )
    .await;
    let change = |path: String| {
        let known = view.get::<DevicePath>(&path).map_or(&[][..], |record| &record.nodes);
        let has_path = |node: &Node| match responses.get(&node.name) {
            Some(Some(data)) => data.found.contains_key(&path),
            // A silent node keeps its devices, so that their tasks wait for it instead of failing elsewhere.
            _ => known.contains(&node.id.0),
        };
        let mut nodes: Vec<u32> = view.nodes().filter(|node| has_path(node)).map(|node| node.id.0).collect();
        nodes.sort_unstable();
        (nodes != known).then_some(DevicePath { path, nodes })
    };
    paths.into_iter().filter_map(change).collect()
}
