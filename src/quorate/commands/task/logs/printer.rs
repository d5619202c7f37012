//! Formats log lines and notices.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _, Write as _};

use quorate_wire::api::{LogLine, LogNotice, LogNoticeKind};
use quorate_wire::common::moment;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::redact;
use crate::render::style::{Style, Tint};
use crate::render::terminal;

/// What precedes each line.
pub(crate) struct Prefix {
    /// The name of the job or service, if lines name their task.
    pub(crate) job: Option<String>,
    /// The color of all prefixes, instead of one for each slot.
    pub(crate) color: Option<u32>,
    pub(crate) timestamps: bool,
}

/// Formats and prints log lines.
pub(super) struct LogPrinter<'a> {
    context: &'a Context,
    prefix: Prefix,
    style: Style,
    /// Whether lines go to a terminal. A pipe gets their exact bytes.
    is_terminal: bool,
    /// Tasks whose last line continues in the next message.
    open: BTreeMap<String, bool>,
    pauses: Pauses,
}

/// Tracks streams paused by unreachable agents, so that each reason is reported once.
#[derive(Default)]
struct Pauses {
    waiting: BTreeSet<String>,
    reported: BTreeSet<String>,
}

impl Pauses {
    /// Returns the message to print for a notice, if any.
    fn note(&mut self, notice: &LogNotice) -> Option<String> {
        match notice.kind() {
            LogNoticeKind::Paused => {
                self.waiting.insert(notice.task.clone());
                let fresh = self.reported.insert(notice.text.clone());
                fresh.then(|| format!("waiting: {}", notice.text))
            }
            LogNoticeKind::Resumed => self.over(&notice.task),
            LogNoticeKind::Omitted => Some(format!("note: {}", notice.text)),
            LogNoticeKind::Unspecified => {
                let word = format!("{}: {}", notice.task, notice.text);
                let over = if notice.ended { self.over(&notice.task) } else { None };
                Some(over.map_or(word.clone(), |over| format!("{word}\n{over}")))
            }
        }
    }

    /// Marks a task as resumed. Returns a message if no paused tasks remain.
    fn over(&mut self, task: &str) -> Option<String> {
        let last = self.waiting.remove(task) && self.waiting.is_empty();
        if last {
            self.reported.clear();
        }
        last.then(|| "continuing: all agents are reachable again; no lines were lost".to_owned())
    }
}

impl<'a> LogPrinter<'a> {
    pub(super) fn new(context: &'a Context, prefix: Prefix) -> Self {
        let is_terminal = io::stdout().is_terminal();
        let style = Style::new(context.global.color, is_terminal);
        Self { context, prefix, style, is_terminal, open: BTreeMap::new(), pauses: Pauses::default() }
    }

    pub(super) fn lines(&mut self, lines: &[LogLine]) -> Result<(), Failure> {
        let redacted: Option<Vec<LogLine>> =
            redact::is_active().then(|| lines.iter().map(redact::log_line).collect());
        let lines = redacted.as_deref().unwrap_or(lines);
        if self.context.json() {
            return lines.iter().try_for_each(|line| self.context.printer.document(line));
        }
        let mut out = io::stdout().lock();
        for line in lines {
            let text = self.line(line);
            out.write_all(&text).map_err(|error| Failure::output(&error))?;
        }
        out.flush().map_err(|error| Failure::output(&error))
    }

    /// Formats a line, rejoining the fragments of long lines.
    fn line(&mut self, line: &LogLine) -> Vec<u8> {
        let continues = self.open.get(&line.task).copied().unwrap_or(false);
        self.open.insert(line.task.clone(), line.unfinished);
        let mut text = Vec::with_capacity(line.data.len() + 64);
        if !continues {
            if let Some(job) = &self.prefix.job {
                let name = format!("{job}[{}]", line.slot);
                let name = self.style.palette(self.prefix.color.unwrap_or(line.slot), &name);
                text.extend(terminal::sanitize(&name).bytes());
                text.extend(b" | ");
            }
            if self.prefix.timestamps
                && let Some(at) = &line.time
            {
                let time = self.style.tint(Tint::Dim, &moment(at).to_string());
                text.extend(terminal::sanitize(&time).bytes());
                text.push(b' ');
            }
        }
        if self.is_terminal {
            text.extend(terminal::log_line(&line.data).bytes());
        } else {
            text.extend(&line.data);
        }
        if !line.unfinished {
            text.push(b'\n');
        }
        text
    }

    pub(super) fn notice(&mut self, notice: &LogNotice) {
        let reports_missing_output =
            matches!(notice.kind(), LogNoticeKind::Unspecified | LogNoticeKind::Omitted);
        match self.pauses.note(notice) {
            // `--quiet` must not hide that output is missing.
            Some(words) if self.context.global.quiet && reports_missing_output => say(&words),
            Some(words) => self.say(&words),
            None => {}
        }
    }

    /// Handles failover. The new manager reports paused streams again.
    pub(super) fn moved(&mut self, manager: &str) {
        self.pauses = Pauses::default();
        self.say(&format!("lost the connection to the manager, continuing on {manager}"));
    }

    fn say(&self, words: &str) {
        if !self.context.global.quiet {
            words.lines().for_each(|line| say(&self.context.global.style().dim(line)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_and_resumptions_are_reported_once() {
        let mut pauses = Pauses::default();
        let mut note = |task: &str, kind: LogNoticeKind, text: &str, ended| {
            let notice = LogNotice { task: task.into(), text: text.into(), ended, kind: kind.into() };
            pauses.note(&notice)
        };
        let paused = LogNoticeKind::Paused;
        let resumed = LogNoticeKind::Resumed;
        assert_eq!(note("t1", paused, "n1 is away", false).as_deref(), Some("waiting: n1 is away"));
        assert_eq!(note("t2", paused, "n1 is away", false), None);
        assert_eq!(note("t3", paused, "n2 is away", false).as_deref(), Some("waiting: n2 is away"));
        assert_eq!(note("t1", resumed, "", false), None);
        let ended = note("t3", LogNoticeKind::Unspecified, "it is failed", true);
        assert_eq!(ended.as_deref(), Some("t3: it is failed"));
        let back = note("t2", resumed, "", false);
        assert!(back.is_some_and(|words| words.starts_with("continuing: ")));
        assert_eq!(note("t9", resumed, "", false), None);
        assert_eq!(note("t1", paused, "n1 is away", false).as_deref(), Some("waiting: n1 is away"));
    }
}
