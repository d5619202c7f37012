//! Merges the logs of several tasks: by timestamp for existing lines, and in arrival order when following.

use std::collections::VecDeque;

use quorate_model::TaskId;
use quorate_wire::api as pb;
use tokio::sync::mpsc;

use crate::request::output::{Disconnected, Output};

/// Approximate maximum size of a response.
const MAX_BYTES: usize = 256 << 10;
/// Estimated overhead per line.
const PER_LINE: usize = 128;

/// An item from one task's log.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum LogItem {
    /// Lines, oldest first.
    Lines(Vec<pb::LogLine>),
    /// A notice for the client.
    Notice(pb::LogNotice),
    /// A resume position without any lines.
    Position(pb::LogPosition),
    /// The end of this task's log.
    End(TaskId),
}

/// A response being assembled.
#[derive(Default)]
struct Batch {
    response: pb::ReadLogsResponse,
    bytes: usize,
}

impl Batch {
    fn line(&mut self, line: pb::LogLine) {
        self.bytes += line.data.len() + PER_LINE;
        self.response.lines.push(line);
    }

    fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    /// Sends the batch unless it is empty.
    async fn flush(&mut self, output: &mut Output<pb::ReadLogsResponse>) -> Result<(), Disconnected> {
        self.bytes = 0;
        let response = std::mem::take(&mut self.response);
        if response == pb::ReadLogsResponse::default() {
            return Ok(());
        }
        output.send(response).await
    }
}

/// Merges finite sources by timestamp, breaking ties by source order. No source can run ahead by more than its
/// channel's capacity.
///
/// # Errors
/// The client disconnected or stalled.
pub(super) async fn by_time(
    mut sources: Vec<mpsc::Receiver<LogItem>>,
    output: &mut Output<pb::ReadLogsResponse>,
) -> Result<(), Disconnected> {
    let mut heads: Vec<VecDeque<pb::LogLine>> = sources.iter().map(|_| VecDeque::new()).collect();
    let mut open = vec![true; sources.len()];
    let mut batch = Batch::default();
    loop {
        for ((source, head), open) in sources.iter_mut().zip(&mut heads).zip(&mut open) {
            while *open && head.is_empty() {
                let item = match source.try_recv() {
                    Ok(item) => Some(item),
                    Err(_) => {
                        // Flush before blocking on this source.
                        batch.flush(output).await?;
                        source.recv().await
                    }
                };
                match item {
                    Some(LogItem::Lines(lines)) => head.extend(lines),
                    Some(LogItem::Notice(notice)) => batch.response.notices.push(notice),
                    Some(LogItem::Position(position)) => batch.response.positions.push(position),
                    Some(LogItem::End(_)) => {}
                    None => *open = false,
                }
            }
        }
        let next = heads.iter().enumerate().filter_map(|(i, head)| Some((time(head.front()?), i))).min();
        let Some((_, first)) = next else { return batch.flush(output).await };
        if let Some(line) = heads.get_mut(first).and_then(VecDeque::pop_front) {
            batch.line(line);
        }
        if batch.is_full() {
            batch.flush(output).await?;
        }
    }
}

/// Sends `first` and any other ready items as one message, sorted by timestamp. Returns the tasks whose logs ended.
///
/// # Errors
/// The client disconnected or stalled.
pub(super) async fn send_ready(
    first: LogItem,
    ready: &mut mpsc::Receiver<LogItem>,
    output: &mut Output<pb::ReadLogsResponse>,
) -> Result<Vec<TaskId>, Disconnected> {
    let mut batch = Batch::default();
    let mut ended = Vec::new();
    let mut next = Some(first);
    while let Some(item) = next {
        match item {
            LogItem::Lines(lines) => lines.into_iter().for_each(|line| batch.line(line)),
            LogItem::Notice(notice) => batch.response.notices.push(notice),
            LogItem::Position(position) => batch.response.positions.push(position),
            LogItem::End(task) => ended.push(task),
        }
        next = if batch.is_full() { None } else { ready.try_recv().ok() };
    }
    // Stable: the lines of one task keep their order.
    batch.response.lines.sort_by_key(time);
    batch.flush(output).await?;
    Ok(ended)
}

fn time(line: &pb::LogLine) -> (i64, i32) {
    line.time.as_ref().map_or((0, 0), |at| (at.seconds, at.nanos))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt as _;
    use proptest::prelude::*;
    use quorate_base::time::Timestamp;
    use quorate_wire::common::timestamp;

    fn line(task: usize, seconds: i64) -> pb::LogLine {
        pb::LogLine {
            task: format!("t{task}"),
            time: Some(timestamp(Timestamp::from_millis(seconds.unsigned_abs() * 1000))),
            ..pb::LogLine::default()
        }
    }

    /// Merges sources that have lines at these times.
    async fn merged(times: Vec<Vec<i64>>) -> Vec<(i64, String)> {
        let mut senders = Vec::new();
        let mut sources = Vec::new();
        for times in &times {
            let (send, source) = mpsc::channel(times.len().max(1));
            for at in times {
                send.try_send(LogItem::Lines(vec![line(senders.len(), *at)])).unwrap();
            }
            senders.push(send);
            sources.push(source);
        }
        drop(senders);
        let (mut output, responses) = Output::new(std::time::Duration::from_secs(60));
        let work = async move {
            by_time(sources, &mut output).await.unwrap();
            output.end(None);
        };
        let ((), responses) = futures::join!(work, responses.collect::<Vec<_>>());
        let lines = responses.into_iter().flat_map(|response| response.unwrap().lines);
        lines.map(|line| (time(&line).0, line.task)).collect()
    }

    proptest! {
        #[test]
        fn lines_come_by_time_and_none_is_lost(
            mut times in prop::collection::vec(prop::collection::vec(0_i64..50, 0..20), 0..5),
        ) {
            times.iter_mut().for_each(|times| times.sort_unstable());
            let mut wanted: Vec<(i64, String)> = times
                .iter()
                .enumerate()
                .flat_map(|(i, times)| times.iter().map(move |at| (*at, format!("t{i}"))))
                .collect();
            wanted.sort();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            prop_assert_eq!(runtime.block_on(merged(times)), wanted);
        }
    }

    #[tokio::test]
    async fn silent_source_does_not_delay_ready_lines() {
        let (fast, first) = mpsc::channel(4);
        let (slow, second) = mpsc::channel::<LogItem>(4);
        slow.send(LogItem::Lines(vec![line(1, 2)])).await.unwrap();
        fast.send(LogItem::Lines(vec![line(0, 1)])).await.unwrap();
        let (mut output, mut responses) = Output::new(std::time::Duration::from_secs(60));
        let work = by_time(vec![first, second], &mut output);
        tokio::pin!(work);
        let got = tokio::select! {
            _ = &mut work => panic!("a source is open"),
            response = responses.next() => response.unwrap().unwrap(),
        };
        assert_eq!(got.lines, [line(0, 1)]);
        drop((fast, slow));
        work.await.unwrap();
    }

    #[tokio::test]
    async fn followed_lines_are_sorted_within_a_message_and_bounded() {
        let (send, mut ready) = mpsc::channel(64);
        let big = |at| pb::LogLine { data: vec![b'x'; MAX_BYTES / 4].into(), ..line(1, at) };
        for at in [9, 7, 8, 6, 5] {
            send.send(LogItem::Lines(vec![big(at)])).await.unwrap();
        }
        let (mut output, mut responses) = Output::new(std::time::Duration::from_secs(60));
        let first = LogItem::Lines(vec![line(0, 8)]);
        send_ready(first, &mut ready, &mut output).await.unwrap();
        let got = responses.next().await.unwrap().unwrap();
        let times: Vec<i64> = got.lines.iter().map(|l| time(l).0).collect();
        assert_eq!(times, [6, 7, 8, 8, 9], "the message is full after four large ones");
        assert_eq!(ready.len(), 1);
    }
}
