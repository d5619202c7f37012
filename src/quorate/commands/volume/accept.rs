//! `volume accept`

use clap::Args;
use quorate_wire::api::AcceptVolumeRequest;

use super::{label, qualify};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::confirm;

const EXAMPLES: &str = "\
To get the data back instead, see quorate volume promote and quorate volume restore.

Examples:
  # Go on with a cache that was emptied on purpose
  quorate volume accept cache";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AcceptArgs {
    /// NAME or NAMESPACE/NAME
    name: String,
}

pub(super) async fn run(context: &Context, args: AcceptArgs) -> Result<(), Failure> {
    let (namespace, name) = qualify(context, &args.name);
    let full = label(&namespace, &name);
    let question =
        format!("Go on with what volume {full} has now? In time, that replaces its copies and backups.");
    confirm(&context.global, &question)?;
    let request = AcceptVolumeRequest { namespace, name, request_id: context.request_id(1)? };
    let response = context.client.accept_volume(request).await?;
    context.written(&response, &full, || format!("volume {full}: accepted as it is"))
}
