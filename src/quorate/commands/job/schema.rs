//! `job schema`

use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::Printer;

pub(super) const EXAMPLES: &str = "\
Examples:
  # Save the schema for completion and validation in an editor
  quorate job schema > quorate-job.schema.json";

pub(super) fn run(global: &Global) -> Result<(), Failure> {
    Printer::new(global).document(&quorate_jobfile::schema())
}
