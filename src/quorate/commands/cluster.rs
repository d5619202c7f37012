//! `cluster`

mod check;
#[cfg(feature = "server")]
mod init;
#[cfg(feature = "server")]
mod join;
mod keyring;
#[cfg(feature = "server")]
mod leave;
#[cfg(feature = "server")]
mod local_setup;
mod members;
#[cfg(feature = "server")]
pub(super) mod offline_key;
mod preemption;
#[cfg(feature = "server")]
pub(super) mod recover;
mod remote;
pub(super) mod setup;
mod status;
mod token;
mod uninstall;
mod upgrade;

use std::time::Duration;

use clap::Subcommand;
use quorate_client::ClientError;
use quorate_wire::api::{GetClusterStatusRequest, ManagerRole};

use self::members::{AddArgs, MembersArgs, ReplaceArgs, TransferArgs};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::with_client;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Create a secure cluster on this machine, or on another with --ssh
    #[command(alias = "create")]
    Init(Box<setup::InitArgs>),
    /// Add this machine to a cluster, or another with --ssh
    Join(Box<setup::JoinArgs>),
    /// Take this machine out of its cluster
    #[cfg(feature = "server")]
    Leave(leave::LeaveArgs),
    /// Remove Quorate from this machine, or from those reached over SSH, and keep all data
    Uninstall(uninstall::UninstallArgs),
    /// Manage join tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Show the health of every manager; works without a leader
    #[command(after_help = status::EXAMPLES)]
    Status,
    /// Show what the loss of each machine or zone would do to all jobs
    Check(check::CheckArgs),
    /// List the managers with their roles and addresses; works without a leader
    #[command(alias = "ls", after_help = members::LIST_EXAMPLES)]
    Members,
    /// Add running managers to the Raft group
    Add(AddArgs),
    /// Promote learners to voters
    #[command(after_help = members::PROMOTE_EXAMPLES)]
    Promote(MembersArgs),
    /// Demote voters to non-voting learners
    #[command(after_help = members::DEMOTE_EXAMPLES)]
    Demote(MembersArgs),
    /// Remove managers from the Raft group
    #[command(after_help = members::REMOVE_EXAMPLES)]
    Remove(MembersArgs),
    /// Replace a manager in a single membership change
    Replace(ReplaceArgs),
    /// Transfer leadership to another manager
    #[command(after_help = members::TRANSFER_EXAMPLES)]
    TransferLeader(TransferArgs),
    /// Show or set whether tasks of higher priority may displace others
    Preemption(preemption::PreemptionArgs),
    /// Back up the cluster and upgrade its machines over SSH, one at a time
    Upgrade(remote::upgrade::RollingArgs),
    /// Name the next safe step of a rolling upgrade; changes nothing
    UpgradePlan(upgrade::UpgradeArgs),
    /// Recover from a permanent loss of quorum (offline)
    #[cfg(feature = "server")]
    Recover(recover::RecoverArgs),
    #[command(flatten)]
    Keyring(keyring::KeyringCommand),
}

pub(super) fn dispatch(global: Global, command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Init(args) => setup::init(&global, &args),
        ClusterCommand::Join(args) => setup::join(&global, &args),
        #[cfg(feature = "server")]
        ClusterCommand::Leave(args) => crate::cli::runtime()?.block_on(leave::run(&global, &args)),
        ClusterCommand::Uninstall(args) => {
            crate::cli::runtime()?.block_on(Box::pin(uninstall::run(&global, &args)))
        }
        ClusterCommand::Token(command) => with_client(global, command, token::run),
        ClusterCommand::Keyring(command) => keyring::dispatch(global, command),
        ClusterCommand::Status => with_client(global, (), async |context, ()| status::run(context).await),
        ClusterCommand::Check(args) => with_client(global, args, check::run),
        ClusterCommand::Members => with_client(global, (), async |context, ()| members::list(context).await),
        ClusterCommand::Add(args) => with_client(global, args, members::add),
        ClusterCommand::Promote(args) => with_client(global, args, async |context, args| {
            members::set_role(context, ManagerRole::Voter, args).await
        }),
        ClusterCommand::Demote(args) => with_client(global, args, async |context, args| {
            members::set_role(context, ManagerRole::Learner, args).await
        }),
        ClusterCommand::Remove(args) => with_client(global, args, members::remove),
        ClusterCommand::Replace(args) => with_client(global, args, members::replace),
        ClusterCommand::TransferLeader(args) => with_client(global, args, members::transfer),
        ClusterCommand::Preemption(args) => with_client(global, args, preemption::run),
        ClusterCommand::Upgrade(args) => with_client(global, args, remote::upgrade::run),
        ClusterCommand::UpgradePlan(args) => with_client(global, args, upgrade::run),
        #[cfg(feature = "server")]
        ClusterCommand::Recover(args) => crate::cli::runtime()?.block_on(recover::run(&global, &args)),
    }
}

/// Fails if the managers refuse the caller, which querying each of them reports only as missing responses.
pub(super) async fn check_credentials(context: &Context) -> Result<(), Failure> {
    if context.security.tls().is_none() {
        return Ok(());
    }
    let client = context.client.with_deadline(Duration::from_secs(1));
    match client.get_cluster_status(GetClusterStatusRequest {}).await {
        Err(refusal @ ClientError::Api { .. }) => Err(refusal.into()),
        _ => Ok(()),
    }
}

pub(super) fn no_manager() -> Failure {
    Failure::new(exit::UNAVAILABLE, "no manager is reachable")
        .hint("start the managers or fix the cause that they report, or pass their addresses with --manager HOST:PORT,…")
        .hint(crate::cli::failure::no_cluster_hint())
}
