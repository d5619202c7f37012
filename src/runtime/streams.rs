//! Log and exec types shared by all runtimes.

use std::io;

use nix::errno::Errno;
use prost::bytes::Bytes;
use quorate_model::ContainerSpec;
use quorate_wire::agent::ExecOrder;
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;

use crate::fault::Fault;
use crate::unit::Unit;
use crate::work::Work;

/// Maximum size of one piece of a line.
pub const MAX_PIECE: usize = 16 * 1024;

/// A piece of a container's output: a line, or a part of one that is too long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// When it was written: seconds and nanoseconds since 1970.
    pub time: (i64, i32),
    /// Whether it was written to standard error.
    pub stderr: bool,
    /// At most [`MAX_PIECE`] bytes, without the line terminator.
    pub data: Bytes,
    /// Whether the line continues in the stream's next piece.
    pub unfinished: bool,
    /// The runtime-specific position after this piece.
    pub cursor: String,
}

/// An item of a log stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogItem {
    /// A piece of output.
    Line(LogLine),
    /// A notice for the reader.
    Notice(String),
}

/// Which part of a log is read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogRead {
    /// Resume after this cursor. Empty starts at the oldest line.
    pub cursor: String,
    /// Follow until the container exits.
    pub follow: bool,
    /// A hint, in Unix seconds, that earlier lines may be skipped.
    pub since: i64,
}

/// Input to an exec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecInput {
    /// Standard input.
    Stdin(Bytes),
    /// No more standard input.
    StdinClosed,
    /// Rows and columns of the terminal.
    Resize(u16, u16),
    /// A signal for the command.
    Signal(nix::sys::signal::Signal),
}

/// Output from an exec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecOutput {
    /// The command has started.
    Started,
    /// Standard output.
    Stdout(Bytes),
    /// Standard error.
    Stderr(Bytes),
}

/// A command to run in a container. Closing `input` or `output` terminates it.
#[derive(Debug)]
pub struct Exec<'a> {
    /// The container.
    pub unit: &'a Unit,
    /// The container's spec.
    pub spec: &'a ContainerSpec,
    /// The command.
    pub order: ExecOrder,
    /// From the caller.
    pub input: mpsc::Receiver<ExecInput>,
    /// To the caller.
    pub output: mpsc::Sender<ExecOutput>,
}

/// A connection to the standard streams of a container's main process. Closing `input` ends it, but not the process.
#[derive(Debug)]
pub struct Attach<'a> {
    /// The container, which need not have started.
    pub work: &'a Work,
    /// From the caller. Signals are ignored.
    pub input: mpsc::Receiver<ExecInput>,
    /// To the caller. [`ExecOutput::Started`] says that no output can be missed from now on.
    pub output: mpsc::Sender<ExecOutput>,
}

/// The error for a missing or stopped container.
pub(crate) fn not_running(unit: &Unit) -> ApiError {
    let text = format!("container {} of task {} is not running on this node", unit.container, unit.task);
    ApiError::new(Reason::TaskNotRunning, text)
}

/// The error for a missing log.
pub(crate) fn no_log(unit: &Unit) -> ApiError {
    let text = format!("task {} has no logs on this node: it has not started yet or was removed", unit.task);
    ApiError::new(Reason::LogNotFound, text)
}

/// The error for an unrecognised cursor.
pub(crate) fn bad_cursor(cursor: &str) -> ApiError {
    let text = format!("invalid log cursor {cursor:?} for this task: retry without it");
    ApiError::new(Reason::ArgumentInvalid, text)
}

/// Converts a runtime fault to an API error.
#[must_use]
pub fn failed(fault: &Fault) -> ApiError {
    ApiError::new(Reason::AgentUnreachable, fault.message.clone())
}

/// The shell's exit code for a missing program.
pub(crate) const NOT_FOUND: u8 = 127;
/// The shell's exit code for a program that cannot be executed.
pub(crate) const NOT_EXECUTABLE: u8 = 126;

/// The exit code for a spawn error caused by the program. `None` for a system error.
pub(crate) fn not_run_code(error: &io::Error) -> Option<u8> {
    match error.raw_os_error().map(Errno::from_raw)? {
        Errno::ENOENT => Some(NOT_FOUND),
        Errno::EACCES | Errno::EPERM | Errno::ENOEXEC | Errno::ENOTDIR | Errno::EISDIR => {
            Some(NOT_EXECUTABLE)
        }
        Errno::ELOOP | Errno::E2BIG | Errno::ETXTBSY | Errno::ENAMETOOLONG => Some(NOT_EXECUTABLE),
        _ => None,
    }
}

/// Why a command was not started.
#[derive(Debug)]
pub(crate) enum NotStarted {
    /// The command is at fault: a message for stderr, and an exit code.
    Command(String, u8),
    /// Any other error.
    Other(ApiError),
}

impl From<ApiError> for NotStarted {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

impl NotStarted {
    /// Reports the failure, as a shell would if the command is at fault.
    pub(crate) async fn report(self, output: &mpsc::Sender<ExecOutput>) -> Result<i32, ApiError> {
        match self {
            Self::Command(text, code) => {
                let _gone = output.send(ExecOutput::Stderr(Bytes::from(format!("{text}\n")))).await;
                Ok(code.into())
            }
            Self::Other(error) => Err(error),
        }
    }
}

/// The error for an unsupported operation.
pub(crate) fn unsupported(what: &str) -> ApiError {
    ApiError::new(Reason::Unsupported, what)
}
