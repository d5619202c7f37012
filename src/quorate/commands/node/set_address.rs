//! `node set-address`

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;
use quorate_daemon::config::flags::LogArgs;
use quorate_daemon::node::dir::{AGENT_FILE, MANAGER_FILE, NodeConfig, NodeDir};
use quorate_daemon::node::readdress::{self, Endpoint, Move};
use quorate_daemon::node::systemd::Unit;
use quorate_daemon::node::{address, detect};
use quorate_daemon::{Health, files};
use quorate_daemon_shared::addresses;
use quorate_pki::ManagerAddresses;
use quorate_pki::keyring::KEY_FILE;

use crate::cli::contexts_file::Contexts;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::node_flags::DirArgs;
use crate::cli::output::Output;
use crate::cli::print::{Printer, print};

const EXAMPLES: &str = "\
Run it on a machine after its address has changed. It edits the node's settings and restarts its service. Tasks keep
running, and the other nodes learn the new address from the cluster. If most managers have new addresses, list them,
and run the same line on every node. It needs no quorum and is safe to repeat.

Examples:
  # Use the address that this machine has now
  quorate node set-address
  # On every node, after all managers have moved
  quorate node set-address m1=10.1.0.1 m2=10.1.0.2 m3=10.1.0.3";

const HEALTH_POLLS: u32 = 40;
const HEALTH_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SetAddressArgs {
    /// Managers by name, each with its new IP address or host name; their ports stay the same
    #[arg(value_name = "NAME=HOST", value_delimiter = ',', value_parser = named_host)]
    moved: Vec<(String, String)>,
    /// IP address or host name at which other nodes reach this one [default: detected, if the old one is gone]
    #[arg(long, value_name = "HOST", value_parser = addresses::host)]
    advertise: Option<String>,
    /// IP address to listen on [default: follows the advertised address]
    #[arg(long, value_name = "IP")]
    listen: Option<IpAddr>,
    /// IP address at which other nodes send traffic to this node's tasks [default: follows the advertised address]
    #[arg(long, value_name = "IP", value_parser = addresses::data_address)]
    data_address: Option<IpAddr>,
    #[command(flatten)]
    dir: DirArgs,
}

fn named_host(text: &str) -> Result<(String, String), String> {
    let (name, host) =
        text.split_once('=').ok_or("expected NAME=HOST; for this machine's own address, use --advertise")?;
    Ok((name.trim().to_owned(), addresses::host(host.trim())?))
}

/// Everything that the command writes.
struct Plan {
    change: Move,
    /// The configuration files that change, with their new contents.
    files: Vec<(&'static str, String)>,
    managers: Vec<ManagerAddresses>,
}

pub(super) fn run(global: &Global, args: &SetAddressArgs) -> Result<(), Failure> {
    let dir = args.dir.locate()?;
    let unit = dir.require_record()?.unit.filter(|path| path.exists()).map(Unit);
    let config = dir.config(&LogArgs::default())?;
    let known = dir.membership().map(|membership| membership.managers).unwrap_or_default();
    let plan = plan(&dir, &config, &known, args)?;
    // A node that has reached its cluster learns the managers from it.
    let is_ready = health(&dir).is_some_and(|health| health.ready);
    let has_changes = !plan.files.is_empty() || (plan.managers != known && !is_ready);
    if has_changes {
        unit.as_ref().map_or(Ok(()), Unit::stop)?;
    }
    let written = if has_changes { write(&dir, &plan) } else { Ok(()) };
    // Whatever was written, the node's tasks need their agent.
    let started = unit.as_ref().map_or(Ok(()), Unit::resume);
    written?;
    started?;
    update_contexts(&dir, &known, &plan.managers)?;
    report(global, &dir, config.manager.config.name.as_str(), &plan.change)
}

/// Checks the arguments, and changes nothing.
fn plan(
    dir: &NodeDir,
    config: &NodeConfig,
    known: &[ManagerAddresses],
    args: &SetAddressArgs,
) -> Result<Plan, Failure> {
    let own_name = config.manager.config.name.as_str();
    check_names(args, own_name, known)?;
    let listed =
        |name: &str| args.moved.iter().find(|(listed, _)| listed == name).map(|(_, host)| host.clone());
    let mut managers: Vec<ManagerAddresses> = known
        .iter()
        .map(|manager| {
            listed(&manager.name)
                .map_or_else(|| manager.clone(), |host| readdress::manager_at(manager, &host))
        })
        .collect();

    let from = Endpoint::of(&config.manager.config);
    let other =
        managers.iter().find(|manager| manager.name != own_name).map(|manager| manager.agents.as_str());
    let host = args.advertise.clone().or_else(|| listed(own_name));
    let to = from.moved(host, args.listen, address::is_local, || detect::address(other))?;
    if !address::is_local(to.listen) {
        return Err(Failure::new(
            exit::INVALID,
            format!("this machine does not have the address {}", to.listen),
        )
        .hint("ip -brief address    list its addresses")
        .hint("behind NAT, add --listen 0.0.0.0"));
    }
    for own in managers.iter_mut().filter(|manager| manager.name == own_name) {
        *own = readdress::manager_at(own, &to.host);
    }

    let change = Move { from, to };
    // The manager's file comes last, because a repeated command takes the old address from it.
    let edits = [
        (AGENT_FILE, change.agent_edits(config, args.data_address)),
        (MANAGER_FILE, change.manager_edits(&config.manager.config)),
    ];
    let mut files = Vec::new();
    for (name, edits) in edits.into_iter().filter(|(_, edits)| !edits.is_empty()) {
        let path = dir.path().join(name);
        let text = std::fs::read_to_string(&path).map_err(files::cannot("read", &path))?;
        let invalid = |why| Failure::new(exit::INVALID, format!("cannot edit {}: {why}", path.display()));
        files.push((name, readdress::apply(&text, &edits).map_err(invalid)?));
    }
    Ok(Plan { change, files, managers })
}

fn check_names(args: &SetAddressArgs, own_name: &str, known: &[ManagerAddresses]) -> Result<(), Failure> {
    let names: Vec<&str> = known.iter().map(|manager| manager.name.as_str()).collect();
    let mut given: Vec<(&str, &str)> = args.advertise.iter().map(|host| (own_name, host.as_str())).collect();
    for (name, host) in &args.moved {
        if name != own_name && !names.contains(&name.as_str()) {
            return Err(Failure::new(
                exit::NOT_FOUND,
                format!("{name:?} is not a manager that this node knows"),
            )
            .hint(format!("list only managers: {}", names.join(", "))));
        }
        if let Some((_, other)) = given.iter().find(|(other_name, other)| other_name == name && other != host)
        {
            return Err(Failure::new(
                exit::USAGE,
                format!("{name} is given two addresses: {other} and {host}"),
            ));
        }
        given.push((name, host));
    }
    Ok(())
}

/// Needs the node stopped, because a running one rewrites its list of managers.
fn write(dir: &NodeDir, plan: &Plan) -> Result<(), Failure> {
    let _lock = dir
        .lock()
        .map_err(|error| Failure::from(error).hint("its tasks keep running while it is stopped"))?;
    plan.files.iter().try_for_each(|(name, text)| dir.write(name, text))?;
    Ok(quorate_pki::write_managers(&dir.tls(), &plan.managers)?)
}

/// Replaces the old addresses in the contexts of this node, so that commands do not wait for them to time out.
fn update_contexts(dir: &NodeDir, old: &[ManagerAddresses], new: &[ManagerAddresses]) -> Result<(), Failure> {
    let node_dir = Some(dir.path().to_owned());
    if old == new || Contexts::load()?.contexts.values().all(|saved| saved.node_dir != node_dir) {
        return Ok(());
    }
    Contexts::update(|contexts| {
        let linked = contexts.contexts.values_mut().filter(|saved| saved.node_dir == node_dir);
        for address in linked.flat_map(|saved| &mut saved.managers) {
            if let Some((_, moved)) = old.iter().zip(new).find(|(old, _)| old.api == *address) {
                address.clone_from(&moved.api);
            }
        }
        Ok(())
    })
}

/// The health of the node, if it is running.
fn health(dir: &NodeDir) -> Option<Health> {
    // systemd hears that the node has started a moment before the first report is in its file.
    for _ in 0..HEALTH_POLLS {
        dir.owner()?;
        if let Some(health) = dir.health() {
            return Some(health);
        }
        std::thread::sleep(HEALTH_POLL_INTERVAL);
    }
    Some(Health { ready: false, status: "starting".to_owned() })
}

fn report(global: &Global, dir: &NodeDir, name: &str, Move { from, to }: &Move) -> Result<(), Failure> {
    let health = health(dir);
    if !matches!(global.output(), Output::Table | Output::Wide) {
        let is_ready = health.is_some_and(|health| health.ready);
        let fields =
            serde_json::json!({ "name": name, "host": to.host, "listen": to.listen, "ready": is_ready });
        return Printer::new(global).object(&fields, name);
    }
    let address = if from.host == to.host {
        format!("node {name} keeps the address {} for its control traffic", to.host)
    } else {
        format!("node {name} has moved from {} to {}", from.host, to.host)
    };
    let state = match health {
        Some(Health { ready: true, .. }) => "It has reached its cluster.".to_owned(),
        Some(Health { status, .. }) => format!(
            "It has not reached its cluster yet ({status}).\n\
             If other managers have moved too, run this on every node: {} NAME=HOST …",
            dir.command("node set-address")
        ),
        None => format!("It is not running. To start it: {}", dir.command("node run")),
    };
    let is_autolocked = dir.manager().exists() && !dir.manager().join(KEY_FILE).exists();
    let unlock = if is_autolocked {
        "\nWith autolock, once every manager has restarted: quorate cluster unlock"
    } else {
        ""
    };
    print(&format!("{address}\n{state}{unlock}"))
}
