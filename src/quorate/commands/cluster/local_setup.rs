//! The steps that `cluster init` and `cluster join` share: configure a node, start it, and undo a failed attempt.

use std::cell::Cell;
use std::fs::{self, File};
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use quorate_base::{Clock, format_duration};
use quorate_daemon::files;
use quorate_daemon::node::dir::{AGENT_FILE, MANAGER_FILE, NodeConfig, NodeDir, Record};
use quorate_daemon::node::options::render;
use quorate_daemon::node::systemd::{self, Unit};
use quorate_daemon::node::{self, preflight};
use quorate_daemon_shared::NodeOptions;
use quorate_model::Name;
use quorate_pki::{Mode, Role};

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::node_flags::SetupArgs;
use crate::cli::print::say;

const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The rest of a command's work, which needs the node to be ready.
type Finish<'a> = LocalBoxFuture<'a, Result<(), Failure>>;

/// A node that is being set up. Dropping it removes a new node again, unless [`Setup::commit`] was called.
pub(crate) struct Setup<'a> {
    args: &'a SetupArgs,
    pub(crate) dir: NodeDir,
    pub(crate) record: Record,
    /// Whether an earlier command configured and enrolled this node.
    pub(crate) exists: bool,
    pub(crate) timeout: Duration,
    /// Whether another process was running the node when the command started.
    running: bool,
    lock: Cell<Option<File>>,
    undo: Cell<bool>,
    /// The directories that this command created, innermost first.
    created: Vec<PathBuf>,
    /// The previous contents of the files that it replaced.
    replaced: Cell<Vec<(&'static str, String)>>,
}

impl<'a> Setup<'a> {
    /// Inspects the node's directory without changing it.
    pub(crate) fn open(global: &Global, args: &'a SetupArgs) -> Result<Self, Failure> {
        if let Some(mode) = global.security.filter(|mode| *mode != Mode::Mtls) {
            return Err(Failure::new(
                exit::USAGE,
                format!("this command sets up mutual TLS, but the security mode is {mode}"),
            )
            .hint("remove --security and unset QUORATE_SECURITY"));
        }
        let dir = args.dir.locate()?;
        dir.require_mounted()?;
        let record = dir.record()?;
        if !dir.is_enrolled() && record.is_none() {
            preflight::require_empty(dir.path())?;
        }
        Ok(Self {
            args,
            exists: record.is_some() && dir.is_enrolled(),
            record: record.unwrap_or_default(),
            timeout: global.timeout.unwrap_or(READY_TIMEOUT),
            running: dir.owner().is_some(),
            dir,
            lock: Cell::default(),
            undo: Cell::default(),
            created: Vec::new(),
            replaced: Cell::default(),
        })
    }

    /// Continues with an existing node, provided that the flags do not contradict it.
    pub(crate) fn resume(&mut self) -> Result<(), Failure> {
        if ![&NodeOptions::default(), &self.record.options].contains(&&self.args.options) {
            let failure = self.conflict("was set up with other options; edit its .toml files to change them");
            let has_moved = self.args.options.advertise != self.record.options.advertise;
            let hint = format!("{}    change its address", self.dir.command("node set-address"));
            return Err(if has_moved { failure.first_hint(hint) } else { failure });
        }
        if self.running {
            return Ok(());
        }
        self.lock.set(Some(self.dir.lock()?));
        self.install(&self.config()?.manager.config.name)
    }

    pub(crate) fn conflict(&self, why: &str) -> Failure {
        Failure::new(exit::CONFLICT, format!("the node in {} {why}", self.dir.path().display()))
            .hint(format!("{}    remove it and start over", self.dir.command("cluster leave")))
            .hint("for another node on this machine, add --name, --data-dir and --port")
    }

    /// Writes the configuration and checks everything that can fail locally. Returns the node's name.
    pub(crate) fn configure(&mut self, role: Role, seeds: &[String]) -> Result<Name, Failure> {
        let mut options = self.args.options.clone();
        let keep_files = self.exists && [&NodeOptions::default(), &self.record.options].contains(&&options);
        let enrolled_as =
            Mode::Mtls.load(&self.dir.tls()).ok().and_then(|own| Some(own.tls()?.identity()?.name));
        if let Some(name) = enrolled_as
            && *options.name.get_or_insert_with(|| name.clone()) != name
        {
            return Err(self.conflict(&format!("is named {name} and cannot be renamed")));
        }
        let advertised = preflight::advertised_addresses(&options)?;
        let texts = if keep_files { Vec::new() } else { render(&options, &advertised, seeds)?.to_vec() };

        let path = self.dir.path().to_owned();
        self.created = path.ancestors().take_while(|dir| !dir.exists()).map(Path::to_owned).collect();
        fs::create_dir_all(&path)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o700)))
            .map_err(files::cannot("create", &path))?;
        self.lock.set(Some(self.dir.lock()?));
        self.running = false;
        self.undo.set(!self.dir.is_enrolled() && !self.has_state());
        if self.undo.get() {
            // Marks the directory as a node's, in case this process is killed.
            self.dir.save_record(&self.record)?;
        }
        for (name, text) in [MANAGER_FILE, AGENT_FILE].into_iter().zip(texts) {
            self.replaced.get_mut().extend(fs::read_to_string(path.join(name)).map(|old| (name, old)));
            self.dir.write(name, &text)?;
            self.record.options = self.args.options.clone();
        }
        let config = self.config()?;
        preflight::check(&config, &options, &advertised, role)?;
        self.install(&config.manager.config.name)?;
        Ok(config.manager.config.name)
    }

    /// Whether a manager or an agent has ever run here.
    pub(crate) fn has_state(&self) -> bool {
        self.dir.manager().exists() || self.dir.agent().exists()
    }

    pub(crate) fn config(&self) -> Result<NodeConfig, Failure> {
        Ok(self.dir.config(&self.args.log)?)
    }

    fn install(&mut self, name: &Name) -> Result<(), Failure> {
        if !self.args.foreground
            && self.record.unit.is_none()
            && let Some(unit_dir) = self.args.unit_dir.clone().or_else(systemd::unit_dir)
        {
            self.record.unit = Some(Unit::choose(&unit_dir, name.as_str(), self.dir.path())?.0);
        }
        let installed = self.unit().map_or(Ok(()), |unit| unit.install(self.dir.path()));
        installed.map_err(|error| Failure::from(error).hint("add --foreground to run without systemd"))
    }

    fn unit(&self) -> Option<Unit> {
        self.record.unit.clone().filter(|_| !self.args.foreground).map(Unit)
    }

    /// Keeps the node from now on, whatever fails later.
    pub(crate) fn commit(&self) {
        self.undo.set(false);
        self.replaced.take();
    }

    /// Reverses [`Setup::commit`].
    pub(crate) fn abandon(&self) {
        self.undo.set(true);
    }

    /// Starts the node and runs `finish` once it is ready. In the foreground, returns when the node stops.
    pub(crate) fn start(&self, finish: Finish<'_>) -> Result<(), Failure> {
        self.dir.save_record(&self.record)?;
        self.replaced.take();
        if !self.running {
            let Some(unit) = self.unit() else { return self.run_here(finish) };
            self.lock.take();
            unit.start()?;
        }
        crate::cli::runtime()?.block_on(async {
            self.ready().await?;
            finish.await
        })
    }

    fn run_here(&self, finish: Finish<'_>) -> Result<(), Failure> {
        let fatal = Cell::new(None);
        let startup = async {
            let done = async {
                self.ready().await?;
                finish.await
            };
            match done.await {
                // An established node keeps running, because its cluster may need it to regain a quorum.
                Err(failure) if !self.undo.get() => {
                    tracing::warn!("{}", failure.message());
                    ControlFlow::Continue(())
                }
                Err(failure) => {
                    fatal.set(Some(failure));
                    ControlFlow::Break(())
                }
                Ok(()) => ControlFlow::Continue(()),
            }
        };
        node::run(&self.dir, self.config()?, Box::pin(startup))?;
        if let Some(failure) = fatal.take() {
            return Err(failure);
        }
        if self.undo.get() { Err(interrupted()) } else { Ok(()) }
    }

    async fn ready(&self) -> Result<(), Failure> {
        let clock = Clock::system();
        let started = clock.monotonic();
        loop {
            match self.dir.health() {
                Some(health) if health.ready => return Ok(()),
                health if clock.monotonic().since(started) >= self.timeout => {
                    let status =
                        health.map_or_else(|| "it has not started".to_owned(), |health| health.status);
                    let message =
                        format!("the node was not ready within {}: {status}", format_duration(self.timeout));
                    return Err(Failure::new(exit::UNAVAILABLE, message)
                        .hint("check its log and the firewall, then repeat this command"));
                }
                _ => clock.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Describes how the node runs.
    pub(crate) fn describe(&self) -> String {
        match self.unit() {
            _ if self.running => "It was already running.".to_owned(),
            Some(unit) => format!("It runs as the systemd unit {}.", unit.name()),
            None => format!(
                "It runs in the foreground. To start it again later: {}",
                self.dir.command("node run")
            ),
        }
    }

    fn roll_back(&self) -> Result<(), Failure> {
        self.replaced.take().iter().try_for_each(|(name, text)| self.dir.write(name, text))?;
        if !self.undo.get() {
            return Ok(());
        }
        if let Some(unit) = self.unit() {
            // systemctl may be what failed. That only matters if the service is running.
            unit.remove().or_else(|error| match self.dir.owner() {
                Some(_) => Err(error),
                None => files::remove(&unit.0),
            })?;
        }
        let network = self.dir.agent().join(quorate_network::daemon::DIRECTORY);
        if network.exists() {
            let removed = crate::cli::runtime()?.block_on(quorate_network::daemon::remove(&network));
            removed.map_err(|error| Failure::new(exit::ERROR, error))?;
        }
        self.dir.clear()?;
        // Another node may have appeared in a parent directory.
        let _ = self.created.iter().try_for_each(fs::remove_dir);
        Ok(())
    }
}

impl Drop for Setup<'_> {
    fn drop(&mut self) {
        if let Err(failure) = self.roll_back() {
            say(&format!("warning: the cleanup is incomplete: {}", failure.message()));
        }
    }
}

pub(crate) fn interrupted() -> Failure {
    Failure::new(exit::INTERRUPTED, "interrupted before the node was set up")
}
