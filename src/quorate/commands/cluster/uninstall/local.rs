//! The steps of `cluster uninstall` on this machine.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use quorate_agent::AgentConfig;
use quorate_base::Clock;
use quorate_client::Options;
use quorate_daemon::config::flags::LogArgs;
use quorate_daemon::files;
use quorate_daemon::node::dir::{NodeConfig, NodeDir, Record};
use quorate_daemon::node::kept_volumes;
use quorate_daemon::node::leftovers::Leftovers;
use quorate_daemon::node::systemd::{self, Unit};
use quorate_daemon_shared::user_files;
use quorate_pki::Role;
use quorate_wire::api::{DeleteJobRequest, ListNodesRequest, ListVolumesRequest};
use serde_json::{Value, json};

use super::protocol::{Cluster, Removal, Step, Survey};
use super::volumes::{Inventory, JSON_FILE, List};
use super::{membership, records};
use crate::cli::context::Context;
use crate::cli::contexts_file::Saved;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::node_flags::DirArgs;
use crate::cli::print::{print, say};
use crate::cli::{exit, local_node, pages};
use crate::commands::cluster::leave::{self, warn};

/// The list for people, beside [`JSON_FILE`].
const TEXT_FILE: &str = "volumes/list.txt";
/// Above what a shutdown allows for stopping the tasks and sending their last changes.
const STOP_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long a manager takes to learn of its own demotion.
const DEMOTION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Carries out a step for another process.
pub(super) async fn serve(global: &Global, dir: &DirArgs, step: Step) -> Result<(), Failure> {
    let input =
        if step == Step::Remove { std::io::read_to_string(std::io::stdin()) } else { Ok(String::new()) };
    let input =
        input.map_err(|error| Failure::new(exit::INVALID, format!("cannot read the input: {error}")))?;
    print(&Box::pin(run(global, dir, step, &input)).await?.to_string())
}

pub(super) async fn run(global: &Global, args: &DirArgs, step: Step, input: &str) -> Result<Value, Failure> {
    if args.data_dir.is_none() && !nix::unistd::geteuid().is_root() {
        return Err(Failure::new(exit::DENIED, "uninstalling needs root").hint(
            "use sudo, add --ssh USER@HOST for other machines, or name your own node with --data-dir",
        ));
    }
    let dir = &args.locate()?;
    match step {
        Step::Survey => return Ok(json!(Box::pin(survey(global, dir)).await?)),
        Step::Stop => return Ok(json!(Box::pin(stop(dir)).await?)),
        Step::Remove => {
            let invalid = |error| Failure::new(exit::INVALID, format!("invalid input: {error}"));
            return Ok(json!(Box::pin(remove(dir, &serde_json::from_str(input).map_err(invalid)?)).await?));
        }
        Step::PreventFailover => Box::pin(prevent_failover(global, dir)).await?,
        Step::Withdraw => Box::pin(withdraw(global, dir)).await?,
        Step::Deactivate => Box::pin(deactivate(dir)).await?,
    }
    Ok(Value::Null)
}

/// The node in `dir`, unless there is none or it is already half deleted.
fn node(dir: &NodeDir) -> Result<Option<(Record, NodeConfig)>, Failure> {
    dir.require_mounted()?;
    match dir.record()? {
        Some(record) if dir.is_configured() => Ok(Some((record, dir.config(&LogArgs::default())?))),
        _ => Ok(None),
    }
}

fn is_manager(dir: &NodeDir) -> bool {
    dir.membership().is_some_and(|membership| membership.role == Role::Manager)
}

/// A connection with the certificate of the node, which has admin rights while it is a manager.
fn own_context(global: &Global, dir: &NodeDir) -> Result<Context, Failure> {
    let mut context = Context::connect(global.clone(), &Saved::default(), None)?;
    context.client = local_node::client(dir, Options::default())?;
    Ok(context)
}

async fn survey(global: &Global, dir: &NodeDir) -> Result<Survey, Failure> {
    let Some((_, config)) = node(dir)? else { return Ok(Survey::default()) };
    kept_volumes::check_before_leave(dir, &config)?;
    let is_manager = is_manager(dir);
    let is_copy = quorate_agent::is_refused_copy(&dir.agent());
    let cluster = if is_manager && !is_copy { cluster(&own_context(global, dir)?).await } else { None };
    let node = Some(config.manager.config.name.to_string());
    Ok(Survey { node, roots: dir.roots(), is_manager, is_copy, cluster })
}

async fn cluster(context: &Context) -> Option<Cluster> {
    let nodes = pages::nodes(context, ListNodesRequest::default()).await.ok()?.nodes;
    let responses = context.client.cluster_status_each().await;
    let managers = responses.len();
    let statuses = responses.into_iter().filter_map(|response| response.answer.ok());
    Some(Cluster {
        managers,
        responding_managers: statuses.filter_map(|status| Some(status.meta?.manager)).collect(),
        nodes: nodes.into_iter().map(|node| node.name).collect(),
    })
}

/// The leader promotes no copy for jobs that are stopped.
async fn prevent_failover(global: &Global, dir: &NodeDir) -> Result<(), Failure> {
    let context = own_context(global, dir)?;
    let mut jobs = BTreeSet::new();
    for volume in pages::volumes(&context, ListVolumesRequest::default()).await?.volumes {
        if volume.standby.is_some() {
            jobs.extend(volume.jobs.into_iter().map(|job| (volume.namespace.clone(), job)));
        }
    }
    for (namespace, name) in jobs {
        context
            .client
            .delete_job(DeleteJobRequest { namespace, name, purge: false, ..DeleteJobRequest::default() })
            .await?;
    }
    Ok(())
}

async fn withdraw(global: &Global, dir: &NodeDir) -> Result<(), Failure> {
    let name = dir.config(&LogArgs::default())?.manager.config.name;
    let client = local_node::client(dir, Options::default())?;
    membership::drain(global, &client, name.as_str(), true).await?;
    let Err(failure) = membership::demote(&client, name.as_str()).await else { return Ok(()) };
    // The demotion can take the caller's rights before the response arrives.
    let demoted = async {
        while is_manager(dir) {
            Clock::system().sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(DEMOTION_TIMEOUT, demoted).await.map_err(|_| failure)
}

/// Stops a node as a shutdown of its machine would, and keeps it from starting again.
async fn shut_down(dir: &NodeDir, record: &Record) -> Result<(), Failure> {
    if let Some(unit) = record.unit.clone().filter(|unit| unit.exists()) {
        Unit(unit).shut_down()?;
    }
    leave::stop(dir, Signal::SIGPWR, STOP_TIMEOUT).await
}

async fn stop(dir: &NodeDir) -> Result<Inventory, Failure> {
    let Some((record, config)) = node(dir)? else {
        let records = kept_volumes::records_dir(dir, None);
        let machine = kept_volumes::former_name(&records).unwrap_or_default();
        let text = std::fs::read(dir.path().join(JSON_FILE)).unwrap_or_default();
        let list: List = serde_json::from_slice(&text).unwrap_or_default();
        return Ok(Inventory { own: records::read(&records, &machine, warn), listed: list.volumes });
    };
    shut_down(dir, &record).await?;
    let _lock = dir.lock()?;
    // The daemon may not have been running.
    if let Some(leftovers) = Leftovers::of_agent(&config.agent.config, &dir.agent(), warn).await {
        leftovers.stop().await;
    }
    let records = kept_volumes::records_dir(dir, Some(&config));
    Ok(Inventory {
        own: records::read(&records, config.manager.config.name.as_str(), warn),
        listed: Vec::new(),
    })
}

async fn remove(dir: &NodeDir, Removal { list, cluster_goes_on }: &Removal) -> Result<bool, Failure> {
    let node = node(dir)?;
    let records = kept_volumes::records_dir(dir, node.as_ref().map(|(_, config)| config));
    // First, because nothing else tells the copies apart once the machines are done.
    save(dir, list)?;
    let mut is_copy = false;
    if let Some((record, config)) = node {
        record.unit.map_or(Ok(()), |path| Unit(path).remove())?;
        let how = leave::Departing { cluster_goes_on: *cluster_goes_on, revokes_key: *cluster_goes_on };
        is_copy = Box::pin(leave::dismantle(dir, &config, how)).await?;
    } else if dir.record()?.is_some() {
        let _lock = dir.lock()?;
        dir.clear()?;
    }
    for data in records::read(&records, "", |_| ()) {
        records::mount(&data).unwrap_or_else(|why| warn(&why));
    }
    Ok(is_copy)
}

fn save(dir: &NodeDir, list: &List) -> Result<(), Failure> {
    if list.volumes.is_empty() {
        return Ok(());
    }
    let parent = dir.path().join(JSON_FILE).with_file_name("");
    user_files::create_private_dir(&parent).map_err(files::cannot("create", &parent))?;
    let table = list.table().map_err(|why| Failure::new(exit::ERROR, why))?;
    let warnings = list.warnings.iter().map(|warning| format!("warning: {warning}"));
    let lines: Vec<String> = std::iter::once(table).chain(warnings).collect();
    dir.write(JSON_FILE, &format!("{:#}\n", json!(list)))?;
    dir.write(TEXT_FILE, &(lines.join("\n") + "\n"))?;
    say(&format!("note: the list of volumes is in {}", dir.path().join(TEXT_FILE).display()));
    Ok(())
}

/// What the removal of the program needs. One node's failure does not spare the others.
async fn deactivate(default: &NodeDir) -> Result<(), Failure> {
    let mut paths = BTreeSet::from_iter(systemd::installed_nodes());
    paths.insert(default.path().to_owned());
    let mut failures = Vec::new();
    for path in paths {
        failures.extend(Box::pin(deactivate_node(&path)).await.err());
    }
    failures.extend(Box::pin(deactivate_agent()).await.err());
    if failures.is_empty() {
        // This would kill any task that is left.
        quorate_agent::runtime::systemd::remove_units()
            .await
            .unwrap_or_else(|error| warn(&error.to_string()));
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}

async fn deactivate_node(path: &Path) -> Result<(), Failure> {
    let dir = NodeDir::locate(Some(path))?;
    let Some((record, config)) = node(&dir)? else { return Ok(()) };
    shut_down(&dir, &record).await?;
    let _lock = dir.lock()?;
    clear_host(&config.agent.config, &dir.agent()).await
}

/// The same for `quorate-agent.service`.
async fn deactivate_agent() -> Result<(), Failure> {
    let Some((config, data_dir)) = quorate_daemon::configured_agent()? else { return Ok(()) };
    systemd::agent_unit().map_or(Ok(()), |unit| unit.shut_down())?;
    clear_host(&config, &data_dir).await
}

async fn clear_host(config: &AgentConfig, data_dir: &Path) -> Result<(), Failure> {
    leave::remove_tasks(config, data_dir).await?;
    leave::remove_network(data_dir).await
}
