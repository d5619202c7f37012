//! One agent's session with the leader.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use quorate_base::time::Mono;
use quorate_model::{Name, NodeId, NodeStatus};
use quorate_telemetry::metrics;
use quorate_wire::{
    agent::{self as pb, session_request, session_response},
    common::duration,
    status::Reason,
};
use tonic::{Status, Streaming};
use tracing::{info, warn};

use crate::{
    core::Leading,
    dispatcher::{
        Dispatcher, Handle, Managers, Outbox, agent_addresses, managers_of,
        set::{self, Told},
        statuses,
    },
    proposer::WriteError,
};

/// Changes of a node's tasks within this time go out as one message.
const QUIET: Duration = Duration::from_millis(1);
/// Status batches of one agent under way at once.
const REPORTS_IN_FLIGHT: usize = 8;
/// Leases for which an agent that is heard may read nothing: it reads on when it has done what it was told, and that may be
/// to look at thousands of containers.
const MAX_FULL: u32 = 6;
/// Messages of an agent that are still looked at after a newer session has taken over, for the count.
const MAX_LATE: usize = 64;
/// Heartbeats per lease.
const BEATS_PER_LEASE: u32 = 5;
/// Heartbeats per answer: with thousands of agents, answers cost more than the heartbeats.
const BEATS_PER_ANSWER: u32 = 2;

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    /// The agent went silent.
    #[error("agent {0} was silent for a whole lease")]
    Silent(Name),
    /// The stream broke.
    #[error("the stream broke: {0}")]
    Broken(Box<Status>),
    /// The agent does not read.
    #[error("the agent does not read its messages")]
    NotReading,
    /// The log could not be written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// Another manager may lead by now.
    #[error("no quorum confirms that this manager leads: it gives no orders")]
    Deposed,
    /// The agent was refused.
    #[error("the agent was refused: {0}")]
    Refused(String),
}

/// The leader's end of a session.
pub(super) struct Session {
    dispatcher: Dispatcher,
    leading: Leading,
    outbox: Outbox,
    inbound: Streaming<pb::SessionRequest>,
    /// That of the settings when the session began: what an agent was told holds for its session.
    lease: Duration,
    deferred: Option<Box<registration::DeferredFacts>>,
}

/// Whom the session is with.
struct Who {
    node: NodeId,
    name: Name,
    /// Identity of the agent's data directory.
    agent: String,
    /// It may know already what it is to run.
    holds_set: bool,
}

/// What was told to the agent so far.
struct Stage {
    node: NodeId,
    name: Name,
    /// Identity of the agent's data directory.
    agent: String,
    told: Told,
    /// Of `told`: what the agent's heartbeats are compared with.
    hash: u64,
    sequence: u64,
    /// Of `sequence`: what the agent has applied.
    acked: u64,
    /// When its next heartbeat is due.
    beat: Mono,
    /// Heartbeats since the last answer.
    beats: u32,
    /// Which managers it was told of.
    managers: Managers,
    /// Since when there is no room for another message to it.
    full: Option<Mono>,
    /// Statuses that are written, and not acknowledged yet.
    owed: Vec<pb::StatusMark>,
}

impl Session {
    pub(super) fn new(
        dispatcher: Dispatcher,
        leading: Leading,
        outbox: Outbox,
        inbound: Streaming<pb::SessionRequest>,
    ) -> Self {
        let lease = dispatcher.core.node.view().settings().node_lease;
        Self { dispatcher, leading, outbox, inbound, lease, deferred: None }
    }

    pub(super) async fn run(mut self, hello: pb::Hello) -> Result<(), SessionError> {
        let (node, name) = match Box::pin(self.register(&hello)).await {
            Ok(registered) => registered,
            Err(SessionError::Refused(text)) => return Err(SessionError::Refused(text)),
            Err(error) => {
                // Most often: this manager just lost its leadership.
                self.send_body(redirect_body(&self.dispatcher)).await?;
                return Err(error);
            }
        };
        self.leading.liveness.heard(node);
        let handle = self.dispatcher.enter(node, &self.outbox);
        // Counted as lost between its registration and here, it has to register again.
        let view = self.dispatcher.core.node.view();
        if view.node(node).is_none_or(|n| n.status != NodeStatus::Ready) {
            self.dispatcher.leave(node, &handle);
            return self.send_body(redirect_body(&self.dispatcher)).await;
        }
        info!(node = %name, term = self.leading.fence.term.0, "agent session opened");
        let who = Who { node, name: name.clone(), agent: hello.agent_id.clone(), holds_set: hello.holds_set };
        drop(hello);
        let ended = self.serve(who, &handle).await;
        self.dispatcher.leave(node, &handle);
        info!(node = %name, "agent session closed");
        ended
    }

    async fn serve(&mut self, who: Who, handle: &Handle) -> Result<(), SessionError> {
        // What is done now and then has its memory only meanwhile: thousands of sessions do nothing at the moment.
        let mut stage = Box::pin(self.open(who)).await?;
        let mut reports = FuturesUnordered::new();
        let silence = tokio::time::sleep(self.lease);
        tokio::pin!(silence);
        let clock = self.dispatcher.core.clock.clone();
        let resync = clock.sleep(self.until_resync());
        tokio::pin!(resync);
        loop {
            self.retry_deferred(&stage).await?;
            let room = Box::pin(self.has_room(&mut stage)).await?;
            // Else the log is slow, or the agent.
            let reading = reports.len() < REPORTS_IN_FLIGHT && stage.owed.len() < statuses::MAX_BATCH;
            let _unread = (!reading).then(|| self.leading.liveness.unread(stage.node));
            tokio::select! {
                biased;
                () = self.leading.group.cancelled() => {
                    self.take_leave();
                    return Ok(());
                }
                () = handle.superseded.cancelled() => {
                    discard(&mut self.inbound);
                    return Ok(());
                }
                // What it is told next waits, and becomes one message meanwhile; what it says is heard.
                permit = self.outbox.reserve(), if !room => {
                    drop(permit.map_err(|_closed| SessionError::NotReading)?);
                }
                Some(done) = reports.next(), if !reports.is_empty() => {
                    let written: Result<pb::StatusAck, WriteError> = done;
                    silence.as_mut().reset(self.silent_at());
                    stage.owed.extend(written?.marks);
                }
                message = self.inbound.message(), if reading => {
                    let Some(message) = message.map_err(|s| SessionError::Broken(Box::new(s)))? else { return Ok(()) };
                    self.leading.liveness.heard(stage.node);
                    silence.as_mut().reset(self.silent_at());
                    match message.body {
                        Some(session_request::Body::Status(batch)) => {
                            let report = Box::pin(self.report(&stage, batch)).await?;
                            reports.push(report.boxed());
                        }
                        Some(session_request::Body::Heartbeat(beat)) => {
                            if self.heartbeat(&mut stage, beat) {
                                Box::pin(self.complete(&mut stage, "mismatch")).await?;
                            }
                        }
                        Some(session_request::Body::SetWanted(pb::SetWanted {})) => {
                            Box::pin(self.complete(&mut stage, "asked")).await?;
                        }
                        Some(session_request::Body::Facts(facts)) => {
                            Box::pin(self.update_facts(&stage, facts)).await?;
                            silence.as_mut().reset(self.silent_at());
                        }
                        // A second hello says nothing new, and kinds that only newer agents know say nothing at all.
                        Some(session_request::Body::Hello(_)) | None => {}
                    }
                }
                () = handle.dirty.notified(), if room => {
                    tokio::time::sleep(QUIET).await;
                    Box::pin(self.advance(&mut stage)).await?;
                }
                () = &mut resync, if room => {
                    Box::pin(self.complete(&mut stage, "periodic")).await?;
                    resync.set(clock.sleep(self.until_resync()));
                }
                () = &mut silence, if reading => {
                    self.must_be_heard(&stage)?;
                    silence.as_mut().reset(self.silent_at());
                }
            }
        }
    }

    /// Whether the agent can be told anything at the moment. What it waits for comes first.
    async fn has_room(&self, stage: &mut Stage) -> Result<bool, SessionError> {
        if self.outbox.capacity() > 0 {
            stage.full = None;
            if !stage.owed.is_empty() {
                let marks = std::mem::take(&mut stage.owed);
                self.send_body(session_response::Body::Ack(pb::StatusAck { marks })).await?;
            }
            return Ok(self.outbox.capacity() > 0);
        }
        let now = self.dispatcher.core.clock.monotonic();
        if now.since(*stage.full.get_or_insert(now)) >= self.lease * MAX_FULL {
            return Err(SessionError::NotReading);
        }
        Ok(false)
    }

    /// A last word, if there is room for it: the term's end waits for nobody.
    fn take_leave(&self) {
        let body = Some(redirect_body(&self.dispatcher));
        let _full = self.outbox.try_send(Box::new(pb::SessionResponse { body }));
    }

    /// A leader that is short of processors hears everybody late.
    fn must_be_heard(&self, stage: &Stage) -> Result<(), SessionError> {
        if self.leading.liveness.quiet(stage.node) >= self.lease {
            return Err(SessionError::Silent(stage.name.clone()));
        }
        Ok(())
    }

    /// When an agent that says nothing from now on was silent for a whole lease.
    fn silent_at(&self) -> tokio::time::Instant {
        let at = self.dispatcher.core.clock.monotonic().saturating_add(self.lease);
        tokio::time::Instant::from_std(at.instant().into_std())
    }

    /// Welcome, and what the agent is to run.
    async fn open(&self, who: Who) -> Result<Stage, SessionError> {
        let Who { node, name, agent, holds_set } = who;
        let core = &self.dispatcher.core;
        let view = core.node.view();
        let lease = self.lease;
        let welcome = pb::Welcome {
            fence: Some(self.fence()),
            cluster_id: view.cluster().map(|c| c.to_string()).unwrap_or_default(),
            leader: core.name.to_string(),
            heartbeat: Some(duration(lease / BEATS_PER_LEASE)),
            lease: Some(duration(lease)),
            managers: agent_addresses(&view),
            node_id: node.0,
        };
        self.send_body(session_response::Body::Welcome(welcome)).await?;
        let told = set::wanted(&view, node);
        let hash = set::hash(&told);
        let beat = core.clock.monotonic().saturating_add(lease / BEATS_PER_LEASE);
        let managers = managers_of(&view);
        let stage = Stage {
            node,
            name,
            agent,
            told,
            hash,
            sequence: 1,
            acked: 0,
            beat,
            beats: 0,
            managers,
            full: None,
            owed: Vec::new(),
        };
        self.begin(&view, &stage, holds_set).await?;
        Ok(stage)
    }

    /// Writes statuses to the log, beside the session's other work.
    async fn report(
        &self,
        stage: &Stage,
        batch: pb::StatusBatch,
    ) -> Result<impl Future<Output = Result<pb::StatusAck, WriteError>> + use<>, SessionError> {
        let count = batch.statuses.len();
        if count > statuses::MAX_BATCH {
            metrics::agent_statuses_refused("too-many", count as u64);
            let text = format!("a batch of {count} statuses is too large: at most {}", statuses::MAX_BATCH);
            return self.refuse(Reason::BatchTooLarge, text).await;
        }
        let core = self.dispatcher.core.clone();
        Ok(statuses::write(core, self.leading.clone(), stage.node, stage.name.clone(), batch))
    }

    /// What a heartbeat tells. Returns whether the agent holds another set than the newest one that it was told.
    fn heartbeat(&self, stage: &mut Stage, beat: pb::Heartbeat) -> bool {
        let now = self.dispatcher.core.clock.monotonic();
        metrics::agent_heartbeat_lag(now.since(stage.beat));
        stage.beat = now.saturating_add(self.lease / BEATS_PER_LEASE);
        let acked = beat.applied_sequence.clamp(stage.acked, stage.sequence);
        metrics::agent_assignments_acked(acked - std::mem::replace(&mut stage.acked, acked));
        let differs = beat.applied_sequence == stage.sequence && beat.set_hash != stage.hash;
        self.dispatcher.memory.note(stage.node, beat);
        stage.beats += 1;
        if stage.beats >= BEATS_PER_ANSWER {
            self.answer(stage);
        }
        if differs {
            warn!(node = %stage.name, sequence = stage.sequence, "the agent holds another set than it was told");
        }
        differs
    }

    /// Tells that the leader leads and answers, and of new managers.
    fn answer(&self, stage: &mut Stage) {
        let view = self.dispatcher.core.node.view();
        let managers = managers_of(&view);
        let news = if managers == stage.managers { Vec::new() } else { agent_addresses(&view) };
        let heard = session_response::Body::Heard(pb::Heard { managers: news });
        // Not worth waiting for: the next one will tell the same.
        if self.outbox.try_send(Box::new(pb::SessionResponse { body: Some(heard) })).is_ok() {
            (stage.managers, stage.beats) = (managers, 0);
        }
    }

    fn fence(&self) -> pb::Fence {
        let fence = self.leading.fence;
        pb::Fence { epoch: fence.epoch.0, term: fence.term.0 }
    }

    async fn refuse<T>(&self, reason: Reason, message: String) -> Result<T, SessionError> {
        let refusal = pb::Refusal { reason: reason.to_string(), message: message.clone() };
        self.send_body(session_response::Body::Refusal(refusal)).await?;
        Err(SessionError::Refused(message))
    }

    /// An agent whose outbox stays full for a whole lease is cut off.
    async fn send_body(&self, body: session_response::Body) -> Result<(), SessionError> {
        let sent =
            self.outbox.send_timeout(Box::new(pb::SessionResponse { body: Some(body) }), self.lease).await;
        sent.map_err(|_| SessionError::NotReading)
    }
}

/// The words of a session that a newer one has replaced have no effect; statuses among them are counted.
fn discard(inbound: &mut Streaming<pb::SessionRequest>) {
    for _ in 0..MAX_LATE {
        let Some(Ok(Some(message))) = inbound.message().now_or_never() else { return };
        if let Some(session_request::Body::Status(batch)) = message.body {
            metrics::agent_statuses_refused("superseded", batch.statuses.len() as u64);
        }
    }
}

fn redirect_body(dispatcher: &Dispatcher) -> session_response::Body {
    dispatcher.redirect().body.unwrap_or(session_response::Body::Redirect(pb::Redirect::default()))
}

mod assignments;
mod registration;
#[cfg(test)]
mod tests;
