//! Checks the state that a node has seen against the leader's log.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use quorate_base::sync::lock;
use quorate_base::time::Mono;
use quorate_model::Term;
use quorate_state::State;
use quorate_storage::blocking;
use quorate_wire::agent::{StatePosition, has_outgrown};

use super::findings::Finding;
use super::{index_of, is_sole_voter};
use crate::node::Node;
use crate::transport::peers::epoch_of;
use crate::types::term_of;

/// How long a node's report counts. A refused agent repeats it within seconds.
const CURRENT: Duration = Duration::from_secs(60);
/// The nodes that it takes to stop a leader that has a quorum of several voters. One faulty node must not.
const NODES_AGAINST_A_QUORUM: usize = 2;
/// No clock gives a later epoch. A faulty node must not leave a recovery without a successor to choose.
const MAX_EPOCH: u64 = 1 << 40;

/// The nodes that have seen a state which this manager lacks, and when they last said so.
#[derive(Debug, Default)]
pub(crate) struct NodesAhead {
    reports: BTreeMap<String, Mono>,
    /// Whether any node has been checked besides that of this machine, which would be rolled back with it.
    pub(super) has_checked_other_node: bool,
}

impl NodesAhead {
    fn current(&mut self, now: Mono) -> Vec<&str> {
        self.reports.retain(|_, at| now.since(*at) < CURRENT);
        self.reports.keys().map(String::as_str).collect()
    }

    pub(super) fn warning(&mut self, now: Mono) -> Option<String> {
        let node = *self.current(now).first()?;
        Some(format!(
            "node {node} has seen a newer state than the managers have, so it keeps its tasks and takes no orders. If \
             the managers were rolled back, start any that was not, or run quorate cluster recover to continue from \
             this state. Otherwise remove the node, and join it again"
        ))
    }
}

impl Node {
    /// The position of `view`, as the leader of `term` shows it to agents.
    pub fn position(&self, view: &State, term: Term) -> StatePosition {
        let applied = view.applied();
        let membership = self.core.raft.server_metrics().borrow_watched().committed_membership_config.clone();
        StatePosition {
            epoch: view.epoch().0,
            term: applied.term.0,
            revision: applied.index.0,
            // A deposed leader's view can have entries of its successor.
            leader_run: if applied.term == term { self.core.run } else { 0 },
            membership_index: index_of(&membership),
            sole_voter: is_sole_voter(&membership, self.core.id),
        }
    }

    /// Whether this manager may give its state out as current. It may not if it is, or may yet turn out to be, rolled back.
    pub fn may_serve(&self) -> bool {
        self.core.peers.witness.may_serve()
    }

    /// Why this manager has stopped serving, if a rollback is the cause.
    pub fn rollback_finding(&self) -> Option<String> {
        self.core.peers.witness.finding().as_ref().map(Finding::to_string).or_else(|| self.pending_rejoin())
    }

    /// Why this manager has no state, if a rollback is the cause. It says nothing about the cluster's data.
    pub fn pending_rejoin(&self) -> Option<String> {
        self.core.pending_rejoin()
    }

    /// Whether this manager leads although its log lacks the state that `node` has `seen`, in which a term of 0 stands for
    /// any. It stops serving for as long as enough nodes show that.
    pub async fn lacks(&self, node: &str, seen: StatePosition) -> bool {
        let core = &self.core;
        let Some(term) = self.term_without(node, seen).await else { return false };
        // A leader that was only deposed lacks later states as well.
        let is_confirmed = core.confirm_leadership().await.is_ok_and(|led| led.term == term);
        if is_confirmed {
            // Before the manager stops serving, which is the operator's cue to recover.
            self.record_later_epoch(seen.epoch).await;
        }
        if is_confirmed {
            let now = core.clock.monotonic();
            let mut ahead = lock(&core.nodes_ahead);
            ahead.reports.insert(node.to_owned(), now);
            let nodes = ahead.current(now);
            if nodes.len() >= NODES_AGAINST_A_QUORUM || is_sole_voter(&core.membership(), core.id) {
                core.peers.witness.update(|findings| findings.find_nodes_ahead(nodes.join(" and "), now));
            }
        }
        true
    }

    /// Lets a recovery exceed the epoch of an earlier one, which may have been taken from a clock that was ahead.
    async fn record_later_epoch(&self, epoch: u64) {
        if epoch <= epoch_of(self.core.header.epoch()) || epoch > MAX_EPOCH {
            return;
        }
        let store = self.core.peers.witness.store.clone();
        if let Err(error) = blocking("quorate-rollback", move || store.record_later_epoch(epoch)).await {
            tracing::warn!(%error, "cannot record the later epoch that a node has seen");
        }
    }

    /// The term that this manager leads, if its log lacks `seen`.
    async fn term_without(&self, node: &str, seen: StatePosition) -> Option<u64> {
        let core = &self.core;
        let epoch = epoch_of(core.header.epoch());
        let leads = core.raft.server_metrics().borrow_watched().state == ServerState::Leader;
        if !leads || seen.epoch < epoch {
            return None;
        }
        lock(&core.nodes_ahead).has_checked_other_node |= node != core.peer.name;
        let me = core.id;
        let run = core.run;
        let missed_membership = core.missed_own_membership(seen.membership_index).await;
        let inspected = core.raft.with_raft_state(move |state| {
            let term = state.vote_ref().leader_id.term;
            let has_entry = match (state.log_ids.get(seen.revision), state.log_ids.purged()) {
                (Some(entry), _) => seen.term == 0 || seen.term == term_of(&entry),
                (None, Some(purged)) => seen.revision <= purged.index && seen.term <= term_of(purged),
                (None, None) => false,
            };
            let is_term_repeated = seen.term == term && ![0, run].contains(&seen.leader_run);
            let lacks = seen.epoch > epoch || !has_entry || is_term_repeated || missed_membership;
            let membership = state.membership_state.effective();
            let own = StatePosition {
                epoch,
                membership_index: index_of(membership),
                sole_voter: is_sole_voter(membership, me),
                ..StatePosition::default()
            };
            let still_leads = state.server_state == ServerState::Leader;
            (still_leads && lacks && !has_outgrown(&own, &seen)).then_some(term)
        });
        inspected.await.ok().flatten()
    }
}
