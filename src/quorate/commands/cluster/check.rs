//! `cluster check`

use clap::Args;
use quorate_wire::api::CheckClusterRequest;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::survival;
use crate::render::survival::Scope;

const EXAMPLES: &str = "\
Changes nothing. Exits with 11 unless every job survives the loss of any one machine or zone.

Examples:
  # For each machine and zone: which jobs stop, for how long, and which writes are lost
  quorate cluster check
  # Name only the machines and zones that the namespace shop cannot do without
  quorate cluster check -n shop -q
  # In a pipeline: fail on warnings too, and keep the report
  quorate cluster check --strict -o json > survival.json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CheckArgs {
    /// Also fail if the report has a warning
    #[arg(long)]
    strict: bool,
}

pub(super) async fn run(context: &Context, args: CheckArgs) -> Result<(), Failure> {
    let request = CheckClusterRequest { namespace: context.listed_namespace(), read: context.read() };
    let response = context.client.check_cluster(request).await.map_err(survival::unchecked)?;
    survival::conclude(context, &response.report.unwrap_or_default(), Scope::Cluster, args.strict)
}
