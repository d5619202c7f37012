//! The shim, which supervises one process independently of the agent.
//!
//! Only a parent can collect an exit code, and the agent can be killed at any time. Each process therefore has a
//! small parent, `quorate agent-shim DIR`, in its own session. The shim starts the command, writes its output to
//! rotating files, kills every other process of the task after the exit, and persists the exit status. It holds the
//! `alive` pipe open, so a reader notices immediately when it exits.

pub(crate) mod cgroup;
pub(crate) mod launch;
pub(crate) mod log;
pub(crate) mod reaper;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::{Signal, kill, killpg};
use nix::sys::stat::Mode;
use nix::unistd::{Pid, mkfifo, setsid};
use quorate_base::sync::lock;
use quorate_base::tasks::spawn_thread;
use quorate_base::{Clock, durable};
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use crate::streams::NOT_EXECUTABLE;
use cgroup::{Cgroup, Limits};
use launch::{Failure, Input, Launch};
use log::{Lines, OUTPUT, RotatingLog};

/// The pipe that the shim holds open while it lives.
pub(crate) const ALIVE: &str = "alive";
/// What to run, written by the agent.
pub(crate) const RUN: &str = "run.json";
/// The process status, written by the shim.
pub(crate) const STATE: &str = "state.json";
/// The padded size of [`STATE`], which allows overwriting it in place.
const STATE_BYTES: usize = 512;
/// Keeps a second shim out.
const LOCK: &str = "lock";
/// How long to drain output after the exit. A process outside the task could keep the pipe open forever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(4);

/// What a shim runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Run {
    /// Program and arguments.
    pub(crate) argv: Vec<String>,
    /// The environment, without secrets.
    pub(crate) env: BTreeMap<String, String>,
    /// The working directory. Defaults to `home`.
    pub(crate) workdir: Option<PathBuf>,
    /// The UID and GID to run as.
    pub(crate) user: Option<(u32, u32)>,
    /// Maximum size of one log file.
    pub(crate) log_bytes: u64,
    /// Number of log files kept, including the current one.
    pub(crate) log_files: u32,
    /// The task's own directory. A task that 0.1.0 created has none, and keeps its files beside the shim's.
    #[serde(default)]
    pub(crate) home: Option<PathBuf>,
    /// A file in memory with further variables, which hold secrets.
    #[serde(default)]
    pub(crate) env_file: Option<PathBuf>,
    /// The user's supplementary groups.
    #[serde(default)]
    pub(crate) groups: Vec<u32>,
    /// The name and limits of the cgroup.
    #[serde(default)]
    pub(crate) cgroup: Option<(String, Limits)>,
}

impl Run {
    /// The whole environment.
    pub(crate) fn environment(&self) -> io::Result<BTreeMap<String, String>> {
        let secrets = self.env_file.as_deref().map(crate::secrets::read_env).transpose();
        let secrets =
            secrets.map_err(|error| io::Error::other(format!("cannot read its secrets: {error}")))?;
        Ok(self.env.clone().into_iter().chain(secrets.into_iter().flatten()).collect())
    }

    /// How to start a process of the task in `dir`.
    pub(crate) fn launch(&self, dir: &Path, input: Input) -> Launch {
        let workdir = self.workdir.as_deref().or(self.home.as_deref()).unwrap_or(dir).to_owned();
        Launch {
            input,
            cgroup: Cgroup::of(dir),
            user: self.user,
            groups: self.groups.clone(),
            workdir,
            home: self.home.clone(),
        }
    }
}

/// A process identity that is safe against PID reuse.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Process {
    /// The PID, which is also the process group ID.
    pub(crate) pid: i32,
    /// When it started, in clock ticks since the boot (field 22 of `/proc/<pid>/stat`).
    pub(crate) start_time: u64,
    /// The boot ID.
    pub(crate) boot: String,
    /// When it started, in milliseconds since 1970.
    pub(crate) since: u64,
}

/// The status of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// It was started.
    Running(Process),
    /// It could not be started.
    Failed {
        /// The reason shown to users.
        message: String,
        /// Whether the same attempt may succeed later.
        transient: bool,
    },
    /// It ended.
    Exited {
        /// Its exit code.
        code: Option<i32>,
        /// The signal that ended it.
        signal: Option<i32>,
        /// Whether it failed after reaching its memory limit.
        #[serde(default)]
        out_of_memory: bool,
    },
}

impl State {
    /// Reads the state file, if it exists.
    pub(crate) fn read(dir: &Path) -> io::Result<Option<Self>> {
        match fs::read(dir.join(STATE)) {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Persists the state atomically, or in place if the disk is full.
    fn write(&self, dir: &Path) -> io::Result<()> {
        let path = dir.join(STATE);
        let text = format!("{:STATE_BYTES$}", serde_json::to_string(self)?);
        durable::replace(&path, text.as_bytes()).or_else(|_| {
            let mut file = OpenOptions::new().write(true).open(path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        })
    }
}

impl Process {
    /// Identifies the child `pid`, which must not have been reaped.
    fn of(pid: i32, clock: &Clock) -> io::Result<Self> {
        let since = clock.now().as_millis();
        Ok(Self { pid, start_time: stat(pid)?.1, boot: boot()?, since })
    }

    /// Whether it still runs. A zombie does not.
    pub(crate) fn is_alive(&self) -> bool {
        let is_it =
            |(state, start_time): (char, u64)| !matches!(state, 'Z' | 'X') && start_time == self.start_time;
        stat(self.pid).is_ok_and(is_it) && !self.is_of_another_boot()
    }

    /// Whether a signal has stopped it.
    pub(crate) fn is_stopped(&self) -> bool {
        stat(self.pid).is_ok_and(|found| found == ('T', self.start_time))
    }

    /// Whether it was started before the last reboot.
    pub(crate) fn is_of_another_boot(&self) -> bool {
        boot().is_ok_and(|boot| boot != self.boot)
    }

    /// Signals the process. Returns false if it has exited.
    pub(crate) fn signal(&self, signal: Signal) -> Result<bool, Errno> {
        if !self.is_alive() {
            return Ok(false);
        }
        match kill(Pid::from_raw(self.pid), signal) {
            Err(Errno::ESRCH) => Ok(false),
            other => other.map(|()| true),
        }
    }

    /// Signals its whole group, if it is still the same process.
    pub(crate) fn signal_group(&self, signal: Signal) -> Result<(), Errno> {
        if !self.is_alive() {
            return Ok(());
        }
        match killpg(Pid::from_raw(self.pid), signal) {
            Err(Errno::ESRCH) => Ok(()),
            other => other,
        }
    }
}

/// Fields 3 and 22 of `/proc/<pid>/stat`: the state, and when it started.
fn stat(pid: i32) -> io::Result<(char, u64)> {
    let stat = stat_fields(pid)?;
    let mut fields = stat.split_whitespace();
    let state = fields.next().and_then(|state| state.chars().next());
    let start_time = fields.nth(18).and_then(|ticks| ticks.parse().ok());
    state.zip(start_time).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))
}

/// `/proc/<pid>/stat` from field 3 on. The name in field 2 can contain any bytes, including parentheses.
fn stat_fields(pid: i32) -> io::Result<String> {
    let stat = fs::read(format!("/proc/{pid}/stat"))?;
    Ok(String::from_utf8_lossy(&stat).rsplit(')').next().unwrap_or_default().to_owned())
}

fn boot() -> io::Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

/// The shim's entry point. `args` follow the subcommand: a task directory, or a command for the launcher.
///
/// Prints the initial state as one line of JSON for the agent, or nothing if another shim holds the directory.
pub(crate) fn shim_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut args = args.into_iter().peekable();
    if args.next_if(|first| first == launch::FLAG).is_some() {
        return launch::main(args);
    }
    let (Some(dir), None) = (args.next().map(PathBuf::from), args.next()) else {
        eprintln!("usage: agent-shim DIR (an internal command of the agent)");
        return ExitCode::from(2);
    };
    match supervise(&dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("agent-shim {}: {error}", dir.display());
            ExitCode::FAILURE
        }
    }
}

fn supervise(dir: &Path) -> io::Result<()> {
    // Detach from the agent's terminal and process group. This fails only for a group leader, which is already
    // separate.
    let _ = setsid();
    let Some(_hold) = Claim::take(dir)? else { return Ok(()) };
    catch_signals();
    nix::sys::prctl::set_child_subreaper(true)?;
    // The previous run's shim may have been killed.
    reaper::kill_all(&Cgroup::of(dir));
    // Remove the previous run's state.
    match fs::remove_file(dir.join(STATE)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let run: Run = serde_json::from_slice(&fs::read(dir.join(RUN))?)?;
    let mut child = match start(dir, &run) {
        Ok(child) => child,
        Err(Failure { message, code }) => {
            reaper::kill_all(&Cgroup::of(dir));
            let message =
                format!("cannot start {}: {message}", run.argv.first().map_or("the task", String::as_str));
            return announce(dir, &State::Failed { message, transient: code.is_none() });
        }
    };
    let log = RotatingLog::new(dir.join(OUTPUT), run.log_bytes, run.log_files);
    let log = Arc::new(Mutex::new(log));
    let outputs = [
        pump(child.stdout.take(), false, Arc::clone(&log))?,
        pump(child.stderr.take(), true, Arc::clone(&log))?,
    ];
    let pid = i32::try_from(child.id()).unwrap_or(i32::MAX);
    // On a full disk the process still runs. The agent sees a shim without a state, and later its exit.
    let announced = Process::of(pid, &Clock::system()).and_then(|p| announce(dir, &State::Running(p)));
    if let Err(error) = &announced {
        eprintln!("agent-shim {}: {error}", dir.display());
    }
    let status = reaper::wait_for(pid)?;
    let cgroup = Cgroup::of(dir);
    let out_of_memory = !status.success() && cgroup.ran_out_of_memory();
    let _ = killpg(Pid::from_raw(pid), Signal::SIGKILL);
    reaper::kill_all(&cgroup);
    let drained = outputs.iter().all(|output| output.recv_timeout(DRAIN_TIMEOUT).is_ok());
    lock(&log).finish(Clock::system().now(), drained);
    State::Exited { code: status.code(), signal: status.signal(), out_of_memory }.write(dir)
}

/// A shim's claim on its directory. The lock is released before the pipe, both on drop and on a kill, so another
/// shim can start as soon as the pipe closes.
struct Claim {
    _lock: Flock<File>,
    _alive: File,
}

impl Claim {
    /// Claims the directory. `None` if another shim holds it.
    fn take(dir: &Path) -> io::Result<Option<Self>> {
        let lock = File::create(dir.join(LOCK))?;
        let Ok(lock) = Flock::lock(lock, FlockArg::LockExclusiveNonblock) else { return Ok(None) };
        let path = dir.join(ALIVE);
        match mkfifo(&path, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(error) => return Err(error.into()),
        }
        // Opening read-write never blocks. The child does not inherit the descriptor.
        let alive = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Some(Self { _lock: lock, _alive: alive }))
    }
}

/// Lets the shim outlive the task's graceful stop when both are signalled, as at shutdown. Handlers also make exec
/// reset the signals that an agent started by `nohup` or a script ignores.
fn catch_signals() {
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        // Cannot fail for these signals.
        let _heard = signal_hook::flag::register(signal, Arc::default());
    }
}

fn start(dir: &Path, run: &Run) -> Result<Child, Failure> {
    if let Some((name, limits)) = &run.cgroup {
        Cgroup::create(dir, name, *limits)
            .map_err(|message| Failure { message, code: Some(NOT_EXECUTABLE) })?;
    }
    // This executable with the same subcommand, even if its file has been replaced.
    let mut command = Command::new("/proc/self/exe");
    command.args(std::env::args_os().skip(1).take_while(|arg| arg != dir));
    run.launch(dir, Input::Report).configure(&mut command, &run.argv)?;
    launch::pass_env(&mut command, &run.environment()?);
    let (report, writer) = io::pipe()?;
    let child = command.stdin(writer).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    drop(command);
    serde_json::from_str(&io::read_to_string(report)?).map_or(Ok(child), Err)
}

/// Persists the state and prints it for the agent.
fn announce(dir: &Path, state: &State) -> io::Result<()> {
    let written = state.write(dir);
    let line = serde_json::to_string(state)?;
    let mut stdout = io::stdout().lock();
    let _ = writeln!(stdout, "{line}").and_then(|()| stdout.flush());
    written
}

/// Copies a stream to the log on a new thread. The receiver is notified at end of file.
fn pump(
    stream: Option<impl Read + Send + 'static>,
    stderr: bool,
    log: Arc<Mutex<RotatingLog>>,
) -> io::Result<Receiver<()>> {
    let (done, ended) = sync_channel(1);
    spawn_thread("output", move || {
        let mut buffer = [0; 16 * 1024];
        let mut lines = Lines::default();
        let clock = Clock::system();
        let Some(mut stream) = stream else { return };
        let write = |data: &[u8], unfinished| {
            lock(&log).write(clock.now(), stderr, data, unfinished);
        };
        loop {
            match stream.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => lines.take(&buffer[..count], write),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        lines.finish(write);
        let _ = done.send(());
    })?;
    Ok(ended)
}
