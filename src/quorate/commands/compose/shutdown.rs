//! Docker Compose's shutdown timeout.

use std::time::Duration;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};

use crate::cli::global::{Global, positive_duration};

const SHORT_FLAG: &str = "shutdown_seconds";
/// The ID of the global flag, which this one replaces and whose value it sets.
const LONG_FLAG: &str = "timeout";

/// `-t SECONDS` and `--timeout SECONDS`. With a unit, `--timeout` is the global time limit, as in every other command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShutdownArgs {
    /// How long containers get to stop before they are killed.
    pub(super) grace: Option<Duration>,
    /// Whether the global time limit has received a value that was meant for `grace`.
    has_set_time_limit: bool,
}

fn seconds(text: &str) -> Option<Duration> {
    text.parse::<u32>().ok().map(|seconds| Duration::from_secs(seconds.into()))
}

impl Args for ShutdownArgs {
    fn augment_args(command: Command) -> Command {
        let short = Arg::new(SHORT_FLAG)
            .short('t')
            .value_name("SECONDS")
            .value_parser(value_parser!(u32))
            .help("Shutdown timeout, instead of stop_grace_period");
        let long = Arg::new(LONG_FLAG)
            .long("timeout")
            .value_name("SECONDS|TIME")
            .value_parser(|text: &str| seconds(text).map_or_else(|| positive_duration(text), Ok))
            .help("A plain number is the same as -t; with a unit, as in 90s, it is the command's time limit");
        command.arg(short).arg(long)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ShutdownArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let long = matches.get_raw(LONG_FLAG).and_then(|mut values| seconds(values.next()?.to_str()?));
        let short = matches.get_one::<u32>(SHORT_FLAG).map(|seconds| Duration::from_secs((*seconds).into()));
        Ok(Self { grace: short.or(long), has_set_time_limit: long.is_some() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl ShutdownArgs {
    /// Takes a plain number out of the global time limit. Call it before the client is created.
    pub(super) fn separate(self, global: &mut Global) {
        if self.has_set_time_limit {
            global.timeout = None;
        }
    }
}
