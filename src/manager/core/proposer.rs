//! The only writer to Raft. Batches queued commands into log entries.
//!
//! Each command in an entry has its own result, so hundreds of writes can share one replication round. Writes wait in
//! one of four lanes, in which callers take turns by cost. Users' writes must be admitted. Those of managers and
//! agents wait instead: each of these has only a bounded number outstanding.

mod admission;
mod batcher;
mod cost;
mod entry;
mod fair_queue;
mod lane;
mod large;
mod queue;

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use prost::Message as _;
use quorate_base::{
    tasks::{TaskGroup, TaskKind},
    time::{Clock, format_duration},
};
use quorate_model::{ClusterVersion, Revision, Term, quantity};
use quorate_raft::{MAX_TRANSFER, Node};
use quorate_state::{
    Actor, Command, Envelope, ErrorKind, Receipt, Rejection, Request, State, pb::AuditContext,
};
use quorate_telemetry::{
    metrics,
    trace::{self, Span},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::{Instrument as _, debug};

use self::{
    admission::{Admission, Class},
    batcher::Batcher,
    entry::Edited,
    queue::{Hold, Proposal, Queue, Responder, Response},
};
use crate::{access, request::deadline};

pub(crate) use self::{
    admission::{BacklogGauge, RETRY_AFTER},
    lane::Lane,
};

/// How long a client waits for a commit before the outcome is reported as unknown.
const DEADLINE: Duration = Duration::from_secs(10);

/// A committed and applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The revision of the write, or of the original attempt if this was a retry.
    pub revision: Revision,
    /// The command's result.
    pub receipt: Receipt,
}

/// A failed write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The state machine refused it; nothing was changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// This manager is not the leader; nothing was done.
    #[error("this manager is not the leader")]
    NotLeader,
    /// The write may or may not have been committed.
    #[error("the outcome of the write is unknown")]
    Unknown,
    /// One log entry cannot hold it; nothing was done.
    #[error("the write is {bytes} bytes; the limit for a log entry is {limit}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The links between the managers are too narrow for it; nothing was done.
    #[error(
        "the write is {}, which would not reach the other managers within {}, and would hold up all other writes; make \
         it smaller, or check the network between the managers",
        quantity::memory(*.bytes as u64),
        format_duration(MAX_TRANSFER)
    )]
    TooLargeForLinks {
        /// Its size.
        bytes: usize,
    },
    /// The caller has submitted more than the cluster can take; nothing was done.
    #[error("the cluster is overloaded, and refused this write; it takes no more of this caller's for now")]
    Overloaded,
    /// This manager is stopping; nothing was done.
    #[error("this manager is stopping")]
    Stopped,
}

impl WriteError {
    /// The metric label.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Rejected(_) => "rejected",
            Self::NotLeader => "not_leader",
            Self::Unknown => "unknown",
            Self::TooLarge { .. } | Self::TooLargeForLinks { .. } => "too_large",
            Self::Overloaded => "overloaded",
            Self::Stopped => "stopped",
        }
    }
}

/// A cheaply cloneable handle to the write path.
#[derive(Clone)]
pub struct Proposer {
    node: Node,
    clock: Clock,
    shared: Arc<Shared>,
}

struct Shared {
    /// In the order of [`Lane::ALL`].
    queues: [Arc<Queue>; Lane::ALL.len()],
    admission: Admission,
    pending: Arc<AtomicUsize>,
    /// Held by a client's large write from its test until its result.
    large_write: Arc<Semaphore>,
}

impl Proposer {
    /// Spawns the lanes' tasks in `group`.
    pub fn start(node: Node, clock: Clock, group: &TaskGroup) -> Self {
        Self::start_with(node, clock, group, batcher::commit)
    }

    /// Like [`Self::start`], with the function that commits an entry.
    fn start_with<F: Future<Output = ()> + Send + 'static>(
        node: Node,
        clock: Clock,
        group: &TaskGroup,
        commit: impl Fn(Node, Clock, Vec<Proposal>) -> F + Clone + Send + 'static,
    ) -> Self {
        let queues = Lane::ALL.map(|lane| {
            let queue = Arc::<Queue>::default();
            let batcher = Batcher { lane, queue: queue.clone(), node: node.clone(), clock: clock.clone() };
            let node = node.clone();
            let clock = clock.clone();
            let commit = commit.clone();
            let run = batcher.run(move |entry| commit(node.clone(), clock.clone(), entry));
            group.spawn(TaskKind::critical("proposer"), run);
            queue
        });
        let large_write = Arc::new(Semaphore::new(1));
        let shared = Shared { queues, admission: Admission::new(), pending: Arc::default(), large_write };
        Self { node, clock, shared: Arc::new(shared) }
    }

    /// Commands that wait to be proposed or committed.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.shared.pending.load(Ordering::Relaxed)
    }

    /// The gauge through which the controller limits new work. There is one at a time.
    pub(crate) fn backlog_gauge(&self) -> BacklogGauge {
        self.shared.admission.controller.gauge()
    }

    /// The same for the status reports that the dispatcher has not submitted yet.
    pub(crate) fn report_gauge(&self) -> BacklogGauge {
        self.shared.admission.dispatcher.gauge()
    }

    /// The same for the placed tasks that their agents have not accepted yet.
    pub(crate) fn assignment_gauge(&self) -> BacklogGauge {
        self.shared.admission.assignments.gauge()
    }

    /// Updates the metrics that are measured at scrape time.
    pub(crate) fn export(&self) {
        metrics::raft_proposals_pending(self.pending());
        metrics::write_backlog(self.backlog());
        for lane in Lane::ALL {
            metrics::write_queue_cost(lane.label(), self.queue(lane).cost());
        }
    }

    /// How far the work that follows from admitted writes lags behind.
    fn backlog(&self) -> Duration {
        let reported = self.shared.admission.backlog(self.clock.monotonic());
        reported.max(self.queue(Lane::Reports).delay())
    }

    fn queue(&self, lane: Lane) -> &Queue {
        &self.shared.queues[lane as usize]
    }

    /// Writes on behalf of a client. `bytes` is about the size of the encoded command.
    ///
    /// # Errors
    /// [`WriteError`]; its variants say what is known of the outcome.
    pub async fn submit(
        &self,
        actor: Actor,
        request: Option<Request>,
        command: Command,
        bytes: usize,
    ) -> Result<Committed, WriteError> {
        let audit = access::audit_context().filter(|_| matches!(actor, Actor::User(_)));
        self.submit_traced(Envelope { request, audit, ..self.envelope(actor, command) }, bytes).await
    }

    /// Like [`Self::submit`], for an audited request that did not arrive on the API port.
    ///
    /// # Errors
    /// As [`Self::submit`].
    pub async fn submit_audited(
        &self,
        actor: Actor,
        request: Option<Request>,
        command: Command,
        bytes: usize,
        context: AuditContext,
    ) -> Result<Committed, WriteError> {
        let audit = Some(Arc::new(context));
        self.submit_traced(Envelope { request, audit, ..self.envelope(actor, command) }, bytes).await
    }

    fn envelope(&self, actor: Actor, command: Command) -> Envelope {
        Envelope {
            proposed_at: self.clock.now(),
            fence: None,
            actor,
            request: None,
            trace: None,
            audit: None,
            command,
        }
    }

    async fn submit_traced(&self, mut envelope: Envelope, bytes: usize) -> Result<Committed, WriteError> {
        let request_id = envelope.request.as_ref().map(|request| tracing::field::display(request.id.clone()));
        // An error-level span keeps the request ID on log lines at every filter level.
        let span = tracing::error_span!("write", request_id);
        let submission = async {
            let from = trace::current();
            let part = Span::begin("raft.propose", from, self.clock.now());
            let started = self.clock.monotonic();
            // The command carries this context, so its effects on any machine become child spans.
            envelope.trace = part.as_ref().map(Span::context).or(from);
            let written = self.send(envelope, bytes).await;
            if let Some(part) = part {
                let took = self.clock.monotonic().since(started);
                part.end(took, written.as_ref().err().map(ToString::to_string));
            }
            match &written {
                Ok(committed) => debug!(revision = committed.revision.0, "written"),
                Err(error) => debug!(%error, "not written"),
            }
            written
        };
        submission.instrument(span).await
    }

    /// Writes a controller's or agent's command, which is rejected unless it commits in `term`. It waits for its turn
    /// in the lane that suits it, however long that takes.
    ///
    /// # Errors
    /// [`WriteError`], but never [`WriteError::Overloaded`].
    pub async fn submit_fenced(
        &self,
        actor: Actor,
        term: Term,
        command: Command,
    ) -> Result<Committed, WriteError> {
        self.send_fenced(None, actor, term, command).await
    }

    /// Like [`Self::submit_fenced`], in the given lane. One actor's commands in one lane reach the log in the order in
    /// which their futures were first polled. Dropping the future may withdraw the command.
    pub(crate) async fn submit_in(
        &self,
        lane: Lane,
        actor: Actor,
        term: Term,
        command: Command,
    ) -> Result<Committed, WriteError> {
        self.send_fenced(Some(lane), actor, term, command).await
    }

    async fn send_fenced(
        &self,
        lane: Option<Lane>,
        actor: Actor,
        term: Term,
        command: Command,
    ) -> Result<Committed, WriteError> {
        let bytes = cost::rough_size(&command);
        let envelope = Envelope { fence: Some(term), ..self.envelope(actor, command) };
        let response = self.enqueue(lane, envelope, bytes, None)?;
        // Needs no deadline: every entry in flight has one, so the queue always moves.
        result_of(response).await
    }

    async fn send(&self, envelope: Envelope, bytes: usize) -> Result<Committed, WriteError> {
        let wait = deadline::at_most(&self.clock, self.node.extend_deadline(DEADLINE));
        // If the wait times out, the command may still commit.
        let written = if bytes >= large::MIN_BYTES {
            let wait = deadline::at_most(&self.clock, wait + large::EXTRA_WAIT);
            tokio::time::timeout(wait, Box::pin(self.send_large(envelope, bytes))).await
        } else {
            let is_call = matches!(envelope.actor, Actor::User(_));
            let hold = is_call.then(|| self.queue(Lane::Calls).hold());
            let response = self.enqueue(None, envelope, bytes, None)?;
            tokio::time::timeout(wait, result_after_others(response, hold)).await
        };
        written.unwrap_or(Err(WriteError::Unknown))
    }

    fn enqueue(
        &self,
        lane: Option<Lane>,
        mut envelope: Envelope,
        mut bytes: usize,
        turn: Option<OwnedSemaphorePermit>,
    ) -> Result<Response, WriteError> {
        let view = self.node.view();
        check(&view, &mut envelope)?;
        let is_audited = envelope.audit.is_some();
        bytes += envelope.audit.as_ref().map_or(0, |audit| audit.encoded_len());
        let now = self.clock.monotonic();
        let class = Class::of(&view, &envelope);
        if class == Class::NewWork {
            let limit = self.node.extend_deadline(admission::MAX_BACKLOG);
            self.shared.admission.ration(&envelope.actor, self.backlog(), limit, now)?;
        }
        let edited = Edited::by(&envelope.command);
        let cost = cost::of(&view, &envelope.command, edited.as_ref(), bytes);
        let lane = lane.unwrap_or_else(|| Lane::of(&envelope.actor, &envelope.command, cost));
        let (responder, response) = Responder::new(&self.shared.pending);
        let responder = responder.holding(turn);
        self.queue(lane).push(cost, Proposal { envelope, class, edited, queued_at: now, responder })?;
        // Only now: a refused write has no log entry that would record it.
        if is_audited {
            access::already_audited();
        }
        Ok(response)
    }
}

/// If the proposer stops first, the command may still commit.
async fn result_of(response: Response) -> Result<Committed, WriteError> {
    response.await.unwrap_or(Err(WriteError::Unknown))
}

/// Keeps `hold` until the calls that this thread is ready to handle have had their turn, so that they share the entry. On an
/// idle thread that takes no time.
async fn result_after_others(response: Response, hold: Option<Hold<'_>>) -> Result<Committed, WriteError> {
    let mut result = pin!(result_of(response));
    if let Some(_hold) = hold {
        tokio::select! {
            biased;
            result = &mut result => return result,
            () = tokio::task::yield_now() => {}
        }
    }
    result.await
}

/// Checks a command against the cluster version and the caller's permissions.
fn check(view: &State, envelope: &mut Envelope) -> Result<(), Rejection> {
    // A manager that does not support the command would halt or diverge when applying it.
    let version = view.settings().version;
    if version < ClusterVersion::FLOOR {
        if !leads_to_floor(&envelope.command) {
            return Err(Rejection::NeedsVersion { needs: ClusterVersion::FLOOR, version });
        }
        // Not every version below the floor has an audit log.
        envelope.audit = None;
    }
    view.allows(&envelope.command)?;
    // Handlers check earlier. Checking here too means that none can forget.
    let Command::ApplyJob { spec, .. } = &envelope.command else { return Ok(()) };
    access::check_spec(view, spec)
        .map_err(|denied| Rejection::new(ErrorKind::PermissionDenied, denied.message))
}

/// Whether a command is needed to form a cluster or to raise its version. Every version has these.
fn leads_to_floor(command: &Command) -> bool {
    matches!(
        command,
        Command::UpdateSettings { .. }
            | Command::InitCluster { .. }
            | Command::UpsertManager { .. }
            | Command::RemoveManager { .. }
            | Command::RaiseVersion { .. }
    )
}

#[cfg(test)]
mod tests;
