//! `completion`

use clap::Args;
use clap_complete::env::Shells;

use crate::cli::complete;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::print;

const EXAMPLES: &str = "\
Examples:
  # Complete commands and the names of jobs, tasks and nodes in Bash
  quorate completion bash >> ~/.bashrc";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CompletionArgs {
    /// Shell to generate the script for
    pub(super) shell: clap_complete::Shell,
}

/// Prints the script that registers completion with a shell.
pub(super) fn run(shell: clap_complete::Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    let shells = Shells::builtins();
    let written = match shells.completer(&shell.to_string()) {
        Some(completer) => completer.write_registration(
            complete::REQUEST_VARIABLE,
            "quorate",
            "quorate",
            "quorate",
            &mut script,
        ),
        None => return Err(Failure::new(exit::INVALID, format!("completion for {shell} is not supported"))),
    };
    written.map_err(|error| Failure::new(exit::ERROR, error.to_string()))?;
    print(String::from_utf8_lossy(&script).trim())
}
