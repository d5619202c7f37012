//! The only writer to Raft. Batches queued commands into log entries.
//!
//! Each command in an entry has its own result, so hundreds of writes can share one replication round. The queue is
//! bounded: user writes fail immediately when it is full, while controller and agent writes wait for permits.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use prost::Message as _;
use quorate_base::{tasks::TaskGroup, time::Clock};
use quorate_model::{ClusterVersion, Name, Revision, TaskId, Term};
use quorate_raft::{Node, ProposeError, Reply};
use quorate_state::{
    Actor, Command, Envelope, ErrorKind, Receipt, Rejection, Request,
    pb::{AuditContext, operation::Area, rollout_operation::Kind as Rollout},
};
use quorate_telemetry::{
    metrics,
    trace::{self, Span},
};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tracing::{Instrument as _, debug};

use crate::access;

/// Queue capacity in commands.
const QUEUE: usize = 8192;
/// Permits for controller and agent writes, one per affected task. This much commits in a second or two, well
/// before callers time out.
const FENCED: u32 = 32_768;
/// Minimum permits per command, which leaves half of the queue for users.
const MIN_FENCED: u32 = FENCED / (QUEUE as u32 / 2);
/// Commands in one entry.
const BATCH: usize = 512;
/// Bytes in one entry, well below what peers accept in one message.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum tasks affected by an entry, unless a single command exceeds it. Applying an entry blocks readers.
const BATCH_TASKS: usize = 1024;
/// Maximum commands deferred to later entries.
const MAX_DEFERRED: usize = BATCH;
/// Maximum entries in flight. Later commands share the next entry, because per-entry costs dominate.
const IN_FLIGHT: usize = 4;
/// How long commands gather behind an entry in flight before they get their own. A local commit ends sooner, and a slow
/// one is pipelined.
const GATHER: Duration = Duration::from_millis(2);
/// The pause after an entry with the reports of several agents, which suggests that many more are coming.
const GATHER_REPORTS: Duration = Duration::from_millis(10);
/// The number of reports in one entry that causes that pause.
const MANY_REPORTS: usize = 4;
/// How long to wait for a commit before reporting an unknown outcome.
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
    /// The queue is full; nothing was done.
    #[error("this manager's write queue is full")]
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
            Self::TooLarge { .. } => "too_large",
            Self::Overloaded => "overloaded",
            Self::Stopped => "stopped",
        }
    }
}

struct Proposal {
    envelope: Envelope,
    size: Size,
    responder: Responder,
}

/// Delivers a command's result. The command counts as pending until this is dropped.
struct Responder {
    to: oneshot::Sender<Result<Committed, WriteError>>,
    _pending: Pending,
}

impl Responder {
    fn respond(self, result: Result<Committed, WriteError>) {
        // The caller may have timed out, which does not affect the write.
        let _gone = self.to.send(result);
    }
}

/// A guard that counts one pending command.
struct Pending(Arc<AtomicUsize>);

impl Pending {
    fn of(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count.clone())
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A cheaply cloneable handle to the write path.
#[derive(Clone)]
pub struct Proposer {
    node: Node,
    queue: mpsc::Sender<Proposal>,
    /// Permits for controller and agent writes.
    fenced: Arc<Semaphore>,
    clock: Clock,
    pending: Arc<AtomicUsize>,
}

impl Proposer {
    /// Spawns the batching task in `group`.
    pub fn start(node: Node, clock: Clock, group: &TaskGroup) -> Self {
        let (queue, proposals) = mpsc::channel(QUEUE);
        group.spawn(
            quorate_base::tasks::TaskKind::critical("proposer"),
            run_batcher(node.clone(), clock.clone(), proposals),
        );
        Self {
            node,
            queue,
            fenced: Arc::new(Semaphore::new(FENCED as usize)),
            clock,
            pending: Arc::default(),
        }
    }

    /// Commands that wait to be proposed or committed.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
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

    /// Writes a controller's or agent's command, which is rejected unless it commits in `term`. Waits for permits
    /// if too many are in flight.
    ///
    /// # Errors
    /// [`WriteError`]
    pub async fn submit_fenced(
        &self,
        actor: Actor,
        term: Term,
        command: Command,
    ) -> Result<Committed, WriteError> {
        let bytes = rough_size(&command);
        let permits = u32::try_from(tasks(&command)).unwrap_or(FENCED).clamp(MIN_FENCED, FENCED);
        let _permits = self.fenced.acquire_many(permits).await.map_err(|_closed| WriteError::Stopped)?;
        self.send(Envelope { fence: Some(term), ..self.envelope(actor, command) }, bytes).await
    }

    /// Checks a command against the cluster version and the caller's permissions.
    fn admit(&self, envelope: &mut Envelope) -> Result<(), Rejection> {
        let view = self.node.view();
        // A manager that does not support the command would halt or diverge when applying it.
        view.allows(&envelope.command)?;
        if view.settings().version == ClusterVersion::V1 {
            envelope.audit = None;
        }
        // Handlers check earlier. Checking here too means that none can forget.
        let Command::ApplyJob { spec, .. } = &envelope.command else { return Ok(()) };
        access::check_spec(&view, spec)
            .map_err(|denied| Rejection::new(ErrorKind::PermissionDenied, denied.message))
    }

    async fn send(&self, mut envelope: Envelope, mut bytes: usize) -> Result<Committed, WriteError> {
        self.admit(&mut envelope)?;
        if let Some(audit) = &envelope.audit {
            bytes += audit.encoded_len();
            access::already_audited();
        }
        let size = Size { bytes, tasks: tasks(&envelope.command) };
        let (to, receiver) = oneshot::channel();
        let responder = Responder { to, _pending: Pending::of(&self.pending) };
        self.queue.try_send(Proposal { envelope, size, responder }).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => WriteError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => WriteError::Stopped,
        })?;
        let wait = crate::deadline::at_most(&self.clock, self.node.extend_deadline(DEADLINE));
        match tokio::time::timeout(wait, receiver).await {
            Ok(Ok(result)) => result,
            // The proposer stopped or the wait timed out. The command may still commit.
            Ok(Err(_)) | Err(_) => Err(WriteError::Unknown),
        }
    }
}

#[cfg(test)]
impl Proposer {
    /// Wraps this proposer so that the first command of each kind fails with `error`.
    pub(crate) fn failing_once(&self, error: WriteError, group: &TaskGroup) -> Self {
        let (queue, mut proposals) = mpsc::channel::<Proposal>(QUEUE);
        let rest = self.queue.clone();
        let responder = async move {
            let mut failed = BTreeSet::new();
            while let Some(proposal) = proposals.recv().await {
                if failed.insert(proposal.envelope.command.kind().number()) {
                    proposal.responder.respond(Err(error.clone()));
                } else {
                    rest.send(proposal).await.map_err(|_| WriteError::Stopped)?;
                }
            }
            Ok::<(), WriteError>(())
        };
        group.spawn(quorate_base::tasks::TaskKind::critical("failing proposer"), responder);
        Self { queue, ..self.clone() }
    }
}

/// What a command adds to its entry.
#[derive(Debug, Clone, Copy)]
struct Size {
    bytes: usize,
    tasks: usize,
}

impl Size {
    fn and(self, more: Self) -> Self {
        Self { bytes: self.bytes.saturating_add(more.bytes), tasks: self.tasks.saturating_add(more.tasks) }
    }

    fn is_too_much(self) -> bool {
        self.bytes > BATCH_BYTES || self.tasks > BATCH_TASKS
    }
}

/// How many tasks a command touches.
fn tasks(command: &Command) -> usize {
    match command {
        Command::AssignTasks { placements } => placements.len(),
        Command::SetDesired { tasks, .. }
        | Command::OrphanTasks { tasks }
        | Command::RemoveTasks { tasks }
        | Command::RestartTasks { tasks } => tasks.len(),
        Command::ExplainTasks { groups } => groups.iter().map(|(_, tasks)| tasks.len()).sum(),
        Command::ReportStatuses { reports, .. } => reports.len(),
        Command::CreateTasks { groups, .. } => groups.iter().map(|g| g.count as usize).sum(),
        _ => 1,
    }
}

/// The object that a user command edits. An entry holds at most one edit per object, because its revision becomes
/// the etag.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Edited {
    Job(Name, Name),
    Task(TaskId),
}

impl Edited {
    fn by(command: &Command) -> Option<Self> {
        match command {
            Command::ApplyJob { spec, .. } => Some(Self::Job(spec.namespace.clone(), spec.name.clone())),
            Command::ScaleJob { namespace, name, .. } | Command::DeleteJob { namespace, name, .. } => {
                Some(Self::Job(namespace.clone(), name.clone()))
            }
            Command::OrderTask { task, .. } => Some(Self::Task(*task)),
            Command::Operation(operation) => {
                let Area::Rollout(rollout) = operation.area() else { return None };
                let (namespace, job) = match rollout.kind.as_ref()? {
                    Rollout::Control(edit) => (&edit.namespace, &edit.job),
                    Rollout::Revert(edit) => (&edit.namespace, &edit.job),
                    Rollout::Restart(edit) => (&edit.namespace, &edit.job),
                    _ => return None,
                };
                Some(Self::Job(namespace.parse().ok()?, job.parse().ok()?))
            }
            _ => None,
        }
    }
}

/// About how many bytes a controller's command takes in the log.
fn rough_size(command: &Command) -> usize {
    const PER_ITEM: usize = 12;
    const PER_REPORT: usize = 128;
    match command {
        Command::AssignTasks { placements } => placements.len() * PER_ITEM,
        Command::SetDesired { tasks, .. }
        | Command::OrphanTasks { tasks }
        | Command::RemoveTasks { tasks }
        | Command::RestartTasks { tasks } => tasks.len() * PER_ITEM,
        Command::ExplainTasks { groups } => groups.iter().map(|(_, t)| 512 + t.len() * PER_ITEM).sum(),
        Command::ReportStatuses { reports, .. } => {
            reports.iter().map(|r| PER_REPORT + r.status.reason.len() + r.status.instance.len()).sum()
        }
        Command::CreateTasks { groups, .. } => groups.len() * 2 * PER_ITEM,
        Command::RegisterNode { facts, .. } => {
            512 + facts.labels.iter().map(|(k, v)| k.len() + v.len()).sum::<usize>()
        }
        Command::Operation(operation) => 64 + operation.encoded_len(),
        Command::ApplyJob { .. } => 16 << 10,
        Command::ScaleJob { .. }
        | Command::DeleteJob { .. }
        | Command::SetJobStatus { .. }
        | Command::ForgetJob { .. }
        | Command::OrderTask { .. }
        | Command::SetNodeStatus { .. }
        | Command::UpsertManager { .. }
        | Command::RemoveManager { .. }
        | Command::UpdateSettings { .. }
        | Command::InitCluster { .. }
        | Command::RaiseVersion { .. }
        | Command::MarkState => 512,
    }
}

async fn run_batcher(
    node: Node,
    clock: Clock,
    mut proposals: mpsc::Receiver<Proposal>,
) -> Result<(), std::convert::Infallible> {
    let mut in_flight = FuturesUnordered::new();
    let mut deferred = VecDeque::new();
    loop {
        let free = in_flight.len() < IN_FLIGHT;
        // Deferred commands go first, once another entry may be proposed.
        if !free || deferred.is_empty() {
            tokio::select! {
                biased;
                Some(()) = in_flight.next(), if !in_flight.is_empty() => continue,
                proposal = proposals.recv(), if free => match proposal {
                    Some(proposal) => deferred.push_back(proposal),
                    None => break,
                },
            }
        }
        let batch = batch(&mut deferred, || proposals.try_recv().ok());
        let reports =
            batch.iter().filter(|one| matches!(one.envelope.command, Command::ReportStatuses { .. }));
        let burst = batch.len() >= MANY_REPORTS && reports.count() == batch.len();
        let backlog = !deferred.is_empty() || batch.len() == BATCH;
        in_flight.push(commit(node.clone(), clock.clone(), batch));
        if !backlog {
            let gathered = async {
                while in_flight.next().await.is_some() {}
                if burst {
                    std::future::pending::<()>().await;
                }
            };
            let _either = tokio::time::timeout(if burst { GATHER_REPORTS } else { GATHER }, gathered).await;
        }
    }
    while in_flight.next().await.is_some() {}
    Ok(())
}

/// Builds the next batch from deferred commands, then new ones. Defers those that do not fit, preserving their
/// order.
fn batch(deferred: &mut VecDeque<Proposal>, mut more: impl FnMut() -> Option<Proposal>) -> Vec<Proposal> {
    let mut waiting = std::mem::take(deferred);
    let (mut batch, mut edited) = (Vec::new(), BTreeSet::new());
    let mut size = Size { bytes: 0, tasks: 0 };
    while batch.len() < BATCH && deferred.len() < MAX_DEFERRED {
        let Some(proposal) = waiting.pop_front().or_else(&mut more) else { break };
        if Edited::by(&proposal.envelope.command).is_some_and(|one| !edited.insert(one)) {
            deferred.push_back(proposal);
            continue;
        }
        size = size.and(proposal.size);
        if size.is_too_much() && !batch.is_empty() {
            deferred.push_back(proposal);
            break;
        }
        batch.push(proposal);
    }
    deferred.append(&mut waiting);
    batch
}

/// Proposes one entry and delivers the results.
async fn commit(node: Node, clock: Clock, batch: Vec<Proposal>) {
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

#[cfg(test)]
mod tests;
