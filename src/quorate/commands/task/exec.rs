//! `exec`

use std::io::{self, IsTerminal as _, Read as _};

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_base::tasks::spawn_thread;
use quorate_client::{Exec, Input};
use quorate_wire::api::{ExecStart, TerminalSize, exec_request, exec_response};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};

use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::failure::Failure;

const EXAMPLES: &str = "\
Exits with the command's exit code, or with 126 or 127 if it could not be started.

Examples:
  # Open a shell
  quorate exec 'web[0]' -- sh
  # Copy a directory out of a task
  quorate exec t42 -T -- tar c /data > data.tar";

/// Bytes of standard input per message.
const CHUNK: usize = 16 << 10;
/// Capacity of the input and output queues, in chunks.
const QUEUE_CHUNKS: usize = 4;
/// Exit code after Ctrl-C.
const INTERRUPTED: i32 = 130;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExecArgs {
    /// Task ID (such as t42) or JOB[SLOT]
    #[arg(add = ArgValueCandidates::new(complete::tasks))]
    pub(crate) task: String,
    /// The program and its arguments, after --
    #[arg(required = true, last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
    /// Container of the task [default: the main one]
    #[arg(short, long, value_name = "NAME")]
    pub(crate) container: Option<String>,
    /// Forward standard input [default: if it is piped or a terminal is allocated]
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Allocate a terminal [default: if standard input and output are terminals]
    #[arg(short, long)]
    pub(crate) tty: bool,
    /// Do not allocate a terminal
    #[arg(short = 'T', long, conflicts_with = "tty")]
    pub(crate) no_tty: bool,
    /// Set an environment variable; repeatable
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = variable)]
    pub(crate) env: Vec<(String, String)>,
    /// Run as this user, uid, user:group or uid:gid
    #[arg(short, long)]
    pub(crate) user: Option<String>,
    /// Working directory
    #[arg(short, long, value_name = "PATH")]
    pub(crate) workdir: Option<String>,
}

fn variable(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

/// Runs a command in a task's container; ends with the command's exit code.
pub(super) async fn run(context: &Context, args: ExecArgs) -> Result<(), Failure> {
    let terminal = io::stdin().is_terminal() && io::stdout().is_terminal();
    if args.tty && !io::stdin().is_terminal() {
        return Err(Failure::new(2, "--tty requires standard input to be a terminal: omit the flag"));
    }
    let tty = args.tty || (terminal && !args.no_tty);
    let stdin = args.interactive || tty || !io::stdin().is_terminal();
    let start = ExecStart {
        task: context.task(&args.task)?,
        command: args.command,
        tty,
        size: tty.then(window),
        env: args.env.into_iter().collect(),
        user: args.user.unwrap_or_default(),
        workdir: args.workdir.unwrap_or_default(),
        container: args.container.unwrap_or_default(),
        stdin,
    };
    let exec = context.client.exec(start).await?;
    let _raw = if tty { Some(Raw::enter()?) } else { None };
    match relay(exec, stdin, tty).await? {
        0 => Ok(()),
        code => Err(Failure::silent(u8::try_from(code).unwrap_or(1))),
    }
}

/// Forwards input and output and returns the exit code. The directions are independent; otherwise a command that
/// writes a lot before reading would deadlock.
async fn relay(mut exec: Exec, stdin: bool, tty: bool) -> Result<i32, Failure> {
    let typed = if stdin { Some(read_stdin()?) } else { None };
    let winch = signals(SignalKind::window_change())?;
    let interrupt = signals(SignalKind::interrupt())?;
    let keys = exec.input();
    let control = exec.input();
    tokio::select! {
        code = forward_output(&mut exec) => code,
        error = forward_input(&keys, typed) => Err(Failure::new(1, format!("cannot read standard input: {error}"))),
        () = forward_signals(&control, winch, interrupt, tty) => Ok(INTERRUPTED),
    }
}

/// Prints the command's output and returns its exit code.
async fn forward_output(exec: &mut Exec) -> Result<i32, Failure> {
    let (output, printed) = printer()?;
    let code = loop {
        let part = match exec.next().await {
            Ok(Some(exec_response::Body::Stdout(bytes))) => (false, bytes.into()),
            Ok(Some(exec_response::Body::Stderr(bytes))) => (true, bytes.into()),
            Ok(Some(exec_response::Body::ExitCode(code))) => break Ok(code),
            Ok(Some(exec_response::Body::Started(_))) => continue,
            // Flush the output received so far before reporting the error.
            Err(error) => break Err(error.into()),
            Ok(None) => break Err(Failure::new(1, "the command ended without an exit code")),
        };
        if output.send(part).await.is_err() {
            // The output thread reports the cause below.
            break Ok(1);
        }
    };
    drop(output);
    printed.await.unwrap_or(Ok(()))?;
    code
}

/// Forwards standard input for as long as it is polled. Returns a read error, which must not pass for the end of
/// the input.
async fn forward_input(input: &Input, typed: Option<mpsc::Receiver<io::Result<Vec<u8>>>>) -> io::Error {
    if let Some(mut typed) = typed {
        while let Some(read) = typed.recv().await {
            match read {
                Ok(bytes) => input.say(exec_request::Body::Stdin(bytes.into())).await,
                Err(error) => return error,
            };
        }
        input.say(exec_request::Body::StdinClosed(true)).await;
    }
    std::future::pending().await
}

/// Forwards terminal resizes and Ctrl-C. Returns on a second Ctrl-C if the first cannot be delivered.
async fn forward_signals(input: &Input, mut winch: Signal, mut interrupt: Signal, tty: bool) {
    loop {
        let message = tokio::select! {
            _ = winch.recv(), if tty => exec_request::Body::Resize(window()),
            // Without a terminal, the command would not receive the signal.
            _ = interrupt.recv(), if !tty => exec_request::Body::Signal("SIGINT".to_owned()),
        };
        tokio::select! {
            _ = input.say(message) => {}
            _ = interrupt.recv(), if !tty => return,
        }
    }
}

/// Bytes to print, and whether to standard error.
type Part = (bool, Vec<u8>);
/// Result of the output thread.
type Printed = oneshot::Receiver<Result<(), Failure>>;

/// Writes output on a separate thread, because the reader may block until we consume more input.
fn printer() -> Result<(mpsc::Sender<Part>, Printed), Failure> {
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
fn read_stdin() -> Result<mpsc::Receiver<io::Result<Vec<u8>>>, Failure> {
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

fn signals(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| terminal_error(&error))
}

fn write(out: &mut impl io::Write, bytes: &[u8]) -> Result<(), Failure> {
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| Failure::output(&error))
}

fn terminal_error(error: &io::Error) -> Failure {
    Failure::new(1, format!("cannot use the terminal: {error}"))
}

/// The size of this terminal.
fn window() -> TerminalSize {
    let (columns, rows) =
        terminal_size::terminal_size_of(io::stdout()).map_or((80, 24), |(width, height)| (width.0, height.0));
    TerminalSize { rows: rows.into(), columns: columns.into() }
}

/// Keeps the terminal in raw mode until dropped.
struct Raw(Termios);

impl Raw {
    fn enter() -> Result<Self, Failure> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_have_a_name() {
        assert_eq!(variable("A=b=c"), Ok(("A".to_owned(), "b=c".to_owned())));
        assert_eq!(variable("A="), Ok(("A".to_owned(), String::new())));
        assert!(variable("=x").is_err() && variable("A").is_err());
    }
}
