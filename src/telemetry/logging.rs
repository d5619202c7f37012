//! Log output and formatting.
//!
//! Each event is one line on standard error: text on a terminal or in the journal, JSON otherwise. Libraries only emit
//! `tracing` events; the executable calls [`init`] or [`init_daemon`] once.

mod journal;
mod json;
mod output;
mod ring;

use std::fmt;
use std::io::{self, IsTerminal as _};
use std::str::FromStr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::time::Clock;
use quorate_base::{OnError, TaskFailure};
use thiserror::Error;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt as _};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

pub use journal::as_error;

/// How long an exit waits for the reader of the log.
const DRAIN_LIMIT: Duration = Duration::from_secs(1);

/// The queue in front of a daemon's standard error.
static OUTPUT: OnceLock<output::Output> = OnceLock::new();

/// The log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// For people: time, name, level, target, message, fields; coloured on a terminal unless `NO_COLOR` is set.
    Text,
    /// For machines: one object with `ts level target msg`, the process's name, and every field of the event and of the
    /// spans around it.
    Json,
    /// Text when standard error is a terminal or systemd's journal, JSON otherwise.
    #[default]
    Auto,
}

impl FromStr for Format {
    type Err = LogError;

    fn from_str(text: &str) -> Result<Self, LogError> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            "auto" => Ok(Self::Auto),
            _ => Err(LogError::Format { text: text.to_owned() }),
        }
    }
}

/// The process identity included in every line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A manager, by name: field `manager`.
    Manager(String),
    /// An agent, by its node's name: field `node`.
    Node(String),
    /// A command line: no field.
    Anonymous,
}

impl Identity {
    fn field(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::Manager(name) => Some(("manager", name)),
            Self::Node(name) => Some(("node", name)),
            Self::Anonymous => None,
        }
    }
}

/// What to log and how.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// A level (`error warn info debug trace off`), or `target=level` pairs, separated by commas:
    /// `info,quorate_raft=debug`. The most specific one counts.
    pub filter: String,
    /// How a line looks.
    pub format: Format,
    /// Who logs.
    pub identity: Identity,
}

/// An error configuring logging.
#[derive(Debug, Error)]
pub enum LogError {
    /// The filter is invalid.
    #[error(
        "log filter {filter:?}: {reason}; write a level (error, warn, info, debug, trace, off) or target=level pairs, \
         like info,quorate_raft=debug"
    )]
    Filter {
        /// As given.
        filter: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The format is unknown.
    #[error("log format {text:?} is unknown; use text, json or auto")]
    Format {
        /// As given.
        text: String,
    },
    /// A global subscriber is already installed.
    #[error("logging is already set up in this process ({reason}); set it up once, at the start")]
    AlreadySet {
        /// The subscriber's error.
        reason: String,
    },
    /// The thread that writes the log did not start.
    #[error("cannot start the log's thread: {0}")]
    Thread(io::Error),
    /// The subscriber is gone.
    #[error("the log filter cannot be changed: {reason}")]
    Reload {
        /// The subscriber's error.
        reason: String,
    },
}

/// Changes the filter at run time and returns recent lines. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LogHandle {
    filter: reload::Handle<EnvFilter, Registry>,
    base: Arc<Mutex<BaseFilter>>,
    ring: ring::Ring,
    clock: Clock,
}

/// The filter in effect without an override.
#[derive(Debug)]
struct BaseFilter {
    filter: String,
    /// Counts the changes.
    change: u64,
}

/// A temporary filter, to be passed to [`LogHandle::restore`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterOverride(u64);

impl LogHandle {
    /// Replaces the filter for all threads.
    ///
    /// # Errors
    /// [`LogError::Filter`] if it is invalid. The old filter stays in effect.
    pub fn set_filter(&self, filter: &str) -> Result<(), LogError> {
        let mut base = lock(&self.base);
        self.reload(filter)?;
        filter.clone_into(&mut base.filter);
        base.change += 1;
        Ok(())
    }

    /// Overrides the filter until [`LogHandle::restore`] is called.
    ///
    /// # Errors
    /// As [`LogHandle::set_filter`].
    pub fn override_filter(&self, filter: &str) -> Result<FilterOverride, LogError> {
        let mut base = lock(&self.base);
        self.reload(filter)?;
        base.change += 1;
        Ok(FilterOverride(base.change))
    }

    /// Ends an override, unless the filter has changed since. Returns the restored filter.
    ///
    /// # Errors
    /// [`LogError::Reload`] if the subscriber is gone.
    pub fn restore(&self, token: FilterOverride) -> Result<Option<String>, LogError> {
        let base = lock(&self.base);
        if base.change != token.0 {
            return Ok(None);
        }
        self.reload(&base.filter)?;
        Ok(Some(base.filter.clone()))
    }

    /// The filter in force.
    ///
    /// # Errors
    /// [`LogError::Reload`] when the subscriber is gone.
    pub fn filter(&self) -> Result<String, LogError> {
        self.filter
            .with_current(ToString::to_string)
            .map_err(|error| LogError::Reload { reason: error.to_string() })
    }

    /// The buffered lines of the last `span`, oldest first and always as JSON.
    #[must_use]
    pub fn recent(&self, span: Duration) -> String {
        self.ring.since(self.clock.now().saturating_sub(span))
    }

    fn reload(&self, filter: &str) -> Result<(), LogError> {
        self.filter
            .reload(parse_filter(filter)?)
            .map_err(|error| LogError::Reload { reason: error.to_string() })
    }
}

/// Sets up logging to standard error and to memory. Call it once at startup.
///
/// # Errors
/// [`LogError::Filter`] for an invalid filter, [`LogError::AlreadySet`] on a second call.
pub fn init(config: LogConfig) -> Result<LogHandle, LogError> {
    init_with(config, BoxMakeWriter::new(io::stderr))
}

/// Like [`init`], but drops lines rather than wait for the reader of standard error. Call [`drain`] before the exit.
///
/// # Errors
/// As [`init`], and [`LogError::Thread`].
pub fn init_daemon(config: LogConfig) -> Result<LogHandle, LogError> {
    let report = |lines: u64| tracing::warn!(lines, "dropped log lines, because standard error was not read");
    let output = output::Output::start(io::stderr(), report).map_err(LogError::Thread)?;
    init_with(config, BoxMakeWriter::new(OUTPUT.get_or_init(|| output).clone()))
}

/// Gives the reader of a daemon's log a moment to take the remaining lines. Returns false if it has not.
pub fn drain() -> bool {
    OUTPUT.get().is_none_or(|output| output.drain(DRAIN_LIMIT))
}

/// For how long the reader of a daemon's log has taken nothing, although a line is waiting.
#[must_use]
pub fn blocked_for() -> Duration {
    OUTPUT.get().map_or(Duration::ZERO, output::Output::blocked_for)
}

fn init_with(config: LogConfig, stderr: BoxMakeWriter) -> Result<LogHandle, LogError> {
    let (filter, handle) = reload::Layer::new(parse_filter(&config.filter)?);
    let clock = Clock::system();
    let ring = ring::Ring::new(clock.clone());
    let terminal = io::stderr().is_terminal();
    let is_journal = journal::is_connected();
    let json = match config.format {
        Format::Text => false,
        Format::Json => true,
        Format::Auto => !terminal && !is_journal,
    };
    let lines: Box<dyn Layer<_> + Send + Sync> = if json {
        let both = stderr.and(ring.clone());
        Box::new(json::JsonLayer::new(clock.clone(), &config.identity, both))
    } else {
        let kept = json::JsonLayer::new(clock.clone(), &config.identity, ring.clone());
        let colour = terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let prefix = Prefix { clock: (!is_journal).then(|| clock.clone()), identity: config.identity };
        let format = journal::Prioritised {
            inner: tracing_subscriber::fmt::format().with_timer(prefix),
            on: is_journal,
        };
        let shown =
            tracing_subscriber::fmt::layer().with_writer(stderr).with_ansi(colour).event_format(format);
        Box::new(shown.and_then(kept))
    };
    tracing_subscriber::registry()
        .with(filter)
        .with(filter_fn(is_safe_to_log))
        .with(lines)
        .try_init()
        .map_err(|error| LogError::AlreadySet { reason: error.to_string() })?;
    let base = Arc::new(Mutex::new(BaseFilter { filter: config.filter, change: 0 }));
    Ok(LogHandle { filter: handle, base, ring, clock })
}

/// The hook for a root [`quorate_base::TaskGroup`]: logs a failure that stops its group as an error, others as warnings.
pub fn log_task_failure(failure: &TaskFailure) {
    let TaskFailure { task, reason, panicked, on_error } = failure;
    match on_error {
        OnError::StopGroup => tracing::error!(task, reason, panicked, "task ended; its group stops"),
        OnError::LogOnly => tracing::warn!(task, reason, panicked, "task ended"),
    }
}

/// Suppresses bollard's debug output, which includes container environments.
fn is_safe_to_log(line: &Metadata<'_>) -> bool {
    *line.level() <= Level::INFO || !line.target().starts_with("bollard")
}

fn parse_filter(filter: &str) -> Result<EnvFilter, LogError> {
    let refuse = |reason: String| LogError::Filter { filter: filter.to_owned(), reason };
    if filter.trim().is_empty() {
        return Err(refuse("it is empty".to_owned()));
    }
    let parts: Vec<&str> = filter.split(',').map(str::trim).collect();
    // The parser would treat a misspelt level as a target and disable all other logging.
    for part in parts.iter().filter(|part| !part.contains('[')) {
        // It would do the same for `target=`.
        let level = part.split_once('=').map_or(*part, |(_, level)| level);
        if level.is_empty() || level.parse::<LevelFilter>().is_err() {
            return Err(refuse(format!("invalid level in {part:?}")));
        }
    }
    EnvFilter::builder().parse(parts.join(",")).map_err(|error| refuse(error.to_string()))
}

/// The prefix of a text line: time and process identity.
struct Prefix {
    /// `None` for the journal, which records the time itself.
    clock: Option<Clock>,
    identity: Identity,
}

impl FormatTime for Prefix {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        match (&self.clock, self.identity.field()) {
            (Some(clock), Some((_, name))) => write!(writer, "{} {name}", clock.now()),
            (Some(clock), None) => write!(writer, "{}", clock.now()),
            (None, Some((_, name))) => writer.write_str(name),
            (None, None) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_checked() {
        for good in [
            "info",
            "OFF",
            "info,quorate_raft=debug",
            "warn, sled=error",
            "quorate[apply{kind=3}]=trace",
            "quorate[apply]",
        ] {
            assert!(parse_filter(good).is_ok(), "{good}");
        }
        let table = [
            ("", "it is empty"),
            ("inof", "invalid level in \"inof\""),
            ("info,quorate_raft", "invalid level in \"quorate_raft\""),
            ("quorate_raft=loud", "invalid level in \"quorate_raft=loud\""),
            ("quorate_raft=", "invalid level in \"quorate_raft=\""),
        ];
        for (bad, reason) in table {
            let message = parse_filter(bad).unwrap_err().to_string();
            assert!(message.starts_with(&format!("log filter {bad:?}: {reason}")), "{message}");
        }
    }

    #[test]
    fn requests_to_the_engine_are_never_logged() {
        let subscriber = tracing_subscriber::registry().with(filter_fn(is_safe_to_log));
        tracing::subscriber::with_default(subscriber, || {
            assert!(!tracing::enabled!(target: "bollard::docker", Level::DEBUG));
            assert!(tracing::enabled!(target: "bollard::docker", Level::INFO));
            assert!(tracing::enabled!(target: "quorate_agent", Level::DEBUG));
        });
    }

    #[test]
    fn formats_are_checked() {
        assert_eq!("json".parse::<Format>().unwrap(), Format::Json);
        let message = "yaml".parse::<Format>().unwrap_err().to_string();
        assert_eq!(message, "log format \"yaml\" is unknown; use text, json or auto");
    }
}
