//! `compose schema`

use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::Printer;

const EXAMPLES: &str = "\
Examples:
  # Save the schema for completion and validation in an editor
  quorate compose schema > x-quorate.schema.json

Then start the Compose file with this line:
  # yaml-language-server: $schema=./x-quorate.schema.json";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {}

pub(super) fn run(global: &Global, _args: &Args) -> Result<(), Failure> {
    Printer::new(global).document(&quorate_compose::extension_reference::schema())
}
