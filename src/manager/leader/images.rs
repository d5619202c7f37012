//! The leader's duty: has nodes prepare for tasks and keep spare images (ADR 0058).
//!
//! `quorate_orchestrator` decides, from the replicated state. A new leader repeats the orders that were interrupted.

mod keeper;
mod preparations;

use std::time::Duration;

use quorate_base::{TaskGroup, TaskKind, time::Timestamp};
use quorate_model::{Node, NodeId, NodeStatus, Term};
use quorate_state::{State, pb::ImageOperation};
use tracing::debug;

use crate::{agents::dispatcher::Dispatcher, core::Core, leader::actor, relay::copies::Copies};

/// How often a running order checks that its node is still there.
const NODE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, dispatcher: &Dispatcher, term: Term, group: &TaskGroup) {
    let duty = Duty { copies: Copies { core: core.clone(), dispatcher: dispatcher.clone() }, term };
    group.spawn(TaskKind::critical("preparations"), preparations::run(duty.clone()));
    group.spawn(TaskKind::critical("image copies"), keeper::run(duty));
}

#[derive(Clone)]
struct Duty {
    copies: Copies,
    term: Term,
}

impl Duty {
    fn core(&self) -> &Core {
        &self.copies.core
    }

    fn view(&self) -> State {
        self.core().node.view()
    }

    fn now(&self, view: &State) -> Timestamp {
        view.planning_time(self.core().clock.now())
    }

    fn node(&self, id: u32) -> Option<Node> {
        self.view().node(NodeId(id)).map(|node| Node::clone(node))
    }

    /// Returns whether the operation was applied.
    async fn propose(&self, operation: ImageOperation) -> bool {
        let core = self.core();
        let result =
            Box::pin(core.proposer.submit_fenced(actor(&core.name), self.term, operation.into())).await;
        result.inspect_err(|error| debug!(%error, "the records of images were not updated")).is_ok()
    }

    /// Waits until a node is down or removed. Its relays may stay open long after that.
    async fn loses(&self, node: NodeId) {
        while self.view().node(node).is_some_and(|node| node.status == NodeStatus::Ready) {
            self.core().clock.sleep(NODE_CHECK_INTERVAL).await;
        }
    }
}
