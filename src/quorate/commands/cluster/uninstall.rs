//! `cluster uninstall`
//!
//! The command decides here, and has each machine carry out [steps](protocol::Step). It keeps no record of its progress:
//! every step is safe to repeat, and no machine loses anything before all of them have stopped.

#[cfg(feature = "server")]
mod local;
mod membership;
mod plan;
mod protocol;
#[cfg(feature = "server")]
mod records;
mod target;
mod volumes;

use clap::{Args, ValueHint};
use futures::future::join_all;
use quorate_wire::api::ListNodesRequest;

use self::plan::{Fate, Plan};
use self::protocol::{Removal, Step, Survey};
use self::target::Target;
use self::volumes::{Inventory, List};
use super::remote::{announce, destination, unless_interrupted};
use crate::cli::connection;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::node_flags::DirArgs;
use crate::cli::print::{Printer, confirm, say};

const EXAMPLES: &str = "\
Stops the tasks gracefully, and removes the node, its containers, network and firewall rules, and the package. Keeps all
volumes, and lists where they are. With all managers, the cluster ends. Repeat the command after any failure.

Examples:
  # Remove Quorate from this machine
  quorate cluster uninstall
  # End a cluster of three machines
  quorate cluster uninstall --ssh root@m1 root@m2 root@m3";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UninstallArgs {
    /// Remove Quorate from these machines instead; name all that are to go in one command
    #[arg(long, num_args = 1.., value_delimiter = ',', value_name = "USER@HOST")]
    #[arg(value_parser = destination, value_hint = ValueHint::Hostname)]
    ssh: Vec<String>,
    /// Option for the system's ssh, such as Port=2222 or IdentityFile=key; repeatable
    #[arg(long = "ssh-option", value_name = "KEY=VALUE", requires = "ssh")]
    ssh_options: Vec<String>,
    #[command(flatten)]
    dir: DirArgs,
    /// Carry out one step on this machine, for another Quorate or the package
    #[cfg(feature = "server")]
    #[arg(long, hide = true, value_enum, conflicts_with = "ssh")]
    step: Option<Step>,
}

/// A machine, and what it was before anything changed.
type Surveyed<'a> = (Target<'a>, Survey);

pub(super) async fn run(global: &Global, args: &UninstallArgs) -> Result<(), Failure> {
    #[cfg(feature = "server")]
    if let Some(step) = args.step {
        return local::serve(global, &args.dir, step).await;
    }
    let mut machines = Vec::new();
    for target in Target::all(global, args).await? {
        let survey = target.survey().await?;
        machines.push((target, survey));
    }
    let surveys: Vec<&Survey> = machines.iter().map(|(_, survey)| survey).collect();
    let admin = Box::pin(context_of_cluster(global, &surveys)).await;
    let plan = Plan::new(&surveys, admin.is_some())?;
    let hosts: Vec<&str> = machines.iter().map(|(target, _)| target.host()).collect();
    confirm(global, &plan.question(&hosts))?;
    unless_interrupted(Box::pin(carry_out(global, &machines, &plan, admin.as_ref()))).await
}

/// The current context, if it is that of the machines' cluster and reaches a quorum.
async fn context_of_cluster(global: &Global, surveys: &[&Survey]) -> Option<Context> {
    let (_, saved) = connection::resolve(global).ok()?;
    let roots = saved.ca.as_deref()?;
    surveys.iter().find(|survey| plan::share_a_root(&survey.roots, roots))?;
    let context = Context::connect(global.clone(), &saved, None).ok()?;
    context.client.list_nodes(ListNodesRequest { page_size: 1, ..ListNodesRequest::default() }).await.ok()?;
    Some(context)
}

async fn carry_out(
    global: &Global,
    machines: &[Surveyed<'_>],
    plan: &Plan,
    admin: Option<&Context>,
) -> Result<(), Failure> {
    let mut is_withdrawn = plan.fate != Fate::Unreachable;
    match plan.fate {
        Fate::Ends => prevent_failover(machines).await?,
        Fate::GoesOn => is_withdrawn = Box::pin(withdraw(global, machines, admin)).await?,
        Fate::Unreachable => {}
    }
    let inventories = stop(global, machines).await?;
    let mut list = List::merge(inventories);
    if !is_withdrawn && !list.volumes.is_empty() {
        list.warnings.push(volumes::UNCONFIRMED.to_owned());
    }

    let removal = Removal { list, cluster_goes_on: plan.fate != Fate::Ends };
    for (target, survey) in machines {
        announce(global, &format!("{}: removing the node", target.host()));
        let is_copy = target.remove(&removal).await?;
        if let Some(node) = survey.member().filter(|_| removal.cluster_goes_on && !is_copy) {
            membership::forget(admin.map(|context| &context.client), node, survey.is_manager).await;
        }
    }
    // Before the program goes, so that a failure of that does not hide where the data is.
    let list = &removal.list;
    Printer::new(global).list(list, &list.volumes, |volume| volume.name.clone(), || list.table())?;
    list.warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
    for (target, _) in machines {
        target.remove_program().await?;
    }
    Ok(())
}

/// The machines do not stop at the same moment, and the command may be killed in between. The others must then not go on
/// with a standby copy that lacks writes.
async fn prevent_failover(machines: &[Surveyed<'_>]) -> Result<(), Failure> {
    match machines.iter().find(|(_, survey)| survey.cluster.is_some()) {
        Some((manager, _)) => manager.step(Step::PreventFailover, "").await.map(drop),
        None => Ok(()),
    }
}

/// Drains and demotes the nodes, one at a time. Returns false if it lacked the rights for one of them.
async fn withdraw(
    global: &Global,
    machines: &[Surveyed<'_>],
    admin: Option<&Context>,
) -> Result<bool, Failure> {
    // Otherwise tasks and data would move to a node that goes next.
    let members: Vec<&str> = machines.iter().filter_map(|(_, survey)| survey.member()).collect();
    if let Some(context) = admin.filter(|_| members.len() > 1) {
        for node in members {
            membership::cordon(&context.client, node).await?;
        }
    }
    let mut is_complete = true;
    for (target, survey) in machines {
        let Some(node) = survey.member() else { continue };
        announce(global, &format!("{}: moving its tasks to other nodes", target.host()));
        match admin {
            Some(context) => {
                membership::drain(global, &context.client, node, survey.is_manager).await?;
                if survey.is_manager {
                    membership::demote(&context.client, node).await?;
                }
            }
            None if survey.cluster.is_some() => drop(target.step(Step::Withdraw, "").await?),
            None => is_complete = false,
        }
    }
    Ok(is_complete)
}

/// Stops all machines together, so that none takes over the tasks of another.
async fn stop(global: &Global, machines: &[Surveyed<'_>]) -> Result<Vec<Inventory>, Failure> {
    let stops = machines.iter().map(async |(target, _)| {
        announce(global, &format!("{}: stopping the node and its tasks", target.host()));
        target.stop().await
    });
    join_all(stops).await.into_iter().collect()
}
