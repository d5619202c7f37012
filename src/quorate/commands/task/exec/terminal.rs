//! This process's standard streams and terminal, for commands that connect them to a container.

use std::io::{self, IsTerminal as _, Read as _};

use quorate_base::tasks::spawn_thread;
use quorate_wire::api::TerminalSize;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

use crate::cli::exit;
use crate::cli::failure::Failure;

/// Bytes of standard input per message.
const CHUNK: usize = 16 << 10;
/// Capacity of the input and output queues, in chunks.
const QUEUE_CHUNKS: usize = 4;

/// Whether a user sits at both ends, so that a command gets a terminal by default.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Ends this process as the container's command has ended.
pub(crate) fn exit_with(code: i32) -> Result<(), Failure> {
    if code == 0 { Ok(()) } else { Err(Failure::silent(u8::try_from(code).unwrap_or(exit::ERROR))) }
}

/// A closed pipe is no error for a listing. For a command, whose own exit code is then unknown, 0 would claim a success.
pub(crate) fn fail_on_closed_pipe(failure: Failure) -> Failure {
    if failure.broken_pipe { Failure::silent(exit::CLOSED_PIPE) } else { failure }
}

/// Bytes to print, and whether to standard error.
pub(crate) type Part = (bool, Vec<u8>);
/// Result of the output thread.
pub(crate) type Printed = oneshot::Receiver<Result<(), Failure>>;

/// Writes output on a separate thread, because the reader may block until we consume more input.
pub(crate) fn printer() -> Result<(mpsc::Sender<Part>, Printed), Failure> {
    let (output, mut parts) = mpsc::channel::<Part>(QUEUE_CHUNKS);
    let (end, printed) = oneshot::channel();
    let print = move || {
        let mut result = Ok(());
        while let (Ok(()), Some((stderr, bytes))) = (&result, parts.blocking_recv()) {
            result = if stderr { write(&mut io::stderr(), &bytes) } else { write(&mut io::stdout(), &bytes) };
        }
        drop(parts);
        // The program may have ended.
        let _gone = end.send(result);
    };
    spawn_thread("quorate-stdout", print).map_err(|error| terminal_error(&error))?;
    Ok((output, printed))
}

/// Reads standard input on a separate thread, so that a blocked read does not prevent exit.
pub(crate) fn read_stdin() -> Result<mpsc::Receiver<io::Result<Vec<u8>>>, Failure> {
    let (send, typed) = mpsc::channel(QUEUE_CHUNKS);
    let read = move || {
        let mut buffer = vec![0; CHUNK];
        loop {
            let chunk = match io::stdin().read(&mut buffer) {
                Ok(0) => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map(|count| buffer.get(..count).unwrap_or_default().to_vec()),
            };
            if send.blocking_send(chunk).is_err() {
                return;
            }
        }
    };
    spawn_thread("quorate-stdin", read).map_err(|error| terminal_error(&error))?;
    Ok(typed)
}

pub(crate) fn signals(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| terminal_error(&error))
}

fn write(out: &mut impl io::Write, bytes: &[u8]) -> Result<(), Failure> {
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| Failure::output(&error))
}

fn terminal_error(error: &io::Error) -> Failure {
    Failure::new(exit::ERROR, format!("cannot use the terminal: {error}"))
}

/// The size of this terminal.
pub(crate) fn window() -> TerminalSize {
    let (columns, rows) =
        terminal_size::terminal_size_of(io::stdout()).map_or((80, 24), |(width, height)| (width.0, height.0));
    TerminalSize { rows: rows.into(), columns: columns.into() }
}

/// Keeps the terminal in raw mode until dropped.
pub(crate) struct Raw(Termios);

impl Raw {
    pub(crate) fn enter() -> Result<Self, Failure> {
        let stdin = io::stdin();
        let before = tcgetattr(&stdin).map_err(|error| terminal_error(&error.into()))?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(&stdin, OptionalActions::Now, &raw).map_err(|error| terminal_error(&error.into()))?;
        Ok(Self(before))
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        // An error cannot be reported from `drop`.
        let _ignored = tcsetattr(io::stdin(), OptionalActions::Drain, &self.0);
    }
}
