//! Writes log lines from a thread of its own, so that a reader that stalls blocks nobody.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::tasks::spawn_thread;
use quorate_base::{Clock, Mono};
use tracing_subscriber::fmt::MakeWriter;

/// Bytes of lines that may wait. Further lines are dropped.
const CAPACITY: usize = 1 << 20;

/// A bounded queue in front of a destination. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Output(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// When the write that runs now began.
    writing_since: Option<Mono>,
    /// Lines that were dropped and not yet reported.
    dropped: u64,
}

impl Output {
    /// Starts the thread. It calls `on_dropped` with the number of lines that were lost, once it has caught up.
    pub(super) fn start(
        destination: impl Write + Send + 'static,
        on_dropped: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Output> {
        let output = Output(Arc::default());
        let writer = output.clone();
        spawn_thread("quorate-log", move || writer.write_to(destination, on_dropped))?;
        Ok(output)
    }

    fn write_to(&self, mut destination: impl Write, on_dropped: impl Fn(u64)) {
        let Shared { queue, changed } = &*self.0;
        loop {
            let waited = changed.wait_while(lock(queue), |queue| queue.lines.is_empty());
            let mut waiting = waited.unwrap_or_else(PoisonError::into_inner);
            let line = waiting.lines.pop_front().unwrap_or_default();
            waiting.bytes -= line.len();
            waiting.writing_since = Some(Clock::system().monotonic());
            drop(waiting);
            // There is nowhere to report a failure.
            let _ = destination.write_all(&line);
            let mut waiting = lock(queue);
            let dropped = if waiting.lines.is_empty() { std::mem::take(&mut waiting.dropped) } else { 0 };
            drop(waiting);
            if dropped > 0 {
                on_dropped(dropped);
            }
            lock(queue).writing_since = None;
            changed.notify_all();
        }
    }

    /// For how long the destination has not taken the current line.
    pub(super) fn blocked_for(&self) -> Duration {
        let since = lock(&self.0.queue).writing_since;
        since.map_or(Duration::ZERO, |since| Clock::system().monotonic().since(since))
    }

    /// Waits up to `limit` until all lines are written, and returns whether they are.
    pub(super) fn drain(&self, limit: Duration) -> bool {
        let is_busy = |queue: &mut Queue| !queue.lines.is_empty() || queue.writing_since.is_some();
        let waited = self.0.changed.wait_timeout_while(lock(&self.0.queue), limit, is_busy);
        waited.is_ok_and(|(_, wait)| !wait.timed_out())
    }
}

/// Each write is one line.
impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = lock(&self.0.queue);
        if queue.bytes >= CAPACITY {
            queue.dropped += 1;
        } else {
            queue.bytes += line.len();
            queue.lines.push_back(line.to_vec());
            self.0.changed.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Output {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::sync::mpsc::sync_channel;

    use super::*;

    #[test]
    fn a_reader_that_stalls_loses_counted_lines_and_blocks_nobody() {
        const LINE: [u8; 1024] = [b'x'; 1024];
        const LINES: usize = 4 * CAPACITY / LINE.len();
        let (mut reader, pipe) = io::pipe().unwrap();
        let (report, reported) = sync_channel(1);
        let mut output = Output::start(pipe, move |dropped| report.send(dropped).unwrap()).unwrap();
        for _ in 0..LINES {
            output.write_all(&LINE).unwrap();
        }
        let dropped = lock(&output.0.queue).dropped;
        assert!(dropped > 0 && !output.drain(Duration::ZERO));

        let mut kept = vec![0; (LINES - dropped as usize) * LINE.len()];
        reader.read_exact(&mut kept).unwrap();
        assert_eq!(reported.recv().unwrap(), dropped);
        assert!(output.drain(Duration::from_secs(60)));
        assert_eq!(output.blocked_for(), Duration::ZERO);
    }
}
