//! `volume promote`

use clap::Args;
use quorate_wire::api::{PromoteVolumeRequest, PromoteVolumeResponse};
use quorate_wire::common::moment;

use super::{label, qualify};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::confirm;
use crate::render::words::age;
use crate::transfer::warn;

const EXAMPLES: &str = "\
A standby copy is asynchronous: the writes since it was made are not in it. The replaced data is kept as another volume.

Examples:
  # See how old the copy is
  quorate volume promote pgdata --dry-run
  # Start the tasks on the copy after the loss of their node
  quorate volume promote pgdata
  # Go back to data that a restore or a promotion has set aside
  quorate volume promote pgdata --copy pgdata-1a2b3c";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PromoteArgs {
    /// NAME or NAMESPACE/NAME
    name: String,
    /// An unused volume that takes its place [default: the standby copy]
    #[arg(long, value_name = "NAME")]
    copy: Option<String>,
    /// Promote although the volume is available, the copy may be incomplete, or the tasks cannot run on its node
    #[arg(long)]
    force: bool,
    /// Show what would happen without changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(context: &Context, args: PromoteArgs) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &args.name);
    let full = label(&namespace, &name);
    let request = PromoteVolumeRequest {
        namespace,
        name,
        copy: args.copy.unwrap_or_default(),
        force: args.force,
        request_id: context.request_id(1)?,
        validate_only: false,
    };
    let plan = context
        .client
        .promote_volume(PromoteVolumeRequest { validate_only: true, ..request.clone() })
        .await?;
    if !plan.unfenced_tasks.is_empty() {
        let tasks = plan.unfenced_tasks.join(", ");
        warn(
            context,
            &format!(
                "if the old node is only cut off, it still runs {tasks}, because the job lacks onNodeLoss.singleInstance or a standby copy on a ready node"
            ),
        );
    }
    if args.dry_run {
        return context.written(&plan, &full, || {
            format!("volume {full}: would be {} (dry run)", describe(context, &plan))
        });
    }
    confirm(&context.global, &format!("Volume {full} will be {}. Go on?", describe(context, &plan)))?;
    let done = context.client.promote_volume(request).await?;
    context.written(&done, &full, || {
        let kept = done.kept.iter().map(|name| format!("\n  the replaced data is kept as volume {name}"));
        format!("volume {full}: {}{}", describe(context, &done), String::from_iter(kept))
    })
}

fn describe(context: &Context, promotion: &PromoteVolumeResponse) -> String {
    let node = promotion.volume.as_ref().map_or("", |volume| &volume.node);
    match promotion.copy_time.as_ref().map(moment) {
        Some(_) if promotion.lossless => format!("replaced by the copy on {node}, which has every write"),
        _ if promotion.lossless => format!("replaced by the copy on {node}, which has every write"),
        Some(time) => {
            let age = age(context.now().since(time));
            format!("replaced by the copy on {node}, which is {age} old and lacks all writes after {time}")
        }
        None => format!("replaced by the copy on {node}"),
    }
}
