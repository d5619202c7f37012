//! `auth policy`

use clap::Subcommand;
use quorate_jobfile::document::{Format, Report, Source, locate};
use quorate_wire::api::{ApplyPolicyRequest, DeletePolicyRequest, ListPoliciesRequest};

use super::policy_file;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::render::access::{POLICIES, policy};
use crate::render::table::draw;

const APPLY: &str = "\
A policy file:
  name: shop-debug
  rules:
    - {verbs: [read, exec], resources: [job, task, log], namespaces: [shop]}

Examples:
  # Create or replace a policy; its holders are affected at once
  quorate auth policy apply shop-debug.yaml";

const LS: &str = "\
Examples:
  # List the built-in and custom policies
  quorate auth policy ls";

const INSPECT: &str = "\
Examples:
  # Print a policy as a file to edit and apply
  quorate auth policy inspect submitter -o yaml";

const RM: &str = "\
Examples:
  # Delete a policy that no token or certificate uses
  quorate auth policy rm shop-debug";

#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Create or replace a policy
    #[command(alias = "create", after_help = APPLY)]
    Apply {
        /// A YAML, JSON or TOML file with one policy, or - for standard input
        file: String,
        /// The file's format [default: by its extension]
        #[arg(long, value_enum)]
        format: Option<Format>,
    },
    /// List policies
    #[command(after_help = LS)]
    Ls,
    /// Show a policy's rules
    #[command(after_help = INSPECT, alias = "get")]
    Inspect {
        /// The policy's name
        name: String,
    },
    /// Delete a policy
    #[command(after_help = RM)]
    Rm {
        /// The policy's name
        name: String,
    },
}

pub(super) async fn run(context: &Context, command: PolicyCommand) -> Result<(), Failure> {
    let list = || context.client.list_policies(ListPoliciesRequest { read: context.read() });
    match command {
        PolicyCommand::Apply { file, format } => match &Source::read_all(&file, format)?[..] {
            [source] => apply(context, source).await,
            _ => Err(Failure::new(
                exit::USAGE,
                format!("{file} is a directory: apply one policy file at a time"),
            )),
        },
        PolicyCommand::Ls => {
            let response = list().await?;
            let layout = context.printer.layout(&ListArgs::default());
            let table = || draw(POLICIES, &response.policies, &layout, context.now());
            context.printer.list(&response, &response.policies, |policy| policy.name.clone(), table)
        }
        PolicyCommand::Inspect { name } => {
            match list().await?.policies.iter().find(|policy| policy.name == name) {
                Some(found) => context.written(found, &name, || policy(found)),
                None => Err(Failure::new(exit::NOT_FOUND, format!("there is no policy {name:?}"))
                    .hint("quorate auth policy ls    list them")),
            }
        }
        PolicyCommand::Rm { name } => {
            let request = DeletePolicyRequest { name: name.clone(), request_id: context.request_id(1)? };
            let response = context.client.delete_policy(request).await?;
            context.written(&response, &name, || format!("policy {name} deleted"))
        }
    }
}

async fn apply(context: &Context, source: &Source) -> Result<(), Failure> {
    let (policy, root) = policy_file::parse(source)?;
    let name = policy.name.clone();
    let request = ApplyPolicyRequest { policy: Some(policy), request_id: context.request_id(1)? };
    let response = context.client.apply_policy(request).await.map_err(|error| {
        let mut report = Report::default();
        for invalid in error.api().iter().flat_map(|error| &error.violations.0) {
            report.push(locate(&root, &invalid.path), invalid.to_string());
        }
        if report.is_empty() { Failure::from(error) } else { report.into_problems(source).into() }
    })?;
    let outcome = if response.unchanged { "unchanged" } else { "applied" };
    context.written(&response, &name, || format!("policy {name} {outcome}"))
}
