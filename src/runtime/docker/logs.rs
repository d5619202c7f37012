//! Reads container logs from the engine.
//!
//! The engine resumes from a timestamp in seconds, not from an entry. A cursor is therefore a second plus the
//! number of entries since then, whose order is stable. It also holds the last entry's time, to detect rotation.

use std::time::Duration;

use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::query_parameters::LogsOptionsBuilder;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use prost::bytes::Bytes;
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;

use super::fault::{Operation, is_status};
use super::inspect::unix_nanos;
use super::{DockerRuntime, tty};
use crate::streams::{LogItem, LogLine, LogRead, MAX_PIECE, bad_cursor, failed, no_log};
use crate::timeout::within;
use crate::unit::Unit;

const SECOND: u64 = 1_000_000_000;
/// Initial and maximum idle time before checking for a stalled stream. The engine's follower can stall forever on
/// a log that rotates quickly.
const IDLE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// The pause before following again, so that an engine that keeps ending the stream is not flooded.
const REFOLLOW: Duration = Duration::from_millis(50);

/// The position after an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Cursor {
    /// The second from which entries are counted.
    from: u64,
    /// Entries since then.
    count: u64,
    /// When the last of them was written, in nanoseconds since 1970.
    last: u64,
}

impl Cursor {
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix('d')?.splitn(3, '.').map(|part| part.parse().ok());
        Some(Self { from: parts.next()??, count: parts.next()??, last: parts.next()?? })
    }
}

impl std::fmt::Display for Cursor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "d{}.{}.{}", self.from, self.count, self.last)
    }
}

/// Counts entries from a recent second, so that resuming does not reread a long log.
#[derive(Debug, Default)]
struct Count {
    at: Cursor,
    /// The next second to count from, and the entries since then. It is later than all earlier entries.
    next: Option<(u64, u64)>,
    /// The greatest timestamp so far. Entries can be slightly out of order.
    latest: u64,
}

impl Count {
    /// Starts counting at second `from`.
    fn since(from: u64) -> Self {
        Self { at: Cursor { from, ..Cursor::default() }, ..Self::default() }
    }

    /// Counts one entry, in the engine's order.
    fn pass(&mut self, time: u64) -> Cursor {
        self.at.count += 1;
        self.at.last = time;
        let (from, count) = self.next.get_or_insert((self.latest.max(time) / SECOND + 1, 0));
        self.latest = self.latest.max(time);
        if *count > 0 || time >= *from * SECOND {
            *count += 1;
        }
        // The two streams can be out of order, but by far less than a second.
        if *count > 0 && time >= (*from + 1) * SECOND {
            self.at.from = *from;
            self.at.count = *count;
            self.next = None;
        }
        self.at
    }
}

/// How a read ended.
enum Read {
    /// The log ended or the receiver closed, at this cursor.
    Done(Cursor),
    /// The cursor was not found.
    Lost,
    /// The stream stalled at this cursor although the log has newer entries.
    Stuck(Cursor),
}

impl DockerRuntime {
    pub(super) async fn read_logs(
        &self,
        unit: &Unit,
        read: &LogRead,
        sink: &mpsc::Sender<LogItem>,
    ) -> Result<(), ApiError> {
        let mut after = match read.cursor.as_str() {
            "" => Cursor { from: u64::try_from(read.since).unwrap_or(0), ..Cursor::default() },
            cursor => Cursor::parse(cursor).ok_or_else(|| bad_cursor(cursor))?,
        };
        if read.follow && after.count > 0 {
            // A lost cursor may only show at the end of the log, so catch up before following.
            after = self.catch_up(unit, after, sink).await?;
        }
        if !read.follow {
            return self.catch_up(unit, after, sink).await.map(drop);
        }
        let run = self.current_run(unit).await;
        while !sink.is_closed() {
            let reached = match self.read_after(unit, after, true, true, sink).await? {
                Read::Stuck(reached) => reached,
                Read::Lost => after,
                // The engine may end the stream when it rotates the log.
                Read::Done(reached) if run.is_some() && self.current_run(unit).await == run => {
                    self.clock.sleep(REFOLLOW).await;
                    reached
                }
                Read::Done(_) => break,
            };
            after = self.catch_up(unit, reached, sink).await?;
        }
        Ok(())
    }

    /// When the container started, if it is known to be running.
    async fn current_run(&self, unit: &Unit) -> Option<String> {
        let state = self.inspect_container(unit).await.ok()??.state?;
        state.started_at.filter(|_| state.running == Some(true))
    }

    /// Reads to the current end of the log and returns that cursor.
    async fn catch_up(
        &self,
        unit: &Unit,
        after: Cursor,
        sink: &mpsc::Sender<LogItem>,
    ) -> Result<Cursor, ApiError> {
        if let Read::Done(reached) = self.read_after(unit, after, false, true, sink).await? {
            return Ok(reached);
        }
        let notice = LogItem::Notice("older lines were rotated away".to_owned());
        if sink.send(notice).await.is_ok()
            && let Read::Done(reached) = self.read_after(unit, after, false, false, sink).await?
        {
            return Ok(reached);
        }
        Ok(after)
    }

    /// Reads the entries after a cursor, skipping by count if `counted` and by time otherwise.
    async fn read_after(
        &self,
        unit: &Unit,
        after: Cursor,
        follow: bool,
        counted: bool,
        sink: &mpsc::Sender<LogItem>,
    ) -> Result<Read, ApiError> {
        let mut entries = self.entries(unit, after.from, follow).await?;
        let mut count = Count::since(after.from);
        let mut passed = 0;
        let mut idle = IDLE.0;
        loop {
            let entry = tokio::select! {
                entry = entries.next() => entry,
                () = self.clock.sleep(idle), if follow => {
                    let asked = after.from.saturating_mul(SECOND).saturating_sub(1);
                    if self.has_newer_entry(unit, count.latest.max(after.last).max(asked)).await {
                        return Ok(Read::Stuck(if passed > after.count { count.at } else { after }));
                    }
                    idle = (idle * 2).min(IDLE.1);
                    continue;
                }
                // On an idle log, no failed send would reveal a closed receiver.
                () = sink.closed() => return Ok(Read::Done(count.at)),
            };
            let entry = match entry {
                Some(Ok(entry)) => entry,
                None if counted && passed < after.count => return Ok(Read::Lost),
                None => return Ok(Read::Done(count.at)),
                Some(Err(error)) => return Err(error),
            };
            let Some((time, stderr, data, unfinished)) = parse_entry(entry) else {
                if passed >= after.count {
                    let _gone = sink.send(LogItem::Notice("skipped a malformed log entry".to_owned())).await;
                }
                continue;
            };
            let cursor = count.pass(time);
            passed += 1;
            idle = IDLE.0;
            match placement(passed, after, counted, time) {
                Placement::Before => continue,
                Placement::Other => return Ok(Read::Lost),
                Placement::New => {}
            }
            for line in pieces(time, stderr, &data, unfinished, cursor) {
                if sink.send(LogItem::Line(line)).await.is_err() {
                    return Ok(Read::Done(count.at));
                }
            }
        }
    }

    /// Streams the log's entries from second `since`.
    async fn entries(
        &self,
        unit: &Unit,
        since: u64,
        follow: bool,
    ) -> Result<impl Stream<Item = Result<LogOutput, ApiError>>, ApiError> {
        let engine = self.engine().await.map_err(|fault| failed(&fault))?;
        let container = self.inspect_container(unit).await.map_err(|fault| failed(&fault))?;
        let container = container.ok_or_else(|| no_log(unit))?;
        let started = container.state.and_then(|state| unix_nanos(&state.started_at?)).unwrap_or(0);
        let driver = container.host_config.and_then(|host| host.log_config?.typ).unwrap_or_default();
        let options = LogsOptionsBuilder::new()
            .follow(follow)
            .stdout(true)
            .stderr(true)
            .timestamps(true)
            .since(i32::try_from(since).unwrap_or(i32::MAX))
            .build();
        let split = move |output| {
            // Round up, because the clock is coarser than the engine's timestamps.
            let now = (self.clock.now().as_millis() / 1_000 + 1).saturating_mul(SECOND);
            stream::iter(tty::split(output, started..now)).map(Ok)
        };
        let output = tty::lines(engine.logs(&self.names.of(unit), Some(options))).map(tolerate_damage);
        Ok(output.map_err(move |error| read_error(unit, &driver, &error)).map_ok(split).try_flatten())
    }

    /// Whether the log has an entry that is newer than `last`.
    async fn has_newer_entry(&self, unit: &Unit, last: u64) -> bool {
        let Ok(engine) = self.engine().await else { return false };
        let options = LogsOptionsBuilder::new().stdout(true).stderr(true).timestamps(true).tail("1").build();
        let newest = async {
            let mut entries = tty::lines(engine.logs(&self.names.of(unit), Some(options)));
            let mut newest = None;
            while let Some(Ok(entry)) = entries.next().await {
                newest = parse_entry(entry).map(|(time, ..)| time).max(newest);
            }
            newest
        };
        within(&self.clock, IDLE.0, newest).await.flatten().is_some_and(|newest| newest > last)
    }
}

/// How an entry relates to a cursor.
enum Placement {
    Before,
    New,
    /// The cursor expects a different entry here.
    Other,
}

/// `number` counts from the cursor's second.
const fn placement(number: u64, after: Cursor, counted: bool, time: u64) -> Placement {
    match counted {
        true if number > after.count => Placement::New,
        true if number == after.count && time != after.last => Placement::Other,
        false if time > after.last => Placement::New,
        _ => Placement::Before,
    }
}

/// The engine reports a damaged log file, as a power cut can leave it, in a frame that bollard rejects. That counts as
/// one malformed entry, so that the lines before it are still a successful read.
fn tolerate_damage(entry: Result<LogOutput, Error>) -> Result<LogOutput, Error> {
    match entry {
        Err(Error::IOError { err }) if err.kind() == std::io::ErrorKind::InvalidData => {
            Ok(LogOutput::StdErr { message: Bytes::new() })
        }
        other => other,
    }
}

/// Splits an entry into its time, whether it is stderr, its data, and whether the line continues.
fn parse_entry(entry: LogOutput) -> Option<(u64, bool, Bytes, bool)> {
    let terminal = matches!(entry, LogOutput::Console { .. });
    let (stderr, message) = match entry {
        LogOutput::StdErr { message } => (true, message),
        LogOutput::StdOut { message } | LogOutput::Console { message } => (false, message),
        LogOutput::StdIn { .. } => return None,
    };
    let blank = message.iter().position(|byte| *byte == b' ')?;
    let time = unix_nanos(std::str::from_utf8(&message[..blank]).ok()?)?;
    let data = message.slice(blank + 1..);
    let ended = data.last() == Some(&b'\n');
    // A terminal turns each newline into CRLF.
    let terminator = if terminal && data.ends_with(b"\r\n") { 2 } else { usize::from(ended) };
    let data = data.slice(..data.len() - terminator);
    Some((time, stderr, data, !ended))
}

fn pieces(time: u64, stderr: bool, data: &Bytes, unfinished: bool, cursor: Cursor) -> Vec<LogLine> {
    let count = data.len().div_ceil(MAX_PIECE).max(1);
    let piece = |index: usize| LogLine {
        time: (i64::try_from(time / SECOND).unwrap_or(i64::MAX), i32::try_from(time % SECOND).unwrap_or(0)),
        stderr,
        data: data.slice(index * MAX_PIECE..data.len().min((index + 1) * MAX_PIECE)),
        unfinished: unfinished || index + 1 < count,
        cursor: cursor.to_string(),
    };
    (0..count).map(piece).collect()
}

fn read_error(unit: &Unit, driver: &str, error: &Error) -> ApiError {
    if is_status(error, 404) {
        return no_log(unit);
    }
    let fault = Operation::Inspect.fault(error);
    if fault.message.contains("does not support reading") {
        // Not `LogNotFound`, which makes a follower wait for the task to start.
        let text = format!("log driver {driver:?} cannot be read: set logs.driver to json-file or local");
        return ApiError::new(Reason::Unsupported, text);
    }
    failed(&fault)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The entries that the engine returns from second `from`.
    fn engine(times: &[u64], from: u64) -> impl Iterator<Item = (usize, u64)> {
        times.iter().copied().enumerate().skip_while(move |(_, time)| *time < from * SECOND)
    }

    fn read(times: &[u64], after: Cursor) -> Option<Vec<(usize, Cursor)>> {
        let mut count = Count::since(after.from);
        let mut given = Vec::new();
        for (number, (index, time)) in (1..).zip(engine(times, after.from)) {
            let cursor = count.pass(time);
            match placement(number, after, true, time) {
                Placement::New => given.push((index, cursor)),
                Placement::Before => {}
                Placement::Other => return None,
            }
        }
        Some(given)
    }

    proptest! {
        #[test]
        fn reading_on_from_any_entry_repeats_and_loses_nothing(steps in prop::collection::vec(0_u64..1_500, 0..60)) {
            // Entries can share a timestamp or be slightly out of order.
            let mut now = 1_000 * SECOND;
            let times: Vec<u64> = steps.iter().map(|step| {
                now += (step / 10) * 20_000_000;
                now - (step % 10) * 1_000
            }).collect();
            let all = read(&times, Cursor::default()).unwrap();
            prop_assert_eq!(all.len(), times.len());
            for (index, cursor) in &all {
                let cursor = Cursor::parse(&cursor.to_string()).unwrap();
                let rest: Vec<usize> = read(&times, cursor).unwrap().into_iter().map(|(at, _)| at).collect();
                prop_assert_eq!(rest, (index + 1..times.len()).collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn an_entry_an_instant_older_than_the_second_before_it_is_counted_once() {
        let times = [1_000, 1_001, 1_002, 1_003, 1_004].map(|second| second * SECOND);
        let mut times: Vec<u64> = times.into_iter().flat_map(|time| [time, time - 1_000]).collect();
        times.push(1_006 * SECOND);
        for (index, cursor) in read(&times, Cursor::default()).unwrap() {
            let rest = read(&times, cursor).unwrap();
            assert_eq!(rest.len(), times.len() - index - 1, "{cursor:?}");
        }
    }

    #[test]
    fn a_rotated_log_is_noticed() {
        let times: Vec<u64> = (0..50).map(|index| 1_000 * SECOND + index).collect();
        let cursor = read(&times, Cursor::default()).unwrap()[30].1;
        assert!(read(&times[10..], cursor).is_none());
    }

    #[test]
    fn entries_are_read() {
        let entry =
            |text: &str| parse_entry(LogOutput::StdErr { message: Bytes::copy_from_slice(text.as_bytes()) });
        let (time, stderr, data, unfinished) = entry("1970-01-01T00:00:01.000000002Z a b\n").unwrap();
        assert_eq!((time, stderr, data.as_ref(), unfinished), (SECOND + 2, true, b"a b".as_slice(), false));
        assert!(entry("1970-01-01T00:00:01Z half").unwrap().3);
        assert!(entry("no time").is_none());
    }
}
