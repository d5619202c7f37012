//! Takes heartbeats, responds to them, and grants the leases of single-instance tasks.

use std::{convert::Infallible, sync::Mutex};

use quorate_base::{sync::lock, time::Mono};
use quorate_model::{NodeId, TaskId};
use quorate_state::{State, fencing};
use quorate_telemetry::metrics;
use quorate_wire::agent::{self as pb, session_response};
use tokio::sync::Notify;
use tracing::warn;

use super::{Open, Session, SessionError};
use crate::agents::{
    dispatcher::{Managers, agent_addresses, duplicates::Claim, inbox::Resync, managers_of, outbox::Queued},
    liveness::{self, BEATS_PER_LEASE},
};

/// Heartbeats per response. With thousands of agents, responses cost more than the heartbeats.
const BEATS_PER_ACK: u32 = 2;

/// What the reading part of a session knows of the heartbeats so far.
pub(super) struct Heartbeats {
    claim: Claim,
    last: Mono,
    /// The highest sequence number that the agent has applied.
    acked: u64,
}

impl Heartbeats {
    pub(super) const fn new(claim: Claim, now: Mono) -> Self {
        Self { claim, last: now, acked: 0 }
    }
}

/// What the next response depends on.
pub(super) struct Responses {
    due: Mutex<Due>,
    /// Signals a lease request.
    requested: Notify,
}

struct Due {
    /// Heartbeats since the last response.
    beats: u32,
    /// The manager list last sent.
    managers: Managers,
    /// The newest lease request that has not been dealt with.
    lease_request: Option<u64>,
}

impl Responses {
    pub(super) fn new(managers: Managers) -> Self {
        Self { due: Mutex::new(Due { beats: 0, managers, lease_request: None }), requested: Notify::new() }
    }
}

impl Session {
    /// Records a heartbeat, and responds to every second one.
    pub(super) fn take_heartbeat(&self, open: &Open, heartbeats: &mut Heartbeats, mut beat: pb::Heartbeat) {
        let view = self.dispatcher.core.node.view();
        let now = self.dispatcher.core.clock.monotonic();
        let interval = liveness::stretched_lease(&view) / BEATS_PER_LEASE;
        metrics::agent_heartbeat_lag(now.since(heartbeats.last).saturating_sub(interval));
        heartbeats.last = now;
        self.check_progress(open, heartbeats, &beat);
        beat.warnings.extend(heartbeats.claim.beat(now));
        let request = beat.lease_request;
        let is_own = |task| view.task(TaskId(task)).is_some_and(|task| task.node == Some(open.node));
        let confirmed = std::mem::take(&mut beat.confirmed_ago_ms).into_iter();
        let of_known_nodes = confirmed.filter(|(node, _)| view.node(NodeId(*node)).is_some());
        self.dispatcher.heartbeats.record_confirmed(open.node, of_known_nodes.collect(), now);
        self.dispatcher.heartbeats.record(open.node, beat, is_own);
        let mut due = lock(&open.responses.due);
        if request != 0 {
            due.lease_request = Some(request);
            open.responses.requested.notify_one();
        }
        due.beats += 1;
        if due.beats >= BEATS_PER_ACK {
            self.respond(&view, open.node, &mut due, 0);
        }
    }

    /// Compares what the agent has applied with what it was sent.
    fn check_progress(&self, open: &Open, heartbeats: &mut Heartbeats, beat: &pb::Heartbeat) {
        let sent = *lock(&open.sent);
        // Waiting for the first set is no progress, and no fault of the agent.
        if sent.sequence == 0 {
            return;
        }
        if beat.applied_sequence == sent.sequence && beat.set_hash != sent.hash {
            let node = &open.source.name;
            warn!(%node, sequence = sent.sequence, "the agent's assignment set differs from the one sent");
            open.handle.inbox.resync(Resync::Mismatch, open.set_urgency);
        }
        let has_progressed =
            beat.applied_sequence > heartbeats.acked || beat.applied_sequence >= sent.sequence;
        let acked = beat.applied_sequence.clamp(heartbeats.acked, sent.sequence);
        metrics::agent_assignments_acked(acked - std::mem::replace(&mut heartbeats.acked, acked));
        if has_progressed {
            self.dispatcher.stalls.progressed(open.node);
            open.update_stalled(false);
        } else {
            self.note_no_progress(open);
        }
    }

    /// Records a contact without progress, and marks the node as stalled if there has been none for too long.
    pub(super) fn note_no_progress(&self, open: &Open) {
        let now = self.dispatcher.core.clock.monotonic();
        if self.dispatcher.stalls.waiting(open.node, now, self.lease) {
            open.update_stalled(true);
        }
    }

    /// Responds to lease requests. Single-instance tasks run on a granted lease, so only a confirmed leader grants one.
    pub(super) async fn grant_leases(&self, open: &Open) -> Result<Infallible, SessionError> {
        loop {
            open.responses.requested.notified().await;
            let Some(request) = lock(&open.responses.due).lease_request.take() else { continue };
            Box::pin(self.confirm_leadership()).await?;
            if self.may_grant_lease(open.node) {
                let view = self.dispatcher.core.node.view();
                self.respond(&view, open.node, &mut lock(&open.responses.due), request);
            }
        }
    }

    /// The successor of a single instance waits from the time at which its node was proposed as down, so no lease may be
    /// granted after that, however long the commit takes.
    pub(super) fn may_grant_lease(&self, node: NodeId) -> bool {
        // In this order, because a verdict is settled only once the view shows it.
        !self.leading.liveness.has_verdict(node) && self.is_ready(node)
    }

    /// Acknowledges heartbeats, including the manager list if it changed.
    fn respond(&self, view: &State, node: NodeId, due: &mut Due, lease_granted: u64) {
        let managers = managers_of(view);
        let incomplete_sources = lock(&self.dispatcher.incomplete_sources).of(view, node);
        let heard = pb::Heard {
            managers: if managers == due.managers { Vec::new() } else { agent_addresses(view) },
            lease_granted,
            successors: (lease_granted != 0).then(|| successors(view, node)).into_iter().flatten().collect(),
            incomplete_sources,
            replaced_orphans: self.dispatcher.heartbeats.replaced_orphans(view, node),
            cluster_version: view.settings().version.0,
            stretch: liveness::stretch(view),
            position: Some(self.position(view)),
        };
        // Do not block: the next response carries the same information.
        if self.outbox.try_send(Queued::control(session_response::Body::Heard(heard))).is_ok() {
            due.managers = managers;
            due.beats = 0;
        }
    }
}

/// For `Heard.successors`.
fn successors(view: &State, node: NodeId) -> impl Iterator<Item = (u64, pb::Successors)> {
    fencing::successors_on(view, node)
        .map(|(task, nodes)| (task.0, pb::Successors { nodes: Vec::from_iter(nodes) }))
}
