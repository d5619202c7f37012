//! Keeps the agent from obeying an older state than it has seen.

use quorate_base::sync::lock;
use quorate_wire::agent::{StatePosition, Welcome, has_outgrown, is_older_state};

use super::set::Set;
use super::{End, Session};

impl Session {
    /// Rejects a deposed leader, and one whose state was rolled back. The leader checks the latter too, and knows more,
    /// but the hello of a standby stream can be hours old.
    pub(super) fn check_leader(&self, welcome: &Welcome) -> Result<(), End> {
        if self.is_outgrown_by(welcome) {
            return Ok(());
        }
        self.check_fence(welcome.fence.unwrap_or_default())?;
        let Some(seen) = self.core.ledger.read().position else { return Ok(()) };
        if welcome.position.is_some_and(|position| is_older_state(&position, &seen)) {
            return Err(End::Broken(format!(
                "the state of manager {} is older than revision {} of term {}, which this agent has seen",
                welcome.leader, seen.revision, seen.term
            )));
        }
        Ok(())
    }

    fn is_outgrown_by(&self, welcome: &Welcome) -> bool {
        let seen = self.core.ledger.read().position;
        welcome.position.zip(seen).is_some_and(|(position, seen)| has_outgrown(&position, &seen))
    }

    /// Takes the position of an accepted leader. What came from a sole voter before it may never have been part of the
    /// cluster's history, so then neither its term nor its tasks count.
    pub(super) async fn follow_leader(&self, welcome: &Welcome) {
        if self.is_outgrown_by(welcome) {
            *lock(&self.set) = Set::default();
            self.applier.discard().await;
            self.worker.verify_next_set();
            self.core.ledger.change(|contents| contents.fence = welcome.fence.unwrap_or_default());
        }
        self.core.ledger.change(|contents| contents.position = welcome.position);
    }

    /// Records a later position of the session's leader. It is stored with the next change of the tasks.
    pub(super) fn advance(&self, position: Option<StatePosition>) {
        let Some(position) = position else { return };
        self.core.ledger.change_if(|contents| {
            let before = contents.position;
            // A response to a heartbeat can overtake a set.
            if before.is_none_or(|seen| seen.revision <= position.revision) {
                contents.position = Some(position);
            }
            let has_new_members = before.is_none_or(|seen| seen.membership_index < position.membership_index);
            ((), has_new_members)
        });
    }
}
