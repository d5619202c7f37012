//! Commits and acknowledges agents' status reports, and counts the ignored ones.
//!
//! Sessions hand their statuses over without waiting. Only a bounded number is being written at any time, and the rest
//! wait in the backlog, where a task's newer status replaces its older one.

mod acks;
mod backlog;

use std::{
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use quorate_base::{Backoff, Rng, sync::lock, time::Mono};
use quorate_model::{Name, NodeId, Task, Term};
use quorate_state::{Actor, Command, Receipt, Rejection, Report, State};
use quorate_telemetry::metrics;
use quorate_wire::agent as pb;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use self::{
    acks::Acks,
    backlog::{Backlog, Batch, Entry, MAX_WRITE_BYTES},
};
use super::urgency::Urgency;
use crate::core::{
    Core,
    proposer::{Lane, WriteError},
};

/// The maximum number of statuses in a batch.
pub(super) const MAX_BATCH: usize = 10_000;
/// How many statuses may be in the lane for reports.
const MAX_ROUTINE: usize = 4_096;
/// From this many on, prompt statuses pass them in the urgent lane.
const CONGESTED: usize = 256;
/// How many may be in that lane. A mass failure must leave room there for the repairs.
const MAX_URGENT: usize = 256;
/// The least that a write counts towards these limits.
const MIN_COST: usize = 4;
/// The pause before a failed write is repeated.
const RETRY: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));

/// The session that statuses come from.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) node: NodeId,
    pub(super) name: Name,
    pub(super) acks: Acks,
    superseded: CancellationToken,
}

impl Source {
    pub(super) fn new(node: NodeId, name: Name, superseded: CancellationToken) -> Arc<Self> {
        Arc::new(Self { node, name, acks: Acks::default(), superseded })
    }
}

/// The statuses of all sessions.
#[derive(Debug, Default)]
pub(super) struct Statuses {
    backlog: Mutex<Backlog>,
    added: Notify,
}

/// The cost of the writes in each lane.
#[derive(Debug, Default)]
struct InFlight {
    routine: usize,
    urgent: usize,
}

impl InFlight {
    fn of(&mut self, lane: Lane) -> &mut usize {
        if lane == Lane::Urgent { &mut self.urgent } else { &mut self.routine }
    }
}

impl Statuses {
    /// Queues a batch for writing. Statuses that would have no effect are acknowledged at once, so that they are not
    /// resent. That also bounds the backlog by the node's tasks.
    pub(super) fn receive(&self, view: &State, source: &Arc<Source>, batch: pb::StatusBatch, now: Mono) {
        let mut entries = Vec::new();
        let mut ignored = Vec::new();
        for status in batch.statuses {
            let mark = pb::StatusMark { task_id: status.task_id, seq: status.seq };
            match examine(view, source, status) {
                Ok(entry) => entries.push(entry),
                Err(reason) => {
                    metrics::agent_statuses_refused(reason, 1);
                    debug!(node = %source.name, task = mark.task_id, reason, "a status had no effect");
                    ignored.push(mark);
                }
            }
        }
        source.acks.ignored(ignored);
        let mut backlog = lock(&self.backlog);
        // Checked under the lock, so that nothing is added after `forget`.
        if source.superseded.is_cancelled() {
            metrics::agent_statuses_refused("superseded", entries.len() as u64);
        } else if !entries.is_empty() {
            backlog.add(source, entries, now);
            self.added.notify_one();
        }
    }

    /// Drops what the node's earlier sessions have left.
    pub(super) fn forget(&self, node: NodeId) {
        lock(&self.backlog).forget(node);
    }

    pub(super) fn clear(&self) {
        *lock(&self.backlog) = Backlog::default();
    }

    /// Writes the backlog for as long as it is polled.
    pub(super) async fn write(&self, core: &Core, term: Term) -> Result<(), Infallible> {
        let mut writes = FuturesUnordered::new();
        let mut in_flight = InFlight::default();
        let gauge = core.proposer.report_gauge();
        loop {
            while let Some((lane, batch)) = self.next(&in_flight) {
                let cost = batch.reports.len().max(MIN_COST);
                *in_flight.of(lane) += cost;
                writes.push(async move {
                    commit(core, term, lane, batch).await;
                    (lane, cost)
                });
            }
            // New jobs are refused while reports are far behind.
            let waiting_since = lock(&self.backlog).waiting_since();
            gauge.set(waiting_since);
            tokio::select! {
                Some((lane, cost)) = writes.next() => *in_flight.of(lane) -= cost,
                () = self.added.notified() => {}
            }
        }
    }

    /// The next write that there is room for.
    fn next(&self, in_flight: &InFlight) -> Option<(Lane, Batch)> {
        let mut backlog = lock(&self.backlog);
        let may_pass = in_flight.routine >= CONGESTED && in_flight.urgent < MAX_URGENT;
        if may_pass && let Some(batch) = backlog.take_most_urgent() {
            return Some((Lane::Urgent, batch));
        }
        if in_flight.routine >= MAX_ROUTINE {
            return None;
        }
        backlog.take_oldest().map(|batch| (Lane::Reports, batch))
    }
}

/// Decodes a status that is worth writing. The error is the metric label of one that is not.
fn examine(view: &State, source: &Source, status: pb::TaskStatus) -> Result<Entry, &'static str> {
    let task = status.task_id;
    let bytes = status.encoded_len();
    let decoded = if bytes > MAX_WRITE_BYTES {
        Err(format!("it is {bytes} bytes; the limit is {MAX_WRITE_BYTES}"))
    } else {
        Report::try_from(status).map_err(|invalid| invalid.to_string())
    };
    let report = decoded.map_err(|invalid| {
        warn!(node = %source.name, task, invalid, "received a malformed task status");
        "unreadable"
    })?;
    let task = updated_task(view, source.node, &report)?;
    let urgency = Urgency::of_status(view, task, &report.status);
    Ok(Entry { report, bytes, urgency })
}

/// The task that the report would update. No later state reverses one of these refusals.
fn updated_task<'a>(view: &'a State, node: NodeId, report: &Report) -> Result<&'a Task, &'static str> {
    match view.task(report.task) {
        None => Err("unknown"),
        Some(task) if task.node != Some(node) => Err("foreign"),
        Some(task) if task.status.state.is_terminal() => Err("ended"),
        Some(task) if report.status.seq <= task.status.seq => Err("old"),
        Some(task) if report.status.state < task.status.state => Err("backwards"),
        Some(task) => Ok(task),
    }
}

/// Writes a batch and acknowledges it. A failed write is repeated here, because the agent sends a status once per session.
async fn commit(core: &Core, term: Term, lane: Lane, Batch { source, reports }: Batch) {
    for attempt in 0.. {
        metrics::agent_status_batches(1);
        let command = Command::ReportStatuses { node: source.node, reports: reports.clone() };
        let actor = Actor::Agent(source.name.clone());
        match core.proposer.submit_in(lane, actor, term, command).await {
            Ok(committed) => {
                if let Receipt::Changed { refused, .. } = committed.receipt
                    && !refused.is_empty()
                {
                    metrics::agent_statuses_refused("old", refused.len() as u64);
                }
                return source.acks.written(&reports);
            }
            // In these cases the session ends with its term or its node.
            Err(WriteError::Rejected(Rejection::StaleFence { .. })) => {
                return metrics::agent_statuses_refused("fence", reports.len() as u64);
            }
            Err(WriteError::Rejected(Rejection::Gone { .. }) | WriteError::Stopped) => return,
            Err(error) => {
                // A lost quorum fails every write, and is logged elsewhere.
                if matches!(error, WriteError::Rejected(_) | WriteError::TooLarge { .. }) {
                    warn!(node = %source.name, %error, "cannot write task statuses; retrying");
                }
                let pause = RETRY.delay(attempt, &mut Rng::from_entropy());
                core.clock.sleep(pause).await;
            }
        }
    }
}

#[cfg(test)]
mod tests;
