//! `volume promote`

use clap::Args;
use quorate_base::Timestamp;
use quorate_wire::api::{PromoteVolumeRequest, PromoteVolumeResponse};
use quorate_wire::common::moment;

use super::{label, qualify};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::confirm;
use crate::render::words::age;
use crate::transfer::warn;

const EXAMPLES: &str = "\
A standby copy lacks the writes since it was made, so the replaced data is kept as another volume. A synchronous copy
that is in sync lacks no synced write, and the replaced data becomes its standby.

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
            format!("volume {full}: would be {} (dry run)", describe(&plan, context.now()))
        });
    }
    confirm(&context.global, &format!("Volume {full} will be {}. Go on?", describe(&plan, context.now())))?;
    let done = context.client.promote_volume(request).await?;
    context.written(&done, &full, || {
        let kept = done.kept.iter().map(|name| format!("\n  the replaced data is kept as volume {name}"));
        format!("volume {full}: {}{}", describe(&done, context.now()), String::from_iter(kept))
    })
}

fn describe(promotion: &PromoteVolumeResponse, now: Timestamp) -> String {
    let volume = promotion.volume.as_ref();
    let node = volume.map_or("", |volume| &volume.node);
    let is_synchronous = volume.is_some_and(|volume| volume.synchronous);
    let is_recorded_lossless =
        volume.and_then(|volume| volume.promotion.as_ref()).is_some_and(|one| one.lossless);
    match promotion.copy_time.as_ref().map(moment) {
        _ if is_synchronous && is_recorded_lossless => {
            format!("replaced by the copy on {node}, which has every synced write")
        }
        _ if promotion.lossless => format!("replaced by the copy on {node}, which has every write"),
        Some(time) => {
            let age = age(now.since(time));
            format!("replaced by the copy on {node}, which is {age} old and lacks all writes after {time}")
        }
        None => format!("replaced by the copy on {node}"),
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::api::{Volume, VolumePromotion};
    use quorate_wire::common::timestamp;

    use super::*;

    #[test]
    fn a_synchronous_copy_has_an_age_only_if_it_is_stale() {
        let copied = Timestamp::from_millis(1000);
        let described = |lossless| {
            let promotion = Some(VolumePromotion { lossless, ..VolumePromotion::default() });
            let volume = Volume { node: "m2".into(), synchronous: true, promotion, ..Volume::default() };
            let copy_time = Some(timestamp(copied));
            let response = PromoteVolumeResponse { volume: Some(volume), copy_time, ..Default::default() };
            describe(&response, Timestamp::from_millis(31_000))
        };
        assert_eq!(described(true), "replaced by the copy on m2, which has every synced write");
        assert!(described(false).ends_with(&format!("30s old and lacks all writes after {copied}")));
    }
}
