//! `compose version`

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::print;
use crate::commands::version;

const EXAMPLES: &str = "\
Examples:
  # Print only the number
  quorate compose version --short";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct VersionArgs {
    /// Print only the number
    #[arg(long)]
    short: bool,
    /// Output format
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    format: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Pretty,
    Json,
}

pub(super) fn run(global: &Global, args: &VersionArgs) -> Result<(), Failure> {
    let number = env!("CARGO_PKG_VERSION");
    if args.short {
        print(number)
    } else if args.format == Some(Format::Json) {
        print(&json!({ "version": number }).to_string())
    } else {
        version::run(global)
    }
}
