//! Asks the nodes which of them have a path or a volume of the engine.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt as _, future::join_all};
use quorate_model::{Name, Node, RuntimeKind};
use quorate_state::State;
use quorate_wire::agent::{LocateOrder, LocatedData, relay_order::Order, relay_request::Body};

use super::Relays;
use crate::{agents::dispatcher::Dispatcher, core::Core};

/// How long a node may take to respond.
const TIMEOUT: Duration = Duration::from_secs(4);
/// How many nodes are asked at a time.
const CONCURRENCY: usize = 256;

impl Relays {
    /// The response of each node. `None` for one that gave none.
    pub(crate) async fn locate(
        &self,
        nodes: &[&Node],
        locations: Vec<String>,
    ) -> BTreeMap<Name, Option<LocatedData>> {
        self.ask_nodes(nodes, LocateOrder { locations, ..LocateOrder::default() }).await
    }

    /// Like [`Self::locate`], for an order that asks for more than locations.
    pub(crate) async fn ask_nodes(
        &self,
        nodes: &[&Node],
        order: LocateOrder,
    ) -> BTreeMap<Name, Option<LocatedData>> {
        ask_all(&self.core, &self.dispatcher, nodes, order).await
    }
}

pub(crate) fn runs_containers(node: &&Node) -> bool {
    node.facts.runtimes.contains_key(&RuntimeKind::Docker)
}

/// The nodes that can be asked. One that is down is included, so that its silence is reported.
pub(crate) fn nodes(view: &State) -> Vec<&Node> {
    view.nodes().map(|node| &**node).filter(runs_containers).collect()
}

pub(super) async fn ask_all(
    core: &Core,
    dispatcher: &Dispatcher,
    nodes: &[&Node],
    order: LocateOrder,
) -> BTreeMap<Name, Option<LocatedData>> {
    let order = Order::Locate(order);
    let mut responses = BTreeMap::new();
    for some in nodes.chunks(CONCURRENCY) {
        let mut calls = Vec::new();
        for node in some {
            calls.push(ask(core, dispatcher, node, order.clone()).boxed());
        }
        responses.extend(some.iter().map(|node| node.name.clone()).zip(join_all(calls).await));
    }
    responses
}

async fn ask(core: &Core, dispatcher: &Dispatcher, node: &Node, order: Order) -> Option<LocatedData> {
    let call = async { dispatcher.open_relay(node.id, &node.name, order).await?.hear().await };
    match tokio::time::timeout(core.at_most(TIMEOUT * 2) / 2, call).await {
        Ok(Ok(Some(Body::Located(data)))) => Some(data),
        _ => None,
    }
}
