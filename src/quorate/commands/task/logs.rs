//! `logs`

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::{Args, ValueEnum};
use clap_complete::ArgValueCandidates;
use quorate_client::LogEvent;
use quorate_wire::api::{LogLine, LogNotice, LogNoticeKind, LogStream, ReadLogsRequest};
use quorate_wire::common::{moment, timestamp};

use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::duration_arg;
use crate::cli::print::say;
use crate::render::style::{Style, Tint};
use crate::render::terminal;

const EXAMPLES: &str = "\
Examples:
  # Follow all tasks of a job
  quorate logs web -f
  # Show the last 100 lines of one task, with timestamps
  quorate logs 'web[2]' --tail 100 -t
  # Show recent errors
  quorate logs web --since 10m --only stderr";

#[derive(Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LogsArgs {
    /// Job name, task ID (such as t42) or JOB[SLOT]
    #[arg(value_name = "JOB|TASK", add = ArgValueCandidates::new(complete::jobs_and_tasks))]
    pub(crate) what: String,
    /// Container of the task [default: the main one]
    #[arg(short, long, value_name = "NAME")]
    pub(crate) container: Option<String>,
    /// Stream new output, including from tasks that start later
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show only output newer than this, such as 10m
    #[arg(long, value_name = "TIME", value_parser = duration_arg)]
    pub(crate) since: Option<Duration>,
    /// Show only this many of the last lines of each task
    #[arg(long, value_name = "LINES")]
    pub(crate) tail: Option<u32>,
    /// Show output from before the last restart, or from the slot's previous task
    #[arg(short, long, conflicts_with = "follow")]
    pub(crate) previous: bool,
    /// Prefix each line with its timestamp
    #[arg(short, long)]
    pub(crate) timestamps: bool,
    /// Include finished tasks (the default if the job has no active tasks)
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show only one stream
    #[arg(long, value_enum)]
    pub(crate) only: Option<Stream>,
    /// Do not prefix lines with the task name
    #[arg(long)]
    pub(crate) no_prefix: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Stream {
    /// Standard output
    Stdout,
    /// Standard error
    Stderr,
}

pub(super) async fn run(context: &Context, args: LogsArgs) -> Result<(), Failure> {
    read(context, args, None).await
}

/// Prints a log. One of several has a `label` in place of its job's name, and a color number.
pub(crate) async fn read(
    context: &Context,
    args: LogsArgs,
    label: Option<(String, u32)>,
) -> Result<(), Failure> {
    let request = build_request(context, &args)?;
    let mut printer = LogPrinter::new(context, &args, &request);
    if let Some((label, color)) = label {
        printer.job = printer.job.and(Some(label));
        printer.color = Some(color);
        printer.reported = true;
    }
    let mut logs = context.client.read_logs(request);
    let mut unread = 0_u32;
    while let Some(event) = logs.next().await? {
        printer.reported = true;
        match event {
            LogEvent::Lines(lines) => printer.lines(&lines)?,
            LogEvent::Notice(notice) => {
                // Without `--follow`, a final notice means that the log could not be read.
                unread += u32::from(notice.ended && !args.follow);
                printer.notice(&notice);
            }
            LogEvent::Resumed { manager } => printer.moved(&manager),
        }
    }
    if !printer.reported && !args.follow && !context.global.quiet {
        say(&format!("no output; quorate ps {} -a shows whether its tasks ever started", args.what));
    }
    match unread {
        0 => Ok(()),
        1 => Err(Failure::new(1, "the log of one task could not be read: see above")),
        count => Err(Failure::new(1, format!("the logs of {count} tasks could not be read: see above"))),
    }
}

fn build_request(context: &Context, args: &LogsArgs) -> Result<ReadLogsRequest, Failure> {
    let since = args.since.map(|span| timestamp(context.now().saturating_sub(span)));
    let stream = match args.only {
        None => LogStream::Unspecified,
        Some(Stream::Stdout) => LogStream::Stdout,
        Some(Stream::Stderr) => LogStream::Stderr,
    };
    let mut request = ReadLogsRequest {
        follow: args.follow,
        since,
        tail: args.tail,
        previous: args.previous,
        include_ended: args.all,
        container: args.container.clone().unwrap_or_default(),
        stream: stream.into(),
        ..ReadLogsRequest::default()
    };
    if is_task(&args.what) {
        request.task = context.task(&args.what)?;
    } else {
        let key = context.job(&args.what)?;
        request.namespace = key.namespace;
        request.job = key.name;
    }
    Ok(request)
}

/// Whether the text names a task: `t42` or `JOB[SLOT]`. A job with such a name is written with its namespace.
pub(super) fn is_task(text: &str) -> bool {
    let number = text.strip_prefix('t').filter(|digits| !digits.is_empty());
    text.contains('[') || number.is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_digit()))
}

/// Formats and prints log lines.
struct LogPrinter<'a> {
    context: &'a Context,
    /// The job name, if lines are prefixed with their task.
    job: Option<String>,
    /// The color of all prefixes, instead of one for each slot.
    color: Option<u32>,
    timestamps: bool,
    style: Style,
    /// Whether lines go to a terminal. A pipe gets their exact bytes.
    is_terminal: bool,
    /// Tasks whose last line continues in the next message.
    open: BTreeMap<String, bool>,
    pauses: Pauses,
    /// Whether any event was received.
    reported: bool,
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
    fn new(context: &'a Context, args: &LogsArgs, request: &ReadLogsRequest) -> Self {
        let job = Some(request.job.clone()).filter(|job| !job.is_empty() && !args.no_prefix);
        let is_terminal = io::stdout().is_terminal();
        let style = Style::new(context.global.color, is_terminal);
        let open = BTreeMap::new();
        let pauses = Pauses::default();
        Self {
            context,
            job,
            color: None,
            timestamps: args.timestamps,
            style,
            is_terminal,
            open,
            pauses,
            reported: false,
        }
    }

    fn lines(&mut self, lines: &[LogLine]) -> Result<(), Failure> {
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
            if let Some(job) = &self.job {
                let name = format!("{job}[{}]", line.slot);
                let name = self.style.palette(self.color.unwrap_or(line.slot), &name);
                text.extend(terminal::sanitize(&name).bytes());
                text.extend(b" | ");
            }
            if self.timestamps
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

    fn notice(&mut self, notice: &LogNotice) {
        match self.pauses.note(notice) {
            // These report missing output, which `--quiet` must not hide.
            Some(words) if self.context.global.quiet && notice.kind() == LogNoticeKind::Unspecified => {
                say(&words)
            }
            Some(words) => self.say(&words),
            None => {}
        }
    }

    /// Handles failover. The new manager reports paused streams again.
    fn moved(&mut self, manager: &str) {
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

    #[test]
    fn task_names_are_distinguished_from_job_names() {
        for task in ["t1", "t42", "web[0]", "shop/web[12]"] {
            assert!(is_task(task), "{task}");
        }
        for job in ["web", "t", "t4a", "tx", "default/t42"] {
            assert!(!is_task(job), "{job}");
        }
    }
}
