//! Parses the command line and formats help and usage errors.

mod habits;

use std::ffi::OsString;

use clap::builder::{OsStr, Resettable};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, FromArgMatches as _};

use super::cluster::setup;
use super::{Cli, Command};
use crate::cli::help;

/// Parses the process arguments. Exits after printing help or a usage error.
pub(crate) fn from_env() -> Cli {
    let words = setup::expand_role(std::env::args_os().collect());
    from_words(&words).unwrap_or_else(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::concise(Cli::command()).try_get_matches_from(&words).err().unwrap_or(error).exit()
        }
        _ => with_tips(usage(as_typed(error, &words)), &words).exit(),
    })
}

pub(super) fn from_words(words: &[OsString]) -> Result<Cli, clap::Error> {
    let matches = Cli::command().try_get_matches_from(words)?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    let path = std::iter::successors(Some(("quorate", &matches)), |(_, matches)| matches.subcommand());
    cli.global.command_name = path.clone().map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    if let Command::Cluster(command) = &mut cli.command
        && let Some((_, innermost)) = path.last()
    {
        setup::forward(command, innermost);
    }
    Ok(cli)
}

/// Removes flags that were set through the environment from the usage line, where they would look required.
fn as_typed(error: clap::Error, words: &[OsString]) -> clap::Error {
    if error.get(ContextKind::Usage).is_none() {
        return error;
    }
    let without_env = Cli::command().mut_args(|arg| arg.env(Resettable::<OsStr>::Reset));
    help::concise(without_env).try_get_matches_from(words).err().unwrap_or(error)
}

/// Replaces clap's guesses by spelling, if the words are another tool's command or flag.
pub(super) fn with_tips(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    if let Some(tips) = habits::tips(&Cli::command(), words, &error) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(tips.into_iter().map(Into::into).collect()),
        );
    }
    error
}

/// Removes clap's suggestion to pass an unknown flag as a value, and explains a command that this build lacks.
pub(crate) fn usage(mut error: clap::Error) -> clap::Error {
    let flag = |value: &ContextValue| matches!(value, ContextValue::String(arg) if arg.starts_with('-'));
    if error.kind() == ErrorKind::UnknownArgument && error.get(ContextKind::InvalidArg).is_some_and(flag) {
        error.remove(ContextKind::Suggested);
    }
    if error.kind() == ErrorKind::InvalidSubcommand && !cfg!(feature = "server") {
        let tip = "this is the client-only build; run dev, doctor and the other commands of a node on a Linux machine \
                   with the full executable";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}
