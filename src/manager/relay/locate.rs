//! Asks the nodes which of them have a path or a volume of the engine.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt as _, future::join_all};
use quorate_model::{Name, Node};
use quorate_wire::agent::{LocateOrder, LocatedData, relay_order::Order, relay_request::Body};

use super::Relays;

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
        let order = Order::Locate(LocateOrder { locations });
        let mut responses = BTreeMap::new();
        for some in nodes.chunks(CONCURRENCY) {
            let mut calls = Vec::new();
            for node in some {
                calls.push(self.ask(node, order.clone()).boxed());
            }
            responses.extend(some.iter().map(|node| node.name.clone()).zip(join_all(calls).await));
        }
        responses
    }

    async fn ask(&self, node: &Node, order: Order) -> Option<LocatedData> {
        let call = async { self.dispatcher.open_relay(node.id, &node.name, order).await?.hear().await };
        match tokio::time::timeout(self.core.at_most(TIMEOUT * 2) / 2, call).await {
            Ok(Ok(Some(Body::Located(data)))) => Some(data),
            _ => None,
        }
    }
}
