//! Clusters with mTLS and authorization, formed by `quorate cluster init` and `quorate cluster join`.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::{Rng, format_duration};
use quorate_pki::{Security, Tls};

use crate::harness::bed::host::Host;
use crate::harness::clients::api::Api;
use crate::harness::clients::cli::Cli;
use crate::harness::clients::credentials::Credentials;
use crate::harness::cluster::config::{AgentFiles, DOCUMENTED, ManagerFiles};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::cluster::{Agent, Cluster, Manager};
use crate::harness::system::process::{Process, Program};
use crate::harness::term::Note;
use crate::harness::wait::{Poll, until};

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(120);
/// A node's default data directory.
const DATA: &str = "/var/lib/quorate/node";

/// Where a node runs. Names that start with `m` are managers.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    name: String,
    address: Ipv4Addr,
    /// Its data directory as the harness sees it.
    data: PathBuf,
    cli: Cli,
    /// The arguments that start it again.
    restart: Vec<String>,
}

impl Site {
    /// A test-bed host, on which a node uses the default paths.
    pub(crate) fn on(host: &Host) -> Self {
        let name = host.name.clone();
        let restart = vec!["node".to_owned(), "run".to_owned()];
        Self { name, address: host.address, data: host.path(DATA), cli: host.cli(), restart }
    }

    fn program(&self, cluster: &Cluster, args: &[String]) -> Program {
        let cli = self
            .cli
            .clone()
            .with("QUORATE_MANAGER_NODES__LEASE", &format_duration(cluster.plan.lease))
            .with("QUORATE_MANAGER_API__DRAIN_DELAY", "0s")
            .with("QUORATE_AGENT_PRESSURE__DISK_USED_PERCENT", "100")
            .with("QUORATE_AGENT_PRESSURE__DISK_FREE", "0B");
        let words =
            cli.prefix.into_iter().chain([cli.path.display().to_string()]).chain(args.iter().cloned());
        Program::new(&self.name, cluster.directory().join(format!("{}.log", self.name)), words)
    }

    /// Runs `quorate ARGS…`, an init or a join, until the node is ready. Returns its output so far.
    pub(crate) async fn start(&self, cluster: &mut Cluster, args: &[String]) -> Result<String> {
        let program = self.program(cluster, args);
        let log = program.log.clone();
        let earlier = fs::read(&log).map_or(0, |bytes| bytes.len());
        let mut process = Process::new(program);
        process.start()?;
        let tokens = if args.iter().any(|arg| arg == "init") { 2 } else { 0 };
        let printed = until(&format!("{} to be ready", self.name), LIMIT, async || {
            process.must_run()?;
            let printed = String::from_utf8_lossy(&fs::read(&log)?[earlier..]).into_owned();
            let ready = printed.contains(" is ready as ") && join_tokens(&printed).len() >= tokens;
            Ok(if ready { Poll::Done(printed) } else { Poll::NotYet(process.log_tail(3)) })
        })
        .await?;
        process.set_program(self.program(cluster, &self.restart));
        self.register(cluster, process, log)?;
        Ok(printed)
    }

    fn register(&self, cluster: &mut Cluster, process: Process, log: PathBuf) -> Result<()> {
        if let Ok(known) = cluster.process(&self.name) {
            *known = process;
            return Ok(());
        }
        let name = self.name.clone();
        if name.starts_with('m') {
            let [api, agents, raft, admin] = DOCUMENTED.map(|port| format!("{}:{port}", self.address));
            let config = self.data.join("manager.toml");
            let data = self.data.join("manager");
            let agents_advertised = agents.clone();
            let files = ManagerFiles { name, api, agents, agents_advertised, raft, admin, config, data, log };
            cluster.managers.push(Manager { api: Api::new(&files.name, &files.api)?, files, process });
        } else {
            let config = self.data.join("agent.toml");
            let data = self.data.join("agent");
            cluster.agents.push(Agent { files: AgentFiles { name, config, data, log }, process });
        }
        Ok(())
    }
}

/// The tokens of the join commands in a command's output. `init` prints the agents' first.
pub(crate) fn join_tokens(printed: &str) -> Vec<String> {
    let commands = printed.split("quorate cluster join --token ").skip(1);
    commands.filter_map(|rest| Some(rest.split_once(' ')?.0.to_owned())).collect()
}

/// The file with the cluster's root certificates.
pub(crate) fn ca_file(cluster: &Cluster) -> Result<PathBuf> {
    let first = cluster.managers.first().context("the cluster has no manager")?;
    Ok(first.files.config.with_file_name("tls").join("ca.pem"))
}

/// Waits until `cluster status` is healthy and every manager votes. Returns its output.
pub(crate) async fn all_vote(cluster: &mut Cluster, admin: &Cli) -> Result<String> {
    until("every manager to vote", LIMIT, async || {
        cluster.must_run()?;
        let (code, status) = admin.attempt(&["cluster", "status"]).await?;
        let done = code == 0 && status.matches(" voter ").count() == cluster.managers.len();
        Ok(if done { Poll::Done(status) } else { Poll::NotYet(status) })
    })
    .await
}

/// Gives the harness an operator's token, so that each of its calls is checked against a policy, and waits for all nodes.
pub(crate) async fn authorize(cluster: &mut Cluster, admin: &Cli, note: &Note) -> Result<()> {
    all_vote(cluster, admin).await?;
    let create =
        ["auth", "token", "create", "chaos", "--policy", "operator", "--rate-limit", "1000000", "-q"];
    let token = Some(admin.run(&create).await?.trim().to_owned());
    let ca = fs::read_to_string(ca_file(cluster)?)?;
    let credentials = Credentials { security: Security::Tls(Tls::client(Some(&ca), None)?), token };
    for Manager { api, files, .. } in &mut cluster.managers {
        *api = Api::through(&files.name, &files.api, &credentials, |endpoint| endpoint)?;
    }
    cluster.ready(LIMIT, note).await.map(drop)
}

/// Starts the planned nodes of an [empty](Cluster::empty) cluster on loopback addresses. The managers run no tasks.
pub(crate) async fn form_on_loopback(cluster: &mut Cluster, note: &Note) -> Result<()> {
    form_on_loopback_with(cluster, &[], note).await.map(drop)
}

/// Like [`form_on_loopback`], with other executables for the named nodes. Returns a CLI with the admin context.
pub(crate) async fn form_on_loopback_with(
    cluster: &mut Cluster,
    executables: &[(&str, &Path)],
    note: &Note,
) -> Result<Cli> {
    let managers = u8::try_from(cluster.plan.managers)?;
    let agents = u8::try_from(cluster.plan.agents)?;
    let (hosts, agents) = Hosts::apart(managers, agents, &mut Rng::from_entropy())?;
    let first = hosts.addresses.first().context("the cluster has no manager")?.to_string();
    let managers = (1_u8..).zip(hosts.addresses).map(|(number, address)| (format!("m{number}"), address));
    let agents = (1_u8..).zip(agents).map(|(number, address)| (format!("n{number}"), address));
    let cli = Cli::local(&cluster.plan.quorate, cluster.directory()).with("QUORATE_NETWORK", "off");
    let mut tokens: Vec<String> = Vec::new();
    for (name, address) in managers.chain(agents) {
        let manager = name.starts_with('m');
        let verb = tokens
            .get(usize::from(manager))
            .map_or_else(|| "init".to_owned(), |token| format!("join --token {token} {first}"));
        let role = if manager { "--dedicated" } else { "" };
        let data = cluster.directory().join(&name);
        let with_data = |words: &str| -> Vec<String> {
            words
                .split_whitespace()
                .map(ToOwned::to_owned)
                .chain([format!("--data-dir={}", data.display())])
                .collect()
        };
        let args = with_data(&format!(
            "cluster {verb} {role} --foreground --name {name} --advertise {address} --admin-listen {address}"
        ));
        let restart = with_data("node run");
        let other = executables.iter().find(|(node, _)| *node == name);
        let path = other.map_or(cli.path.as_path(), |(_, path)| *path).to_owned();
        let mut cli = Cli { path, ..cli.clone() };
        if !manager {
            cli = cli.with("QUORATE_AGENT_RUNTIMES", &cluster.plan.runtimes.join(","));
        }
        let site = Site { name, address, data, cli, restart };
        tokens.extend(join_tokens(&site.start(cluster, &args).await?));
    }
    authorize(cluster, &cli, note).await?;
    Ok(cli)
}
