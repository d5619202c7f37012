//! Progress output on standard error.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use quorate_base::Mono;
use serde_json::json;

use crate::cli::context::Context;
use crate::cli::global::Progress;
use crate::cli::print::say;
use crate::cli::redact;
use crate::render::progress::{self, Observation};
use crate::render::style::dumb;
use crate::render::terminal::sanitize;

/// A terminal is redrawn at most this often.
const MIN_REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// The elapsed time is refreshed at least this often.
const TICK: Duration = Duration::from_secs(1);

/// Where progress is shown.
pub(crate) enum Display {
    /// Redrawn in place.
    Terminal(Screen),
    /// A line per change.
    Log {
        before: String,
        json: bool,
    },
    Quiet,
}

/// The terminal region that is redrawn in place.
#[derive(Default)]
pub(crate) struct Screen {
    /// Number of lines on screen.
    lines: usize,
    /// The last frame and when it was drawn.
    shown: Option<(Vec<String>, Mono)>,
}

impl Display {
    /// Selects the display from the flags and the type of standard error.
    pub(crate) fn new(context: &Context) -> Self {
        let terminal = || io::stderr().is_terminal() && !dumb();
        match context.global.progress {
            Progress::None => Self::Quiet,
            Progress::Auto if context.global.quiet || context.json() => Self::Quiet,
            Progress::Tty => Self::Terminal(Screen::default()),
            Progress::Auto if terminal() => Self::Terminal(Screen::default()),
            Progress::Json => Self::Log { before: String::new(), json: true },
            Progress::Auto | Progress::Plain => Self::Log { before: String::new(), json: false },
        }
    }

    /// Shows progress and returns the time until the next refresh is due.
    pub(crate) fn show(
        &mut self,
        context: &Context,
        observed: &Observation,
        verifying: bool,
        elapsed: Duration,
    ) -> Duration {
        match self {
            Self::Quiet => Duration::MAX,
            Self::Log { before, json } => {
                let line = if *json {
                    progress::document(observed, verifying).to_string()
                } else {
                    progress::line(observed)
                };
                if *before != line {
                    say(&stamped(context, &line, *json));
                    *before = line;
                }
                Duration::MAX
            }
            Self::Terminal(screen) => {
                let frame = progress::frame(observed, verifying, elapsed, context.now());
                screen.draw(frame, context.clock.monotonic())
            }
        }
    }

    /// Whether per-task activity is displayed.
    pub(crate) fn has_details(&self) -> bool {
        matches!(self, Self::Terminal(_) | Self::Log { json: true, .. })
    }

    /// Shows a one-line progress message if it has changed.
    pub(crate) fn line(&mut self, context: &Context, text: String) {
        match self {
            Self::Quiet => {}
            Self::Log { before, .. } if *before == text => {}
            Self::Log { before, .. } => {
                before.clone_from(&text);
                self.note(context, &text);
            }
            Self::Terminal(screen) => {
                screen.draw(vec![text], context.clock.monotonic());
            }
        }
    }

    /// Redraws `lines` on a terminal. Returns whether this is one.
    pub(crate) fn frame(&mut self, context: &Context, lines: Vec<String>) -> bool {
        let Self::Terminal(screen) = self else { return false };
        screen.shown = None;
        screen.draw(lines, context.clock.monotonic());
        true
    }

    /// Prints a message above the progress display.
    pub(crate) fn note(&mut self, context: &Context, text: &str) {
        match self {
            Self::Quiet => {}
            Self::Log { json: true, .. } => say(&noted(context, text)),
            Self::Log { .. } => say(&stamped(context, text, false)),
            Self::Terminal(screen) => screen.above(&context.global.style().dim(text)),
        }
    }

    /// Stops updating and leaves the last frame on screen.
    pub(crate) fn close(&mut self) {
        *self = Self::Quiet;
    }
}

/// Reports that a wait has ended well.
pub(crate) fn succeeded(context: &Context, text: &str) {
    announce(context, &context.global.style().good("✔"), text);
}

/// Reports an outcome where progress goes. A JSON record has no `label`.
pub(crate) fn announce(context: &Context, label: &str, text: &str) {
    match context.global.progress {
        _ if context.global.quiet => {}
        Progress::Json => say(&noted(context, text)),
        _ => say(&format!("{label} {text}")),
    }
}

/// Formats a message as a JSON progress record.
pub(crate) fn noted(context: &Context, text: &str) -> String {
    stamped(context, &json!({ "note": text }).to_string(), true)
}

/// Adds a timestamp to a text line or JSON record.
fn stamped(context: &Context, line: &str, json: bool) -> String {
    let now = context.now();
    match line.strip_prefix('{').filter(|_| json) {
        Some(rest) => format!("{{\"time\":\"{now}\",{rest}"),
        None => format!("{now} {line}"),
    }
}

impl Screen {
    /// Draws a frame, rate-limited. Returns the time until the next refresh is due.
    fn draw(&mut self, frame: Vec<String>, now: Mono) -> Duration {
        let waits = match &self.shown {
            Some((old, at)) => {
                let min = if *old == frame { TICK } else { MIN_REDRAW_INTERVAL };
                min.saturating_sub(now.since(*at))
            }
            None => Duration::ZERO,
        };
        if waits.is_zero() {
            self.lines = redraw(self.lines, &frame);
            self.shown = Some((frame, now));
            return TICK;
        }
        waits
    }

    /// Prints a line above the frame.
    fn above(&mut self, text: &str) {
        let frame = self.shown.as_ref().map(|(frame, _)| frame.clone()).unwrap_or_default();
        let with: Vec<String> = [text.to_owned()].into_iter().chain(frame.iter().cloned()).collect();
        redraw(self.lines, &with);
        self.lines = frame.len();
    }
}

/// Overwrites the last `drawn` lines and returns the new line count. Wrapping is disabled because it would break
/// the count.
pub(crate) fn redraw(drawn: usize, frame: &[String]) -> usize {
    let mut out = String::from("\x1b[?7l");
    if drawn > 0 {
        out.push_str(&format!("\x1b[{drawn}A"));
    }
    for line in frame {
        out.push_str(&format!("\r{}\x1b[K\n", sanitize(&redact::text(line))));
    }
    out.push_str("\x1b[J\x1b[?7h");
    let _ = io::stderr().write_all(out.as_bytes());
    frame.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::{Clock, Timestamp};

    #[test]
    fn a_terminal_is_redrawn_ten_times_a_second_at_most_and_its_clock_moves_on() {
        let clock = Clock::manual(Timestamp::EPOCH);
        let mut screen = Screen::default();
        let mut draw = |text: &str| screen.draw(vec![text.to_owned()], clock.monotonic());
        assert_eq!(draw("a"), TICK);
        assert!(clock.advance(Duration::from_millis(30)));
        assert_eq!(draw("b"), Duration::from_millis(70));
        assert!(clock.advance(Duration::from_millis(70)));
        assert_eq!(draw("b"), TICK);
        assert!(clock.advance(Duration::from_millis(400)));
        assert_eq!(draw("b"), Duration::from_millis(600));
    }
}
