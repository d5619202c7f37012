//! Exec for process tasks. A command gets the task's environment, user, directory and cgroup, and its own
//! process group.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_base::durable;
use quorate_wire::agent::ExecOrder;
use quorate_wire::status::{ApiError, Reason};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, watch};

use super::output::{Copier, Source};
use super::terminal::Terminal;
use super::{ProcessRuntime, observe, shim_ended, user};
use crate::observed::Observed;
use crate::shim::State;
use crate::shim::launch::{Input, pass_env};
use crate::streams::{Exec, ExecInput, ExecOutput, NOT_EXECUTABLE, NotStarted, failed, not_running};
use crate::timeout::within;
use crate::unit::Unit;

/// Time between SIGHUP and SIGKILL after the caller disconnects.
const GRACE: Duration = Duration::from_secs(5);
/// The default `TERM`.
const TERM: &str = "xterm";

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
        let (exit, exited) = watch::channel(false);
        let copier = Copier { clock: &self.clock, output: &output, exited };
        let copies = async {
            match (&terminal, pipes) {
                (Some(terminal), _) => copier.copy(Source::Terminal(terminal)).await,
                (None, (Some(stdout), Some(stderr))) => {
                    tokio::try_join!(copier.copy(Source::Stdout(stdout)), copier.copy(Source::Stderr(stderr)))
                        .map(drop)
                }
                (None, _) => Ok(()),
            }
        };
        // Without a cgroup, the shim does not know about this command.
        let mut task_ended = std::pin::pin!(async {
            let dir = self.dirs.of(unit);
            shim_ended(&dir).await;
            if matches!(observe(&dir), Ok(Observed::Running { .. })) {
                std::future::pending::<()>().await;
            }
        });
        let mut copies = std::pin::pin!(copies);
        // Input forwarding blocks if the command does not read, so also watch the output channel.
        let mut leaving = Box::pin(async {
            tokio::select! {
                () = forward_input(input, stdin, &group) => {}
                () = output.closed() => {}
            }
        });
        let mut copied = None;
        let mut left = false;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status,
                result = &mut copies, if copied.is_none() => copied = Some(result),
                () = &mut task_ended => {
                    group.signal(Signal::SIGKILL);
                    break child.wait().await;
                }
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
        exit.send_replace(true);
        let copied = match copied {
            Some(result) => result,
            None => copies.await,
        };
        copied.map_err(|error| refuse(format!("some output was lost: {}", durable::error_text(&error))))?;
        let status = status.map_err(|error| refuse(durable::error_text(&error)))?;
        Ok(status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(-1))
    }

    fn spawn_exec(&self, unit: &Unit, order: ExecOrder) -> Result<ExecChild, NotStarted> {
        let dir = self.dirs.of(unit);
        let run = dir.run().map_err(|fault| failed(&fault))?;
        let (Ok(Observed::Running { .. }), Some(run)) = (observe(&dir), run) else {
            return Err(not_running(unit).into());
        };
        let [program, ..] = order.command.as_slice() else {
            return Err(refuse("the command is empty".to_owned()).into());
        };
        let cannot = |why: String| format!("cannot run {program}: {why}");
        let mut launch = run.launch(dir.path(), if order.tty { Input::Terminal } else { Input::Inherit });
        let not_spawned = |error| refuse(cannot(durable::error_text(&error)));
        let mut env = run.environment().map_err(not_spawned)?;
        if !order.user.is_empty() {
            let user = user::resolve(&order.user)
                .map_err(|fault| NotStarted::Command(cannot(fault.message), NOT_EXECUTABLE))?;
            launch.user = Some(user);
            launch.groups = user::groups(&order.user);
            env.extend(user::environment(launch.user, &dir.home()));
        }
        if !order.workdir.is_empty() {
            launch.workdir = order.workdir.into();
        }
        if order.tty {
            env.entry("TERM".to_owned()).or_insert_with(|| TERM.to_owned());
        }
        let mut command = Command::new(&self.shim.program);
        command.args(&self.shim.args).kill_on_drop(true);
        launch.configure(command.as_std_mut(), &order.command).map_err(not_spawned)?;
        pass_env(command.as_std_mut(), env.iter().chain(&order.env));
        if order.tty {
            return in_terminal(command, (order.rows, order.columns), launch.user).map_err(|error| {
                refuse(format!("cannot allocate a terminal: {}", durable::error_text(&error))).into()
            });
        }
        command.stdin(if order.stdin { Stdio::piped() } else { Stdio::null() });
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().map_err(not_spawned)?;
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
