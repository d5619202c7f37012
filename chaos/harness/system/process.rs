//! A child process with its own process group and log file, killed when its owner exits.

use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

use crate::harness::wait::{Poll, until};

/// How to start a process.
#[derive(Clone, Debug)]
pub struct Program {
    /// Named in messages.
    pub name: String,
    /// The executable.
    pub path: PathBuf,
    /// Its arguments.
    pub args: Vec<OsString>,
    /// Receives standard output and standard error, appended.
    pub log: PathBuf,
}

impl Program {
    /// A program from its command line.
    pub fn new(name: &str, log: PathBuf, words: impl IntoIterator<Item = String>) -> Self {
        let mut words = words.into_iter();
        let path = words.next().unwrap_or_default().into();
        Self { name: name.to_owned(), path, args: words.map(Into::into).collect(), log }
    }
}

/// A program and, while it runs, its process.
#[derive(Debug)]
pub struct Process {
    program: Program,
    child: Option<Child>,
}

impl Process {
    /// A program that does not run yet.
    pub const fn new(program: Program) -> Self {
        Self { program, child: None }
    }

    /// The program's name.
    pub fn name(&self) -> &str {
        &self.program.name
    }

    /// Sets the program of the next start.
    pub fn set_program(&mut self, program: Program) {
        self.program = program;
    }

    /// Starts it.
    ///
    /// Call it on a thread that lives as long as the harness: the kernel kills the process when that thread ends, so
    /// that a killed harness leaves nothing behind.
    ///
    /// # Errors
    /// When it runs already or cannot be started.
    pub fn start(&mut self) -> Result<u32> {
        let program = &self.program;
        if self.child.is_some() {
            bail!("{} is already running", program.name);
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(&program.log)
            .with_context(|| format!("cannot write the log {}", program.log.display()))?;
        let child = die_with_us(&program.path)
            .args(&program.args)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {} ({})", program.name, program.path.display()))?;
        let pid = child.id();
        self.child = Some(child);
        Ok(pid)
    }

    /// Its process id while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Sends a signal without waiting.
    ///
    /// # Errors
    /// When it does not run.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = self.pid().with_context(|| format!("{} is not running", self.program.name))?;
        signal::kill(Pid::from_raw(i32::try_from(pid)?), signal)
            .with_context(|| format!("cannot send {signal} to {}", self.program.name))
    }

    /// Waits for it to exit.
    ///
    /// # Errors
    /// It is not running, or does not exit within `limit`.
    pub async fn ended(&mut self, limit: Duration) -> Result<ExitStatus> {
        let name = self.program.name.clone();
        let child = self.child.as_mut().with_context(|| format!("{name} is not running"))?;
        let status = until(&format!("{name} to exit"), limit, async || {
            Ok(child.try_wait()?.map_or_else(|| Poll::NotYet("still running".to_owned()), Poll::Done))
        })
        .await?;
        self.child = None;
        Ok(status)
    }

    /// Sends SIGTERM and waits; kills it after `limit`.
    ///
    /// # Errors
    /// When it cannot be killed.
    pub async fn stop(&mut self, limit: Duration) -> Result<()> {
        if self.child.is_some() {
            self.signal(Signal::SIGTERM)?;
        }
        self.stopped(limit).await
    }

    /// Waits for a signalled process to exit; kills it after `limit`.
    ///
    /// # Errors
    /// When it cannot be killed.
    pub async fn stopped(&mut self, limit: Duration) -> Result<()> {
        if self.child.is_some() && self.ended(limit).await.is_err() {
            self.signal(Signal::SIGKILL)?;
            self.ended(limit).await?;
        }
        Ok(())
    }

    /// Whether it has exited.
    ///
    /// # Errors
    /// Its status cannot be read.
    pub fn has_ended(&mut self) -> Result<bool> {
        let Some(child) = self.child.as_mut() else { return Ok(true) };
        let ended = child.try_wait()?.is_some();
        if ended {
            self.child = None;
        }
        Ok(ended)
    }

    /// Checks that the process has not exited unexpectedly.
    ///
    /// # Errors
    /// It has exited. The error includes the end of its log.
    pub fn must_run(&mut self) -> Result<()> {
        let Some(child) = self.child.as_mut() else { return Ok(()) };
        let Some(status) = child.try_wait()? else { return Ok(()) };
        self.child = None;
        bail!(
            "{} exited unexpectedly ({}); the end of its log:\n{}",
            self.program.name,
            describe_exit(status),
            self.log_tail(12)
        );
    }

    /// The last lines of its log.
    pub fn log_tail(&self, lines: usize) -> String {
        tail(&self.program.log, lines)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(child) = self.child.as_mut() {
            // These fail only if the process is already gone.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

/// The first file of this name on the `PATH`.
pub fn find_on_path(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|directory| directory.join(program)).find(|file| file.is_file())
}

/// A command that dies with the harness, if `setpriv` (util-linux) is available.
fn die_with_us(path: &Path) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    if setpriv.exists() {
        let mut command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(path);
        command
    } else {
        Command::new(path)
    }
}

fn describe_exit(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(number)) => format!("signal {number}"),
        (None, None) => "unknown status".to_owned(),
    }
}

/// The last lines of a text file; empty when it cannot be read.
pub fn tail(path: &Path, lines: usize) -> String {
    let text = fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    let all: Vec<&str> = text.lines().collect();
    let from = all.len().saturating_sub(lines);
    all.get(from..).unwrap_or_default().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    const LIMIT: Duration = Duration::from_secs(20);

    fn shell(directory: &TempDir, script: &str) -> Process {
        Process::new(Program {
            name: "shell".to_owned(),
            path: PathBuf::from("/bin/sh"),
            args: vec!["-c".into(), script.into()],
            log: directory.path().join("log"),
        })
    }

    #[tokio::test]
    async fn a_process_that_ends_by_itself_is_reported_with_its_log() {
        let directory = TempDir::new().unwrap();
        let mut process = shell(&directory, "echo port in use; exit 3");
        process.start().unwrap();
        let error = until("the end", LIMIT, async || {
            Ok(process.must_run().err().map_or(Poll::NotYet(String::new()), Poll::Done))
        })
        .await
        .unwrap();
        assert_eq!(
            error.to_string(),
            "shell exited unexpectedly (exit code 3); the end of its log:\nport in use"
        );
        assert!(process.pid().is_none());
    }

    #[tokio::test]
    async fn a_process_that_ignores_the_request_to_end_is_killed() {
        let directory = TempDir::new().unwrap();
        let mut process = shell(&directory, "trap '' TERM; echo ready; while :; do sleep 1; done");
        process.start().unwrap();
        until("its start", LIMIT, async || {
            Ok(if process.log_tail(1) == "ready" { Poll::Done(()) } else { Poll::NotYet(String::new()) })
        })
        .await
        .unwrap();
        process.stop(Duration::from_millis(50)).await.unwrap();
        assert!(process.pid().is_none());
    }

    #[tokio::test]
    async fn dropping_the_owner_kills_the_process() {
        let directory = TempDir::new().unwrap();
        let mut process = shell(&directory, "sleep 1000");
        let pid = process.start().unwrap();
        drop(process);
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
    }

    #[tokio::test]
    async fn a_running_process_is_not_started_twice() {
        let directory = TempDir::new().unwrap();
        let mut process = shell(&directory, "sleep 1000");
        process.start().unwrap();
        assert_eq!(process.start().unwrap_err().to_string(), "shell is already running");
    }
}
