//! Follows the logs of current tasks and of tasks created later.
//!
//! What the current tasks have written already is read first and merged by time. Only a read that ends shows that a task
//! has no older line, so each of them is read twice: to its end, and then on from there.

use std::time::Duration;

use quorate_base::{Backoff, tasks::TaskKind};
use quorate_model::{NodeStatus, TaskState};
use quorate_state::State;
use quorate_wire::{api as pb, status::Reason};
use tokio::sync::mpsc;

use super::{
    Relays,
    admission::{Admission, MAX_PER_NODE},
    logs::{MAX_PER_MESSAGE, Progress, QUEUE_CAPACITY, ReadError, Reader, begun, notice, read},
    merge::{self, LogItem},
    select::{MAX_TASKS, Source},
};
use crate::request::output::Disconnected;

/// Minimum interval between scans for new tasks. A busy cluster changes a thousand times per second.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);
/// How long a silent agent may hold up the history of the other tasks. Its own lines then come late, but are not lost.
const HISTORY_SILENCE: Duration = Duration::from_secs(4);
/// Backoff for reconnecting to a task's agent.
const RECONNECT_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(200), Duration::from_secs(5));

impl Reader {
    /// Follows admitted tasks and adds new ones, until no more output is possible.
    pub(super) async fn follow(mut self, mut admission: Admission) -> Result<(), Disconnected> {
        let clock = self.relays.core.clock.clone();
        let (send, mut items) = mpsc::channel(QUEUE_CAPACITY);
        let mut applied = self.relays.core.node.applied();
        // Scan immediately, because the job may have changed since its tasks were selected.
        let mut due = Some(clock.monotonic());
        let mut queued = 0;
        self.start(admission.fill(), &send).await?;
        loop {
            self.admit(&mut admission, &send, &mut queued).await?;
            if admission.is_empty() {
                // The last task may have a successor that has already finished.
                let more = self.join(&mut admission).await?;
                if admission.is_empty() && !more {
                    self.output.end(None);
                    return Ok(());
                }
                self.admit(&mut admission, &send, &mut queued).await?;
            }
            tokio::select! {
                () = self.output.closed() => return Err(Disconnected::Closed),
                item = items.recv() => {
                    let Some(item) = item else { return Ok(()) };
                    let ended = merge::send_ready(item, &mut items, &mut self.output).await?;
                    ended.into_iter().for_each(|task| admission.release(task));
                }
                // Heavy log output must not delay the scan.
                Ok(()) = applied.changed(), if due.is_none() => due = Some(clock.monotonic().saturating_add(SCAN_INTERVAL)),
                () = clock.sleep_until(due.unwrap_or_else(|| clock.monotonic())), if due.is_some() => {
                    due = None;
                    self.join(&mut admission).await?;
                }
            }
        }
    }

    /// Starts following the first tasks, and sends their history. Their new lines wait in `send` meanwhile.
    async fn start(
        &mut self,
        sources: Vec<Source>,
        send: &mpsc::Sender<LogItem>,
    ) -> Result<(), Disconnected> {
        let has_history = |source: &Source| source.order.tail != Some(0);
        let needs_merge = sources.iter().filter(|source| has_history(source)).count() > 1;
        let mut histories = Vec::new();
        for source in sources {
            let (history, items) =
                (needs_merge && has_history(&source)).then(|| mpsc::channel(QUEUE_CAPACITY)).unzip();
            histories.extend(items);
            self.spawn_follower(source, history, send.clone());
        }
        merge::by_time(histories, &mut self.output).await
    }

    /// Queues newly discovered tasks. Returns whether more may appear.
    async fn join(&mut self, admission: &mut Admission) -> Result<bool, Disconnected> {
        let (positions, more) = {
            let view = self.relays.core.node.view();
            let later = self.query.later(&view, |task| admission.knows(task));
            let positions: Vec<_> = later.iter().filter_map(begun).collect();
            admission.offer(later);
            admission.forget(|task| view.task(task).is_some());
            (positions, self.query.awaits_more(&view))
        };
        // Send positions before admission, so that a resuming client gets these logs in full rather than their tails.
        for part in positions.chunks(MAX_PER_MESSAGE) {
            self.output.send(pb::ReadLogsResponse { positions: part.to_vec(), ..Default::default() }).await?;
        }
        Ok(more)
    }

    /// Starts following the tasks that can be admitted, and notifies the client if the queue grew. `queued` is its
    /// previous length.
    async fn admit(
        &mut self,
        admission: &mut Admission,
        send: &mpsc::Sender<LogItem>,
        queued: &mut usize,
    ) -> Result<(), Disconnected> {
        for source in admission.fill() {
            self.spawn_follower(source, None, send.clone());
        }
        let waiting = admission.waiting();
        let more = waiting.len() > *queued;
        *queued = waiting.len();
        let Some(first) = waiting.front().filter(|_| more) else { return Ok(()) };
        let others = if *queued == 1 { String::new() } else { format!(", as are {} others", *queued - 1) };
        let text = format!(
            "log queued until another task ends{others}: at most {MAX_TASKS} tasks are followed at once, \
             and {MAX_PER_NODE} per node; request this task's log separately"
        );
        self.output
            .send(pb::ReadLogsResponse { notices: vec![notice(first, &text, false)], ..Default::default() })
            .await
    }

    /// The task's existing lines go to `history`, if given, and all others to `send`.
    fn spawn_follower(
        &self,
        source: Source,
        history: Option<mpsc::Sender<LogItem>>,
        send: mpsc::Sender<LogItem>,
    ) {
        let relays = self.relays.clone();
        let caller = self.caller.clone();
        self.group.spawn(TaskKind::best_effort("log"), async move {
            tokio::select! {
                () = send.closed() => {}
                // A disconnected client is not an error.
                _gone = follow(&relays, caller.as_deref(), &source, history, &send) => {}
            }
            Ok::<(), std::convert::Infallible>(())
        });
    }
}

/// Follows one task to the end of its log, retrying if it has not started or its agent disconnects.
async fn follow(
    relays: &Relays,
    caller: Option<&str>,
    source: &Source,
    history: Option<mpsc::Sender<LogItem>>,
    send: &mpsc::Sender<LogItem>,
) -> Result<(), Disconnected> {
    let say = async |item| send.send(item).await.map_err(|_| Disconnected::Closed);
    let mut reached = Progress::default();
    if let Some(history) = history {
        let mut finite = source.clone();
        finite.order.follow = false;
        // Following goes on from the last line, and reports an error that persists.
        let _failed = read(relays, caller, &finite, &mut reached, &history, Some(HISTORY_SILENCE)).await;
    }
    let last = follow_to_end(relays, caller, source, reached, send).await?;
    say(LogItem::Notice(notice(source, &last, true))).await?;
    say(LogItem::End(source.task.id)).await
}

/// Returns the text of the task's final notice.
async fn follow_to_end(
    relays: &Relays,
    caller: Option<&str>,
    source: &Source,
    mut reached: Progress,
    send: &mpsc::Sender<LogItem>,
) -> Result<String, Disconnected> {
    let mut delays = RECONNECT_BACKOFF.delays(quorate_base::rand::Rng::from_entropy());
    let mut received = String::new();
    loop {
        let before = reached.cursor.clone();
        let paused = reached.paused;
        let outcome = read(relays, caller, source, &mut reached, send, None).await;
        if reached.cursor != before {
            delays.reset();
        }
        if reached.cursor != before || paused && !reached.paused {
            received.clear();
        }
        // Do not hold the view while waiting for the client or the agent.
        let (state, heard) = {
            let view = relays.core.node.view();
            (view.task(source.task.id).map(|t| t.status.state), node_is_ready(&view, source))
        };
        let ended = state.is_none_or(TaskState::is_terminal);
        match outcome {
            Err(ReadError::Disconnected) => return Err(Disconnected::Closed),
            Ok(()) if ended => {
                return Ok(
                    state.map_or("the task was removed".to_owned(), |state| format!("the task is {state}"))
                );
            }
            Ok(()) => {}
            Err(ReadError::Failed(error)) => {
                let pauses = error.reason == Reason::AgentUnreachable;
                let passing = match error.reason {
                    // Do not wait for an ended task on a node that is down.
                    Reason::AgentUnreachable => !ended || heard,
                    Reason::Overloaded | Reason::NoLeader => true,
                    Reason::TaskNotRunning | Reason::LogNotFound | Reason::TaskNotFound => !ended,
                    _ => false,
                };
                if !passing {
                    return Ok(error.message);
                }
                if received != error.message {
                    let kind =
                        if pauses { pb::LogNoticeKind::Paused } else { pb::LogNoticeKind::Unspecified };
                    let word = pb::LogNotice { kind: kind.into(), ..notice(source, &error.message, false) };
                    send.send(LogItem::Notice(word)).await.map_err(|_| Disconnected::Closed)?;
                    reached.paused |= pauses;
                    received = error.message;
                }
            }
        }
        relays.core.clock.sleep(delays.next_delay()).await;
    }
}

/// Whether the task's node is ready.
fn node_is_ready(view: &State, source: &Source) -> bool {
    let node = source.task.node.and_then(|node| view.node(node));
    node.is_some_and(|node| node.status == NodeStatus::Ready)
}
