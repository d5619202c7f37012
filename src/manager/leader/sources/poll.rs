//! Asks nodes, one after another, which commit a source's ref points to.

use std::{sync::Arc, time::Duration};

use quorate_model::{Name, NodeId, source::is_commit_id};
use quorate_orchestrator::source::plan::{Head, PollKind};
use quorate_state::pb::SourceRecord;
use quorate_wire::agent::{SourceFault, SourceOrder, relay_order::Order};
use tokio::sync::Semaphore;

use super::{Duty, orders, run::next_report};

/// How many nodes one poll tries. The next poll begins with the others.
const MAX_NODES: usize = 8;
/// An agent gives up on the forge after 30 seconds.
const NODE_TIMEOUT: Duration = Duration::from_secs(60);
/// A poll that takes longer is only waiting, and goes on without its slot. So a forge that hangs delays others little, and
/// each slot still accounts for a bounded number of polls.
const SLOT_TIME: Duration = Duration::from_secs(10);
const NO_NODE: &str = "no ready node can fetch repositories: start a node";

/// The slots of each [`PollKind`].
pub(super) struct Slots {
    requested: Semaphore,
    routine: Semaphore,
    retry: Semaphore,
}

impl Slots {
    pub(super) fn new() -> Self {
        Self { requested: Semaphore::new(8), routine: Semaphore::new(4), retry: Semaphore::new(2) }
    }

    fn of(&self, kind: PollKind) -> &Semaphore {
        match kind {
            PollKind::Requested => &self.requested,
            PollKind::Routine => &self.routine,
            PollKind::Retry => &self.retry,
        }
    }
}

pub(super) struct Polled {
    pub(super) result: Result<Head, String>,
    pub(super) failed_nodes: Vec<Name>,
}

enum Failure {
    Forge(String),
    /// Another node may succeed.
    Node(String),
}

/// `nodes` has the best one first.
pub(super) async fn resolve(
    duty: Arc<Duty>,
    source: SourceRecord,
    nodes: Vec<(NodeId, Name)>,
    kind: PollKind,
) -> Polled {
    let slot = duty.polls.of(kind).acquire().await;
    let mut asking = Box::pin(ask_in_turn(&duty, &source, nodes));
    if let Ok(polled) = tokio::time::timeout(SLOT_TIME, &mut asking).await {
        return polled;
    }
    drop(slot);
    asking.await
}

async fn ask_in_turn(duty: &Duty, source: &SourceRecord, mut nodes: Vec<(NodeId, Name)>) -> Polled {
    let mut failed_nodes = Vec::new();
    let order = match orders::for_poll(&duty.core, source).await {
        Ok(order) => order,
        Err(error) => return Polled { result: Err(error.message), failed_nodes },
    };
    // A relay to a silent node fails only after seconds.
    nodes.sort_by_cached_key(|(id, _)| !duty.dispatcher.has_session(*id));
    nodes.truncate(MAX_NODES);
    let mut problems = Vec::new();
    for (id, node) in nodes {
        let response =
            tokio::time::timeout(NODE_TIMEOUT, Box::pin(ask(duty, id, &node, order.clone()))).await;
        match response.unwrap_or_else(|_| Err(Failure::Node("the agent did not finish in time".to_owned()))) {
            Ok(commit) => return Polled { result: Ok(Head { commit, node }), failed_nodes },
            Err(Failure::Forge(message)) => {
                // A firewall or an address filter may stop only this node, so the next poll asks another. Asking all now
                // would multiply the wait for a forge that hangs, and the failed logins.
                failed_nodes.push(node);
                return Polled { result: Err(message), failed_nodes };
            }
            Err(Failure::Node(message)) => {
                problems.push(format!("no node can read the repository. On node {node}: {message}"));
                failed_nodes.push(node);
            }
        }
    }
    // The same problem whatever the order, so that it is recorded once.
    let problem = problems.into_iter().min().unwrap_or_else(|| NO_NODE.to_owned());
    Polled { result: Err(problem), failed_nodes }
}

async fn ask(duty: &Duty, id: NodeId, node: &Name, order: SourceOrder) -> Result<String, Failure> {
    let opened = duty.dispatcher.open_relay(id, node, Order::Source(order)).await;
    let mut link = opened.map_err(|error| Failure::Node(error.message))?;
    let mut commit = String::new();
    loop {
        let report = next_report(duty, id, &mut link).await.map_err(Failure::Node)?;
        if let Some(found) = report.found {
            commit = found.id;
        }
        let Some(outcome) = report.outcome else { continue };
        return match SourceFault::try_from(outcome.fault) {
            Ok(SourceFault::Unspecified) if is_commit_id(&commit) => Ok(commit),
            Ok(SourceFault::Unspecified) => Err(Failure::Node("the agent reported no commit".to_owned())),
            Ok(SourceFault::Forge | SourceFault::Commit) => Err(Failure::Forge(outcome.message)),
            Ok(SourceFault::Node | SourceFault::Cluster) | Err(_) => Err(Failure::Node(outcome.message)),
        };
    }
}
