//! A local cluster of manager and agent processes, each with its own ports and data directory.

pub mod balancer;
pub mod config;
pub(crate) mod dev;
pub mod etcd;
pub(crate) mod fleet;
pub mod formation;
pub mod hosts;
pub(crate) mod secure;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::signal::Signal;
use quorate_base::Clock;
use quorate_base::time::Mono;

use crate::harness::bed::Bed;
use crate::harness::bed::engine::Socket;
use crate::harness::clients::api::{Api, ManagerStatus};
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::config::{AgentFiles, ManagerFiles};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::faults::disk::Disk;
use crate::harness::faults::proxies::{End, Proxies};
use crate::harness::system::process::Process;
use crate::harness::system::scratch::Scratch;
use crate::harness::term::Note;
use crate::harness::wait::{Poll, until};

/// Timeout of a graceful shutdown.
const STOP: Duration = Duration::from_secs(20);
/// Timeout for a killed process to exit.
const DIE: Duration = Duration::from_secs(10);

/// What to start.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The executable under test.
    pub quorate: PathBuf,
    /// Managers: 1, 3 or 5.
    pub managers: usize,
    /// Agents.
    pub agents: usize,
    /// The agents' runtimes.
    pub runtimes: Vec<&'static str>,
    /// After how long a silent node counts as down.
    pub lease: Duration,
    /// Whether to use the default ports if they are free.
    pub documented_ports: bool,
    /// Whether agents connect through proxies that can cut the connection. Needs an async runtime.
    pub proxied: bool,
}

impl Plan {
    /// A cluster on any free ports, without proxies and with a lease of five seconds.
    pub fn new(quorate: &Path, managers: usize, agents: usize, runtimes: &[&'static str]) -> Self {
        Self {
            quorate: quorate.to_owned(),
            managers,
            agents,
            runtimes: runtimes.to_vec(),
            lease: Duration::from_secs(5),
            documented_ports: false,
            proxied: false,
        }
    }
}

/// One manager.
#[derive(Debug)]
pub struct Manager {
    /// Its files and addresses.
    pub files: ManagerFiles,
    /// Its process.
    pub process: Process,
    /// A connection to its API.
    pub api: Api,
}

/// One agent.
#[derive(Debug)]
pub struct Agent {
    /// Its files.
    pub files: AgentFiles,
    /// Its process.
    pub process: Process,
}

/// The cluster's processes. Dropping it kills them.
#[derive(Debug)]
pub struct Cluster {
    /// What it was built from.
    pub plan: Plan,
    /// The managers.
    pub managers: Vec<Manager>,
    /// The agents.
    pub agents: Vec<Agent>,
    /// The proxies between agents and managers, if enabled.
    pub proxies: Option<Proxies>,
    /// The managers' fault-injecting disks, if mounted.
    pub disks: Vec<Disk>,
    /// The test bed, if it runs in one.
    pub bed: Option<Bed>,
    /// Whether the managers also run tasks.
    pub managers_are_nodes: bool,
    clock: Clock,
    // Dropped last: it cleans up after the processes above.
    scratch: Scratch,
}

/// The manager that reports itself as leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Index into [`Cluster::managers`].
    pub index: usize,
    /// Its status.
    pub seen: ManagerStatus,
}

impl Cluster {
    /// Creates directories, ports and configuration without starting anything.
    ///
    /// # Errors
    /// Files or ports cannot be set up.
    pub fn configure(plan: Plan) -> Result<Self> {
        Self::configure_on(plan, &Hosts::default())
    }

    /// Like [`Cluster::configure`], with the managers on the given hosts.
    ///
    /// # Errors
    /// As [`Cluster::configure`].
    pub fn configure_on(plan: Plan, hosts: &Hosts) -> Result<Self> {
        let mut cluster = Self::empty(plan)?;
        cluster.add_daemons(hosts)?;
        Ok(cluster)
    }

    /// A run's directory, without any daemons yet.
    ///
    /// # Errors
    /// The executable is missing, or the directory cannot be created.
    pub fn empty(plan: Plan) -> Result<Self> {
        if !plan.quorate.is_file() {
            bail!(
                "{} does not exist; build it with `cargo build --release -p quorate`",
                plan.quorate.display()
            );
        }
        Ok(Self {
            plan,
            managers: Vec::new(),
            agents: Vec::new(),
            proxies: None,
            disks: Vec::new(),
            bed: None,
            managers_are_nodes: false,
            clock: Clock::system(),
            scratch: Scratch::create()?,
        })
    }

    /// Creates a test bed with a host for each planned manager (m1, …) and agent (n1, …), and installs `quorate` on them.
    ///
    /// # Errors
    /// As [`Bed::create`].
    pub async fn create_bed(&mut self) -> Result<&mut Bed> {
        let managers = (1..=self.plan.managers).map(|number| format!("m{number}"));
        let names: Vec<String> =
            managers.chain((1..=self.plan.agents).map(|number| format!("n{number}"))).collect();
        let bed = Bed::create(self.directory(), &names).await?;
        for host in &bed.hosts {
            std::os::unix::fs::symlink(&self.plan.quorate, host.directory.join("bin/quorate"))?;
        }
        Ok(self.bed.insert(bed))
    }

    /// Like [`Cluster::create_bed`], and configures a plaintext daemon on each host.
    ///
    /// # Errors
    /// As [`Bed::create`].
    pub async fn configure_in_bed(&mut self) -> Result<&mut Bed> {
        let (addresses, within) =
            self.create_bed().await?.hosts.iter().map(|host| (host.address, host.enter())).unzip();
        self.add_daemons(&Hosts { addresses, within, ..Hosts::default() })?;
        self.bed()
    }

    /// The test bed.
    ///
    /// # Errors
    /// The cluster does not run in one.
    pub fn bed(&mut self) -> Result<&mut Bed> {
        self.bed.as_mut().context("the cluster is not in a test bed")
    }

    /// The engines of the test bed; none if the agents use the machine's.
    pub fn engines(&self) -> Vec<Socket> {
        self.bed.iter().flat_map(|bed| &bed.engines).map(|engine| engine.socket.clone()).collect()
    }

    fn add_daemons(&mut self, hosts: &Hosts) -> Result<()> {
        let plan = &self.plan;
        let scratch = &self.scratch;
        let files = config::managers(plan, hosts, scratch.path())?;
        let agents = config::agents(plan, hosts, scratch.path(), &files)?;
        self.proxies = plan.proxied.then(|| proxied(&files, &agents)).transpose()?;
        self.managers = files
            .into_iter()
            .enumerate()
            .map(|(index, files)| {
                let api = Api::new(&files.name, &files.api)?;
                let process = Process::new(hosts.program(index, files.program(&plan.quorate)));
                Ok(Manager { process, api, files })
            })
            .collect::<Result<_>>()?;
        self.agents = (plan.managers..)
            .zip(agents)
            .map(|(index, files)| Agent {
                process: Process::new(hosts.program(index, files.program(&plan.quorate))),
                files,
            })
            .collect();
        Ok(())
    }

    /// Where logs, configuration and data are.
    pub fn directory(&self) -> &Path {
        self.scratch.path()
    }

    /// Keeps the directory after the run.
    pub fn keep_directory(&mut self) {
        self.scratch.keep();
    }

    /// Gives each manager a disk that can fail, before it starts for the first time.
    ///
    /// # Errors
    /// The disks cannot be mounted.
    pub fn mount_disks(&mut self) -> Result<()> {
        let data = self.managers.iter().map(|manager| &manager.files.data);
        self.disks = data.map(|at| Disk::mount(at)).collect::<Result<_>>()?;
        Ok(())
    }

    /// Starts all processes that are not running, without waiting for readiness.
    ///
    /// # Errors
    /// When one cannot be started.
    pub fn start(&mut self) -> Result<()> {
        for process in self.processes().filter(|process| process.pid().is_none()) {
            process.start()?;
        }
        Ok(())
    }

    /// The APIs of all managers.
    pub fn apis(&self) -> Vec<Api> {
        self.managers.iter().map(|manager| manager.api.clone()).collect()
    }

    /// The API of the manager at `index`.
    ///
    /// # Errors
    /// There is no such manager.
    pub fn api(&self, index: usize) -> Result<Api> {
        Ok(self.managers.get(index).context("no such manager")?.api.clone())
    }

    /// The name of the manager at `index`; empty if there is none.
    pub fn manager_name(&self, index: usize) -> String {
        self.managers.get(index).map_or_else(String::new, |manager| manager.files.name.clone())
    }

    /// The CLI, set up for this plaintext cluster.
    pub(crate) fn cli(&self) -> Cli {
        let cli =
            Cli::local(&self.plan.quorate, self.directory()).with("QUORATE_MANAGERS", &self.addresses());
        if self.bed.is_some() { cli.with("QUORATE_SECURITY", "plaintext-anywhere") } else { cli }
    }

    /// The addresses of all managers' APIs.
    pub fn api_addresses(&self) -> Vec<String> {
        self.managers.iter().map(|manager| manager.files.api.clone()).collect()
    }

    /// The API addresses, comma-separated for the CLI.
    pub fn addresses(&self) -> String {
        self.api_addresses().join(",")
    }

    /// Checks that no process has exited unexpectedly.
    ///
    /// # Errors
    /// A process has exited. The error includes the end of its log.
    pub fn must_run(&mut self) -> Result<()> {
        self.processes().try_for_each(Process::must_run)
    }

    /// Waits until one manager leads, all others follow it, and every agent is ready.
    ///
    /// # Errors
    /// `limit` expires, or a process exits.
    pub async fn ready(&mut self, limit: Duration, note: &Note) -> Result<Leader> {
        let managers = if self.managers_are_nodes { self.managers.len() } else { 0 };
        let wanted = u32::try_from(self.agents.len() + managers)?;
        let leader = until("the cluster to be ready", limit, async || {
            self.must_run()?;
            let look = match self.agreed_leader().await {
                Err(missing) => Poll::NotYet(missing),
                Ok(leader) if leader.seen.nodes_ready < wanted => {
                    Poll::NotYet(format!("{} of {wanted} agents are ready", leader.seen.nodes_ready))
                }
                Ok(leader) => Poll::Done(leader),
            };
            Ok(look.noted(note))
        })
        .await?;
        self.scratch.note_cluster(&leader.seen.cluster_id)?;
        Ok(leader)
    }

    /// Waits until all running managers agree on a leader. Unlike [`Cluster::ready`], it does not wait for agents.
    ///
    /// # Errors
    /// `limit` expires while it waits for `what`, or a process exits.
    pub async fn elected(&mut self, what: &str, limit: Duration) -> Result<Leader> {
        until(what, limit, async || {
            self.must_run()?;
            Ok(self.agreed_leader().await.map_or_else(Poll::NotYet, Poll::Done))
        })
        .await
    }

    /// The leader, if all running managers agree on it.
    ///
    /// # Errors
    /// A description of why there is no agreed leader.
    pub async fn agreed_leader(&self) -> Result<Leader, String> {
        self.leader_of(|_| true).await
    }

    /// Like [`Cluster::agreed_leader`], for the managers whose index `asked` accepts.
    ///
    /// # Errors
    /// A description of why there is no agreed leader.
    pub async fn leader_of(&self, asked: impl Fn(usize) -> bool) -> Result<Leader, String> {
        let mut seen = Vec::new();
        for (index, manager) in self.managers.iter().enumerate() {
            if asked(index) && manager.process.pid().is_some() {
                let status = manager
                    .api
                    .status()
                    .await
                    .map_err(|_| format!("{} does not respond", manager.api.name))?;
                seen.push((index, status));
            }
        }
        let leads = seen.iter().filter(|(_, status)| status.leads).max_by_key(|(_, status)| status.term);
        let (index, status) = leads.cloned().ok_or_else(|| "there is no leader".to_owned())?;
        let name = self.managers.get(index).map_or("", |manager| manager.api.name.as_str());
        let dissenter = seen.iter().find(|(_, other)| other.leader != name || other.term != status.term);
        match dissenter.and_then(|(other, _)| self.managers.get(*other)) {
            Some(other) => Err(format!("{} does not follow {name} yet", other.api.name)),
            None => Ok(Leader { index, seen: status }),
        }
    }

    /// Kills a manager with SIGKILL. Returns the moment just before the signal.
    ///
    /// # Errors
    /// When it does not run or does not die.
    pub async fn kill_manager(&mut self, index: usize) -> Result<Mono> {
        let clock = self.clock.clone();
        let manager = self.managers.get_mut(index).context("no such manager")?;
        let at = clock.monotonic();
        manager.process.signal(Signal::SIGKILL)?;
        manager.process.ended(DIE).await?;
        Ok(at)
    }

    /// Starts a manager again, on its own data.
    ///
    /// # Errors
    /// When it runs already or cannot be started.
    pub fn start_manager(&mut self, index: usize) -> Result<u32> {
        self.managers.get_mut(index).context("no such manager")?.process.start()
    }

    /// Waits until a manager has applied the log up to `target` and follows a leader.
    ///
    /// # Errors
    /// `limit` expires, or a process exits.
    pub async fn caught_up(
        &mut self,
        index: usize,
        target: u64,
        limit: Duration,
        note: &Note,
    ) -> Result<ManagerStatus> {
        let api = self.api(index)?;
        until(&format!("{} to catch up", api.name), limit, async || {
            self.must_run()?;
            let look = match api.status().await {
                Err(_) => Poll::NotYet("not responding yet".to_owned()),
                Ok(seen) if seen.applied < target => {
                    Poll::NotYet(format!("revision {} of {target}", seen.applied))
                }
                Ok(seen) if seen.leader.is_empty() => Poll::NotYet("it knows no leader yet".to_owned()),
                Ok(seen) => Poll::Done(seen),
            };
            Ok(look.noted(note))
        })
        .await
    }

    /// Checks that every manager has the same state digest, and returns a summary.
    pub(crate) async fn verify_digests(&self, cli: &Cli) -> Result<String> {
        let report = cli.json(&["raft", "verify"]).await?;
        let same = report["same"].as_array().map_or(0, Vec::len);
        ensure!(same == self.managers.len(), "state digests differ: {report}");
        Ok(format!("{same} digests agree at revision {}", report["revision"].as_str().unwrap_or("?")))
    }

    /// Gracefully stops the agents, then the managers.
    ///
    /// # Errors
    /// A process cannot be stopped.
    pub async fn stop(&mut self) -> Result<()> {
        stop_all(self.agents.iter_mut().map(|agent| &mut agent.process).collect()).await?;
        // Together: the last one would wait for a quorum to hand its leadership to.
        stop_all(self.managers.iter_mut().map(|manager| &mut manager.process).collect()).await
    }

    /// The process of the manager or agent of this name.
    ///
    /// # Errors
    /// There is none.
    pub fn process(&mut self, name: &str) -> Result<&mut Process> {
        self.processes()
            .find(|process| process.name() == name)
            .with_context(|| format!("there is no node {name}"))
    }

    fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        let managers = self.managers.iter_mut().map(|manager| &mut manager.process);
        managers.chain(self.agents.iter_mut().map(|agent| &mut agent.process))
    }
}

/// Starts a proxy for agents in front of each manager.
fn proxied(managers: &[ManagerFiles], agents: &[AgentFiles]) -> Result<Proxies> {
    let end = |files: &AgentFiles| End {
        name: files.name.clone(),
        argument: files.config.to_string_lossy().into_owned(),
    };
    let proxies = Proxies::new(agents.iter().map(end).collect());
    managers.iter().try_for_each(|files| proxies.lead(&files.agents_advertised, &files.agents))?;
    Ok(proxies)
}

/// Sends SIGTERM to all, then waits for each and kills any that times out.
async fn stop_all(processes: Vec<&mut Process>) -> Result<()> {
    for process in processes.iter().filter(|process| process.pid().is_some()) {
        process.signal(Signal::SIGTERM)?;
    }
    for process in processes {
        // No second SIGTERM: it would force an immediate exit.
        process.stopped(STOP).await?;
    }
    Ok(())
}
