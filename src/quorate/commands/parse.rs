//! Parses the command line and formats help and usage errors.

use clap::builder::{OsStr, Resettable};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, FromArgMatches as _};

use super::Cli;
use crate::cli::help;

/// Parses the process arguments. Exits after printing help or a usage error.
pub(crate) fn from_env() -> Cli {
    try_from_env().unwrap_or_else(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::concise(Cli::command()).try_get_matches().err().unwrap_or(error).exit()
        }
        _ => usage(as_typed(error)).exit(),
    })
}

fn try_from_env() -> Result<Cli, clap::Error> {
    let matches = Cli::command().try_get_matches()?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    let path = std::iter::successors(Some(("quorate", &matches)), |(_, matches)| matches.subcommand());
    cli.global.command_name = path.map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    Ok(cli)
}

/// Removes flags that were set through the environment from the usage line, where they would look required.
fn as_typed(error: clap::Error) -> clap::Error {
    if error.get(ContextKind::Usage).is_none() {
        return error;
    }
    let without_env = Cli::command().mut_args(|arg| arg.env(Resettable::<OsStr>::Reset));
    help::concise(without_env).try_get_matches().err().unwrap_or(error)
}

/// Removes clap's suggestion to pass an unknown flag as a value.
pub(crate) fn usage(mut error: clap::Error) -> clap::Error {
    let flag = |value: &ContextValue| matches!(value, ContextValue::String(arg) if arg.starts_with('-'));
    if error.kind() == ErrorKind::UnknownArgument && error.get(ContextKind::InvalidArg).is_some_and(flag) {
        error.remove(ContextKind::Suggested);
    }
    error
}
