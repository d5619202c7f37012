//! The gate: a tiny program that runs first in the only container of an overlay task, and waits there until the agent has
//! attached the network. It then becomes the container's program, so the task needs no holder (ADR 0043).
//!
//! A container that waits at its gate is reported as created, because its program has not started. The gate's state is read
//! from the kernel, so a new agent continues wherever the last one stopped. A [`marker`] covers a container that has exited.

mod marker;
mod names;
mod process;
pub(super) mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, io};

use bollard::models::{ContainerCreateBody, ContainerInspectResponse, ImageInspect};
use quorate_base::durable;
use quorate_base::sync::lock;
use quorate_model::StopPolicy;

use self::names::NameFiles;
use self::process::Stage;
use super::fault::Operation;
use super::{DockerRuntime, holder, inspect};
use crate::fault::Fault;
use crate::observed::{Exit, Observed};
use crate::sandbox::HolderState;
use crate::timeout::within;
use crate::unit::{Owner, Unit};
use crate::work::Work;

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
    is_installed: AtomicBool,
    /// Whether the engine has failed to mount or run the file since the agent connected to it.
    is_suspended: AtomicBool,
    /// The runs that were just started, so that opening their gates needs no call to the engine.
    arrivals: Mutex<BTreeMap<Unit, Arrival>>,
    /// The containers whose gate did not work, until their tasks end.
    failed: Mutex<BTreeSet<Unit>>,
}

/// A run of a container that has a gate.
#[derive(Debug)]
pub(super) struct Arrival {
    pid: u32,
    /// What the container is once its gate is open.
    running: Observed,
}

impl Arrival {
    pub(super) fn of(container: &ContainerInspectResponse) -> Option<Self> {
        Some(Self { pid: holder::run_of(container)?.pid, running: inspect::seen(container, false).ok()? })
    }
}

impl Gates {
    pub(super) fn new(directory: &Path) -> Self {
        let file = std::path::absolute(directory.join(request::FILE_NAME)).ok();
        Self { file: file.filter(|_| !EXECUTABLE.is_empty()), ..Self::default() }
    }

    fn is_allowed_for(&self, unit: &Unit) -> bool {
        !self.is_suspended.load(Relaxed) && !lock(&self.failed).contains(unit)
    }

    /// Gives all new containers a holder until [`Self::try_again`], so that they do not each fail first.
    pub(super) fn suspend(&self) {
        if !self.is_suspended.swap(true, Relaxed) {
            tracing::warn!(file = ?self.file, "the engine cannot run the gate, so overlay tasks start more slowly");
        }
        self.is_installed.store(false, Relaxed);
    }

    pub(super) fn try_again(&self) {
        self.is_suspended.store(false, Relaxed);
    }

    pub(super) fn take_arrival(&self, unit: &Unit) -> Option<Arrival> {
        lock(&self.arrivals).remove(unit)
    }

    /// Where the markers and the name files are.
    fn directory(&self) -> Option<PathBuf> {
        Some(self.file.as_ref()?.with_file_name(marker::DIRECTORY))
    }

    fn marker(&self, unit: &Unit) -> Option<PathBuf> {
        Some(self.directory()?.join(unit.to_string()))
    }

    fn name_files(&self, unit: &Unit) -> Option<NameFiles> {
        self.marker(unit).as_deref().map(NameFiles::beside)
    }

    /// Restores the name files of a container that is about to start, if the agent provides them.
    async fn renew_names(&self, unit: &Unit, container: &ContainerInspectResponse) -> Result<(), Fault> {
        let Some((files, settings)) = self.name_files(unit).zip(names::settings_of(container)) else {
            return Ok(());
        };
        files.write(settings).await.map_err(|error| {
            Fault::unavailable(format!(
                "cannot write the container's /etc/hosts: {}",
                durable::error_text(&error)
            ))
        })
    }

    fn lacks_names(&self, unit: &Unit, container: &ContainerInspectResponse) -> bool {
        names::settings_of(container).is_some() && self.name_files(unit).is_some_and(|files| !files.exist())
    }

    /// Drops the files of a container that has been removed.
    pub(super) async fn forget_container(&self, unit: &Unit) {
        self.forget_run(unit).await;
        if let Some(files) = self.name_files(unit) {
            files.remove().await;
        }
    }

    /// A failure does not prevent the start. Without the marker, a stop at the gate counts as a run.
    async fn mark_unopened(&self, work: &Work) {
        if let Some(path) = self.marker(&work.unit)
            && let Err(error) = marker::set(path, !work.sandbox.may_repeat).await
        {
            tracing::warn!(unit = %work.unit, %error, "cannot record that the program has yet to start");
        }
    }

    /// Must succeed before the gate is opened, or the program could run twice.
    async fn mark_opened(&self, work: &Work) -> Result<(), Fault> {
        let Some(path) = self.marker(&work.unit) else { return Ok(()) };
        let cleared = marker::clear(path, !work.sandbox.may_repeat).await;
        cleared.map_err(|error| {
            Fault::unavailable(format!("cannot record the start: {}", durable::error_text(&error)))
        })
    }

    /// Drops what is known about the run of a container that will not start again.
    async fn forget_run(&self, unit: &Unit) {
        self.take_arrival(unit);
        if let Some(path) = self.marker(unit) {
            let _best_effort = marker::clear(path, false).await;
        }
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
        if self.gates.is_installed.load(Relaxed) {
            return self.gates.file.as_deref();
        }
        self.provide_gate().await
    }

    /// The final choice for a container that is about to be created. If it loses its gate here, it gets its holder.
    pub(super) async fn gate_or_holder(
        &self,
        work: &Work,
        image: &ImageInspect,
    ) -> Result<Option<&Path>, Fault> {
        // A holder that the task already has would otherwise run unused until the task ends.
        if !request::suits(work) || self.inspect_holder(&work.unit).await?.is_some() {
            return Ok(None);
        }
        let is_command_known = request::is_described(image) && !self.is_foreign_image(image);
        let gate = self.gate_for(work).await.filter(|_| is_command_known);
        if gate.is_none() {
            self.make_holder(work).await?;
        }
        Ok(gate)
    }

    /// Takes over the [`names`] of a new container with a gate, where that makes it start faster.
    pub(super) async fn provide_names(&self, body: &mut ContainerCreateBody, work: &Work) {
        let engine = self.host();
        let settings = body.host_config.get_or_insert_default();
        let Some(files) = self.gates.name_files(&work.unit) else { return };
        if !names::suit(settings, work, &engine) {
            return;
        }
        // The files of an earlier container are old, so they could be swept before this one exists.
        files.remove().await;
        match files.write(settings).await {
            Ok(()) => files.apply(body, &engine),
            Err(error) => tracing::warn!(unit = %work.unit, %error, "leaving /etc/hosts to the engine"),
        }
    }

    /// Removes the name files of containers that someone else has removed, for example with `docker container prune`.
    pub(super) async fn sweep_names(&self, owner: &Owner) -> Result<(), Fault> {
        let Some(directory) = self.gates.directory() else { return Ok(()) };
        let mut unused = names::settled_in(&directory, self.clock.now());
        if unused.is_empty() {
            return Ok(());
        }
        for unit in self.all(owner).await? {
            unused.remove(&unit.to_string());
        }
        for container in unused {
            NameFiles::beside(&directory.join(container)).remove().await;
        }
        Ok(())
    }

    async fn provide_gate(&self) -> Option<&Path> {
        let file = self.gates.file.as_deref()?;
        let _turn = self.setup.lock().await;
        let owned = file.to_owned();
        let installed = tokio::task::spawn_blocking(move || install(&owned)).await.ok()?;
        installed.inspect_err(|error| tracing::warn!(?file, %error, "cannot write the gate")).ok()?;
        self.gates.is_installed.store(true, Relaxed);
        Some(file)
    }

    /// Like [`inspect::seen`], but a container whose program has yet to start is created, not running or exited.
    pub(super) async fn seen(
        &self,
        unit: &Unit,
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
        let seen = inspect::seen(container, was_oom_killed)?;
        // The gate never exits with 0, so a success counts even if a power cut has brought the marker back.
        let has_failed = matches!(&seen, Observed::Exited(exit) if exit.code != Some(0));
        let stopped_at_gate = has_failed
            && request::has_gate(container)
            && self.gates.marker(unit).is_some_and(|path| path.exists());
        if stopped_at_gate {
            return Ok(Observed::Created);
        }
        let has_succeeded = matches!(&seen, Observed::Exited(exit) if !exit.is_failure());
        if has_succeeded && Box::pin(self.was_stopped_outside(container)).await? {
            return Ok(Observed::Exited(Exit::after_outside_stop()));
        }
        Ok(seen)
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
        let is_waiting = run.map(|run| process::stage(run.pid)).transpose()? == Some(Stage::Waiting);
        let is_overdue = run.is_some_and(|run| self.clock.now().since(run.since) > MAX_WAIT);
        // After `docker restart`, the engine has skipped the mount of a missing file without an error.
        let is_stale = is_waiting && (is_overdue || self.gates.lacks_names(unit, container));
        if is_stale {
            self.kill(unit).await?;
        }
        if run.is_none() || is_waiting {
            self.gates.renew_names(unit, container).await?;
        }
        if run.is_none() || is_stale {
            // If this fails, the file of an earlier agent may still do.
            let _file = self.provide_gate().await;
            let engine = self.engine().await?;
            self.prepare_run(&engine, work, container).await?;
            self.gates.mark_unopened(work).await;
            match engine.start_container(&self.names.of(unit), None).await {
                Ok(_) => {}
                Err(error) if is_unused && request::is_about_gate(&error) => {
                    self.gates.suspend();
                    return self.replace_gate(unit, &error.to_string()).await;
                }
                Err(error) => return Err(Operation::Start.fault(&error)),
            }
        }
        let Some(started) = self.inspect_container(unit).await? else { return Ok(HolderState::Missing) };
        if let Some(run) = holder::run_of(&started) {
            match process::settled_stage(run.pid, &self.clock, TIMEOUT).await? {
                Stage::Waiting | Stage::Passed => {
                    lock(&self.gates.arrivals)
                        .extend(Arrival::of(&started).map(|arrival| (unit.clone(), arrival)));
                    return Ok(HolderState::Running(run));
                }
                Stage::Unconnected => return Err(process::unresponsive()),
                Stage::Gone => {}
            }
        }
        let code = Box::pin(self.exit_code_of_gate(unit)).await?;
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

    /// Waits until the engine has noticed that the gate has exited.
    async fn exit_code_of_gate(&self, unit: &Unit) -> Result<Option<i32>, Fault> {
        within(&self.clock, TIMEOUT, Box::pin(self.wait_for_end(unit, true))).await.transpose()?;
        let Some(container) = self.inspect_container(unit).await? else { return Ok(None) };
        match inspect::seen(&container, false)? {
            Observed::Exited(exit) => Ok(exit.code),
            _ => Ok(None),
        }
    }

    /// Removes a container that has never run its program, so that it is created again with a holder.
    async fn replace_gate(&self, unit: &Unit, why: &str) -> Result<HolderState, Fault> {
        self.gates.record_failure(unit, why);
        self.kill(unit).await?;
        self.delete(unit).await?;
        Ok(HolderState::Needed)
    }

    /// Starts the program of a container that waits at its gate.
    pub(super) async fn open_gate(&self, work: &Work, arrival: Option<Arrival>) -> Result<Observed, Fault> {
        // Something else stopped the container, such as a restart of the engine. That must not use up an attempt.
        let interrupted = || Fault::unavailable("the container was stopped before its program started");
        let Arrival { pid, running } = arrival.ok_or_else(interrupted)?;
        match process::stage(pid)? {
            Stage::Waiting => {
                process::check_attached(pid)?;
                self.gates.mark_opened(work).await?;
                let opened = within(&self.clock, TIMEOUT, process::open(pid)).await;
                opened.ok_or_else(process::unresponsive)??;
            }
            Stage::Passed => self.gates.mark_opened(work).await?,
            Stage::Unconnected | Stage::Gone => return Err(interrupted()),
        }
        Ok(running)
    }

    /// Stops the container of an ended task if it waits at its gate. Returns whether it has a gate.
    pub(super) async fn release_gate(&self, unit: &Unit) -> Result<bool, Fault> {
        lock(&self.gates.failed).remove(unit);
        let container = self.inspect_container(unit).await?;
        let has_gate = container.as_ref().is_some_and(request::has_gate);
        if let Some(container) = container.filter(|container| holder::run_of(container).is_some())
            && self.seen(unit, &container, false).await? == Observed::Created
        {
            self.kill(unit).await?;
        }
        self.gates.forget_run(unit).await;
        Ok(has_gate)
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
    fn a_file_that_the_engine_cannot_run_suspends_all_gates_until_it_reconnects() {
        let gates = Gates::default();
        let unit = crate::unit::testing::unit(7);
        gates.suspend();
        assert!(!gates.is_allowed_for(&unit));
        gates.try_again();
        assert!(gates.is_allowed_for(&unit));
    }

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
