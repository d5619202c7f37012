//! `node run`

use std::ops::ControlFlow;

use clap::Args;
use quorate_daemon::config::flags::LogArgs;
use quorate_daemon::node;

use crate::cli::failure::Failure;
use crate::cli::node_flags::DirArgs;

const EXAMPLES: &str = "\
Examples:
  # Start the node that cluster init or cluster join set up
  quorate node run";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    log: LogArgs,
}

pub(crate) fn run(args: &RunArgs) -> Result<(), Failure> {
    let dir = args.dir.locate()?;
    dir.require_record()?;
    let _lock = dir.lock()?;
    let no_startup = Box::pin(async { ControlFlow::Continue(()) });
    Ok(node::run(&dir, dir.config(&args.log)?, no_startup)?)
}
