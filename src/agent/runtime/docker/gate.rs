//! The gate: a tiny program that runs first in the only container of an overlay task, and waits there until the agent has
//! attached the network. It then becomes the container's program, so the task needs no holder (ADR 0043).
//!
//! A container that waits at its gate is reported as created, because its program has not started. The gate's state is read
//! from the kernel, so a new agent continues wherever the last one stopped.

mod process;
pub(super) mod request;

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, io};

use bollard::models::ContainerInspectResponse;
use quorate_base::sync::lock;
use quorate_model::{ClusterVersion, StopPolicy};

use self::process::Stage;
use super::fault::Operation;
use super::{DockerRuntime, holder, inspect};
use crate::durable;
use crate::runtime::{HolderState, Unit, Work, within};
use crate::step::{Fault, Observed};

/// Compiled from `gate/gate.c`. Empty on an unsupported architecture.
const EXECUTABLE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/gate"));
/// Every user of a container can run the gate.
const MODE: u32 = 0o555;
/// The gate's exit code if it finds no program to run.
const EXIT_NO_PROGRAM: i32 = 127;
/// How long the gate may take to begin waiting, to open or to exit. It needs a few system calls for each.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A container that has waited longer is started again. The wait would count against the program's start period, and the engine
/// runs the image's health check meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The gate's file, and the containers that cannot use it.
#[derive(Debug, Default)]
pub(super) struct Gates {
    /// `None` if every overlay task gets a holder.
    file: Option<PathBuf>,
    is_allowed: AtomicBool,
    /// The containers whose gate did not work, until their tasks end.
    failed: Mutex<BTreeSet<Unit>>,
}

impl Gates {
    pub(super) fn new(directory: &Path) -> Self {
        let file = std::path::absolute(directory.join(request::FILE_NAME)).ok();
        Self { file: file.filter(|_| !EXECUTABLE.is_empty()), ..Self::default() }
    }

    /// An older agent would replace a container with a gate, so none is created while the upgrade can still be rolled back.
    pub(super) fn follow_version(&self, version: ClusterVersion) {
        self.is_allowed.fetch_or(version >= ClusterVersion::V3, Relaxed);
    }

    fn is_allowed_for(&self, unit: &Unit) -> bool {
        self.is_allowed.load(Relaxed) && !lock(&self.failed).contains(unit)
    }

    /// Has the container created with a holder from now on.
    pub(super) fn record_failure(&self, unit: &Unit, why: &str) {
        tracing::info!(%unit, why, "the container cannot start at a gate; it gets a holder");
        lock(&self.failed).insert(unit.clone());
    }
}

/// Writes the gate to `file`, unless it is there already.
fn install(file: &Path) -> io::Result<()> {
    if !fs::read(file).is_ok_and(|content| content == EXECUTABLE) {
        durable::replace(file, EXECUTABLE)?;
    }
    if fs::metadata(file)?.permissions().mode() & 0o777 != MODE {
        fs::set_permissions(file, fs::Permissions::from_mode(MODE))?;
    }
    Ok(())
}

/// The fault of a start whose container stopped at its gate.
fn stopped_early() -> Fault {
    Fault::transient("cannot start: the container stopped before its program started")
}

impl DockerRuntime {
    /// The gate's file, if a new container for `work` gets a gate instead of a holder.
    pub(super) async fn gate_for(&self, work: &Work) -> Option<&Path> {
        let is_suitable = request::suits(work) && self.host().supports_gate && self.is_local();
        if !is_suitable || !self.gates.is_allowed_for(&work.unit) {
            return None;
        }
        self.provide_gate().await
    }

    async fn provide_gate(&self) -> Option<&Path> {
        let file = self.gates.file.as_deref()?;
        let _turn = self.setup.lock().await;
        let owned = file.to_owned();
        let installed = tokio::task::spawn_blocking(move || install(&owned)).await.ok()?;
        installed.inspect_err(|error| tracing::warn!(?file, %error, "cannot write the gate")).ok()?;
        Some(file)
    }

    /// Like [`inspect::seen`], but a container whose program has yet to start is created, not running.
    pub(super) async fn seen(
        &self,
        container: &ContainerInspectResponse,
        was_oom_killed: bool,
    ) -> Result<Observed, Fault> {
        if let Some(run) = holder::run_of(container).filter(|_| request::has_gate(container)) {
            // An old run without an interface has lost it, and is not about to reach its gate.
            let patience = TIMEOUT.saturating_sub(self.clock.now().since(run.since));
            let is_before_program = match process::settled_stage(run.pid, &self.clock, patience).await? {
                Stage::Waiting => true,
                Stage::Unconnected => process::is_starting(run.pid),
                Stage::Passed | Stage::Gone => false,
            };
            if is_before_program {
                return Ok(Observed::Created);
            }
        }
        inspect::seen(container, was_oom_killed)
    }

    /// Starts a container that has a gate, and waits until it has reached it.
    pub(super) async fn start_to_gate(
        &self,
        work: &Work,
        container: &ContainerInspectResponse,
    ) -> Result<HolderState, Fault> {
        let unit = &work.unit;
        // Only then is nothing lost if the container is replaced.
        let is_unused = inspect::started_at(container).is_none();
        let run = holder::run_of(container);
        let is_stale = match run {
            Some(run) if self.clock.now().since(run.since) > MAX_WAIT => {
                process::stage(run.pid)? == Stage::Waiting
            }
            _ => false,
        };
        if is_stale {
            self.kill(unit).await?;
        }
        if run.is_none() || is_stale {
            // If this fails, the file of an earlier agent may still do.
            let _file = self.provide_gate().await;
            let engine = self.engine().await?;
            self.prepare_run(&engine, work, container).await?;
            match engine.start_container(&unit.to_string(), None).await {
                Ok(()) => {}
                Err(error) if is_unused && request::is_about_gate(&error) => {
                    return self.replace_gate(unit, &error.to_string()).await;
                }
                Err(error) => return Err(Operation::Start.fault(&error)),
            }
        }
        let Some(started) = self.inspect_container(unit).await? else { return Ok(HolderState::Missing) };
        if let Some(run) = holder::run_of(&started) {
            match process::settled_stage(run.pid, &self.clock, TIMEOUT).await? {
                Stage::Waiting | Stage::Passed => return Ok(HolderState::Running(run)),
                Stage::Unconnected => return Err(process::unresponsive()),
                Stage::Gone => {}
            }
        }
        let ended =
            within(&self.clock, TIMEOUT, Box::pin(self.wait_for_end(unit, true))).await.transpose()?;
        let code = match ended {
            Some(Observed::Exited(exit)) => exit.code,
            _ => None,
        };
        if is_unused {
            // The engine then either runs the program or says in its own words why it cannot.
            return self.replace_gate(unit, &format!("the gate ended with code {code:?}")).await;
        }
        if code != Some(EXIT_NO_PROGRAM) {
            return Err(stopped_early());
        }
        let program = started.args.iter().flatten().next().map_or("", String::as_str);
        Err(Fault::permanent(format!("cannot start: exec: {program:?}: executable file not found")))
    }

    /// Removes a container that has never run its program, so that it is created again with a holder.
    async fn replace_gate(&self, unit: &Unit, why: &str) -> Result<HolderState, Fault> {
        self.gates.record_failure(unit, why);
        self.kill(unit).await?;
        self.delete(unit).await?;
        Ok(HolderState::Needed)
    }

    /// Starts the program of a container that waits at its gate.
    pub(super) async fn open_gate(&self, container: &ContainerInspectResponse) -> Result<Observed, Fault> {
        let run = holder::run_of(container).ok_or_else(stopped_early)?;
        match process::stage(run.pid)? {
            Stage::Waiting => {
                let opened = within(&self.clock, TIMEOUT, process::open(run.pid)).await;
                opened.ok_or_else(process::unresponsive)??;
            }
            Stage::Passed => {}
            Stage::Unconnected | Stage::Gone => return Err(stopped_early()),
        }
        inspect::seen(container, false)
    }

    /// Stops the container of an ended task if it waits at its gate.
    pub(super) async fn release_gate(&self, unit: &Unit) -> Result<(), Fault> {
        lock(&self.gates.failed).remove(unit);
        let container = self.inspect_container(unit).await?;
        if let Some(container) = container.filter(|container| holder::run_of(container).is_some())
            && self.seen(&container, false).await? == Observed::Created
        {
            self.kill(unit).await?;
        }
        Ok(())
    }

    async fn kill(&self, unit: &Unit) -> Result<(), Fault> {
        let at_once = StopPolicy { signal: "SIGKILL".to_owned(), grace: super::KILL_DEADLINE };
        Box::pin(self.end(unit, Some(&at_once))).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_file_is_replaced_and_made_executable() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(request::FILE_NAME);
        fs::write(&file, "an older gate").unwrap();
        install(&file).unwrap();
        assert_eq!(fs::read(&file).unwrap(), EXECUTABLE);
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, MODE);
    }
}
