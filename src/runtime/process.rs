//! The process runtime. Each process runs under a shim that outlives the agent.
//!
//! All state is in `<data>/tasks/t<id>/<container>`: `unit.json` (identity), `run.json` (command), `state.json`
//! (status), the logs and `work` (the task's own files). A restarted
//! agent can therefore adopt processes even without its ledger.

mod dir;
mod exec;
mod logs;
mod output;
mod pause;
mod terminal;
pub mod user;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::str::FromStr as _;
use std::time::Duration;

use futures::future::BoxFuture;
use nix::sys::signal::Signal;
use quorate_base::{Clock, TaskGroup, TaskKind, Timestamp, durable};
use quorate_model::{RuntimeKind, StopPolicy, TaskId};
use quorate_wire::status::ApiError;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::Command;
use tokio::sync::mpsc;

use crate::config::{LogLimits, ShimCommand};
use crate::fault::Fault;
use crate::interface::Runtime;
use crate::observed::{Cause, Counters, Details, Exit, Observed, by_signal};
use crate::proc::group_usage;
use crate::shim::cgroup::{Cgroup, Limits};
use crate::shim::reaper::{KILL_ATTEMPTS, KILL_INTERVAL};
use crate::shim::{ALIVE, Process, Run, State};
use crate::streams::{Exec, LogItem, LogRead, failed, not_running};
use crate::systemd::{self, Scope};
use crate::timeout::within;
use crate::unit::{Owner, Unit};
use crate::work::Work;
use dir::{TaskDir, TaskDirs};

/// The default `PATH`.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Timeout for a shim to report the result of a start.
const START_DEADLINE: Duration = Duration::from_secs(30);
/// How long a process group may survive SIGKILL, for example stuck in the kernel, before the stop fails.
const KILL_DEADLINE: Duration = Duration::from_secs(10);
/// Polling interval for a process whose shim was killed.
const ORPHAN_POLL: Duration = Duration::from_secs(1);

/// Runs processes.
#[derive(Debug)]
pub struct ProcessRuntime {
    dirs: TaskDirs,
    shim: ShimCommand,
    logs: LogLimits,
    clock: Clock,
    tasks: TaskGroup,
}

impl ProcessRuntime {
    /// Creates a runtime with task directories under `root`. Shims are reaped in `tasks`.
    #[must_use]
    pub fn new(root: PathBuf, shim: ShimCommand, logs: LogLimits, clock: Clock, tasks: TaskGroup) -> Self {
        Self { dirs: TaskDirs::new(root), shim, logs, clock, tasks }
    }

    fn prepare(&self, work: &Work) -> Result<Observed, Fault> {
        let dir = self.dirs.of(&work.unit);
        if let Some(stored) = dir.unit()?
            && stored != work.unit
        {
            return Err(Fault::transient(format!(
                "{} still belongs to {stored}; it is being removed",
                dir.path().display()
            )));
        }
        let user = work.spec.user.as_deref().map(user::resolve).transpose()?;
        let argv = work.spec.command.iter().chain(&work.spec.args).cloned().collect();
        // The processes of a task share the main one's directory.
        let home = self
            .dirs
            .of(&work.unit.sibling(work.sandbox.main.as_ref().unwrap_or(&work.unit.container)))
            .home();
        let mut env = user::environment(user, &home);
        env.extend(work.spec.env.clone());
        env.entry("PATH".to_owned()).or_insert_with(|| PATH.to_owned());
        let quorate_model::Limits { cpu_millis, memory_bytes, pids } = work.spec.limit;
        // Several agents can share a machine.
        let cgroup =
            format!("{}-{:08x}", work.unit, crc32fast::hash(dir.path().as_os_str().as_encoded_bytes()));
        let run = Run {
            argv,
            env,
            workdir: work.spec.workdir.as_ref().map(PathBuf::from),
            user,
            log_bytes: self.logs.file_bytes,
            log_files: self.logs.files,
            home: Some(home),
            env_file: work.secrets.env_file.clone(),
            groups: work.spec.user.as_deref().map(user::groups).unwrap_or_default(),
            cgroup: Some((cgroup, Limits { cpu_millis, memory_bytes, pids })),
        };
        dir.create(&work.unit, &work.spec.stop, &run)?;
        observe(&dir)
    }

    async fn launch(&self, work: &Work) -> Result<Observed, Fault> {
        let dir = self.dirs.of(&work.unit);
        if let seen @ (Observed::Running { .. } | Observed::Absent) = observe(&dir)? {
            return Ok(seen);
        }
        // The command is not synced to disk, so a power cut may have torn it.
        if dir.run()?.is_none() {
            self.prepare(work)?;
        }
        let command = match systemd::service() {
            Some(service) => self.shim_in_scope(service, work, &dir),
            None => {
                let mut command = Command::new(&self.shim.program);
                command.args(&self.shim.args).arg(dir.path()).stderr(Stdio::null());
                command
            }
        };
        let seen = self.supervise(command, &dir).await?;
        seen.ok_or_else(|| Fault::transient(format!("cannot start {}: its supervisor exited", work.unit)))
    }

    /// The command that runs a shim in a scope of its own. Errors go to the agent's log.
    fn shim_in_scope(&self, service: &str, work: &Work, dir: &TaskDir) -> Command {
        let scope = Scope {
            service,
            name: format!("{}-{}-{}", work.unit.task, work.unit.container, self.clock.now().as_millis()),
            grace: work.spec.stop.grace,
            limits_pids: work.spec.limit.pids > 0,
        };
        let mut shim = vec![OsString::from(&self.shim.program)];
        shim.extend(self.shim.args.iter().map(OsString::from));
        shim.push(dir.path().into());
        let mut command = Command::new("systemd-run");
        command.args(scope.arguments(&shim)).env_remove("NOTIFY_SOCKET");
        command
    }

    /// Starts a shim. `None` if it exits without a report.
    async fn supervise(&self, mut command: Command, dir: &TaskDir) -> Result<Option<Observed>, Fault> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).current_dir("/");
        let mut shim = command.spawn().map_err(|error| {
            let program = command.as_std().get_program().display();
            Fault::transient(format!(
                "cannot start the supervisor {program}: {}",
                durable::error_text(&error)
            ))
        })?;
        let stdout = shim.stdout.take();
        // Reap the shim. If the agent exits first, init does.
        self.tasks.spawn(TaskKind::best_effort("shim"), async move { shim.wait().await.map(drop) });
        let Some(stdout) = stdout else { return observe(dir).map(Some) };
        let mut line = String::new();
        let mut reader = BufReader::new(stdout);
        let read = within(&self.clock, START_DEADLINE, reader.read_line(&mut line)).await;
        match (read, serde_json::from_str(&line)) {
            (Some(Ok(_)), Ok(State::Running(process))) => Ok(Some(running(&process))),
            (Some(Ok(_)), Ok(State::Failed { message, transient })) => {
                // Wait for the shim to release the directory, or it would block the next attempt.
                let _ = tokio::time::timeout(START_DEADLINE, shim_ended(dir)).await;
                Err(if transient { Fault::transient(message) } else { Fault::permanent(message) })
            }
            // No report: the shim died, or another one holds the directory.
            _ => Ok(Some(observe(dir)?).filter(|seen| matches!(seen, Observed::Running { .. }))),
        }
    }

    async fn wait_for_end(&self, unit: &Unit) -> Result<Observed, Fault> {
        let dir = self.dirs.of(unit);
        shim_ended(&dir).await;
        loop {
            match observe(&dir)? {
                Observed::Running { .. } => self.clock.sleep(ORPHAN_POLL).await,
                ended => {
                    self.kill_leftovers(&dir).await;
                    return Ok(ended);
                }
            }
        }
    }

    /// Ends what remains of a run whose shim was killed. Otherwise the shim has already done so.
    async fn kill_leftovers(&self, dir: &TaskDir) {
        let cgroup = Cgroup::of(dir.path());
        for _ in 0..KILL_ATTEMPTS {
            if !matches!(observe(dir), Ok(Observed::Exited(_) | Observed::Created)) || cgroup.destroy() {
                return;
            }
            self.clock.sleep(KILL_INTERVAL).await;
        }
    }

    async fn end(&self, unit: &Unit, policy: Option<&StopPolicy>) -> Result<Observed, Fault> {
        let dir = self.dirs.of(unit);
        let seen = observe(&dir)?;
        let (Observed::Running { .. }, Some(State::Running(process))) = (&seen, dir.state()?) else {
            self.kill_leftovers(&dir).await;
            return Ok(seen);
        };
        let (name, grace) = match policy {
            Some(policy) => (policy.signal.clone(), policy.grace),
            None => dir.stop()?,
        };
        let signal = Signal::from_str(&name).unwrap_or(Signal::SIGTERM);
        for (signal, timeout) in [(signal, grace), (Signal::SIGKILL, KILL_DEADLINE)] {
            signal_group(&process, signal)?;
            if process.is_stopped() {
                signal_group(&process, Signal::SIGCONT)?;
            }
            tokio::select! {
                ended = self.wait_for_end(unit) => return ended,
                () = self.clock.sleep(timeout) => {}
            }
        }
        Err(Fault::transient(format!("process group {} is still running after SIGKILL", process.pid)))
    }
}

fn signal_group(process: &Process, signal: Signal) -> Result<(), Fault> {
    process.signal_group(signal).map_err(|errno| {
        Fault::transient(format!("cannot send {signal} to process group {}: {}", process.pid, errno.desc()))
    })
}

/// Derives the state of a process from its directory.
fn observe(dir: &TaskDir) -> Result<Observed, Fault> {
    if dir.unit()?.is_none() {
        return Ok(Observed::Absent);
    }
    match (dir.shim_is_alive()?, dir.state()?) {
        (_, Some(State::Running(process))) if process.is_alive() => Ok(running(&process)),
        // The shim has not updated the state file yet.
        (true, _) => Err(Fault::unavailable("the process supervisor is starting or exiting")),
        (false, None | Some(State::Failed { .. })) => Ok(Observed::Created),
        (false, Some(State::Running(process))) => {
            let cause = if process.is_of_another_boot() {
                "the machine was restarted"
            } else {
                "its supervisor was killed"
            };
            let detail = format!("ended, exit code unknown: {cause}");
            Ok(Observed::Exited(Exit { detail, ..Exit::default() }))
        }
        (false, Some(State::Exited { code, signal, out_of_memory: true })) => Ok(Observed::Exited(Exit {
            code: code.or(signal.map(|signal| 128 + signal)),
            detail: "out of memory: raise its memory limit".to_owned(),
            cause: Cause::OutOfMemory,
        })),
        (false, Some(State::Exited { signal: Some(signal), .. })) => Ok(Observed::Exited(by_signal(signal))),
        (false, Some(State::Exited { code, signal: None, .. })) => {
            Ok(Observed::Exited(Exit { code, ..Exit::default() }))
        }
    }
}

fn running(process: &Process) -> Observed {
    Observed::Running {
        instance: format!("{}:{}", process.pid, process.start_time).into(),
        since: Some(Timestamp::from_millis(process.since)),
    }
}

/// Waits until no shim holds the directory.
async fn shim_ended(dir: &TaskDir) {
    let Ok(mut alive) = pipe::OpenOptions::new().open_receiver(dir.path().join(ALIVE)) else { return };
    // The kernel signals a writer closing, not the absence of writers, so check after opening the pipe.
    if !dir.shim_is_alive().unwrap_or(false) {
        return;
    }
    let mut nothing = [0; 16];
    // Nothing is ever written. The read returns when the last writer closes.
    while alive.read(&mut nothing).await.is_ok_and(|count| count > 0) {}
}

impl Runtime for ProcessRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Process
    }

    fn probe(&self) -> BoxFuture<'_, Result<String, Fault>> {
        Box::pin(async { Ok(env!("CARGO_PKG_VERSION").to_owned()) })
    }

    fn list<'a>(&'a self, owner: &'a Owner) -> BoxFuture<'a, Result<Vec<Unit>, Fault>> {
        Box::pin(
            async move { Ok(self.dirs.all()?.into_iter().filter(|unit| unit.owner == *owner).collect()) },
        )
    }

    /// Processes have no image to pull.
    fn pull<'a>(&'a self, _work: &'a Work) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async { Ok(()) })
    }

    fn create<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move { self.prepare(work) })
    }

    fn start<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.launch(work))
    }

    fn inspect<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(async move {
            let dir = self.dirs.of(unit);
            match dir.unit()? {
                Some(stored) if stored == *unit => {
                    self.kill_leftovers(&dir).await;
                    observe(&dir)
                }
                // The directory is missing or belongs to another epoch.
                _ => Ok(Observed::Absent),
            }
        })
    }

    fn wait<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.wait_for_end(unit))
    }

    fn stop<'a>(
        &'a self,
        unit: &'a Unit,
        policy: Option<&'a StopPolicy>,
    ) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.end(unit, policy))
    }

    fn set_paused<'a>(&'a self, unit: &'a Unit, paused: bool) -> BoxFuture<'a, Result<Observed, Fault>> {
        Box::pin(self.change_pause(unit, paused))
    }

    fn details<'a>(&'a self, work: &'a Work) -> BoxFuture<'a, Result<Details, Fault>> {
        Box::pin(async move {
            let pid = match self.dirs.of(&work.unit).state() {
                Ok(Some(State::Running(process))) if process.is_alive() => u32::try_from(process.pid).ok(),
                _ => None,
            };
            Ok(Details { pid, ..Details::on_node(self.is_paused(&work.unit)) })
        })
    }

    fn usage<'a>(&'a self, units: &'a [Unit]) -> BoxFuture<'a, BTreeMap<TaskId, Counters>> {
        let running = units.iter().filter_map(|unit| match self.dirs.of(unit).state() {
            Ok(Some(State::Running(process))) if process.is_alive() => Some((process.pid, unit.task)),
            _ => None,
        });
        let running: BTreeMap<i32, TaskId> = running.collect();
        Box::pin(async move {
            let groups = running.keys().copied().collect();
            // Scanning `/proc` is slow on a busy machine.
            let counted = tokio::task::spawn_blocking(move || group_usage(&groups)).await.unwrap_or_default();
            counted.into_iter().filter_map(|(group, used)| Some((*running.get(&group)?, used))).collect()
        })
    }

    fn logs<'a>(
        &'a self,
        unit: &'a Unit,
        read: &'a LogRead,
        sink: &'a mpsc::Sender<LogItem>,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(self.read_logs(unit, read, sink))
    }

    fn exec<'a>(&'a self, exec: Exec<'a>) -> BoxFuture<'a, Result<i32, ApiError>> {
        Box::pin(self.run_exec(exec))
    }

    fn signal<'a>(&'a self, unit: &'a Unit, signal: Signal) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move { self.signal_main(unit, signal) })
    }

    /// Only the task's own directory. Beyond it, a link that the task has made would lead the agent to any file of the node.
    fn root_directory<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<PathBuf, ApiError>> {
        Box::pin(async move {
            let dir = self.dirs.of(unit);
            match observe(&dir).map_err(|fault| failed(&fault))? {
                Observed::Running { .. } => Ok(dir.home()),
                _ => Err(not_running(unit)),
            }
        })
    }

    fn remove<'a>(&'a self, unit: &'a Unit) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let dir = self.dirs.of(unit);
            if let Observed::Running { .. } = observe(&dir)? {
                return Err(Fault::transient(format!("{unit} is still running")));
            }
            self.kill_leftovers(&dir).await;
            dir.remove()
        })
    }
}

/// Converts an I/O error to a task fault.
fn cannot(what: &str, path: &std::path::Path, error: &io::Error) -> Fault {
    Fault::transient(format!("cannot {what} {}: {}", path.display(), durable::error_text(error)))
}
