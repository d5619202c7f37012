//! Counts the bytes of a transfer, to show its progress and to limit its rate.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use quorate_base::Clock;
use quorate_base::rate::Limit;
use quorate_base::time::Mono;
use quorate_model::quantity::memory;

use crate::cli::context::Context;
use crate::cli::global::Progress;
use crate::cli::print::say;

const REDRAW_INTERVAL: Duration = Duration::from_millis(250);
const LINE_INTERVAL: Duration = Duration::from_secs(5);
const CLEAR_LINE: &str = "\r\x1b[K";

pub(super) struct Meter {
    clock: Clock,
    mode: Progress,
    started: Mono,
    /// When progress was last shown, from the start.
    shown: Duration,
    bytes: u64,
    limit: Option<Limit>,
}

impl Meter {
    pub(super) fn new(context: &Context, bytes_per_second: Option<u64>) -> Self {
        let mode = match context.global.progress {
            _ if context.global.quiet => Progress::None,
            Progress::Auto if io::stderr().is_terminal() => Progress::Tty,
            // Standard error then carries the error as a document.
            Progress::Auto if context.json() => Progress::None,
            chosen => chosen,
        };
        Self {
            clock: context.clock.clone(),
            mode,
            started: context.clock.monotonic(),
            shown: Duration::ZERO,
            bytes: 0,
            limit: bytes_per_second.and_then(Limit::new),
        }
    }

    /// Waits until these bytes may be sent.
    pub(super) async fn pass(&mut self, bytes: usize) {
        let elapsed = self.clock.monotonic().since(self.started);
        let interval = if self.mode == Progress::Tty { REDRAW_INTERVAL } else { LINE_INTERVAL };
        if elapsed >= self.shown + interval {
            self.show(elapsed);
        }
        self.bytes += bytes as u64;
        let delay = self.limit.as_mut().map_or(Duration::ZERO, |limit| limit.delay(bytes, elapsed));
        if !delay.is_zero() {
            self.clock.sleep(delay).await;
        }
    }

    fn show(&mut self, elapsed: Duration) {
        self.shown = elapsed;
        let rate = (self.bytes as f64 / elapsed.as_secs_f64()) as u64;
        let line = format!("{} transferred, {}/s", memory(self.bytes), memory(rate));
        match self.mode {
            Progress::None => {}
            Progress::Auto | Progress::Plain => say(&line),
            Progress::Json => {
                say(&serde_json::json!({"bytes": self.bytes, "bytesPerSecond": rate}).to_string())
            }
            Progress::Tty => drop(write!(io::stderr(), "{CLEAR_LINE}{line}")),
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if self.mode == Progress::Tty && !self.shown.is_zero() {
            let _closed = write!(io::stderr(), "{CLEAR_LINE}");
        }
    }
}
