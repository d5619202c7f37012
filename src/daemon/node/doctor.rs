//! Checks a machine's prerequisites, its node and its connections to other nodes.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use quorate_agent::config::DockerConfig;
use quorate_agent::volumes;
use quorate_base::Clock;
use quorate_model::capability::MEMORY_LIMITS_REMEDY;
use quorate_network::doctor::{self, Check, ControlPort, Outcome};
use quorate_network::{Desired, daemon};
use quorate_pki::{LocalRoute, Membership, Role};
use quorate_runtime::Runtime as _;
use quorate_runtime::docker::DockerRuntime;
use quorate_wire::agent::NetworkMap;
use quorate_wire::common::NetworkSettings;

use super::dir::{NodeConfig, NodeDir, Record};
use crate::config::flags::LogArgs;
use crate::error::Error;

const TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);
const SNAP: &str = "this engine is Docker's snap, which cannot mount Quorate's volumes, secrets and project files: \
    replace it with the package docker.io or docker-ce, and copy its volumes first, because snap remove deletes them";

/// Runs every check that applies to the machine. Changes nothing.
pub async fn examine(dir: &NodeDir) -> Result<Vec<Check>, Error> {
    dir.require_mounted()?;
    let record = dir.record()?;
    let config = record.as_ref().map(|_| dir.config(&LogArgs::default())).transpose()?;
    let network_dir =
        if config.is_some() { dir.agent() } else { dir.path().to_owned() }.join(daemon::DIRECTORY);
    let overlay = daemon::load(&network_dir);
    let restart = restart_advice(dir, record.as_ref());
    let mut checks = Vec::new();
    if let Some(config) = &config {
        let name = &config.manager.config.name;
        let stopped = || format!("{name} is not running: {restart}");
        checks
            .push(Check::new("node", dir.owner().map(|_| format!("{name} is running")).ok_or_else(stopped)));
    } else if overlay.is_none() {
        checks.push(Check::new(
            "node",
            Ok(format!("none in {}; checking prerequisites only", dir.path().display())),
        ));
    }
    let membership = dir.membership();
    if let Some(config) = &config {
        let is_manager = membership.as_ref().is_some_and(|one| one.role == Role::Manager);
        checks.extend(super::checks::of_node(dir, config, is_manager).await);
    }
    // After an address change, advice about the managers' firewalls would mislead.
    let has_address = !checks.iter().any(|check| check.name == "address" && check.result == Outcome::Failed);
    if let Some(membership) = membership.as_ref().filter(|_| has_address) {
        checks.extend(managers(membership, &dir.local_routes()).await);
    }
    let firewall = if config.is_none() && overlay.is_none() {
        doctor::check_firewall(&network_dir, &ControlPort::defaults(), Some(&default_overlay())).await
    } else {
        let control = control_ports(config.as_ref(), membership.as_ref()).await;
        doctor::check_firewall(&network_dir, &control, overlay.as_ref()).await
    };
    checks.extend(firewall);
    let docker = match &config {
        Some(config) if config.manager.dedicated => return Ok(checks),
        Some(config) => config.agent.config.runtimes.docker.clone(),
        None => Some(DockerConfig::default()),
    };
    if let Some(docker) = docker {
        let records = docker.in_data_dir(&dir.agent()).volumes_dir;
        let has_disks =
            records.is_some_and(|records| volumes::kept(&records).iter().any(|one| one.is_synchronous));
        checks.extend(engine(docker).await);
        checks.push(Box::pin(synchronous_volumes(has_disks)).await);
    }
    if let Some(desired) = overlay {
        checks.extend(doctor::prerequisites(&desired.settings()).await);
        checks.extend(doctor::running(&network_dir, &desired, &restart).await);
    } else {
        // A node of a cluster without an overlay can do without these.
        let found = doctor::prerequisites(&default_overlay().settings()).await.into_iter();
        checks.extend(found.map(|check| if config.is_some() { check.optional() } else { check }));
    }
    Ok(checks)
}

/// What keeps tasks or traffic from a node that was just set up.
pub async fn obstacles_after_setup(dir: &NodeDir) -> Vec<Check> {
    let Ok(config) = dir.config(&LogArgs::default()) else { return Vec::new() };
    let mut checks = Box::pin(traffic_obstacles(dir, &config)).await;
    if let Some(docker) = config.agent.config.runtimes.docker.filter(|_| !config.manager.dedicated)
        && is_snap(&DockerRuntime::new(docker, Clock::system())).await
    {
        checks.push(Check::new("docker", Err(SNAP.to_owned())));
    }
    checks
}

async fn traffic_obstacles(dir: &NodeDir, config: &NodeConfig) -> Vec<Check> {
    let can_read_firewall = nix::unistd::geteuid().is_root();
    if !can_read_firewall || config.manager.config.agents.listen.ip().is_loopback() {
        return Vec::new();
    }
    let network_dir = dir.agent().join(daemon::DIRECTORY);
    let control = control_ports(Some(config), dir.membership().as_ref()).await;
    let assumed = (!config.manager.dedicated).then(default_overlay);
    // The cluster's settings arrive only after the node is ready. A host without obstacles is spared that wait.
    if obstacles(&network_dir, &control, assumed.as_ref()).await.is_empty() {
        return Vec::new();
    }
    let overlay = tokio::time::timeout(TIMEOUT, first_map(&network_dir)).await.ok();
    obstacles(&network_dir, &control, overlay.as_ref()).await
}

async fn obstacles(network_dir: &Path, control: &[ControlPort], overlay: Option<&Desired>) -> Vec<Check> {
    let mut checks = doctor::check_firewall(network_dir, control, overlay).await;
    if let Some(desired) = overlay {
        checks.extend(doctor::prerequisites(&desired.settings()).await);
    }
    checks.retain(|check| check.result != Outcome::Ok);
    checks
}

/// Never returns on a node without an overlay.
async fn first_map(network_dir: &Path) -> Desired {
    loop {
        if let Some(desired) = daemon::load(network_dir) {
            return desired;
        }
        tokio::time::sleep(POLL).await;
    }
}

fn restart_advice(dir: &NodeDir, record: Option<&Record>) -> String {
    let Some(record) = record else { return "restart the agent".to_owned() };
    match record.unit.as_ref().and_then(|unit| unit.file_name()) {
        Some(unit) => format!("run sudo systemctl restart {}", unit.display()),
        None => format!("start its service, or run {}", dir.command("node run")),
    }
}

/// What a machine that has no network map yet is checked against.
fn default_overlay() -> Desired {
    let settings = quorate_wire::api::merge_settings(None, &NetworkSettings::default()).ok();
    Desired { map: NetworkMap { settings, ..NetworkMap::default() }.into(), ..Desired::default() }
}

/// The ports on which others connect to this node, if it is a manager.
async fn control_ports(config: Option<&NodeConfig>, membership: Option<&Membership>) -> Vec<ControlPort> {
    let Some((config, membership)) = config.zip(membership.filter(|one| one.role == Role::Manager)) else {
        return Vec::new();
    };
    let own = &config.manager.config;
    let others = membership.managers.iter().filter(|manager| manager.name != own.name.as_str());
    let resolved = join_all(others.map(|manager| resolve(&manager.raft))).await;
    let managers: Vec<_> = resolved.into_iter().flatten().collect();
    let ports = [(own.api.listen, true), (own.agents.listen, true), (own.raft.listen, false)];
    ports
        .map(|(listen, serves_agents)| ControlPort { listen, managers: managers.clone(), serves_agents })
        .into()
}

async fn resolve(address: &str) -> Option<IpAddr> {
    let mut found = tokio::time::timeout(TIMEOUT, tokio::net::lookup_host(address)).await.ok()?.ok()?;
    found.next().map(|address| address.ip())
}

async fn engine(config: DockerConfig) -> Vec<Check> {
    let docker = DockerRuntime::new(config, Clock::system());
    let found = match tokio::time::timeout(TIMEOUT, docker.probe()).await {
        Ok(Ok(_)) if is_snap(&docker).await => Err(SNAP.to_owned()),
        Ok(probed) => probed.map(|version| format!("engine {version}")).map_err(|error| error.to_string()),
        Err(_) => Err("the engine does not respond".to_owned()),
    };
    let mut checks = vec![Check::new("docker", found)];
    if docker.discards_memory_limits() {
        let problem = format!(
            "the engine discards them, because the kernel has no memory controller: {MEMORY_LIMITS_REMEDY}"
        );
        checks.push(Check::new("memory limits", Err(problem)).optional());
    }
    checks
}

/// Most machines never get one, so what they lack is no fault.
async fn synchronous_volumes(has_disks: bool) -> Check {
    let check = |found| Check::new("synchronous volumes", found);
    match volumes::sync_obstacle().await {
        Some(why) if has_disks => check(Err(why)),
        Some(why) => check(Ok(format!("not possible, because {why}"))),
        None => check(volumes::sync_hazard().await.map_or_else(|| Ok("DRBD is installed".to_owned()), Err))
            .optional(),
    }
}

async fn is_snap(docker: &DockerRuntime) -> bool {
    let directories = tokio::time::timeout(TIMEOUT, docker.directories()).await;
    matches!(directories, Ok(Ok(all)) if all.iter().any(|directory| directory.starts_with("/var/snap")))
}

/// Connects to the ports that this node needs on each manager.
async fn managers(membership: &Membership, routes: &[LocalRoute]) -> Vec<Check> {
    let checks = membership.managers.iter().map(async |manager| {
        let raft = (membership.role == Role::Manager).then_some(manager.raft.as_str());
        let mut addresses: Vec<_> = [manager.api.as_str(), &manager.agents].into_iter().chain(raft).collect();
        addresses.retain(|address| !address.is_empty());
        let attempts = addresses.iter().map(async |address| {
            let local = routes.iter().find_map(|route| route.resolve(address));
            let target = local.map_or_else(|| (*address).to_owned(), |local| local.to_string());
            let knocked = tokio::time::timeout(TIMEOUT, quorate_pki::knock(&target)).await;
            knocked.unwrap_or_else(|late| Err(late.into())).err().map(|error| (*address, error))
        });
        let closed: Vec<_> = join_all(attempts).await.into_iter().flatten().collect();
        let found = if closed.is_empty() {
            Ok(addresses.join(", "))
        } else {
            Err(unreachable(&manager.name, &closed))
        };
        Check::new(&format!("manager {}", manager.name), found)
    });
    join_all(checks).await
}

/// Why a manager's ports cannot be reached, and what to do.
fn unreachable(manager: &str, closed: &[(&str, io::Error)]) -> String {
    let addresses = Vec::from_iter(closed.iter().map(|(address, _)| *address)).join(", ");
    if closed.iter().all(|(_, error)| error.kind() == io::ErrorKind::ConnectionRefused) {
        return format!(
            "cannot connect to {addresses}: refused, so {manager} is probably stopped. Run quorate doctor there"
        );
    }
    let ports: Vec<_> =
        closed.iter().filter_map(|(address, _)| address.rsplit(':').next()?.parse().ok()).collect();
    format!(
        "cannot connect to {addresses}: {manager} is down or behind a firewall. If it is up, open the ports there ({}). \
         If its address has changed, see quorate node set-address --help",
        doctor::open_elsewhere("tcp", &ports)
    )
}
