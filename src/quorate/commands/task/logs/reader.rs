//! Reads one log, or several whose history is merged by time.

use std::collections::VecDeque;
use std::time::Duration;

use futures::future::join_all;
use quorate_base::Timestamp;
use quorate_client::{LogEvent, Logs};
use quorate_wire::api::{LogLine, ReadLogsRequest};
use quorate_wire::common::{moment, timestamp};

use super::printer::{LogPrinter, Prefix};
use super::range::Range;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;

/// How long after `--until` the last lines before it may take to arrive.
const UNTIL_GRACE: Duration = Duration::from_secs(1);
/// How many bytes of a merged log are read before its stream is first closed. This doubles each time, because a node may
/// have to search its log for the place to go on.
const MIN_READ_AHEAD: usize = 1 << 20;
const MAX_READ_AHEAD: usize = 16 << 20;
/// Estimated memory of a line, without its text.
const PER_LINE: usize = 256;

/// A log that is being printed.
pub(crate) struct Log<'a> {
    context: &'a Context,
    request: ReadLogsRequest,
    until: Option<Timestamp>,
    stream: Logs,
    printer: LogPrinter<'a>,
    /// Whether any event was received.
    pub(super) has_output: bool,
    /// The number of tasks whose logs could not be read.
    unread: u32,
    /// Whether `stream` ends with the history, after which the log is followed.
    will_follow: bool,
    /// The time of the newest line that was received.
    newest: Option<Timestamp>,
}

impl<'a> Log<'a> {
    /// `request` needs no range. Nothing is sent yet.
    pub(crate) fn new(context: &'a Context, request: ReadLogsRequest, range: Range, prefix: Prefix) -> Self {
        let is_over = range.until.is_some_and(|until| until <= context.now());
        let follow = request.follow && !is_over;
        let request =
            ReadLogsRequest { follow, since: range.since.map(timestamp), tail: range.tail, ..request };
        Self {
            context,
            stream: context.client.read_logs(request.clone()),
            request,
            until: range.until,
            printer: LogPrinter::new(context, prefix),
            has_output: false,
            unread: 0,
            will_follow: false,
            newest: None,
        }
    }

    /// Prints the rest of the log.
    pub(super) async fn print(&mut self) -> Result<(), Failure> {
        let context = self.context;
        if let Some(end) = self.until.filter(|_| self.request.follow) {
            let left = end.since(context.now()).saturating_add(UNTIL_GRACE);
            tokio::select! {
                done = self.print_stream() => return done,
                () = context.clock.sleep(left) => {}
            }
            // Earlier lines are still on their way if the log is long or its reader is slow.
            self.stream.set_follow(false);
        }
        self.print_stream().await
    }

    /// Safe to cancel.
    async fn print_stream(&mut self) -> Result<(), Failure> {
        while let Some(lines) = self.next_lines().await? {
            self.printer.lines(&lines)?;
        }
        Ok(())
    }

    /// The next lines, which are never none, or `None` at the end. It prints the notices on the way.
    async fn next_lines(&mut self) -> Result<Option<Vec<LogLine>>, Failure> {
        while let Some(event) = self.stream.next().await? {
            self.has_output = true;
            match event {
                LogEvent::Lines(mut lines) => {
                    lines.retain(|line| self.until.is_none_or(|until| time(line) < until));
                    self.newest = self.newest.max(lines.iter().map(time).max());
                    if !lines.is_empty() {
                        return Ok(Some(lines));
                    }
                }
                // Following tries again, and reports what persists.
                LogEvent::Notice(notice) if notice.ended && self.will_follow => {}
                // Whoever follows is looking at the present.
                LogEvent::Notice(notice)
                    if notice.kind() == quorate_wire::api::LogNoticeKind::Omitted && self.will_follow => {}
                LogEvent::Notice(notice) => {
                    // Without `--follow`, a final notice means that the log could not be read.
                    self.unread += u32::from(notice.ended && !self.request.follow);
                    self.printer.notice(&notice);
                }
                LogEvent::Resumed { manager } => self.printer.moved(&manager),
            }
        }
        match self.unread {
            0 => Ok(None),
            1 => Err(Failure::new(exit::ERROR, "the log of one task could not be read: see above")),
            count => Err(Failure::new(
                exit::ERROR,
                format!("the logs of {count} tasks could not be read: see above"),
            )),
        }
    }

    /// Reads only the history, and follows afterwards.
    fn postpone_following(&mut self) {
        self.will_follow = true;
        self.stream.set_follow(false);
    }

    /// Prints the new lines as they come, from the end of any history that was printed.
    pub(crate) async fn follow(mut self) -> Followed {
        self.will_follow = false;
        self.stream.set_follow(self.request.follow);
        let result = self.print().await;
        let resume_at = self.newest.map(|newest| newest.saturating_add(Duration::from_millis(1)));
        Followed { result, resume_at }
    }
}

/// How a followed log has ended.
pub(crate) struct Followed {
    pub(crate) result: Result<(), Failure>,
    /// The time from which it can be read again without repeating a line.
    pub(crate) resume_at: Option<Timestamp>,
}

fn time(line: &LogLine) -> Timestamp {
    line.time.as_ref().map_or(Timestamp::EPOCH, moment)
}

/// One of several logs.
struct Part<'a> {
    label: String,
    log: Log<'a>,
    /// Lines that wait for older ones of other logs.
    waiting: VecDeque<LogLine>,
    /// How many bytes the next `fill` reads.
    read_ahead: usize,
    has_ended: bool,
    /// The exit code of its failure, which was reported already.
    exit: Option<u8>,
}

impl Part<'_> {
    /// Receives lines unless some are waiting. Afterwards some are, or the stream has ended.
    ///
    /// The streams share one connection, which a few unread ones would block. So unless this is the only one left, it
    /// reads ahead and is closed until its next turn.
    async fn fill(&mut self, is_only_stream: bool) {
        if self.has_ended || !self.waiting.is_empty() {
            return;
        }
        let mut bytes = self.receive().await;
        if is_only_stream {
            return;
        }
        while !self.has_ended && bytes < self.read_ahead {
            bytes += self.receive().await;
        }
        self.log.stream.suspend();
        self.read_ahead = (self.read_ahead * 2).min(MAX_READ_AHEAD);
    }

    /// Queues the next lines and returns their size.
    async fn receive(&mut self) -> usize {
        match self.log.next_lines().await {
            Ok(Some(lines)) => {
                let bytes = lines.iter().map(|line| line.data.len() + PER_LINE).sum();
                self.waiting.extend(lines);
                return bytes;
            }
            Ok(None) => {}
            Err(_) if self.log.will_follow => {}
            Err(failure) => self.fail(&failure),
        }
        self.has_ended = true;
        0
    }

    /// One unreadable log must not hide the others.
    fn fail(&mut self, failure: &Failure) {
        say(&format!("{}: {}", self.label, failure.message()));
        self.exit = Some(failure.exit);
    }

    fn print_oldest(&mut self) -> Result<(), Failure> {
        let Some(line) = self.waiting.pop_front() else { return Ok(()) };
        self.log.printer.lines(&[line])
    }
}

/// Prints the history of labeled logs by time, and returns those that are to be followed.
pub(crate) async fn print_history(logs: Vec<(String, Log<'_>)>) -> Result<Vec<(String, Log<'_>)>, Failure> {
    let is_alone = logs.len() == 1;
    let mut parts = Vec::new();
    for (label, mut log) in logs {
        // The manager merges the history of one log.
        let has_ended = log.request.follow && (is_alone || log.request.tail == Some(0));
        if log.request.follow {
            log.postpone_following();
        }
        parts.push(Part {
            label,
            log,
            waiting: VecDeque::new(),
            read_ahead: MIN_READ_AHEAD,
            has_ended,
            exit: None,
        });
    }
    join_all(parts.iter_mut().map(|part| part.fill(is_alone))).await;
    let next_time = |part: &&mut Part<'_>| {
        part.waiting.front().and_then(|line| line.time.as_ref()).map(|time| (time.seconds, time.nanos))
    };
    loop {
        let streams = parts.iter().filter(|part| !part.has_ended).count();
        let oldest = parts.iter_mut().filter(|part| !part.waiting.is_empty()).min_by_key(next_time);
        let Some(part) = oldest else { break };
        part.print_oldest()?;
        part.fill(streams == 1).await;
    }
    if let Some(exit) = parts.iter().find_map(|part| part.exit) {
        return Err(Failure::silent(exit));
    }
    Ok(parts.into_iter().filter(|part| part.log.request.follow).map(|part| (part.label, part.log)).collect())
}
