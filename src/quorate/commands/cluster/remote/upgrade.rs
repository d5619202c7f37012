//! `cluster upgrade`
//!
//! The client keeps no record of its progress. Each run decides from what the cluster and the machines show.

mod api;
mod backup;
mod health;
mod host;
mod order;
mod preflight;
mod report;
mod rollout;
mod survey;
#[cfg(test)]
mod tests;
mod verify;
mod way_back;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, ValueHint};

use self::rollout::Rollout;
use super::args::destination;
use super::unless_interrupted;
use crate::cli::context::Context;
use crate::cli::failure::Failure;

const EXAMPLES: &str = "\
Checks every machine first, then upgrades followers, the leader and agents. Tasks keep running. It waits up to
--timeout for each machine to be healthy, and stops at the first problem with the way back. Repeat it to resume.

Examples:
  # Upgrade three machines
  quorate cluster upgrade --ssh root@m1 root@m2 root@m3 --package quorate.deb
  # Check machines of two architectures, and show the order
  quorate cluster upgrade --ssh m1,m2,m3 --package amd64.deb arm64.deb --dry-run";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RollingArgs {
    /// The machines, in any order; agents may be left for a later run
    #[arg(long, required = true, num_args = 1.., value_delimiter = ',', value_name = "USER@HOST")]
    #[arg(value_parser = destination, value_hint = ValueHint::Hostname)]
    ssh: Vec<String>,
    /// Option for the system's ssh, such as Port=2222 or IdentityFile=key; repeatable
    #[arg(long = "ssh-option", value_name = "KEY=VALUE")]
    ssh_options: Vec<String>,
    /// Debian packages or tarballs of one version; each machine gets the one that suits it
    #[arg(long = "package", required = true, num_args = 1.., value_name = "FILE", value_hint = ValueHint::FilePath)]
    packages: Vec<PathBuf>,
    /// Directory on this computer for the backup
    #[arg(long, value_name = "DIR", default_value = ".", value_hint = ValueHint::DirPath)]
    backup_dir: PathBuf,
    /// Stop after upgrading this many services; a machine usually has one
    #[arg(long, value_name = "COUNT")]
    limit: Option<NonZeroUsize>,
    /// File with the unlock key, which a single manager with autolock needs
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    unlock_key_file: Option<PathBuf>,
    /// Run the checks and show the order, without installing anything
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(context: &Context, args: RollingArgs) -> Result<(), Failure> {
    let mut rollout = Box::pin(Rollout::examine(context, &args)).await?;
    let result = unless_interrupted(Box::pin(rollout.run())).await;
    rollout.discard_uploads().await;
    match result {
        Ok(report) => {
            context.printer.list(&report, &report.steps, |step| step.name.clone(), || Ok(report.to_text()))
        }
        Err(failure) => Err(rollout.with_way_back(failure).await),
    }
}
