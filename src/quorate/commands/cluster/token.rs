//! `cluster token`

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use quorate_daemon_shared::quoted;
use quorate_wire::api::{
    CertificateRole, CreateJoinTokenRequest, CreateJoinTokenResponse, JoinToken, ListJoinTokensRequest,
    RevokeJoinTokenRequest,
};
use quorate_wire::common::{duration, moment};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::positive_duration;
use crate::cli::list::ListArgs;
use crate::render::table::{Align, Column, Keep, column, draw};
use crate::render::words::{age, or_none, word};

const CREATE_EXAMPLES: &str = "\
Examples:
  # Print the command that adds an agent
  quorate cluster token create
  # Save a short-lived manager token
  quorate cluster token create --role manager --ttl 10m -q > token.txt";

const LS_EXAMPLES: &str = "\
Examples:
  # List the tokens that are still valid
  quorate cluster token ls";

const REVOKE_EXAMPLES: &str = "\
Examples:
  # Revoke a token by the ID that cluster token ls shows
  quorate cluster token revoke ID";

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a join token and print the join command
    #[command(after_help = CREATE_EXAMPLES)]
    Create {
        /// Role of the nodes that join with it
        #[arg(long, value_enum, default_value_t = Role::Agent)]
        role: Role,
        /// How long it is valid [default: 24h]
        #[arg(long, value_name = "TIME", value_parser = positive_duration)]
        ttl: Option<Duration>,
        /// Restrict it to one use by this node, whose previous key it replaces
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
    },
    /// List join tokens, without their secrets
    #[command(after_help = LS_EXAMPLES)]
    Ls,
    /// Revoke join tokens; nodes that have joined are not affected
    #[command(alias = "rm", after_help = REVOKE_EXAMPLES)]
    Revoke {
        /// Tokens or their IDs
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Role {
    #[value(alias = "worker")]
    Agent,
    Manager,
}

const COLUMNS: &[Column<JoinToken>] = &[
    column("id", "ID", Align::Left, Keep::Always, |token, _| token.id.as_str().into()),
    column("role", "ROLE", Align::Left, Keep::Always, |token, _| {
        word(token.role().as_str_name(), "CERTIFICATE_ROLE_").into()
    }),
    column("node", "NODE", Align::Left, Keep::Until(1), |token, _| or_none(&token.node).into()),
    column("expires", "EXPIRES IN", Align::Right, Keep::Always, |token, now| {
        token.expire_time.as_ref().map(|at| age(moment(at).since(now))).unwrap_or_default().into()
    }),
    column("creator", "CREATED BY", Align::Left, Keep::Until(2), |token, _| {
        or_none(&token.created_by).into()
    }),
];

pub(super) async fn run(context: &Context, command: TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::Create { role, ttl, node } => {
            let role = match role {
                Role::Agent => CertificateRole::Agent,
                Role::Manager => CertificateRole::Manager,
            };
            let request = CreateJoinTokenRequest {
                role: role.into(),
                ttl: ttl.map(duration),
                node: node.unwrap_or_default(),
                request_id: context.request_id(1)?,
            };
            let response = context.client.create_join_token(request).await?;
            context.written(&response, &response.token, || join_command(&response))
        }
        TokenCommand::Ls => {
            let response =
                context.client.list_join_tokens(ListJoinTokensRequest { read: context.read() }).await?;
            let table = || match &response.tokens[..] {
                [] => Ok("no join tokens".to_owned()),
                tokens => draw(COLUMNS, tokens, &context.printer.layout(&ListArgs::default()), context.now()),
            };
            context.printer.list(&response, &response.tokens, |token| token.id.clone(), table)
        }
        TokenCommand::Revoke { ids } => {
            let request_id = context.request_id(ids.len())?;
            for given in ids {
                let id = given.parse::<quorate_pki::JoinToken>().map_or(given, |token| token.id().to_owned());
                let request = RevokeJoinTokenRequest { id: id.clone(), request_id: request_id.clone() };
                let response = context.client.revoke_join_token(request).await?;
                context.written(&response, &id, || format!("join token {id}: revoked"))?;
            }
            Ok(())
        }
    }
}

pub(super) fn join_command(response: &CreateJoinTokenResponse) -> String {
    // After a restore, a manager has no address until it is back.
    let addresses: Vec<&str> =
        response.addresses.iter().map(String::as_str).filter(|one| !one.is_empty()).collect();
    let node = response.info.as_ref().filter(|info| !info.node.is_empty());
    let name = node.map(|info| format!(" --name {}", quoted(&info.node))).unwrap_or_default();
    format!("quorate cluster join --token {} {}{name}", quoted(&response.token), quoted(&addresses.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_join_command_omits_managers_without_an_address() {
        let addresses = ["a:1", "", "b:1"].map(str::to_owned).to_vec();
        let response = CreateJoinTokenResponse { token: "T".into(), addresses, ..Default::default() };
        assert_eq!(join_command(&response), "quorate cluster join --token T a:1,b:1");
    }
}
