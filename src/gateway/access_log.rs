//! The access log: one line of JSON for each request.
//!
//! Requests only append to a buffer, so a slow or full disk loses lines and delays nobody.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    iter::successors,
    os::unix::fs::OpenOptionsExt as _,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{sync::lock, tasks::compute};
use tracing::warn;

use crate::tasks::Tasks;

const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
const MAX_BUFFER_BYTES: usize = 16 << 20;
/// A larger file is renamed to `NAME.1`, which replaces the previous one.
const MAX_FILE_BYTES: u64 = 100 << 20;
/// Longer values are cut.
const MAX_VALUE_BYTES: usize = 2048;
const USUAL_LINE_BYTES: usize = 512;

pub(crate) struct AccessLog {
    path: PathBuf,
    pending: Mutex<Pending>,
    problem: Mutex<Option<String>>,
}

#[derive(Default)]
struct Pending {
    lines: Vec<u8>,
    dropped: u64,
}

impl AccessLog {
    pub(crate) fn start(path: PathBuf, tasks: &Tasks) -> Arc<Self> {
        let log = Arc::new(Self { path, pending: Mutex::default(), problem: Mutex::default() });
        let weak = Arc::downgrade(&log);
        tasks.spawn(async move {
            while let Some(log) = weak.upgrade() {
                log.flush().await;
                tokio::time::sleep(FLUSH_INTERVAL).await;
            }
        });
        log
    }

    pub(crate) fn append(&self, mut line: Line) {
        // It replaces the comma after the last field.
        line.0.pop();
        line.0.extend_from_slice(b"}\n");
        let mut pending = lock(&self.pending);
        if pending.lines.len() < MAX_BUFFER_BYTES {
            pending.lines.extend_from_slice(&line.0);
        } else {
            pending.dropped += 1;
        }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        lock(&self.problem).clone()
    }

    pub(crate) async fn flush(self: &Arc<Self>) {
        let Pending { lines, dropped } = std::mem::take(&mut *lock(&self.pending));
        if dropped > 0 {
            warn!(dropped, "the access log's disk is too slow, so lines were dropped");
        }
        if lines.is_empty() {
            return;
        }
        let log = self.clone();
        let written = compute(move || log.write(&lines)).await.unwrap_or_else(|ended| Err(ended.into()));
        let describe = |error| format!("the gateway cannot write {}: {error}", self.path.display());
        *lock(&self.problem) = written.err().map(describe);
    }

    /// Opens the file each time, so that other programs can rotate it without a signal.
    fn write(&self, lines: &[u8]) -> io::Result<()> {
        let mut file = File::options().append(true).create(true).mode(0o600).open(&self.path)?;
        file.write_all(lines)?;
        if file.metadata()?.len() > MAX_FILE_BYTES {
            fs::rename(&self.path, self.path.with_added_extension("1"))?;
        }
        Ok(())
    }
}

/// An unfinished JSON object.
pub(crate) struct Line(Vec<u8>);

impl Line {
    pub(crate) fn new() -> Self {
        let mut bytes = Vec::with_capacity(USUAL_LINE_BYTES);
        bytes.push(b'{');
        Self(bytes)
    }

    /// A byte that is not printable ASCII becomes the escape of the code point with its number.
    #[inline]
    pub(crate) fn text(&mut self, key: &str, value: &[u8]) {
        self.key(key);
        self.0.push(b'"');
        self.escaped(value.get(..MAX_VALUE_BYTES).unwrap_or(value));
        self.0.extend_from_slice(b"\",");
    }

    #[inline]
    pub(crate) fn number(&mut self, key: &str, value: u64) {
        self.key(key);
        // `write!` takes several times as long.
        let start = self.0.len();
        let remainders = successors(Some(value), |rest| Some(rest / 10).filter(|rest| *rest > 0));
        self.0.extend(remainders.map(|rest| b'0' + (rest % 10) as u8));
        self.0[start..].reverse();
        self.0.push(b',');
    }

    #[inline]
    fn key(&mut self, key: &str) {
        self.0.push(b'"');
        self.0.extend_from_slice(key.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    fn escaped(&mut self, value: &[u8]) {
        let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        // Unlike `all`, this has no early exit, so it checks many bytes per instruction.
        let is_all_plain = value.iter().fold(true, |so_far, byte| so_far & is_plain(byte));
        if is_all_plain {
            return self.0.extend_from_slice(value);
        }
        for byte in value {
            if is_plain(byte) {
                self.0.push(*byte);
            } else {
                let _infallible = write!(self.0, "\\u{byte:04x}");
            }
        }
    }
}
