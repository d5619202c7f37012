//! Log streams that resume after a manager failure.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_base::Mono;
use quorate_model::TaskId;
use quorate_wire::api::task_service_client::TaskServiceClient;
use quorate_wire::api::{LogLine, LogNotice, LogPosition, ReadLogsRequest, ReadLogsResponse};
use quorate_wire::status::{ApiError, Reason};
use tonic::{Status, Streaming};

use crate::calls::ApiRequest;
use crate::client::Kind;
use crate::error::{Failure, broken};
use crate::{Client, ClientError};

/// Maximum message size.
const MAX_MESSAGE: usize = 4 << 20;
/// The managers' limit on resume positions per request.
const MAX_POSITIONS: usize = 16_384;
/// Maximum consecutive streams that fail without delivering a line.
const MAX_EMPTY_STREAMS: u32 = 20;
/// Maximum consecutive missed keepalives.
const MAX_MISSED: u32 = 4;
/// If the caller stops reading for this long, a dropped connection is not reported as a manager failure.
const PAUSE: Duration = Duration::from_secs(10);

/// An event in a log stream.
#[derive(Clone, Debug, PartialEq)]
pub enum LogEvent {
    /// Lines, in order of time.
    Lines(Vec<LogLine>),
    /// A notice about one task.
    Notice(LogNotice),
    /// The stream failed and resumed after the last line.
    Resumed {
        /// The manager now serving the stream. May be empty.
        manager: String,
    },
}

impl ApiRequest for ReadLogsRequest {}

/// The log of a task or job. It resumes without gaps or duplicates after a manager failure or a pause in reading.
pub struct Logs {
    client: Client,
    request: ReadLogsRequest,
    stream: Option<Streaming<ReadLogsResponse>>,
    positions: Positions,
    waiting: VecDeque<LogEvent>,
    /// Whether a manager has failed since the last response.
    broken: bool,
    empty_streams: u32,
    /// The idle timeout, if any.
    silence: Option<Duration>,
    /// When the wait for the next message began.
    listens: Option<Mono>,
    /// When the caller got its last event, and whether it has paused since the stream began.
    left: Option<Mono>,
    paused: bool,
    /// When the task's agent became unreachable.
    away: Option<Mono>,
}

impl Client {
    /// Creates a log stream. No request is sent until [`Logs::next`] is called.
    #[must_use]
    pub fn read_logs(&self, request: ReadLogsRequest) -> Logs {
        let mut positions = Positions::default();
        request.resume.iter().for_each(|position| positions.reach(&position.task, &position.cursor));
        Logs {
            client: self.clone(),
            request,
            stream: None,
            positions,
            waiting: VecDeque::new(),
            broken: false,
            empty_streams: 0,
            silence: None,
            listens: None,
            left: None,
            paused: false,
            away: None,
        }
    }
}

impl Logs {
    /// The next event; `None` at the end. Safe to cancel.
    ///
    /// # Errors
    /// The request was rejected, or no manager responded within the client's deadline.
    pub async fn next(&mut self) -> Result<Option<LogEvent>, ClientError> {
        let now = self.client.clock().monotonic();
        self.paused |= self.left.take().is_some_and(|left| now.since(left) >= PAUSE);
        loop {
            if let Some(event) = self.waiting.pop_front() {
                self.left = Some(self.client.clock().monotonic());
                return Ok(Some(event));
            }
            if self.stream.is_none() {
                self.stream = Some(self.open().await?);
                self.silence = Some(self.client.options().deadline);
                self.listens = None;
            }
            match self.receive().await {
                Ok(Some(reply)) => self.take(reply),
                Ok(None) => return Ok(None),
                Err(status) => {
                    self.stream = None;
                    self.empty_streams += 1;
                    let wait = self.retry_delay(&status).filter(|_| self.empty_streams <= MAX_EMPTY_STREAMS);
                    let Some(wait) = wait else { return Err(self.refusal(status)) };
                    self.client.clock().sleep(wait).await;
                }
            }
        }
    }

    /// Closes the stream until [`Logs::next`] needs it again, which then goes on after the last line. Streams that
    /// nobody reads fill the window of their connection, and so block every other call of the client.
    pub fn suspend(&mut self) {
        self.stream = None;
    }

    /// Goes on after the last line, and either follows the log or reads only to its present end.
    pub fn set_follow(&mut self, follow: bool) {
        self.suspend();
        self.request.follow = follow;
        self.empty_streams = 0;
        self.away = None;
        if follow {
            // Following tries again the tasks that could not be read, and each gets a final notice of its own.
            self.positions.0.values_mut().for_each(|position| position.ended = false);
        }
    }

    /// Receives the next message, failing after the idle timeout.
    async fn receive(&mut self) -> Result<Option<ReadLogsResponse>, Status> {
        let Some(stream) = &mut self.stream else { return Err(Status::unavailable("the stream is closed")) };
        let clock = self.client.clock();
        // Count only the time that the caller spends waiting.
        let since = *self.listens.get_or_insert_with(|| clock.monotonic());
        let silent = async {
            match self.silence {
                Some(silence) => clock.sleep_until(since.saturating_add(silence)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            received = stream.message() => {
                self.listens = None;
                received
            }
            () = silent => {
                // Logs come from the leader.
                self.client.leader().iter().for_each(|leader| self.client.set().failed(leader));
                Err(Status::unavailable("the stream timed out"))
            }
        }
    }

    async fn open(&self) -> Result<Streaming<ReadLogsResponse>, ClientError> {
        let request = ReadLogsRequest { resume: self.positions.to_proto(), ..self.request.clone() };
        self.client
            .call("read_logs", Kind::Stream, request, |channel, request| async move {
                TaskServiceClient::new(channel)
                    .max_decoding_message_size(MAX_MESSAGE)
                    .read_logs(request)
                    .await
            })
            .await
    }

    fn take(&mut self, reply: ReadLogsResponse) {
        if let Some(meta) = reply.meta {
            self.client.set().learn_leader(&meta.leader_address);
            // A manager that announces no interval sends no keepalives.
            self.silence = reply
                .pulse
                .and_then(|pulse| Duration::try_from(pulse).ok())
                .map(|pulse| pulse.saturating_mul(MAX_MISSED));
            self.paused = false;
            if std::mem::take(&mut self.broken) {
                self.waiting.push_back(LogEvent::Resumed { manager: meta.manager });
            }
        }
        // Lines of the same message are newer.
        reply.positions.iter().for_each(|position| self.positions.reach(&position.task, &position.cursor));
        reply.lines.iter().for_each(|line| self.positions.reach(&line.task, &line.cursor));
        if !reply.lines.is_empty() {
            self.empty_streams = 0;
            self.away = None;
            self.waiting.push_back(LogEvent::Lines(reply.lines));
        }
        for notice in reply.notices {
            // A resumed stream repeats notices for tasks that have already ended.
            if !notice.ended || self.positions.end(&notice.task) {
                self.waiting.push_back(LogEvent::Notice(notice));
            }
        }
    }

    /// Returns the delay before resuming, or `None` if the error is permanent.
    fn retry_delay(&mut self, status: &Status) -> Option<Duration> {
        match Failure::of(status.clone()) {
            Failure::NotConnected(_) | Failure::Lost(_) => {
                self.broken |= !self.paused;
                Some(Duration::ZERO)
            }
            Failure::Api(error) => match error.reason {
                Reason::NoLeader | Reason::NotLeader | Reason::ShuttingDown => {
                    self.broken = true;
                    Some(Duration::ZERO)
                }
                // The caller paused and is reading again.
                Reason::ReaderTooSlow => Some(Duration::ZERO),
                Reason::AgentUnreachable => self.agent_retry_delay(&error),
                _ => None,
            },
            Failure::Foreign(_) => None,
        }
    }

    /// Returns the retry delay if the manager expects the agent to reconnect and the deadline has not expired.
    fn agent_retry_delay(&mut self, error: &ApiError) -> Option<Duration> {
        let now = self.client.clock().monotonic();
        let since = *self.away.get_or_insert(now);
        error.retry_after.filter(|_| now.since(since) < self.client.options().deadline)
    }

    fn refusal(&self, status: Status) -> ClientError {
        broken(self.client.leader().unwrap_or_default(), status)
    }
}

/// The position in each task's log. When full, it evicts ended tasks first, then the oldest.
#[derive(Debug, Default)]
struct Positions(BTreeMap<TaskId, Position>);

#[derive(Debug, Default)]
struct Position {
    cursor: String,
    ended: bool,
}

impl Positions {
    fn reach(&mut self, task: &str, cursor: &str) {
        let Ok(task) = task.parse() else { return };
        cursor.clone_into(&mut self.0.entry(task).or_default().cursor);
        if self.0.len() > MAX_POSITIONS {
            let ended = self.0.iter().find(|(_, position)| position.ended).map(|(task, _)| *task);
            let least = ended.or_else(|| self.0.keys().next().copied());
            least.and_then(|least| self.0.remove(&least));
        }
    }

    /// Marks the task as ended. Returns `false` if it already was.
    fn end(&mut self, task: &str) -> bool {
        let position = task.parse().ok().and_then(|task: TaskId| self.0.get_mut(&task));
        position.is_none_or(|position| !std::mem::replace(&mut position.ended, true))
    }

    /// The positions to send when resuming.
    fn to_proto(&self) -> Vec<LogPosition> {
        let convert = |(task, position): (&TaskId, &Position)| LogPosition {
            task: task.to_string(),
            cursor: position.cursor.clone(),
        };
        self.0.iter().map(convert).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tasks_of_a_large_job_are_remembered_and_beyond_that_those_that_still_write() {
        let mut positions = Positions::default();
        let mut reach = |task: usize| positions.reach(&format!("t{task}"), "c1");
        (0..MAX_POSITIONS).for_each(&mut reach);
        assert!(positions.to_proto().len() > 10_000);
        assert!(positions.end("t7"));
        positions.reach("t99999", "c1");
        assert!(!positions.0.contains_key(&TaskId(7)) && positions.0.contains_key(&TaskId(0)));
    }
}
