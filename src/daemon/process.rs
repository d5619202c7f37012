//! Logging, runtime and signal handling of a long-running process.

use std::future::Future;
use std::io;

use quorate_agent::config::ShimCommand;
use quorate_base::TaskGroup;
use quorate_pki::Security;
use quorate_telemetry::logging::{self, LogConfig, LogHandle};
use quorate_telemetry::trace;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::Error;

/// Initializes logging and warns about an insecure transport mode.
pub(crate) fn init_logging(log: LogConfig, security: &Security) -> Result<LogHandle, Error> {
    let handle = logging::init_daemon(log).map_err(|error| Error::invalid(error.to_string()))?;
    if let Some(warning) = security.warning() {
        tracing::warn!("{warning}");
    }
    Ok(handle)
}

/// Runs `work`, exporting spans if a collector is configured.
pub(crate) async fn traced<T>(service: &'static str, name: &str, work: impl Future<Output = T>) -> T {
    let exporter = trace::start(service, name).unwrap_or_else(|error| {
        tracing::warn!("{error}");
        None
    });
    let done = work.await;
    if let Some(exporter) = exporter {
        exporter.stop().await;
    }
    done
}

/// The root of a daemon's tasks; each failure is logged.
pub(crate) fn group(name: &str) -> TaskGroup {
    TaskGroup::new(name, logging::log_task_failure)
}

/// A runtime with one worker thread per CPU.
pub(crate) fn runtime() -> Result<Runtime, Error> {
    quorate_base::threads::runtime_builder().build().map_err(|error| {
        Error::failed(format!("cannot start worker threads: {error}; raise the limit (ulimit -u)"))
    })
}

/// Handles SIGTERM, SIGINT and SIGPWR from construction onwards.
pub struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
    power: tokio::signal::unix::Signal,
    hangup: Option<tokio::signal::unix::Signal>,
}

fn listen(kind: SignalKind) -> Result<tokio::signal::unix::Signal, Error> {
    signal(kind).map_err(|error: io::Error| Error::failed(format!("cannot install signal handlers: {error}")))
}

impl Signals {
    /// Installs the handlers. Must be called within a runtime.
    pub fn new() -> Result<Self, Error> {
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            power: listen(SignalKind::from_raw(nix::libc::SIGPWR))?,
            hangup: None,
        })
    }

    /// Also handles SIGHUP, sent when the terminal closes, unless it is ignored as under `nohup`.
    pub(crate) fn with_hangup(mut self) -> Result<Self, Error> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
        // SIGHUP is signal 1, the lowest bit of the mask.
        if ignored.unwrap_or(0) & 1 == 0 {
            self.hangup = Some(listen(SignalKind::hangup())?);
        }
        Ok(self)
    }

    /// Waits for a signal and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.power.recv() => "SIGPWR",
            Some(()) = async { self.hangup.as_mut()?.recv().await } => "SIGHUP",
        }
    }

    /// Runs `work` unless a second signal interrupts it.
    pub(crate) async fn unless_interrupted<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            again = self.next() => {
                tracing::warn!("received a second signal ({again}); exiting immediately");
                None
            }
        }
    }
}

/// The command that starts this executable as a process supervisor.
pub(crate) fn shim_command() -> Result<ShimCommand, Error> {
    ShimCommand::current_exe()
        .map_err(|error| Error::failed(format!("cannot determine the path of this executable: {error}")))
}
