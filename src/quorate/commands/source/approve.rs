//! `source approve`

use std::io::IsTerminal as _;

use clap::Args;
use quorate_wire::api::ApproveSourceRequest;

use super::{Followed, get, read_request};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, say};
use crate::commands::job::full_name;
use crate::render::source as render;

const EXAMPLES: &str = "\
Shows what the commit would do, and in a terminal asks before it deploys.

Examples:
  # Deploy the commit that waits
  quorate source approve shop
  # Deploy it only if no other plan has replaced that of run 12
  quorate source approve shop --run 12";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ApproveArgs {
    #[command(flatten)]
    followed: Followed,
    /// Number of the run whose plan you have read [default: the newest]
    #[arg(long, value_name = "N")]
    run: Option<u64>,
}

pub(super) async fn run(context: &Context, args: &ApproveArgs) -> Result<(), Failure> {
    let key = args.followed.target.key(context)?;
    let name = full_name(&key);
    let source = get(context, read_request(&key)).await?;
    // The cluster refuses a source that does not wait, unless this repeats a request.
    if let Some(approval) = source.approval.as_ref().filter(|_| args.run.is_none()) {
        say(&render::approval(approval));
        if std::io::stdin().is_terminal() && !context.global.no_input {
            confirm(&context.global, "Deploy this commit?")?;
        }
    }
    let request = ApproveSourceRequest {
        namespace: key.namespace,
        name: key.name,
        run: args.run.unwrap_or_else(|| source.runs.first().map_or(0, |newest| newest.number)),
        request_id: context.request_id(1)?,
    };
    let response = context.client.approve_source(request).await?;
    context.written(&response, &name, || format!("approved the commit of source {name}"))?;
    args.followed.wait(context, &response.source.unwrap_or_default()).await
}
