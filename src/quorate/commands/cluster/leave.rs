//! `cluster leave`

use std::path::Path;
use std::time::Duration;

use clap::Args;
use nix::sys::signal::{Signal, kill};
use quorate_agent::AgentConfig;
use quorate_daemon::config::flags::LogArgs;
use quorate_daemon::node::dir::{NodeConfig, NodeDir};
use quorate_daemon::node::kept_volumes;
use quorate_daemon::node::leftovers::Leftovers;
use quorate_daemon::node::systemd::Unit;
use quorate_pki::{Departure, Role};

use crate::cli::contexts_file::Contexts;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::node_flags::DirArgs;
use crate::cli::output::Output;
use crate::cli::print::{Printer, confirm, print, say};

const EXAMPLES: &str = "\
Stops the node and its tasks, and deletes its service, network, keys and state. Volumes and images are kept.
Drain the node first, and remove its record afterwards with quorate node rm.
quorate cluster uninstall does all of that, and also removes the program.

Examples:
  # Take this machine out of its cluster
  quorate cluster leave
  # Destroy a cluster that has only this manager
  quorate cluster leave --force";

const STOP_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LeaveArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// Leave even as a manager, which can cost the cluster its quorum or its only copy of the state
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(global: &Global, args: &LeaveArgs) -> Result<(), Failure> {
    let dir = args.dir.locate()?;
    let record = dir.require_record()?;
    let config = dir.config(&LogArgs::default())?;
    let name = &config.manager.config.name;
    let membership = dir.membership();
    let is_manager =
        membership.as_ref().map_or_else(|| dir.manager().exists(), |now| now.role == Role::Manager);
    let is_last =
        is_manager && membership.is_some_and(|now| now.managers.iter().all(|one| one.name == name.as_str()));
    if is_manager && !args.force {
        return Err(if is_last {
            Failure::new(exit::CONFLICT, format!("{name} is the only manager; --force destroys the cluster"))
        } else {
            Failure::new(exit::CONFLICT, format!("{name} is a manager"))
                .hint(format!("quorate node demote {name}    demote it first"))
                .hint("if the cluster has already removed it, add --force")
        });
    }
    kept_volumes::check_before_leave(&dir, &config)?;
    // Fails now if the contexts could not be updated later.
    Contexts::load()?;
    let what = if is_last { "the whole cluster's state" } else { "its data" };
    confirm(
        global,
        &format!(
            "Stop node {name} and its tasks, and delete {what} in {}? Volumes are kept.",
            dir.path().display()
        ),
    )?;

    record.unit.map_or(Ok(()), |path| Unit(path).remove())?;
    stop(&dir, Signal::SIGINT, global.timeout.unwrap_or(STOP_TIMEOUT)).await?;
    let how = Departing { cluster_goes_on: !is_last, revokes_key: !is_manager };
    let is_copy = Box::pin(dismantle(&dir, &config, how)).await?;
    match global.output() {
        Output::Table | Output::Wide if is_last => {
            print(&format!("node {name} and its cluster were deleted"))
        }
        Output::Table | Output::Wide if is_copy => print(&format!(
            "this machine had a copy of node {name}, which was deleted; {name} stays in the cluster"
        )),
        Output::Table | Output::Wide if is_manager => print(&format!(
            "node {name} has left\nIf the cluster still lists it: quorate node demote --allow-even {name} && quorate node rm {name}"
        )),
        Output::Table | Output::Wide => {
            print(&format!("node {name} has left\nTo free its name: quorate node rm {name}"))
        }
        _ => Printer::new(global).object(&serde_json::json!({ "name": name.as_str() }), name.as_str()),
    }
}

/// How a node leaves.
#[derive(Clone, Copy)]
pub(super) struct Departing {
    pub(super) cluster_goes_on: bool,
    pub(super) revokes_key: bool,
}

pub(super) fn warn(text: &str) {
    say(&format!("warning: {text}"));
}

/// Removes everything of a stopped node but its volumes. Returns whether it was a copy of another machine's node.
pub(super) async fn dismantle(dir: &NodeDir, config: &NodeConfig, how: Departing) -> Result<bool, Failure> {
    let _lock = dir.lock()?;
    remove_tasks(&config.agent.config, &dir.agent()).await?;
    kept_volumes::keep(dir, config, how.cluster_goes_on, |text| say(&format!("note: {text}"))).await?;
    remove_network(&dir.agent()).await?;
    let mut is_copy = false;
    if how.revokes_key && dir.is_enrolled() {
        match dir.revoke_key().await {
            Ok(departure) => is_copy = departure == Departure::OfCopy,
            Err(error) => warn(&format!("the cluster was not notified: {error}")),
        }
    }
    if Contexts::load()?.contexts.values().any(|saved| saved.node_dir.as_deref() == Some(dir.path())) {
        unlink_contexts(dir)?;
    }
    dir.clear()?;
    // The directory stays if the operator keeps other files there.
    let _ = std::fs::remove_dir(dir.path());
    Ok(is_copy)
}

pub(super) async fn remove_tasks(config: &AgentConfig, agent_dir: &Path) -> Result<(), Failure> {
    let Some(leftovers) = Leftovers::of_agent(config, agent_dir, warn).await else { return Ok(()) };
    leftovers.stop().await;
    Ok(leftovers.remove().await?)
}

/// Lets the contexts that relied on the node keep the managers that it knew.
fn unlink_contexts(dir: &NodeDir) -> Result<(), Failure> {
    Contexts::update(|contexts| {
        for saved in
            contexts.contexts.values_mut().filter(|saved| saved.node_dir.as_deref() == Some(dir.path()))
        {
            saved.add_managers_of_node();
            saved.node_dir = None;
        }
        Ok(())
    })
}

pub(super) async fn remove_network(agent_dir: &Path) -> Result<(), Failure> {
    use quorate_network::daemon;
    Box::pin(daemon::remove(&agent_dir.join(daemon::DIRECTORY))).await.map_err(|error| {
        Failure::new(exit::ERROR, format!("cannot remove the node's network: {error}"))
            .hint("this command can be repeated: it continues where it stopped")
    })
}

/// Stops a daemon that runs outside systemd.
pub(super) async fn stop(dir: &NodeDir, signal: Signal, limit: Duration) -> Result<(), Failure> {
    let Some(pid) = dir.owner().filter(|pid| pid.as_raw() > 0) else { return Ok(()) };
    kill(pid, signal)
        .map_err(|error| Failure::new(exit::ERROR, format!("cannot stop process {pid}: {error}")))?;
    let stopped = async {
        while dir.owner() == Some(pid) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let stuck = |_| {
        Failure::new(
            exit::UNAVAILABLE,
            format!("process {pid} did not stop; kill it and repeat this command"),
        )
    };
    tokio::time::timeout(limit, stopped).await.map_err(stuck)
}
