//! `auth`

mod login;
mod policy;
mod policy_file;
mod token;

use clap::{Args, Subcommand};
use quorate_wire::api::{CheckAccessRequest, WhoAmIRequest};

#[cfg(feature = "server")]
pub(crate) use self::token::create_admin_token;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
#[cfg(feature = "server")]
use crate::cli::node_flags::DirArgs;
use crate::cli::with_client;
use crate::render;

const WHOAMI: &str = "\
Examples:
  # Show your name, policies and permissions
  quorate auth whoami";

const CAN: &str = "\
Prints yes or no, and exits with 0 or 8.

Examples:
  # May I deploy to the namespace shop?
  quorate auth can write job -n shop
  # May I use bind mounts everywhere?
  quorate auth can use host-mount --all-namespaces";

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Verify a token and save it in a context
    #[command(after_help = login::LOGIN)]
    Login,
    /// Remove the credentials from a context
    #[command(after_help = login::LOGOUT)]
    Logout,
    /// Show who you are and what you may do
    #[command(after_help = WHOAMI)]
    Whoami,
    /// Check whether you have a permission
    #[command(after_help = CAN)]
    Can(CanArgs),
    /// Manage access tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Manage access policies
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Regain admin access on a manager's machine
    #[cfg(feature = "server")]
    #[command(after_help = login::RECOVER)]
    Recover(DirArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CanArgs {
    /// One of read, write, delete, exec and use
    verb: String,
    /// A resource, such as job, task, secret or node
    resource: String,
    /// Check all namespaces instead of the selected or default one
    #[arg(short = 'A', long)]
    all_namespaces: bool,
}

pub(crate) fn dispatch(global: Global, command: AuthCommand) -> Result<(), Failure> {
    match command {
        AuthCommand::Login => login::login(&global),
        AuthCommand::Logout => login::logout(&global),
        #[cfg(feature = "server")]
        AuthCommand::Recover(dir) => login::recover(&global, &dir),
        AuthCommand::Whoami => with_client(global, (), whoami),
        AuthCommand::Can(args) => with_client(global, args, can),
        AuthCommand::Token(command) => with_client(global, command, token::run),
        AuthCommand::Policy(command) => with_client(global, command, policy::run),
    }
}

async fn whoami(context: &Context, (): ()) -> Result<(), Failure> {
    let me = context.client.who_am_i(WhoAmIRequest {}).await?;
    context.written(&me, &me.name, || render::access::caller(&me, context.now()))
}

async fn can(context: &Context, args: CanArgs) -> Result<(), Failure> {
    let selected = context.namespace.as_ref().map_or("default", |name| name.as_str());
    let namespace = if args.all_namespaces { "" } else { selected }.to_owned();
    let request = CheckAccessRequest { verb: args.verb, resource: args.resource, namespace };
    let response = context.client.check_access(request).await?;
    let word = if response.allowed { "yes" } else { "no" };
    context.written(&serde_json::json!({ "allowed": response.allowed }), word, || word.to_owned())?;
    if response.allowed { Ok(()) } else { Err(Failure::silent(exit::DENIED)) }
}
