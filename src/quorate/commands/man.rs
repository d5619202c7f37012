//! `man`

use std::path::{Path, PathBuf};

use clap::{Args, CommandFactory as _, ValueHint};

use super::Cli;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::help;

const EXAMPLES: &str = "\
Examples:
  # Write the pages to ./man
  quorate man ./man";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ManArgs {
    /// Output directory, created if necessary
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub(super) dir: PathBuf,
}

pub(super) fn run(dir: &Path) -> Result<(), Failure> {
    let written =
        std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)).and_then(
            |()| help::manual(Cli::command).try_for_each(|(name, page)| std::fs::write(dir.join(name), page)),
        );
    written
        .map_err(|error| Failure::new(exit::ERROR, format!("{}: cannot be written: {error}", dir.display())))
}
