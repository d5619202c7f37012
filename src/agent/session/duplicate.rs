//! What an agent does once the leader has found another one with its identity.

use quorate_base::sync::lock;

use super::Session;
use super::set::Set;
use crate::leader::SessionState;

impl Session {
    /// Leaves the node's addresses and tasks to the other agent, and records that.
    pub(super) async fn give_way(&self, same_machine: bool) {
        self.core.network.retire();
        *lock(&self.set) = Set::default();
        self.applier.discard().await;
        self.worker.disown(same_machine).await;
        // The marker comes last. An agent that has it contacts no leader, so nothing would stop the tasks of its ledger.
        let ((), forgotten) = self.core.ledger.change(|_| ());
        self.core.ledger.durable(forgotten).await;
        self.core.clone_marker.set().await;
    }

    /// Reports why there is no session, and never completes.
    pub(super) async fn stay_out(&self) {
        let reason = self.core.clone_marker.explanation();
        tracing::error!("{reason}");
        self.state.send_replace(SessionState::Lost { reason });
        std::future::pending::<()>().await;
    }
}
