//! `node run`

use clap::Args;

use crate::config::flags::LogArgs;
use crate::failure::Failure;
use crate::node::daemon;
use crate::node::dir::DirArgs;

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
    daemon::run(&dir, dir.config(&args.log)?, Box::pin(async { Ok(()) }))
}
