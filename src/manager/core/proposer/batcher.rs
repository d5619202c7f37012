//! Moves one lane's commands into the log, a bounded amount at a time.

use std::{convert::Infallible, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_base::time::Clock;
use quorate_raft::{Node, ProposeError, Reply};
use quorate_telemetry::{metrics, trace::Span};

use super::{
    Committed, Lane, WriteError, admission,
    cost::{self, Cost},
    queue::{Proposal, Queue},
};

/// Maximum entries of a lane in flight. Later commands share the next entry, because per-entry costs dominate.
pub(super) const IN_FLIGHT_ENTRIES: usize = 4;
/// A lane proposes no further entry while this much is in flight. The log is applied in order, so this bounds how long
/// one lane can delay another.
pub(super) const IN_FLIGHT_COST: Cost = 2 * cost::ENTRY;
/// How long commands gather behind an entry in flight before they get their own. A local commit ends sooner, even on
/// a busy machine, where more entries would only cost CPU time. A slow one is pipelined.
const GATHER: Duration = Duration::from_millis(10);
/// How long an entry waits for the calls that the API's threads are still working through.
pub(super) const MAX_HOLD: Duration = Duration::from_millis(10);
/// The pause after an entry with the reports of several agents, which suggests that many more are coming.
const GATHER_REPORTS: Duration = Duration::from_millis(10);
/// The number of reports in one entry that causes that pause.
const MANY_REPORTS: usize = 4;
/// How often a lane that cannot propose sheds commands.
const SHED_INTERVAL: Duration = Duration::from_millis(100);

/// The task of one lane. Dropping it closes the queue.
pub(super) struct Batcher {
    pub(super) lane: Lane,
    pub(super) queue: Arc<Queue>,
    pub(super) node: Node,
    pub(super) clock: Clock,
}

impl Drop for Batcher {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl Batcher {
    /// Passes entries to `commit` until it is dropped.
    pub(super) async fn run<F: Future<Output = ()>>(
        self,
        commit: impl Fn(Vec<Proposal>) -> F,
    ) -> Result<(), Infallible> {
        let mut in_flight = FuturesUnordered::new();
        let mut in_flight_cost: Cost = 0;
        let mut shed_at = self.clock.monotonic();
        let mut has_backlog = false;
        loop {
            if !has_backlog && self.queue.is_held() {
                let released = async {
                    loop {
                        tokio::select! {
                            biased;
                            Some(cost) = in_flight.next(), if !in_flight.is_empty() => in_flight_cost -= cost,
                            () = self.queue.release() => break,
                        }
                    }
                };
                if tokio::time::timeout(MAX_HOLD, released).await.is_err() {
                    self.queue.expire_holds();
                }
            }
            let now = self.clock.monotonic();
            if in_flight.len() >= IN_FLIGHT_ENTRIES || in_flight_cost >= IN_FLIGHT_COST {
                // Only a lane that is full sheds. A command that waited because the process was paused is proposed.
                if now >= shed_at {
                    self.queue.shed(now, self.node.extend_deadline(admission::MAX_WAIT));
                    shed_at = now.saturating_add(SHED_INTERVAL);
                }
                let finished = tokio::time::timeout(SHED_INTERVAL, in_flight.next()).await;
                in_flight_cost -= finished.ok().flatten().unwrap_or(0_usize);
                continue;
            }
            let Some(entry) = self.queue.next_entry(now) else {
                tokio::select! {
                    biased;
                    Some(cost) = in_flight.next(), if !in_flight.is_empty() => in_flight_cost -= cost,
                    () = self.queue.arrival() => {}
                }
                continue;
            };
            metrics::write_cost(self.lane.label(), entry.cost as u64);
            metrics::write_queue_wait(self.lane.label(), entry.longest_wait);
            let is_burst = self.lane == Lane::Reports && entry.proposals.len() >= MANY_REPORTS;
            let cost = entry.cost;
            let committing = commit(entry.proposals);
            in_flight_cost += cost;
            in_flight.push(async move {
                committing.await;
                cost
            });
            has_backlog = !entry.is_last;
            if has_backlog {
                continue;
            }
            let gathered = async {
                while let Some(cost) = in_flight.next().await {
                    in_flight_cost -= cost;
                }
                if is_burst {
                    std::future::pending::<()>().await;
                }
            };
            let pause = if is_burst { GATHER_REPORTS } else { GATHER };
            let _either = tokio::time::timeout(pause, gathered).await;
        }
    }
}

/// Proposes one entry and delivers the results.
pub(super) async fn commit(node: Node, clock: Clock, batch: Vec<Proposal>) {
    let (envelopes, responders): (Vec<_>, Vec<_>) =
        batch.into_iter().map(|a| (a.envelope, a.responder)).unzip();
    let started = clock.monotonic();
    let count = responders.len() as u64;
    let before = node.view().applied().index;
    let now = clock.now();
    let traced: Vec<Span> =
        envelopes.iter().filter_map(|envelope| Span::begin("raft.commit", envelope.trace, now)).collect();
    let proposed = node.propose(envelopes).await;
    let took = clock.monotonic().since(started);
    for span in traced {
        let error = proposed.as_ref().err().map(ToString::to_string);
        span.with("quorate.commands", count).end(took, error);
    }
    match proposed {
        Ok(results) => {
            metrics::raft_commit_duration(took);
            metrics::raft_proposals_committed(count);
            // A revision older than this entry means that the request was deduplicated.
            let replays = results.iter().filter(|(revision, _)| *revision <= before).count();
            if replays > 0 {
                metrics::api_idempotent_replays(replays as u64);
            }
            for (responder, reply) in responders.into_iter().zip(results) {
                responder.respond(committed(reply));
            }
        }
        Err(error) => {
            let error = match error {
                ProposeError::NotLeader { .. } => WriteError::NotLeader,
                ProposeError::TooLarge { bytes, limit } => WriteError::TooLarge { bytes, limit },
                ProposeError::Unknown | ProposeError::Stopped => WriteError::Unknown,
            };
            metrics::raft_proposals_failed(error.label(), count);
            for responder in responders {
                responder.respond(Err(error.clone()));
            }
        }
    }
}

fn committed((revision, outcome): Reply) -> Result<Committed, WriteError> {
    Ok(Committed { revision, receipt: outcome? })
}
