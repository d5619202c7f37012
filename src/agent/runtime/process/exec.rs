//! Exec for process tasks. A command gets the task's environment, user and directory, and its own process group.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use prost::bytes::Bytes;
use quorate_wire::agent::ExecOrder;
use quorate_wire::status::{ApiError, Reason};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::mpsc;

use super::terminal::Terminal;
use super::{ProcessRuntime, observe, user};
use crate::durable;
use crate::runtime::shim::State;
use crate::runtime::shim::terminal::{TERMINAL, arguments};
use crate::runtime::streams::{
    Exec, ExecInput, ExecOutput, NOT_EXECUTABLE, NotStarted, failed, not_run_code, not_running,
};
use crate::runtime::{Unit, within};
use crate::step::Observed;

/// Time between SIGHUP and SIGKILL after the caller disconnects.
const GRACE: Duration = Duration::from_secs(5);
/// How long to drain output after the exit. A process that left the group could keep the pipe open forever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The default `TERM`.
const TERM: &str = "xterm";
/// Read buffer size.
const CHUNK: usize = 16 * 1024;

/// A process group that is killed on drop.
struct Group(i32);

impl Group {
    fn signal(&self, signal: Signal) {
        // The group may already have exited.
        let _ = killpg(Pid::from_raw(self.0), signal);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
    }
}

impl ProcessRuntime {
    pub(super) fn signal_main(&self, unit: &Unit, signal: Signal) -> Result<(), ApiError> {
        let dir = self.dirs.of(unit);
        let state = dir.state().map_err(|fault| failed(&fault))?;
        let (Ok(Observed::Running { .. }), Some(State::Running(process))) = (observe(&dir), state) else {
            return Err(not_running(unit));
        };
        match process.signal(signal) {
            Ok(true) => Ok(()),
            Ok(false) => Err(not_running(unit)),
            Err(errno) => {
                let text = format!("cannot send {signal} to process {}: {}", process.pid, errno.desc());
                Err(ApiError::new(Reason::ExecFailed, text))
            }
        }
    }

    /// Runs a command until it exits or the caller disconnects.
    pub(super) async fn run_exec(&self, exec: Exec<'_>) -> Result<i32, ApiError> {
        let Exec { unit, order, input, output, .. } = exec;
        let ExecChild { mut child, terminal } = match self.spawn_exec(unit, order) {
            Ok(started) => started,
            Err(not_started) => return not_started.report(&output).await,
        };
        let group = Group(child.id().and_then(|pid| i32::try_from(pid).ok()).unwrap_or(i32::MAX));
        let pipes = (child.stdout.take(), child.stderr.take());
        let stdin = match &terminal {
            Some(terminal) => Stdin::Terminal(terminal),
            None => child.stdin.take().map_or(Stdin::None, Stdin::Pipe),
        };
        let _gone = output.send(ExecOutput::Started).await;
        let copies = async {
            match &terminal {
                Some(terminal) => copy_terminal(terminal, &output).await,
                None => {
                    tokio::join!(
                        copy(pipes.0, &output, ExecOutput::Stdout),
                        copy(pipes.1, &output, ExecOutput::Stderr)
                    );
                }
            }
        };
        let mut copies = std::pin::pin!(copies);
        // Input forwarding blocks if the command does not read, so also watch the output channel.
        let mut leaving = Box::pin(async {
            tokio::select! {
                () = forward_input(input, stdin, &group) => {}
                () = output.closed() => {}
            }
        });
        let (mut copied, mut left) = (false, false);
        let status = loop {
            tokio::select! {
                status = child.wait() => break status,
                () = &mut copies, if !copied => copied = true,
                () = &mut leaving, if !left => {
                    left = true;
                    group.signal(Signal::SIGHUP);
                    if let Some(status) = within(&self.clock, GRACE, child.wait()).await {
                        break status;
                    }
                    group.signal(Signal::SIGKILL);
                }
            }
        };
        drop(leaving);
        drop(group);
        if !copied {
            let _late = within(&self.clock, DRAIN_TIMEOUT, copies).await;
        }
        let status = status.map_err(|error| refuse(durable::text(&error)))?;
        Ok(status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(-1))
    }

    fn spawn_exec(&self, unit: &Unit, order: ExecOrder) -> Result<ExecChild, NotStarted> {
        let dir = self.dirs.of(unit);
        let run = dir.run().map_err(|fault| failed(&fault))?;
        let (Ok(Observed::Running { .. }), Some(run)) = (observe(&dir), run) else {
            return Err(not_running(unit).into());
        };
        let [program, args @ ..] = order.command.as_slice() else {
            return Err(refuse("the command is empty".to_owned()).into());
        };
        let cannot = |why: String| format!("cannot run {program}: {why}");
        let user = match order.user.as_str() {
            "" => run.user,
            user => Some(
                user::resolve(user)
                    .map_err(|fault| NotStarted::Command(cannot(fault.message), NOT_EXECUTABLE))?,
            ),
        };
        let workdir = match order.workdir.as_str() {
            "" => run.workdir.unwrap_or_else(|| dir.path().to_owned()),
            workdir => workdir.into(),
        };
        if let Err(error) = std::fs::read_dir(&workdir) {
            let why = format!("working directory {}: {}", workdir.display(), durable::text(&error));
            return Err(NotStarted::Command(cannot(why), NOT_EXECUTABLE));
        }
        let mut command = if order.tty {
            let mut command = Command::new(&self.shim.program);
            command.args(&self.shim.args).arg(TERMINAL).args(arguments(user, &order.command));
            command.env_clear().env("TERM", TERM);
            command
        } else {
            let mut command = Command::new(program);
            command.args(args).env_clear().process_group(0);
            if let Some((uid, gid)) = user {
                command.uid(uid).gid(gid);
            }
            command
        };
        command.envs(&run.env).envs(&order.env).current_dir(&workdir).kill_on_drop(true);
        if order.tty {
            return in_terminal(command, (order.rows, order.columns), user).map_err(|error| {
                refuse(format!("cannot allocate a terminal: {}", durable::text(&error))).into()
            });
        }
        command.stdin(if order.stdin { Stdio::piped() } else { Stdio::null() });
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().map_err(|error| {
            let text = cannot(durable::text(&error));
            match not_run_code(&error) {
                Some(code) => NotStarted::Command(text, code),
                None => refuse(text).into(),
            }
        })?;
        Ok(ExecChild { child, terminal: None })
    }
}

/// A started command and its terminal.
struct ExecChild {
    child: Child,
    terminal: Option<Terminal>,
}

/// Starts a shim that attaches to a new terminal and execs the command.
fn in_terminal(mut shim: Command, size: (u32, u32), user: Option<(u32, u32)>) -> io::Result<ExecChild> {
    let (terminal, theirs) = Terminal::open(size.0, size.1, user)?;
    shim.stdin(theirs.try_clone()?).stdout(theirs.try_clone()?).stderr(theirs);
    Ok(ExecChild { child: shim.spawn()?, terminal: Some(terminal) })
}

fn refuse(text: String) -> ApiError {
    ApiError::new(Reason::ExecFailed, text)
}

/// Where the input of a command goes.
enum Stdin<'a> {
    None,
    Pipe(ChildStdin),
    Terminal(&'a Terminal),
}

/// Forwards the caller's input until it disconnects.
async fn forward_input(mut input: mpsc::Receiver<ExecInput>, mut stdin: Stdin<'_>, group: &Group) {
    while let Some(received) = input.recv().await {
        let written = match (received, &mut stdin) {
            (ExecInput::Stdin(bytes), Stdin::Pipe(pipe)) => pipe.write_all(&bytes).await,
            (ExecInput::Stdin(bytes), Stdin::Terminal(terminal)) => terminal.write_all(&bytes).await,
            (ExecInput::StdinClosed, Stdin::Terminal(terminal)) => terminal.end_input().await,
            (ExecInput::StdinClosed, Stdin::Pipe(_)) => {
                stdin = Stdin::None;
                Ok(())
            }
            (ExecInput::Signal(signal), _) => {
                group.signal(signal);
                Ok(())
            }
            (ExecInput::Resize(rows, columns), Stdin::Terminal(terminal)) => {
                terminal.resize(rows, columns);
                Ok(())
            }
            (ExecInput::Resize(..), _) | (ExecInput::Stdin(_) | ExecInput::StdinClosed, Stdin::None) => {
                Ok(())
            }
        };
        if written.is_err() {
            // A command may close its input and keep running.
            stdin = Stdin::None;
        }
    }
}

async fn copy(
    pipe: Option<impl AsyncRead + Unpin>,
    output: &mpsc::Sender<ExecOutput>,
    wrap: impl Fn(Bytes) -> ExecOutput,
) {
    let Some(mut pipe) = pipe else { return };
    let mut buffer = vec![0; CHUNK];
    while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
        // Keep reading after the caller disconnects, so that the command does not block.
        let _gone = output.send(wrap(Bytes::copy_from_slice(&buffer[..count]))).await;
    }
}

async fn copy_terminal(terminal: &Terminal, output: &mpsc::Sender<ExecOutput>) {
    let mut buffer = vec![0; CHUNK];
    while let Ok(count @ 1..) = terminal.read(&mut buffer).await {
        let _gone = output.send(ExecOutput::Stdout(Bytes::copy_from_slice(&buffer[..count]))).await;
    }
}
