//! `exec`

pub(in crate::commands) mod detach;
pub(in crate::commands) mod target;
pub(in crate::commands) mod terminal;

use std::io::{self, IsTerminal as _};

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_client::{Exec, Input};
use quorate_wire::api::{ExecStart, exec_request, exec_response};
use tokio::signal::unix::{Signal, SignalKind};
use tokio::sync::mpsc;

use self::detach::DetachKeys;
use self::terminal::{Raw, printer, read_stdin, signals, window};
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;

const EXAMPLES: &str = "\
Exits with the command's exit code, or with 126 or 127 if it could not be started.

Examples:
  # Open a shell in any replica of a job
  quorate exec -it web sh
  # Run a command in the second replica
  quorate exec 'web[1]' ls -l /data
  # Copy a directory out of a task
  quorate exec t42 -T -- tar c /data > data.tar";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExecArgs {
    /// A job, for its first running replica; JOB[SLOT]; or a task ID such as t42
    #[arg(add = ArgValueCandidates::new(complete::jobs_and_tasks))]
    pub(crate) task: String,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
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
    if args.tty && !io::stdin().is_terminal() {
        return Err(Failure::new(
            exit::USAGE,
            "--tty requires standard input to be a terminal: omit the flag",
        ));
    }
    let tty = args.tty || (terminal::is_interactive() && !args.no_tty);
    let stdin = args.interactive || tty || !io::stdin().is_terminal();
    let start = ExecStart {
        task: target::resolve(context, &args.task).await?,
        command: args.command,
        tty,
        size: tty.then(window),
        env: args.env.into_iter().collect(),
        user: args.user.unwrap_or_default(),
        workdir: args.workdir.unwrap_or_default(),
        container: args.container.unwrap_or_default(),
        stdin,
        ..ExecStart::default()
    };
    execute(context, start).await
}

/// Connects a command to this process's streams, and ends with its exit code.
pub(in crate::commands) async fn execute(context: &Context, start: ExecStart) -> Result<(), Failure> {
    execute_until(context, start, Escape::default()).await
}

/// The ways to leave a process without ending it.
#[derive(Default)]
pub(in crate::commands) struct Escape {
    pub(in crate::commands) keys: Option<DetachKeys>,
    /// Whether Ctrl-C ends this client instead of reaching the process.
    pub(in crate::commands) on_interrupt: bool,
}

/// Like [`execute`], but the user can leave earlier.
pub(in crate::commands) async fn execute_until(
    context: &Context,
    start: ExecStart,
    escape: Escape,
) -> Result<(), Failure> {
    let ExecStart { stdin, tty, .. } = start;
    let exec = context.client.exec(start).await?;
    let _raw = if tty { Some(Raw::enter()?) } else { None };
    terminal::exit_with(relay(exec, stdin, tty, escape).await?)
}

/// Forwards input and output and returns the exit code. The directions are independent; otherwise a command that
/// writes a lot before reading would deadlock.
async fn relay(mut exec: Exec, stdin: bool, tty: bool, escape: Escape) -> Result<i32, Failure> {
    let typed = if stdin { Some(read_stdin()?) } else { None };
    let winch = signals(SignalKind::window_change())?;
    let interrupt = signals(SignalKind::interrupt())?;
    let keys = exec.input();
    let control = exec.input();
    tokio::select! {
        code = forward_output(&mut exec) => code,
        detached = forward_input(&keys, typed, escape.keys) => match detached {
            Ok(()) => Ok(0),
            Err(error) => Err(Failure::new(exit::ERROR, format!("cannot read standard input: {error}"))),
        },
        () = forward_signals(&control, winch, interrupt, tty, escape.on_interrupt) => Ok(i32::from(exit::INTERRUPTED)),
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
            Ok(None) => break Err(Failure::new(exit::ERROR, "the command ended without an exit code")),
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

/// Forwards standard input until the user detaches. Returns a read error, which must not pass for the end of
/// the input.
async fn forward_input(
    input: &Input,
    typed: Option<mpsc::Receiver<io::Result<Vec<u8>>>>,
    mut keys: Option<DetachKeys>,
) -> io::Result<()> {
    if let Some(mut typed) = typed {
        while let Some(read) = typed.recv().await {
            let (bytes, has_detached) = match &mut keys {
                Some(keys) => keys.filter(&read?),
                None => (read?, false),
            };
            input.say(exec_request::Body::Stdin(bytes.into())).await;
            if has_detached {
                return Ok(());
            }
        }
        input.say(exec_request::Body::StdinClosed(true)).await;
    }
    std::future::pending().await
}

/// Forwards terminal resizes and Ctrl-C. Returns on a second Ctrl-C if the first cannot be delivered.
async fn forward_signals(
    input: &Input,
    mut winch: Signal,
    mut interrupt: Signal,
    tty: bool,
    leaves_on_interrupt: bool,
) {
    loop {
        let message = tokio::select! {
            _ = winch.recv(), if tty => exec_request::Body::Resize(window()),
            // Without a terminal, the command would not receive the signal.
            _ = interrupt.recv(), if !tty => {
                if leaves_on_interrupt {
                    return;
                }
                exec_request::Body::Signal("SIGINT".to_owned())
            }
        };
        tokio::select! {
            _ = input.say(message) => {}
            _ = interrupt.recv(), if !tty => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::commands::{Cli, Command};

    #[test]
    fn flags_end_where_the_command_begins() {
        for (line, has_tty, command) in [
            ("web sh", false, "sh"),
            ("-it web sh", true, "sh"),
            ("web -t -- ls -l", true, "ls -l"),
            ("web ls -t -o json -- x", false, "ls -t -o json -- x"),
        ] {
            let cli = Cli::try_parse_from(["quorate", "exec"].into_iter().chain(line.split(' '))).unwrap();
            let Command::Exec(args) = cli.command else { panic!("{line}") };
            assert_eq!(
                (args.task.as_str(), args.tty, args.command.join(" ").as_str()),
                ("web", has_tty, command)
            );
        }
    }

    #[test]
    fn variables_have_a_name() {
        assert_eq!(variable("A=b=c"), Ok(("A".to_owned(), "b=c".to_owned())));
        assert_eq!(variable("A="), Ok(("A".to_owned(), String::new())));
        assert!(variable("=x").is_err() && variable("A").is_err());
    }
}
