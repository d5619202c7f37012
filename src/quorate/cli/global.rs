//! Global options.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, ValueEnum};
use clap_complete::ArgValueCandidates;
use quorate_pki::Mode;

use super::contexts_file;
use super::output::{self, Output};
use crate::render::Style;
use crate::render::style::Color;

/// Options accepted by every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// Saved context to use [default: the current context]
    #[arg(
        long,
        global = true,
        env = "QUORATE_CONTEXT",
        value_name = "NAME",
        add = ArgValueCandidates::new(contexts_file::candidates)
    )]
    pub(crate) context: Option<String>,
    /// Comma-separated manager addresses; other managers are discovered [default: 127.0.0.1:7420]
    #[arg(
        short = 'm',
        long = "manager",
        // Distinct from the `--managers` argument of the daemons.
        id = "contact",
        global = true,
        env = "QUORATE_MANAGERS",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    pub(crate) managers: Vec<String>,
    /// Treat --manager as a load balancer and never connect to managers directly
    #[arg(long, global = true, env = "QUORATE_BALANCED")]
    pub(crate) balanced: bool,
    /// Namespace to use; also restricts lists to that namespace
    #[arg(short = 'n', long, global = true, env = "QUORATE_NAMESPACE", value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// Output format: table, wide, json, yaml, jsonl, name or template='{{…}}' (see quorate help output)
    #[arg(
        short = 'o',
        long,
        global = true,
        env = "QUORATE_OUTPUT",
        value_name = "FORMAT",
        value_parser = Output::parse,
        default_value = "table",
        add = ArgValueCandidates::new(output::candidates)
    )]
    pub(crate) output: Output,
    /// Time limit for the command [default: 10s, or 5m when waiting for tasks; none during a deployment or drain]
    #[arg(long, global = true, value_name = "TIME", value_parser = positive_duration)]
    pub(crate) timeout: Option<Duration>,
    /// Read consistency: linearizable needs a quorum, stale works without a leader, and bounded is limited by
    /// --min-revision and --max-staleness
    #[arg(
        long,
        global = true,
        env = "QUORATE_CONSISTENCY",
        value_enum,
        default_value_t = Consistency::Linearizable
    )]
    pub(crate) consistency: Consistency,
    /// Require reads to include at least this revision
    #[arg(long, global = true, value_name = "REVISION")]
    pub(crate) min_revision: Option<u64>,
    /// Require the responding manager to have heard from the leader within this time
    #[arg(long, global = true, value_name = "TIME", value_parser = positive_duration)]
    pub(crate) max_staleness: Option<Duration>,
    /// Idempotency key: a write repeated with the same ID is applied once
    #[arg(long, global = true, value_name = "ID")]
    pub(crate) request_id: Option<String>,
    /// Transport security: mtls, mtls-permissive, plaintext-loopback or plaintext-anywhere [default: mtls if there are
    /// credentials, else plaintext-loopback]
    #[arg(long, global = true, env = "QUORATE_SECURITY", value_name = "MODE")]
    pub(crate) security: Option<Mode>,
    /// PEM root certificates that verify the managers [default: the context's, else the system's]
    #[arg(long, global = true, env = "QUORATE_TLS_CA", value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// PEM client certificate
    #[arg(long, global = true, env = "QUORATE_TLS_CERT", value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// PEM private key of the client certificate
    #[arg(long, global = true, env = "QUORATE_TLS_KEY", value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// File with an access token; QUORATE_TOKEN can contain the token instead
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) auth_token_file: Option<PathBuf>,
    /// When to use color
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, value_name = "WHEN")]
    pub(crate) color: Color,
    /// Progress format on standard error; auto is tty on a terminal and plain otherwise
    #[arg(long, global = true, env = "QUORATE_PROGRESS", value_enum, default_value_t = Progress::Auto, value_name = "MODE")]
    pub(crate) progress: Progress,
    /// Show environment values in plans and diffs
    #[arg(long, global = true)]
    pub(crate) show_values: bool,
    /// Skip confirmation prompts
    #[arg(short, long, global = true)]
    pub(crate) yes: bool,
    /// Fail instead of prompting
    #[arg(long, global = true)]
    pub(crate) no_input: bool,
    /// Log client activity to standard error; repeat for more detail
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print only names (like -o name) and hide progress
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// The invoked command, such as `quorate job ls`, without its arguments, which may contain secrets.
    #[arg(skip)]
    pub(crate) command_name: String,
}

impl Global {
    /// Whether standard error may be colored.
    pub(crate) fn style(&self) -> Style {
        Style::new(self.color, std::io::stderr().is_terminal())
    }

    /// The effective output format: `-q` turns tables into names.
    pub(crate) fn output(&self) -> Output {
        match &self.output {
            Output::Table | Output::Wide if self.quiet => Output::Name,
            output => output.clone(),
        }
    }
}

/// Parses a duration argument.
pub(crate) fn duration_arg(text: &str) -> Result<Duration, String> {
    quorate_base::parse_duration(text).map_err(|error| error.to_string())
}

/// Parses a duration argument that must not be zero.
pub(crate) fn positive_duration(text: &str) -> Result<Duration, String> {
    let given = duration_arg(text)?;
    if given.is_zero() { Err("must be longer than 0s".to_owned()) } else { Ok(given) }
}

/// How progress is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Progress {
    /// Use tty on a terminal and plain otherwise
    Auto,
    /// Redrawn in place
    Tty,
    /// A line per change
    Plain,
    /// A JSON object per change
    Json,
    /// No progress output
    #[value(alias = "quiet")]
    None,
}

/// Read consistency level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Consistency {
    /// Include every acknowledged write
    Linearizable,
    /// Read the local state of any manager
    Stale,
    /// Read local state within the given bounds
    Bounded,
}
