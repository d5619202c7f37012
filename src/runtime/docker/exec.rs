//! Exec and signals for Docker containers.
//!
//! The engine cannot signal an exec. Each exec therefore gets a marker variable in its environment, and a script
//! inside the container signals every process that has it. Without a shell in the container, the agent signals the
//! process directly if the engine is on the same machine. If neither works, a task event warns that the command
//! may still be running.

pub(super) mod read_ahead;

use std::time::Duration;

use bollard::Docker;
use bollard::container::LogOutput;
use bollard::exec::{CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::query_parameters::KillContainerOptionsBuilder;
use futures::StreamExt as _;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use prost::bytes::Bytes;
use quorate_base::{Clock, RequestId, Rng};
use quorate_wire::agent::ExecOrder;
use quorate_wire::status::{ApiError, Reason};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::fault::{Operation, is_status, short};
use super::{DockerRuntime, inspect};
use crate::observed::Observed;
use crate::streams::{
    Exec, ExecInput, ExecOutput, NOT_EXECUTABLE, NOT_FOUND, NotStarted, failed, not_running,
};
use crate::timeout::within;
use crate::unit::Unit;

/// Time between SIGHUP and SIGKILL after the caller disconnects.
const GRACE: Duration = Duration::from_secs(5);
/// Interval for polling the exit code after an exec's streams close.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLLS: u32 = 40;
/// Interval for checking whether a command has exited while its caller is behind.
pub(super) const EXIT_POLL: Duration = Duration::from_millis(250);
/// Prefixes of the engine's messages for an exec that failed to start.
const START_ERRORS: [&str; 3] = ["OCI runtime exec failed", "unable to find user ", "unable to find group "];
/// The environment variable that identifies an exec and its descendants.
const MARKER: &str = "QUORATE_EXEC";
/// Sends signal `$0` to every process with marker `$1`. Fails if none was signalled.
const SIGNAL_ALL: &str = r#"
none=1
for process in /proc/[0-9]*; do
    if { tr '\000' '\n' <"$process/environ" | grep -qxF "$1"; } 2>/dev/null; then
        kill -s "$0" "${process#/proc/}" 2>/dev/null && none=0
    fi
done
exit $none
"#;

impl DockerRuntime {
    pub(super) async fn signal_main(&self, unit: &Unit, signal: Signal) -> Result<(), ApiError> {
        let engine = self.engine().await.map_err(|fault| failed(&fault))?;
        let container = self.inspect_container(unit).await.map_err(|fault| failed(&fault))?;
        if let Some(container) = container.filter(|container| super::stops::is_stop_signal(container, signal))
        {
            self.stops.record_own(&container);
        }
        let options = KillContainerOptionsBuilder::new().signal(signal.as_str()).build();
        match engine.kill_container(&self.names.of(unit), Some(options)).await {
            Ok(()) => Ok(()),
            Err(error) if is_status(&error, 404) || is_status(&error, 409) => Err(not_running(unit)),
            Err(error) => Err(failed(&Operation::Stop.fault(&error))),
        }
    }

    pub(super) async fn run_exec(&self, exec: Exec<'_>) -> Result<i32, ApiError> {
        let Exec { unit, order, input, output, .. } = exec;
        let engine = self.engine().await.map_err(|fault| failed(&fault))?;
        let container = self.inspect_container(unit).await.map_err(|fault| failed(&fault))?;
        let Some(container) = container else { return Err(not_running(unit)) };
        let Ok(Observed::Running { .. }) = inspect::seen(&container, false) else {
            return Err(not_running(unit));
        };
        let init = container.state.and_then(|state| state.pid).unwrap_or(0);
        let program = order.command.first().cloned().unwrap_or_default();
        let size = (order.tty && order.rows > 0 && order.columns > 0).then_some((order.rows, order.columns));
        let marker = format!("{MARKER}={}", RequestId::generate(self.clock.now(), &mut Rng::from_entropy()));
        let user = order.user.clone();
        let has_input = order.stdin;
        let detach = order.detach;
        let created = engine.create_exec(&self.names.of(unit), options(order, &marker)).await;
        if let Some(why) = created.as_ref().err().and_then(unknown_account) {
            return NotStarted::Command(format!("cannot run {program}: {why}"), NOT_EXECUTABLE)
                .report(&output)
                .await;
        }
        let id = created.map_err(|error| refused(unit, &program, &error))?.id;
        let command = Command {
            engine: &engine,
            clock: &self.clock,
            unit,
            container: self.names.of(unit),
            id: &id,
            marker,
            user,
            init,
        };
        let how = StartExecOptions { detach, ..StartExecOptions::default() };
        let started =
            engine.start_exec(&id, Some(how)).await.map_err(|error| refused(unit, &program, &error))?;
        if detach {
            let _gone = output.send(ExecOutput::Started).await;
            return Ok(0);
        }
        let StartExecResults::Attached { output: stream, input: stdin } = started else {
            return Err(ApiError::new(Reason::ExecFailed, "the engine did not attach to the command"));
        };
        if let Some((rows, columns)) = size {
            command.resize(cells(rows), cells(columns)).await;
        }
        let first = command.pump(stream, stdin, input, &output).await;
        let code = command.exit_code().await.map_err(|error| refused(unit, &program, &error))?;
        let code = code.ok_or_else(|| {
            let text = format!(
                "lost the engine's connection to {program}, which may still be running in the container"
            );
            ApiError::new(Reason::AgentUnreachable, text)
        })?;
        if let Some(bytes) = first.withheld {
            let text = String::from_utf8_lossy(&bytes).into_owned();
            if let Some(code) = not_run_code(code, &text) {
                let text = format!("cannot run {program}: {}", short(&text));
                return NotStarted::Command(text, code).report(&output).await;
            }
            if !first.started {
                let _gone = output.send(ExecOutput::Started).await;
            }
            let _gone = output.send(ExecOutput::Stdout(bytes)).await;
        }
        if let Some(error) = first.broken.filter(|error| !(has_input && is_reset(error))) {
            let text = format!("{program} exited with code {code}, but some of its output was lost: {error}");
            return Err(ApiError::new(Reason::ExecFailed, text));
        }
        Ok(i32::try_from(code).unwrap_or(-1))
    }
}

/// The engine resets the connection, after all output, if a command has left input unread.
pub(super) fn is_reset(error: &bollard::errors::Error) -> bool {
    matches!(error, bollard::errors::Error::IOError { err } if err.kind() == std::io::ErrorKind::ConnectionReset)
}

/// The exit code of an exec that failed to start. Some engines return 126 for a missing program, so the message is
/// checked too.
fn not_run_code(code: i64, text: &str) -> Option<u8> {
    let missing = ["executable file not found", "no such file or directory"];
    match u8::try_from(code).ok()? {
        NOT_EXECUTABLE
            if !text.contains("chdir to cwd") && missing.iter().any(|part| text.contains(part)) =>
        {
            Some(NOT_FOUND)
        }
        code @ (NOT_EXECUTABLE | NOT_FOUND) => Some(code),
        _ => None,
    }
}

fn some(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

fn options(order: ExecOrder, marker: &str) -> CreateExecOptions<String> {
    let env = order.env.into_iter().map(|(key, value)| format!("{key}={value}"));
    CreateExecOptions {
        attach_stdin: Some(order.stdin && !order.detach),
        attach_stdout: Some(!order.detach),
        attach_stderr: Some(!order.detach),
        privileged: order.privileged.then_some(true),
        tty: Some(order.tty),
        env: Some(env.chain([marker.to_owned()]).collect()),
        cmd: Some(order.command),
        user: some(order.user),
        working_dir: some(order.workdir),
        ..CreateExecOptions::default()
    }
}

/// The message for an unknown user or group. Docker 28 sends it when the exec is created, and older engines as its output.
fn unknown_account(error: &bollard::errors::Error) -> Option<&str> {
    let bollard::errors::Error::DockerResponseServerError { message, .. } = error else { return None };
    let is_unknown =
        message.starts_with("unable to find user") || message.starts_with("unable to find group");
    is_unknown.then_some(message)
}

fn refused(unit: &Unit, program: &str, error: &bollard::errors::Error) -> ApiError {
    if is_status(error, 404) || is_status(error, 409) {
        return not_running(unit);
    }
    let fault = Operation::Inspect.fault(error);
    if is_status(error, 400) || is_status(error, 500) {
        return ApiError::new(Reason::ExecFailed, format!("cannot run {program}: {}", fault.message));
    }
    failed(&fault)
}

fn cells(count: u32) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

/// A running exec.
struct Command<'a> {
    engine: &'a Docker,
    clock: &'a Clock,
    unit: &'a Unit,
    /// What identifies the unit in the engine.
    container: String,
    id: &'a str,
    /// The marker in its environment, which its descendants inherit.
    marker: String,
    /// The user. Empty means the container's user.
    user: String,
    /// The host PID of the container's main process.
    init: i64,
}

impl Command<'_> {
    /// Forwards input and output until the output closes. Terminates the command if the caller disconnects.
    async fn pump(
        &self,
        stream: impl futures::Stream<Item = Result<LogOutput, bollard::errors::Error>> + Unpin,
        stdin: impl AsyncWrite,
        input: mpsc::Receiver<ExecInput>,
        output: &mpsc::Sender<ExecOutput>,
    ) -> Forwarded {
        let (sink, buffered) = mpsc::channel(1);
        let exits = futures::stream::repeat(()).then(|()| self.maybe_exited());
        let reading = read_ahead::read_ahead(stream, exits, sink);
        let sending = forward_output(ReceiverStream::new(buffered), output, self.clock);
        let mut forwarding = Box::pin(async { tokio::join!(reading, sending).1 });
        tokio::select! {
            first = &mut forwarding => return first,
            () = forward_input(self, input, stdin) => {}
            // Input forwarding blocks if the command does not read, so also watch the output channel.
            () = output.closed() => {}
        }
        for signal in [Signal::SIGHUP, Signal::SIGKILL] {
            self.signal(signal).await;
            if let Some(first) = within(self.clock, GRACE, &mut forwarding).await {
                return first;
            }
        }
        Forwarded::default()
    }

    /// Waits until the engine no longer confirms that the command runs. It blocks the call while it handles the exit.
    async fn maybe_exited(&self) {
        loop {
            self.clock.sleep(EXIT_POLL).await;
            let inspected = within(self.clock, EXIT_POLL, self.engine.inspect_exec(self.id)).await;
            if !matches!(inspected, Some(Ok(found)) if found.running == Some(true)) {
                return;
            }
        }
    }

    async fn resize(&self, rows: u16, columns: u16) {
        // Fails if the command has already exited.
        let _ = self.engine.resize_exec(self.id, ResizeExecOptions { height: rows, width: columns }).await;
    }

    async fn exit_code(&self) -> Result<Option<i64>, bollard::errors::Error> {
        exit_code(self.engine, self.clock, self.id).await
    }

    async fn signal(&self, signal: Signal) {
        let Ok(inspected) = self.engine.inspect_exec(self.id).await else { return };
        if inspected.running != Some(true) {
            return;
        }
        let within_it = self.signal_within(signal).await;
        if matches!(within_it, Ok(true)) {
            return;
        }
        let sent = inspected
            .pid
            .filter(|pid| self.is_local(*pid))
            .and_then(|pid| kill(Pid::from_raw(i32::try_from(pid).ok()?), signal).ok());
        if sent.is_none() {
            let unit = self.unit;
            tracing::warn!(%unit, %signal, ?within_it, "cannot signal the command: the container has no shell and the engine is not on this machine");
        }
    }

    /// Signals the marked processes from inside the container. Returns whether any was signalled.
    async fn signal_within(&self, signal: Signal) -> Result<bool, bollard::errors::Error> {
        let name = signal.as_str().trim_start_matches("SIG");
        let options = CreateExecOptions {
            attach_stdout: Some(true),
            cmd: Some(["sh", "-c", SIGNAL_ALL, name, &self.marker].map(str::to_owned).to_vec()),
            user: some(self.user.clone()),
            ..CreateExecOptions::default()
        };
        let id = self.engine.create_exec(&self.container, options).await?.id;
        // Without options, bollard would first inspect the exec.
        let started = self.engine.start_exec(&id, Some(StartExecOptions::default())).await?;
        if let StartExecResults::Attached { mut output, .. } = started {
            // The stream closes when the script exits.
            within(self.clock, GRACE, async { while output.next().await.is_some() {} }).await;
        }
        Ok(exit_code(self.engine, self.clock, &id).await? == Some(0))
    }

    /// Whether `pid` refers to the exec on this machine: it must be in the container's PID namespace, and that
    /// must differ from the agent's.
    fn is_local(&self, pid: i64) -> bool {
        let namespace = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
        let its = namespace(&pid.to_string());
        its.is_some() && its == namespace(&self.init.to_string()) && its != namespace("self")
    }
}

/// Polls for the exit code, since streams can close just before the exit. `None` if the command is still running.
async fn exit_code(engine: &Docker, clock: &Clock, id: &str) -> Result<Option<i64>, bollard::errors::Error> {
    for _ in 0..MAX_POLLS {
        let inspected = engine.inspect_exec(id).await?;
        if inspected.running != Some(true) {
            return Ok(Some(inspected.exit_code.unwrap_or(-1)));
        }
        clock.sleep(POLL_INTERVAL).await;
    }
    Ok(None)
}

/// Forwards the caller's input until it disconnects.
async fn forward_input(command: &Command<'_>, mut input: mpsc::Receiver<ExecInput>, stdin: impl AsyncWrite) {
    let mut stdin = std::pin::pin!(stdin);
    while let Some(received) = input.recv().await {
        match received {
            ExecInput::Stdin(bytes) => {
                // A command may close its input and keep running.
                let _ = stdin.write_all(&bytes).await;
                let _ = stdin.flush().await;
            }
            ExecInput::StdinClosed => {
                let _ = stdin.shutdown().await;
            }
            ExecInput::Resize(rows, columns) => command.resize(rows, columns).await,
            ExecInput::Signal(signal) => command.signal(signal).await,
        }
    }
}

/// How an exec's output started and ended.
#[derive(Default)]
struct Forwarded {
    /// The first chunk, withheld if it may be an engine error.
    withheld: Option<Bytes>,
    /// Whether `Started` was sent to the caller.
    started: bool,
    /// The error that cut the output short.
    broken: Option<bollard::errors::Error>,
}

/// Forwards the command's output. A first chunk that looks like an engine error is returned instead.
async fn forward_output(
    mut stream: impl futures::Stream<Item = Result<LogOutput, bollard::errors::Error>> + Unpin,
    output: &mpsc::Sender<ExecOutput>,
    clock: &Clock,
) -> Forwarded {
    // A busy engine's error may arrive after the command was assumed to have started.
    let mut started = false;
    let mut has_output = false;
    let mut withheld: Option<Bytes> = None;
    loop {
        let received = match (started, withheld.is_some()) {
            (false, false) => match within(clock, START_GRACE, stream.next()).await {
                Some(received) => received,
                None => {
                    started = true;
                    let _gone = output.send(ExecOutput::Started).await;
                    continue;
                }
            },
            _ => stream.next().await,
        };
        let Some(Ok(received)) = received else {
            if withheld.is_none() && !started {
                let _gone = output.send(ExecOutput::Started).await;
            }
            return Forwarded { withheld, started, broken: received.and_then(Result::err) };
        };
        let (stderr, bytes) = match received {
            LogOutput::StdErr { message } => (true, message),
            LogOutput::StdOut { message } | LogOutput::Console { message } => (false, message),
            LogOutput::StdIn { .. } => continue,
        };
        if !has_output
            && withheld.is_none()
            && START_ERRORS.iter().any(|text| bytes.starts_with(text.as_bytes()))
        {
            withheld = Some(bytes);
            continue;
        }
        has_output = true;
        if !std::mem::replace(&mut started, true) {
            let _gone = output.send(ExecOutput::Started).await;
        }
        if let Some(bytes) = withheld.take() {
            let _gone = output.send(ExecOutput::Stdout(bytes)).await;
        }
        let _gone =
            output.send(if stderr { ExecOutput::Stderr(bytes) } else { ExecOutput::Stdout(bytes) }).await;
    }
}

/// A command without output counts as started after this long. Start failures normally arrive sooner.
const START_GRACE: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_and_non_executable_programs_are_distinguished() {
        let text = |rest: &str| {
            format!(
                "OCI runtime exec failed: exec failed: unable to start container process: {rest}: unknown"
            )
        };
        for (code, rest, expected) in [
            (126, "exec: \"nope\": executable file not found in $PATH", Some(127)),
            (126, "exec: \"/nope\": stat /nope: no such file or directory", Some(127)),
            (127, "exec: \"/nope\": stat /nope: no such file or directory", Some(127)),
            (126, "exec: \"/etc\": permission denied", Some(126)),
            (126, "chdir to cwd (\"/nope\") set in config.json failed: no such file or directory", Some(126)),
            // A command that only says so.
            (1, "exec: \"nope\": executable file not found in $PATH", None),
            (-1, "", None),
        ] {
            assert_eq!(not_run_code(code, &text(rest)), expected, "{code} {rest}");
        }
    }
}
