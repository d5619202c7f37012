//! The arguments of `cluster init` and `cluster join`, which act on this machine or on one reached over SSH.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args};
use quorate_daemon_shared::addresses;
use quorate_pki::{JoinToken, Role};

use super::remote::{self, SshArgs};
use super::{ClusterCommand, token};
use crate::cli::connection::read_secret;
use crate::cli::contexts_file::Contexts;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::{Global, duration_arg};
use crate::cli::node_flags::SetupArgs;
use crate::commands::network::settings::InitNetworkArgs;

const INIT_EXAMPLES: &str = "\
Creates a certificate authority and an admin context (named by --context, default admin), starts the node and prints
the commands that add other machines. Repeating it keeps the cluster and prints new join commands.

Examples:
  # Create a cluster on this machine
  quorate cluster init
  # Use a private address, and run no tasks on this manager
  quorate cluster init --advertise 10.0.0.1 --dedicated
  # Install Quorate on another machine, create the cluster there, and save the context here
  quorate cluster init --ssh root@m1 --package quorate.deb";

const JOIN_EXAMPLES: &str = "\
The token decides whether the machine becomes an agent or a manager. With --ssh, the current context creates the token,
and --manager is short for --role manager. Repeating the command starts the same node.

Examples:
  # Use the line that cluster init or cluster token create printed
  quorate cluster join --token TOKEN 10.0.0.1:7421
  # Keep the token out of the process list
  quorate cluster join --token-file token.txt 10.0.0.1 --label zone=b
  # Install Quorate on another machine, and add it as a manager
  quorate cluster join --ssh root@m2 --manager --package quorate.deb";

const DEFAULT_PORT: u16 = 7421;

#[derive(Debug, Args)]
#[command(after_help = INIT_EXAMPLES)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    pub(super) setup: SetupArgs,
    /// Lifetime of node certificates, which renew automatically [default: 90d]
    #[arg(long, value_name = "TIME", value_parser = duration_arg)]
    pub(super) cert_lifetime: Option<Duration>,
    #[command(flatten)]
    pub(super) ssh: SshArgs,
    #[command(flatten)]
    pub(super) network: InitNetworkArgs,
}

#[derive(Debug, Args)]
#[command(after_help = JOIN_EXAMPLES)]
pub(crate) struct JoinArgs {
    /// Addresses on which managers listen for agents; one is enough [default port: 7421]
    #[arg(required_unless_present = "ssh", value_name = "ADDRESS", value_delimiter = ',', value_parser = address)]
    pub(super) addresses: Vec<String>,
    /// Join token
    #[arg(
        long,
        env = "QUORATE_JOIN_TOKEN",
        hide_env_values = true,
        required_unless_present_any = ["token_file", "ssh"]
    )]
    token: Option<String>,
    /// Read the join token from a file, or from standard input with -
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Role of the node [default: the token's, else agent]
    #[arg(long, value_enum)]
    role: Option<token::Role>,
    /// Enroll a stopped node again, keeping its tasks and discarding its manager's data
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) setup: SetupArgs,
    #[command(flatten)]
    pub(super) ssh: SshArgs,
}

fn address(text: &str) -> Result<String, String> {
    let text = text.trim().trim_start_matches("https://").trim_end_matches('/');
    if let Ok(host) = addresses::host(text) {
        return Ok(addresses::with_port(&host, DEFAULT_PORT));
    }
    let parsed = text.rsplit_once(':').and_then(|(host, port)| {
        Some(addresses::with_port(&addresses::host(host).ok()?, port.parse().ok().filter(|port| *port != 0)?))
    });
    parsed.ok_or_else(|| "expected HOST or HOST:PORT, such as 10.0.0.1:7421".to_owned())
}

impl JoinArgs {
    /// `--package` takes several values, so the parser also gives it the addresses that follow.
    fn reclaim_addresses(&mut self) {
        for word in std::mem::take(&mut self.ssh.packages) {
            let has_extension = word.extension().is_some_and(|end| end == "deb" || end == "gz");
            let is_package = self.ssh.packages.is_empty() || has_extension || word.is_file();
            let addresses: Result<Vec<_>, _> = word.to_string_lossy().split(',').map(address).collect();
            match addresses {
                Ok(addresses) if !is_package => self.addresses.extend(addresses),
                _ => self.ssh.packages.push(word),
            }
        }
    }

    pub(super) fn given_token(&self) -> Result<Option<String>, Failure> {
        Ok(self.token_file.as_ref().map(read_secret).transpose()?.or_else(|| self.token.clone()))
    }

    pub(super) fn asked_role(&self) -> Option<Role> {
        self.role.map(|role| match role {
            token::Role::Agent => Role::Agent,
            token::Role::Manager => Role::Manager,
        })
    }

    /// Fails if the flags contradict the role that the token grants.
    pub(super) fn check_role(&self, granted: Role) -> Result<(), Failure> {
        if let Some(asked) = self.asked_role().filter(|asked| *asked != granted) {
            return Err(Failure::new(
                exit::USAGE,
                format!("the token is for the role {granted}, not {asked}"),
            )
            .hint(format!("quorate cluster token create --role {asked}")));
        }
        if self.setup.options.dedicated && granted != Role::Manager {
            return Err(Failure::new(exit::USAGE, "--dedicated needs a manager token"));
        }
        Ok(())
    }
}

pub(super) fn parse_token(text: &str) -> Result<JoinToken, Failure> {
    text.trim().parse::<JoinToken>().map_err(|error| Failure::new(exit::INVALID, error.to_string()))
}

/// The name for the admin context. Fails now if the context could not be saved later.
pub(super) fn context_name(global: &Global) -> Result<&str, Failure> {
    let name = global.context.as_deref().filter(|name| !name.is_empty()).unwrap_or("admin");
    crate::cli::context::name("--context", name)?;
    Contexts::load()?;
    Ok(name)
}

/// What `cluster init` has made of the node.
pub(super) const fn founded_as(is_new: bool) -> &'static str {
    if is_new { "the first manager of a new cluster" } else { "a manager of its existing cluster" }
}

pub(super) fn unlock_key_note(key: &str) -> String {
    format!(
        "\n\nKeep this unlock key off the cluster. Restoring a snapshot of the cluster's state needs it:\n  {key}"
    )
}

/// Replaces `--manager` by `--role=manager` in `cluster join`. The global option has the same name and always takes an
/// address, so the parser cannot know both. Without `--ssh`, a following address keeps that older meaning.
pub(crate) fn expand_role(mut words: Vec<OsString>) -> Vec<OsString> {
    let Some(start) = words.windows(2).position(|pair| pair == ["cluster", "join"]) else { return words };
    let is_other_program = words[..start].iter().any(|word| word == "--");
    if is_other_program {
        return words;
    }
    let uses_ssh = words.iter().any(|word| word == "--ssh" || word.to_string_lossy().starts_with("--ssh="));
    for index in start..words.len() {
        let has_address = words.get(index + 1).is_some_and(|next| !next.to_string_lossy().starts_with('-'));
        if words[index] == "--manager" && (uses_ssh || !has_address) {
            words[index] = "--role=manager".into();
        }
    }
    words
}

/// Records the flags that the same command gets on the other machine. `matches` are those of the subcommand.
pub(crate) fn forward(command: &mut ClusterCommand, matches: &ArgMatches) {
    let empty = clap::Command::new("setup");
    match command {
        ClusterCommand::Init(args) => args.ssh.forward(&InitArgs::augment_args(empty), matches),
        ClusterCommand::Join(args) => {
            args.reclaim_addresses();
            args.ssh.forward(&JoinArgs::augment_args(empty), matches);
        }
        _ => {}
    }
}

pub(super) fn init(global: &Global, args: &InitArgs) -> Result<(), Failure> {
    match args.ssh.destination() {
        Some(destination) => {
            crate::cli::runtime()?.block_on(Box::pin(remote::init(global, destination, args)))
        }
        #[cfg(feature = "server")]
        None => super::init::run(global, args),
        #[cfg(not(feature = "server"))]
        None => Err(needs_ssh()),
    }
}

pub(super) fn join(global: &Global, args: &JoinArgs) -> Result<(), Failure> {
    match args.ssh.destination() {
        Some(destination) => {
            crate::cli::runtime()?.block_on(Box::pin(remote::join(global, destination, args)))
        }
        #[cfg(feature = "server")]
        None => super::join::run(global, args),
        #[cfg(not(feature = "server"))]
        None => Err(needs_ssh()),
    }
}

#[cfg(not(feature = "server"))]
fn needs_ssh() -> Failure {
    Failure::new(exit::USAGE, "this is the client-only build, which cannot make this machine a node")
        .hint("add --ssh USER@HOST to set up a Linux machine")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_the_default_port() {
        for (given, parsed) in [
            ("m1", "m1:7421"),
            (" https://m1:9/", "m1:9"),
            ("fd00::1", "[fd00::1]:7421"),
            ("[::1]:9", "[::1]:9"),
        ] {
            assert_eq!(address(given).unwrap(), parsed);
        }
        for bad in ["", "m1:0", "m1:70000", "a b", "http://m1:1", "0.0.0.0"] {
            assert!(address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_manager_flag_is_a_role_only_where_it_had_no_other_meaning() {
        for (given, expanded) in [
            ("cluster join --ssh m2 --manager", "cluster join --ssh m2 --role=manager"),
            ("cluster join --ssh m2 --manager a:1 -m b:1", "cluster join --ssh m2 --role=manager a:1 -m b:1"),
            ("cluster join --manager a:1 b", "cluster join --manager a:1 b"),
            ("cluster status --manager", "cluster status --manager"),
            ("exec web -- quorate cluster join --manager", "exec web -- quorate cluster join --manager"),
        ] {
            let words = expand_role(given.split(' ').map(OsString::from).collect());
            assert_eq!(words, expanded.split(' ').collect::<Vec<_>>());
        }
    }
}
