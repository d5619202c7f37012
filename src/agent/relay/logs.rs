//! The log relay.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::{Clock, Mono, Timestamp};
use quorate_runtime::streams::{LogItem, LogLine, LogRead};
use quorate_runtime::{Runtime, Unit, Work};
use quorate_wire::agent::{LogOrder, RelayLine, RelayLines, relay_request};
use quorate_wire::common::{moment, timestamp};
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;

use super::{Ended, Gone, Outbound, Relays};

/// Lines buffered between the runtime and the relay: at most 4 MiB.
const AHEAD: usize = 256;
/// Maximum size of one message.
const MAX_BYTES: usize = 256 * 1024;
/// Estimated encoding overhead of a line.
const LINE: usize = 64;
/// Maximum bytes buffered for a tail request.
const MAX_TAIL: usize = 8 << 20;
/// Keepalive interval while no line matches. Managers time out after 10 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// Initial and maximum polling interval for a task that is not running.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// Selects log lines.
#[derive(Debug, Clone, Default)]
struct Filter {
    since: Option<Timestamp>,
    /// The time range of one run: exclusive start, inclusive end.
    run: Option<(Timestamp, Timestamp)>,
    without_stdout: bool,
    without_stderr: bool,
}

impl Filter {
    fn wants(&self, line: &LogLine) -> bool {
        let at = time(line);
        let other = if line.stderr { self.without_stderr } else { self.without_stdout };
        !other
            && self.since.is_none_or(|since| at >= since)
            && self.run.is_none_or(|(after, until)| at > after && at <= until)
    }
}

fn time(line: &LogLine) -> Timestamp {
    let seconds = u64::try_from(line.time.0).unwrap_or(0);
    let millis = u64::try_from(line.time.1).unwrap_or(0) / 1_000_000;
    Timestamp::from_millis(seconds.saturating_mul(1_000).saturating_add(millis))
}

/// A task's state as it affects a log reader.
enum Liveness {
    /// Removed from the ledger.
    Gone,
    /// In a terminal state.
    Over,
    /// Running or not yet started.
    Alive,
}

/// One log request in progress.
struct Reading<'a> {
    relays: &'a Relays,
    work: Work,
    runtime: Arc<dyn Runtime>,
    filter: Filter,
    read: LogRead,
    outbound: &'a Outbound,
}

impl Relays {
    pub(super) async fn logs(&self, order: LogOrder, outbound: &Outbound) -> Result<(), Ended> {
        let (work, runtime) = self.task(order.task_id, &order.container)?;
        let since = order.since.as_ref().map(moment);
        let run = if order.previous { Some(self.previous(&work.unit)?) } else { None };
        let without_stdout = order.without_stdout;
        let without_stderr = order.without_stderr;
        let filter = Filter { since, run, without_stdout, without_stderr };
        let from = since.max(run.map(|(after, _)| after));
        let since = from.map_or(0, |at| i64::try_from(at.as_millis() / 1_000).unwrap_or(i64::MAX));
        let read = LogRead { cursor: order.cursor, follow: false, since };
        let mut reading = Reading { relays: self, work, runtime, filter, read, outbound };
        // The previous run has ended, so there is nothing to follow.
        let follow = order.follow && !order.previous;
        if let Some(tail) = order.tail {
            let wait = follow && !reading.is_over();
            match reading.tail(usize::try_from(tail).unwrap_or(usize::MAX)).await {
                Err(Ended::Failed(error)) if wait && error.reason == Reason::LogNotFound => {}
                other => other?,
            }
            if wait {
                reading.send_cursor().await?;
            }
        }
        match (follow, order.tail) {
            (true, _) => reading.follow().await,
            (false, None) => {
                let any = reading.pass(false).await?;
                if order.previous && !any {
                    let text = "no logs remain from that run".to_owned();
                    outbound.send(relay_request::Body::Notice(text)).await?;
                }
                Ok(())
            }
            (false, Some(_)) => Ok(()),
        }
    }

    fn liveness(&self, Unit { task, container, .. }: &Unit) -> Liveness {
        match self.core.ledger.read().tasks.get(task) {
            None => Liveness::Gone,
            Some(entry) if entry.record_of(container).status.state.is_terminal() => Liveness::Over,
            Some(_) => Liveness::Alive,
        }
    }

    /// The time range of the run before the last in-place restart.
    fn previous(&self, Unit { task, container, .. }: &Unit) -> Result<(Timestamp, Timestamp), ApiError> {
        let contents = self.core.ledger.read();
        let run = contents.tasks.get(task).and_then(|entry| entry.record_of(container).previous_run());
        run.ok_or_else(|| {
            ApiError::new(Reason::LogNotFound, format!("task {task} was not restarted in place"))
        })
    }
}

impl Reading<'_> {
    fn is_over(&self) -> bool {
        !matches!(self.relays.liveness(&self.work.unit), Liveness::Alive)
    }

    /// Follows the log across in-place restarts until the task has ended and all lines are sent.
    async fn follow(&mut self) -> Result<(), Ended> {
        let mut wait = POLL_INTERVAL.0;
        let mut notified = false;
        loop {
            // Check before reading, so that the final output is not missed.
            let over = self.is_over();
            match self.pass(true).await {
                Ok(true) => wait = POLL_INTERVAL.0,
                Ok(false) => {}
                Err(Ended::Failed(error)) if error.reason == Reason::LogNotFound => {
                    if over {
                        // The container has been removed.
                        return Ok(());
                    }
                    if !std::mem::replace(&mut notified, true) {
                        let text = "not started yet".to_owned();
                        self.outbound.send(relay_request::Body::Notice(text)).await?;
                    }
                }
                Err(ended) => return Err(ended),
            }
            if over {
                return Ok(());
            }
            self.relays.core.clock.sleep(wait).await;
            wait = (wait * 2).min(POLL_INTERVAL.1);
        }
    }

    /// Forwards the runtime's output. Returns whether there was any.
    async fn pass(&mut self, follow: bool) -> Result<bool, Ended> {
        let read = LogRead { follow, ..self.read.clone() };
        let (sink, items) = mpsc::channel(AHEAD);
        let keepalive = Keepalive::new(&self.relays.core.clock);
        let sending = send_on(items, &self.filter, &mut self.read.cursor, self.outbound, keepalive);
        let reading = async {
            let read = self.runtime.logs(&self.work.unit, &read, &sink).await;
            drop(sink);
            read
        };
        let (read, sent) = tokio::join!(reading, sending);
        let any = sent?;
        read?;
        Ok(any)
    }

    /// Sends the current cursor, so that a client can resume without gaps even if it has received no line.
    async fn send_cursor(&self) -> Result<(), Gone> {
        let reached = RelayLines { lines: Vec::new(), cursor: Some(self.read.cursor.clone()) };
        self.outbound.send(relay_request::Body::Lines(reached)).await
    }

    /// Sends the last `count` lines.
    async fn tail(&mut self, count: usize) -> Result<(), Ended> {
        let read = self.read.clone();
        let (sink, items) = mpsc::channel(AHEAD);
        let keepalive = Keepalive::new(&self.relays.core.clock);
        let keeping = keep(items, &self.filter, &mut self.read.cursor, count, self.outbound, keepalive);
        let reading = async {
            let read = self.runtime.logs(&self.work.unit, &read, &sink).await;
            drop(sink);
            read
        };
        let (read, tail) = tokio::join!(reading, keeping);
        let tail = tail?;
        read?;
        if tail.cut {
            let text = format!("only the last {} lines fit", tail.lines);
            self.outbound.send(relay_request::Body::Notice(text)).await?;
        }
        let mut batch = Batch::default();
        for line in tail.kept {
            batch.add(line);
            if batch.is_full() {
                batch.send(self.outbound).await?;
            }
        }
        Ok(batch.send(self.outbound).await?)
    }
}

/// Sends the matching `items`. Returns whether any item was received.
async fn send_on(
    mut items: mpsc::Receiver<LogItem>,
    filter: &Filter,
    cursor: &mut String,
    outbound: &Outbound,
    mut keepalive: Keepalive<'_>,
) -> Result<bool, Gone> {
    let mut any = false;
    while let Some(item) = items.recv().await {
        any = true;
        let mut batch = Batch::default();
        let mut next = Some(item);
        // Batch the items that are ready, without waiting for more.
        while let Some(item) = next.take() {
            match item {
                LogItem::Line(line) => {
                    cursor.clone_from(&line.cursor);
                    if filter.wants(&line) {
                        batch.add(line);
                    }
                }
                LogItem::Notice(text) => {
                    batch.send(outbound).await?;
                    outbound.send(relay_request::Body::Notice(text)).await?;
                }
            }
            if batch.is_full() {
                batch.send(outbound).await?;
            }
            keepalive.beat(outbound).await?;
            next = items.try_recv().ok();
        }
        batch.send(outbound).await?;
    }
    Ok(any)
}

/// Keeps the last lines of `items`.
async fn keep(
    mut items: mpsc::Receiver<LogItem>,
    filter: &Filter,
    cursor: &mut String,
    count: usize,
    outbound: &Outbound,
    mut keepalive: Keepalive<'_>,
) -> Result<Tail, Gone> {
    let mut tail = Tail::new(count);
    while let Some(item) = items.recv().await {
        if let LogItem::Line(line) = item {
            cursor.clone_from(&line.cursor);
            if filter.wants(&line) {
                tail.push(line);
            }
        }
        keepalive.beat(outbound).await?;
    }
    Ok(tail)
}

/// Keepalives for long scans without a matching line. They are driven by the runtime's output, so the manager
/// still detects a hung runtime.
struct Keepalive<'a> {
    clock: &'a Clock,
    last: Mono,
}

impl<'a> Keepalive<'a> {
    fn new(clock: &'a Clock) -> Self {
        Self { clock, last: clock.monotonic() }
    }

    /// Sends an empty batch if a keepalive is due.
    async fn beat(&mut self, outbound: &Outbound) -> Result<(), Gone> {
        let now = self.clock.monotonic();
        if now.since(self.last) < KEEPALIVE_INTERVAL {
            return Ok(());
        }
        self.last = now;
        outbound.send(relay_request::Body::Lines(RelayLines::default())).await
    }
}

/// Lines of one message.
#[derive(Debug, Default)]
struct Batch {
    lines: Vec<RelayLine>,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, line: LogLine) {
        self.bytes += weight(&line);
        let mut at = timestamp(time(&line));
        let LogLine { time: (_, nanos), stderr, data, unfinished, cursor } = line;
        // `Timestamp` has only millisecond precision.
        at.nanos = nanos;
        self.lines.push(RelayLine { time: Some(at), stderr, data, unfinished, cursor });
    }

    /// Whether another line could exceed the message size.
    const fn is_full(&self) -> bool {
        self.bytes + quorate_runtime::streams::MAX_PIECE + 2 * LINE > MAX_BYTES
    }

    async fn send(&mut self, outbound: &Outbound) -> Result<(), Gone> {
        let Self { lines, .. } = std::mem::take(self);
        if lines.is_empty() {
            return Ok(());
        }
        outbound.send(relay_request::Body::Lines(RelayLines { lines, cursor: None })).await
    }
}

fn weight(line: &LogLine) -> usize {
    line.data.len() + LINE
}

/// The last lines, bounded in number and bytes.
#[derive(Debug)]
struct Tail {
    kept: VecDeque<LogLine>,
    max: usize,
    /// The number of lines, including an unfinished one.
    lines: usize,
    bytes: usize,
    /// Whether the byte limit dropped requested lines.
    cut: bool,
}

impl Tail {
    const fn new(max: usize) -> Self {
        Self { kept: VecDeque::new(), max, lines: 0, bytes: 0, cut: false }
    }

    fn push(&mut self, line: LogLine) {
        self.bytes += weight(&line);
        self.lines += usize::from(self.kept.back().is_none_or(|last| !last.unfinished));
        self.kept.push_back(line);
        while self.lines > self.max || self.bytes > MAX_TAIL {
            self.cut = self.lines <= self.max || (self.cut && self.bytes > MAX_TAIL);
            self.drop_line();
        }
    }

    fn drop_line(&mut self) {
        while let Some(line) = self.kept.pop_front() {
            self.bytes -= weight(&line);
            if !line.unfinished {
                break;
            }
        }
        self.lines = self.lines.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn line(text: &str, unfinished: bool) -> LogLine {
        let data = text.as_bytes().to_vec().into();
        LogLine { time: (1, 0), stderr: false, data, unfinished, cursor: String::new() }
    }

    proptest! {
        #[test]
        fn a_tail_is_the_last_lines(pieces in prop::collection::vec(any::<bool>(), 0..30), max in 0_usize..10) {
            let mut tail = Tail::new(max);
            let mut lines: Vec<Vec<usize>> = Vec::new();
            let mut open: bool = false;
            for (index, unfinished) in pieces.into_iter().enumerate() {
                tail.push(line(&index.to_string(), unfinished));
                match lines.last_mut() {
                    Some(last) if open => last.push(index),
                    _ => lines.push(vec![index]),
                }
                open = unfinished;
            }
            let kept: Vec<usize> = tail.kept.iter().map(|l| std::str::from_utf8(&l.data).unwrap().parse().unwrap()).collect();
            // A line that goes on is cut with its beginning; with none at all wanted nothing is kept.
            let expected: Vec<usize> = lines[lines.len().saturating_sub(max)..].concat();
            prop_assert_eq!(kept, expected);
        }
    }

    /// Feeds lines that nobody wants to `reading`, with the clock moved on before each; what the manager hears.
    async fn signs(steps: &[u64], tail: bool) -> Vec<usize> {
        let clock = Clock::manual(Timestamp::from_millis(0));
        let (sink, items) = mpsc::channel(AHEAD);
        let (outbound, mut inbound) = mpsc::channel(AHEAD);
        let outbound = Outbound(outbound);
        let filter = Filter { without_stdout: true, ..Filter::default() };
        let mut cursor = String::new();
        let keepalive = Keepalive::new(&clock);
        let feeding = async {
            for step in steps {
                clock.advance(Duration::from_secs(*step));
                sink.send(LogItem::Line(line("x", false))).await.unwrap();
                // Until it is taken.
                while sink.capacity() < AHEAD {
                    tokio::task::yield_now().await;
                }
                tokio::task::yield_now().await;
            }
            drop(sink);
        };
        if tail {
            let kept = keep(items, &filter, &mut cursor, 5, &outbound, keepalive);
            assert_eq!(tokio::join!(kept, feeding).0.unwrap().kept, []);
        } else {
            assert!(
                tokio::join!(send_on(items, &filter, &mut cursor, &outbound, keepalive), feeding).0.unwrap()
            );
        }
        drop(outbound);
        let mut signs = Vec::new();
        while let Some(request) = inbound.recv().await {
            match request.body {
                Some(relay_request::Body::Lines(lines)) => signs.push(lines.lines.len()),
                other => panic!("{other:?}"),
            }
        }
        signs
    }

    #[tokio::test]
    async fn a_long_scan_sends_keepalives() {
        for tail in [false, true] {
            assert_eq!(signs(&[1, 0, 0], tail).await, [0_usize; 0], "a short one needs none");
            assert_eq!(signs(&[1, 1, 1, 1, 9, 0], tail).await, [0, 0, 0], "at most one in two seconds");
        }
    }

    #[test]
    fn a_tail_that_is_too_large_says_so() {
        let mut tail = Tail::new(10_000);
        for _ in 0..10_000 {
            tail.push(line(&"x".repeat(1_024), false));
        }
        assert!(tail.cut && tail.bytes <= MAX_TAIL && tail.lines < 10_000);
    }
}
