//! The configuration files of a cluster's processes.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use quorate_base::format_duration;

use crate::harness::cluster::Plan;
use crate::harness::cluster::hosts::Hosts;
use crate::harness::system::ports;
use crate::harness::system::process::Program;

/// The default ports, for the first manager. Each further manager adds ten.
pub(super) const DOCUMENTED: [u16; 4] = [7_420, 7_421, 7_422, 7_480];

/// Where one manager listens and keeps its files.
#[derive(Clone, Debug)]
pub struct ManagerFiles {
    /// Its name.
    pub name: String,
    /// Address of its API.
    pub api: String,
    /// Address for agents.
    pub agents: String,
    /// Address advertised to agents: the listener or its proxy.
    pub agents_advertised: String,
    /// Address for the other managers.
    pub raft: String,
    /// Address of metrics and health.
    pub admin: String,
    /// Its configuration.
    pub config: PathBuf,
    /// Its data directory.
    pub data: PathBuf,
    /// Its output.
    pub log: PathBuf,
}

/// Where one agent keeps its files.
#[derive(Clone, Debug)]
pub struct AgentFiles {
    /// Its name.
    pub name: String,
    /// Its configuration.
    pub config: PathBuf,
    /// Its data directory.
    pub data: PathBuf,
    /// Its output.
    pub log: PathBuf,
}

impl ManagerFiles {
    /// How to start it.
    pub fn program(&self, quorate: &Path) -> Program {
        program("manager", &self.name, &self.config, &self.log, quorate)
    }
}

impl AgentFiles {
    /// How to start it.
    pub fn program(&self, quorate: &Path) -> Program {
        program("agent", &self.name, &self.config, &self.log, quorate)
    }
}

fn program(role: &str, name: &str, config: &Path, log: &Path, quorate: &Path) -> Program {
    Program {
        name: name.to_owned(),
        path: quorate.to_owned(),
        args: vec![role.into(), "run".into(), "-c".into(), config.into()],
        log: log.to_owned(),
    }
}

/// Writes the managers' files.
///
/// # Errors
/// Files or ports cannot be set up.
pub fn managers(plan: &Plan, hosts: &Hosts, directory: &Path) -> Result<Vec<ManagerFiles>> {
    let mut all = Vec::new();
    for number in 1..=u16::try_from(plan.managers)? {
        let home = hosts.addresses.get(usize::from(number - 1));
        let apart = if home.is_some() { 0 } else { 10 };
        let [api, agents, raft, admin] = DOCUMENTED.map(|port| port + apart * (number - 1));
        let at = |wanted: u16| {
            if let Some(home) = home {
                return Ok(format!("{home}:{wanted}"));
            }
            let port = if plan.documented_ports { ports::prefer(wanted) } else { ports::any() }?;
            Ok::<String, anyhow::Error>(format!("127.0.0.1:{port}"))
        };
        let name = format!("m{number}");
        let wire = agents + 5;
        let agents = at(agents)?;
        all.push(ManagerFiles {
            api: at(api)?,
            raft: at(raft)?,
            admin: at(admin)?,
            agents_advertised: if plan.proxied { at(wire)? } else { agents.clone() },
            agents,
            config: directory.join(format!("{name}.toml")),
            data: directory.join(&name),
            log: directory.join(format!("{name}.log")),
            name,
        });
    }
    let drain = format_duration(hosts.drain);
    let security = security(hosts);
    let peers: Vec<String> = all.iter().map(|files| format!("{} = {:?}", files.name, files.raft)).collect();
    for files in &all {
        let text = format!(
            "node = {{ name = {:?}, data_dir = {:?} }}\n\
             api = {{ listen = {:?}, drain_delay = {drain:?} }}\n\
             agents = {{ listen = {:?}, advertise = {:?} }}\n\
             admin = {{ listen = {:?} }}\n\n\
             [raft]\nlisten = {:?}\n\n\
             [cluster]\nmanagers = {{ {} }}\n\n\
             [tls]\nmode = {security:?}\n\n\
             [nodes]\nlease = {:?}\n",
            files.name,
            files.data,
            files.api,
            files.agents,
            files.agents_advertised,
            files.admin,
            files.raft,
            peers.join(", "),
            format_duration(plan.lease)
        );
        write(&files.config, &text)?;
    }
    Ok(all)
}

/// Writes the agents' configuration. Zones rotate through a, b and c.
///
/// # Errors
/// An I/O error occurs.
pub fn agents(
    plan: &Plan,
    hosts: &Hosts,
    directory: &Path,
    managers: &[ManagerFiles],
) -> Result<Vec<AgentFiles>> {
    let security = security(hosts);
    let addresses: Vec<&str> = managers.iter().map(|files| files.agents_advertised.as_str()).collect();
    let mut all = Vec::new();
    for (number, zone) in (1..=plan.agents).zip(["a", "b", "c"].into_iter().cycle()) {
        let name = format!("n{number}");
        let files = AgentFiles {
            config: directory.join(format!("{name}.toml")),
            data: directory.join(&name),
            log: directory.join(format!("{name}.log")),
            name,
        };
        let text = format!(
            "node = {{ name = {:?}, data_dir = {:?}, labels = {{ zone = {zone:?} }} }}\n\
             managers = {addresses:?}\n\
             runtimes = {:?}\n\
             orphan_grace = \"2s\"\n\n\
             [tls]\nmode = {security:?}\n\n\
             # What is shown here does not depend on how much this machine has left.\n\
             [pressure]\ndisk_used_percent = 100\ndisk_free = \"0B\"\n",
            files.name, files.data, plan.runtimes
        );
        write(&files.config, &text)?;
        all.push(files);
    }
    Ok(all)
}

fn security(hosts: &Hosts) -> &'static str {
    if hosts.beyond_loopback() { "plaintext-anywhere" } else { "plaintext-loopback" }
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
