//! `ReadLogs`.

use std::{sync::Arc, time::Duration};

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::Name;
use quorate_wire::{
    agent::{self as agent, relay_order::Order, relay_request::Body},
    api::{self as pb, task_service_client::TaskServiceClient},
    common::duration,
    status::{ApiError, Reason},
};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status};

use super::{
    Placed, Relays, STALL_TIMEOUT,
    admission::Admission,
    forward::StreamKind,
    merge::{self, LogItem},
    node_permit, placed,
    select::{MAX_POSITIONS, Query, Source, TAIL},
};
use crate::{
    access,
    request::{
        RETRY_AFTER,
        output::{Disconnected, Output, ResponseStream, with_keepalive},
    },
};

/// Capacity of each task's merge queue.
pub(super) const QUEUE_CAPACITY: usize = 4;
/// Maximum number of notices or positions in one message.
pub(super) const MAX_PER_MESSAGE: usize = 4096;
/// Idle timeout for an agent's stream when not following.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The keepalive interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

impl Relays {
    /// Reads logs, here or at the leader.
    pub(crate) async fn read_logs(
        &self,
        request: Request<pb::ReadLogsRequest>,
    ) -> Result<Response<ResponseStream<pb::ReadLogsResponse>>, Status> {
        let query = Query::read(request.get_ref())?;
        if let Some(leader) = self.router.leader(&request).await? {
            let request = self.router.forwarded(request.into_inner());
            let call = async |channel| TaskServiceClient::new(channel).read_logs(request).await;
            return leader.stream(StreamKind::Log, call).await;
        }
        let leading = self.on_duty().await?;
        let (first, admission) = self.begin(&query).await?;
        let permit = self.permit()?;
        let (output, responses) = Output::new(STALL_TIMEOUT);
        let caller = access::caller_key();
        let reader = Reader { relays: self.clone(), caller, group: leading.group.clone(), query, output };
        leading.group.spawn(TaskKind::best_effort("logs"), async move {
            // The client disconnected or has already received the error.
            let _gone = reader.run(first, admission).await;
            drop(permit);
            Ok::<(), std::convert::Infallible>(())
        });
        Ok(Response::new(with_keepalive(responses, KEEPALIVE_INTERVAL)))
    }

    /// Returns the first response and the tasks to read. The view is not retained, because a log may be followed
    /// for days.
    async fn begin(&self, query: &Query) -> Result<(pb::ReadLogsResponse, Admission), ApiError> {
        let view = self.core.view(None).await?;
        let sources = query.sources(&view)?;
        if let ([only], true, false) = (sources.as_slice(), query.is_single(), query.follow) {
            // Nothing to read is an error here, not an empty log.
            placed(&view, only.task.clone())?;
        }
        let meta = Some(self.core.meta(&view));
        let pulse = Some(duration(KEEPALIVE_INTERVAL));
        // Include tasks with no lines yet, so that a resuming client misses none of them.
        let positions = positions(&sources);
        let omissions = query.omissions(&view, &sources).into_iter();
        let notices = omissions.map(|(task, text)| pb::LogNotice {
            task: task.to_string(),
            text,
            ended: false,
            kind: pb::LogNoticeKind::Omitted.into(),
        });
        let first =
            pb::ReadLogsResponse { meta, pulse, positions, notices: notices.collect(), ..Default::default() };
        let mut admission = Admission::default();
        admission.offer(sources);
        if query.follow {
            admission.exclude(query.ended(&view));
        }
        Ok((first, admission))
    }
}

/// One call, on the leader.
pub(super) struct Reader {
    pub(super) relays: Relays,
    /// The credential whose share of each node the logs count against.
    pub(super) caller: Option<Arc<str>>,
    pub(super) group: TaskGroup,
    pub(super) query: Query,
    pub(super) output: Output<pb::ReadLogsResponse>,
}

impl Reader {
    /// Reads the queued tasks.
    async fn run(
        mut self,
        first: pb::ReadLogsResponse,
        mut admission: Admission,
    ) -> Result<(), Disconnected> {
        self.output.send(first).await?;
        if self.query.follow {
            return self.follow(admission).await;
        }
        let sources = admission.fill();
        let skipped: Vec<&Source> = admission.waiting().iter().collect();
        for part in skipped.chunks(MAX_PER_MESSAGE) {
            let notices = part.iter().map(|source| notice(source, TOO_MANY, true)).collect();
            self.output.send(pb::ReadLogsResponse { notices, ..Default::default() }).await?;
        }
        self.merge(sources).await
    }

    /// Merges existing log lines by timestamp.
    async fn merge(mut self, sources: Vec<Source>) -> Result<(), Disconnected> {
        let single = self.query.is_single();
        let (fail, mut failed) = mpsc::channel(1);
        let mut items = Vec::new();
        for source in sources {
            let (send, receive) = mpsc::channel(QUEUE_CAPACITY);
            items.push(receive);
            let relays = self.relays.clone();
            let fail = fail.clone();
            let caller = self.caller.clone();
            self.group.spawn(TaskKind::best_effort("log"), async move {
                let mut progress = Progress::default();
                let read =
                    read(&relays, caller.as_deref(), &source, &mut progress, &send, Some(IDLE_TIMEOUT)).await;
                match read {
                    Ok(()) | Err(ReadError::Disconnected) => {}
                    Err(ReadError::Failed(error)) if single => {
                        let _gone = fail.try_send(error);
                    }
                    Err(ReadError::Failed(error)) => {
                        let _gone = send.send(LogItem::Notice(notice(&source, &error.message, true))).await;
                    }
                }
                Ok::<(), std::convert::Infallible>(())
            });
        }
        drop(fail);
        merge::by_time(items, &mut self.output).await?;
        self.output.end(failed.recv().await);
        Ok(())
    }
}

const TOO_MANY: &str = "skipped: too many tasks; request this task's log separately";

/// Why a log was not read to its end.
pub(super) enum ReadError {
    Disconnected,
    Failed(ApiError),
}

impl From<ApiError> for ReadError {
    fn from(error: ApiError) -> Self {
        Self::Failed(error)
    }
}

/// Progress through one task's log.
#[derive(Default)]
pub(super) struct Progress {
    /// The position after the last forwarded line. Empty means the start of the log.
    pub(super) cursor: Option<String>,
    /// Whether the client was notified that the agent is unreachable.
    pub(super) paused: bool,
}

/// Reads a task's log through one relay, updating `reached` as lines are forwarded.
pub(super) async fn read(
    relays: &Relays,
    caller: Option<&str>,
    source: &Source,
    reached: &mut Progress,
    send: &mpsc::Sender<LogItem>,
    silence: Option<Duration>,
) -> Result<(), ReadError> {
    let Placed { node, name, .. } = {
        let view = relays.core.node.view();
        placed(&view, view.task(source.task.id).unwrap_or(&source.task).clone())?
    };
    let _permit = node_permit(&relays.node_logs, caller, &name, "logs")?;
    let mut order = source.order.clone();
    if let Some(cursor) = &reached.cursor {
        order.cursor = cursor.clone();
        order.tail = None;
    }
    let mut link = relays.dispatcher.open_relay(node, &name, Order::Logs(order)).await?;
    if std::mem::take(&mut reached.paused) {
        let back = notice(source, "the agent is reachable again", false);
        let back = pb::LogNotice { kind: pb::LogNoticeKind::Resumed.into(), ..back };
        send.send(LogItem::Notice(back)).await.map_err(|_| ReadError::Disconnected)?;
    }
    loop {
        let received = match silence {
            None => tokio::select! {
                () = send.closed() => return Err(ReadError::Disconnected),
                received = link.hear() => received?,
            },
            Some(limit) => tokio::time::timeout(limit, link.hear()).await.map_err(|_| cut_off(&name))??,
        };
        let item = match received {
            Some(Body::Done(_)) => return Ok(()),
            // This also happens when the connection breaks.
            None => return Err(cut_off(&name).into()),
            Some(Body::Lines(agent::RelayLines { lines, cursor })) => {
                let lines: Vec<_> = lines.into_iter().map(|l| line(source, name.as_str(), l)).collect();
                let (cursor, item) = match (lines.last(), cursor) {
                    (Some(last), _) => (last.cursor.clone(), LogItem::Lines(lines)),
                    (None, Some(cursor)) => (cursor.clone(), LogItem::Position(position(source, cursor))),
                    (None, None) => continue,
                };
                send.send(item).await.map_err(|_| ReadError::Disconnected)?;
                reached.cursor = Some(cursor);
                continue;
            }
            Some(Body::Notice(text)) => LogItem::Notice(notice(source, &text, false)),
            Some(_) => continue,
        };
        send.send(item).await.map_err(|_| ReadError::Disconnected)?;
    }
}

fn cut_off(node: &Name) -> ApiError {
    let text = format!("the log stream from the agent of node {node} was interrupted");
    ApiError::new(Reason::AgentUnreachable, text).with("node", node).after(RETRY_AFTER)
}

/// The start position of a log, unless only its tail was requested.
pub(super) fn begun(source: &Source) -> Option<pb::LogPosition> {
    source.order.tail.is_none().then(|| position(source, source.order.cursor.clone()))
}

/// The initial resume positions.
fn positions(sources: &[Source]) -> Vec<pb::LogPosition> {
    // With a tail, the newest task's ID is enough to identify the tasks that existed at the start.
    let newest = sources.iter().max_by_key(|source| source.task.id);
    let mark = newest.filter(|newest| newest.order.tail.is_some() && sources.len() > 1);
    let mark = mark.map(|newest| position(newest, TAIL.to_owned()));
    mark.into_iter().chain(sources.iter().filter_map(begun)).take(MAX_POSITIONS).collect()
}

fn position(source: &Source, cursor: String) -> pb::LogPosition {
    pb::LogPosition { task: source.task.id.to_string(), cursor }
}

pub(super) fn notice(source: &Source, text: &str, ended: bool) -> pb::LogNotice {
    pb::LogNotice {
        task: source.task.id.to_string(),
        text: text.to_owned(),
        ended,
        ..pb::LogNotice::default()
    }
}

fn line(source: &Source, node: &str, line: agent::RelayLine) -> pb::LogLine {
    let stream = if line.stderr { pb::LogStream::Stderr } else { pb::LogStream::Stdout };
    pb::LogLine {
        task: source.task.id.to_string(),
        slot: source.task.slot.0,
        node: node.to_owned(),
        time: line.time,
        stream: stream.into(),
        data: line.data,
        unfinished: line.unfinished,
        cursor: line.cursor,
    }
}
