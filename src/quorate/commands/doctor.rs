//! `doctor`

use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use quorate_agent::config::DockerConfig;
use quorate_agent::runtime::Runtime as _;
use quorate_agent::runtime::docker::DockerRuntime;
use quorate_base::Clock;
use quorate_network::daemon;
use quorate_network::doctor::{self, Check, Outcome};
use quorate_pki::{Membership, Role};

use crate::cli::global::Global;
use crate::cli::list::ListArgs;
use crate::cli::print::Printer;
use crate::config::flags::LogArgs;
use crate::failure::Failure;
use crate::node::dir::{DirArgs, NodeDir};
use crate::render::style::Tint;
use crate::render::table::{self, Align, Cell, Column, Keep, Layout, column};

const EXAMPLES: &str = "\
Run it as root on the machine to check. On a node, it also tests the managers' ports, and the tunnel and its MTU to
every other node. It changes nothing, needs no quorum, and exits with 1 if a check fails.

Examples:
  # Check a machine before or after it joins
  quorate doctor
  # Check an agent that was started with quorate agent run
  quorate doctor --data-dir /var/lib/quorate/agent";

const TIMEOUT: Duration = Duration::from_secs(5);

const COLUMNS: [Column<Check>; 3] = [
    column("name", "CHECK", Align::Left, Keep::Always, |check, _| Cell::from(check.name.as_str())),
    column("result", "RESULT", Align::Left, Keep::Always, |check, _| match check.result {
        Outcome::Ok => Cell::from("ok").tint(Tint::Good),
        Outcome::Warning => Cell::from("warning").tint(Tint::Warn),
        Outcome::Failed => Cell::from("failed").tint(Tint::Bad),
    }),
    column("detail", "DETAIL", Align::Left, Keep::Always, |check, _| Cell::from(check.detail.as_str())),
];

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct DoctorArgs {
    #[command(flatten)]
    dir: DirArgs,
}

pub(super) fn run(global: &Global, args: &DoctorArgs) -> Result<(), Failure> {
    let checks = crate::cli::runtime()?.block_on(Box::pin(examine(&args.dir.locate()?)))?;
    let printer = Printer::new(global);
    // Remedies are never cut to the terminal's width.
    let layout = Layout { width: None, ..printer.layout(&ListArgs::default()) };
    let draw = || table::draw(&COLUMNS, &checks, &layout, printer.now());
    printer.list(&serde_json::json!({ "checks": checks }), &checks, |check| check.name.clone(), draw)?;
    if checks.iter().any(|check| check.result == Outcome::Failed) { Err(Failure::silent(1)) } else { Ok(()) }
}

async fn examine(dir: &NodeDir) -> Result<Vec<Check>, Failure> {
    let config = dir.record()?.map(|_| dir.config(&LogArgs::default())).transpose()?;
    let network_dir =
        if config.is_some() { dir.agent() } else { dir.path().to_owned() }.join(daemon::DIRECTORY);
    let overlay = daemon::load(&network_dir);
    let mut checks = Vec::new();
    if let Some(config) = &config {
        let name = &config.manager.config.name;
        let stopped =
            || format!("{name} is not running: start its service, or run {}", dir.command("node run"));
        checks
            .push(Check::new("node", dir.owner().map(|_| format!("{name} is running")).ok_or_else(stopped)));
    } else if overlay.is_none() {
        checks.push(Check::new(
            "node",
            Ok(format!("none in {}; checking prerequisites only", dir.path().display())),
        ));
    }
    if let Some(membership) = dir.membership() {
        checks.extend(managers(&membership).await);
    }
    let docker = match &config {
        Some(config) if config.manager.dedicated => return Ok(checks),
        Some(config) => config.agent.config.runtimes.docker.clone(),
        None => Some(DockerConfig::default()),
    };
    if let Some(docker) = docker {
        checks.push(Check::new("docker", engine(docker).await));
    }
    if let Some(desired) = overlay {
        checks.extend(doctor::prerequisites(&desired.settings()).await);
        checks.extend(doctor::running(&network_dir, &desired).await);
    } else {
        // A node of a cluster without an overlay can do without these.
        let defaults = quorate_wire::api::merge_settings(None, &Default::default()).unwrap_or_default();
        let found = doctor::prerequisites(&defaults).await.into_iter();
        checks.extend(found.map(|check| if config.is_some() { check.optional() } else { check }));
    }
    Ok(checks)
}

async fn engine(config: DockerConfig) -> Result<String, String> {
    let docker = DockerRuntime::new(config, Clock::system());
    let probed =
        tokio::time::timeout(TIMEOUT, docker.probe()).await.map_err(|_| "the engine does not respond")?;
    probed.map(|version| format!("engine {version}")).map_err(|error| error.to_string())
}

/// Connects to the ports that this node needs on each manager.
async fn managers(membership: &Membership) -> Vec<Check> {
    let checks = membership.managers.iter().map(async |manager| {
        let raft = (membership.role == Role::Manager).then_some(manager.raft.as_str());
        let mut addresses: Vec<_> = [manager.api.as_str(), &manager.agents].into_iter().chain(raft).collect();
        addresses.retain(|address| !address.is_empty());
        let attempts = addresses.iter().map(async |address| {
            let open = matches!(tokio::time::timeout(TIMEOUT, quorate_pki::knock(address)).await, Ok(Ok(_)));
            (!open).then_some(*address)
        });
        let closed: Vec<_> = join_all(attempts).await.into_iter().flatten().collect();
        let found = if closed.is_empty() {
            Ok(addresses.join(", "))
        } else {
            Err(format!("cannot connect to {}: check the manager and the firewall", closed.join(", ")))
        };
        Check::new(&format!("manager {}", manager.name), found)
    });
    join_all(checks).await
}
