//! `auth token`

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::{Client, ClientError};
use quorate_pki::access_token::AccessToken;
use quorate_wire::api::{CreateTokenRequest, CreateTokenResponse, ListTokensRequest, RevokeTokenRequest};
use quorate_wire::common::duration;
#[cfg(feature = "server")]
use quorate_wire::status::Reason;

use crate::cli::context::Context;
#[cfg(feature = "server")]
use crate::cli::contexts_file::numbered;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::duration_arg;
use crate::cli::list::ListArgs;
use crate::cli::print::say;
use crate::render::access::{TOKENS, expiry};
use crate::render::table::draw;

const CREATE: &str = "\
Prints the token once; the cluster stores only its hash. Built-in policies: admin, operator, submitter, reader.

Examples:
  # Let a pipeline deploy to the namespace shop for 30 days
  quorate auth token create ci --policy submitter:shop --ttl 30d
  # Combine policies
  quorate auth token create on-call --policy reader --policy operator:shop";

const LS: &str = "\
Examples:
  # List the tokens, without their secrets
  quorate auth token ls";

const REVOKE: &str = "\
Examples:
  # Revoke a token, which also ends its watches, logs and exec sessions
  quorate auth token revoke ci";

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create an access token
    #[command(after_help = CREATE)]
    Create(CreateArgs),
    /// List access tokens
    #[command(after_help = LS)]
    Ls,
    /// Revoke an access token
    #[command(after_help = REVOKE, alias = "rm")]
    Revoke {
        /// The token's name or ID
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// The holder's name in the audit log
    name: String,
    /// A policy, optionally confined to a namespace; repeatable. An explicit --namespace confines those without one
    #[arg(long = "policy", required = true, value_name = "POLICY[:NAMESPACE]", value_delimiter = ',')]
    policies: Vec<String>,
    /// Lifetime of the token [default: no expiry]
    #[arg(long, value_name = "TIME", value_parser = duration_arg)]
    ttl: Option<Duration>,
    /// Requests per second on each manager [default: 1000; unlimited for admins]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate_limit: Option<u32>,
}

pub(super) async fn run(context: &Context, command: TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::Create(args) => create(context, args).await,
        TokenCommand::Ls => {
            let response = context.client.list_tokens(ListTokensRequest { read: context.read() }).await?;
            let layout = context.printer.layout(&ListArgs::default());
            let table = || draw(TOKENS, &response.tokens, &layout, context.now());
            context.printer.list(&response, &response.tokens, |token| token.name.clone(), table)
        }
        TokenCommand::Revoke { name } => {
            // Someone who finds a leaked token can paste it.
            let name = name.parse::<AccessToken>().map_or(name, |token| token.hash().id());
            let request = RevokeTokenRequest { name: name.clone(), request_id: context.request_id(1)? };
            let response = context.client.revoke_token(request).await?;
            context.written(&response, &name, || format!("token {name} revoked"))
        }
    }
}

async fn create(context: &Context, args: CreateArgs) -> Result<(), Failure> {
    let confine = |policy: &String| match &context.global.namespace {
        Some(namespace) if !policy.contains(':') => format!("{}:{namespace}", policy.trim()),
        _ => policy.trim().to_owned(),
    };
    let request = CreateTokenRequest {
        name: args.name,
        policies: args.policies.iter().map(confine).collect(),
        ttl: args.ttl.map(duration),
        rate_limit: args.rate_limit.unwrap_or(0),
        request_id: context.request_id(1)?,
        ..CreateTokenRequest::default()
    };
    let response = register(&context.client, &generate()?, request).await?;
    context.written(&response, &response.token, || {
        if let Some(info) = &response.info {
            let policies = info.policies.join(", ");
            let expiry = expiry(info.expire_time.as_ref(), context.now());
            say(&format!(
                "token {} created (policies: {policies}; expires: {expiry}); it is shown only once:",
                info.name
            ));
        }
        response.token.clone()
    })
}

fn generate() -> Result<AccessToken, Failure> {
    AccessToken::generate().map_err(|error| Failure::new(exit::ERROR, error.to_string()))
}

/// Sends only the hash, so that a retry after a lost response yields the same token.
async fn register(
    client: &Client,
    token: &AccessToken,
    request: CreateTokenRequest,
) -> Result<CreateTokenResponse, ClientError> {
    let request = CreateTokenRequest { token_sha256: token.hash().0.to_vec().into(), ..request };
    Ok(CreateTokenResponse { token: token.expose().to_owned(), ..client.create_token(request).await? })
}

/// Creates an admin token that does not expire. A number is appended to `name` if it is taken.
#[cfg(feature = "server")]
pub(crate) async fn create_admin_token(client: &Client, name: &str) -> Result<String, Failure> {
    let token = generate()?;
    let mut names = numbered(name);
    loop {
        let name = names.next().unwrap_or_default();
        let policies = vec!["admin".to_owned()];
        match register(client, &token, CreateTokenRequest { name, policies, ..Default::default() }).await {
            Err(error) if error.api().is_some_and(|error| error.reason == Reason::ResourceExists) => {}
            result => return Ok(result?.token),
        }
    }
}
