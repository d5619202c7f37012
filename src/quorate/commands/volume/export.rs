//! `volume export`

use std::path::PathBuf;

use clap::Args;
use quorate_wire::api::FileLocation;

use super::qualify;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::transfer::{self, Sink, Source, TransferArgs};

const EXAMPLES: &str = "\
Files are read one after another. For a consistent copy of a database, stop its job first.

Examples:
  # Replace data.tar only if the export succeeds
  quorate volume export db.data.0 --file data.tar
  # Compress the archive
  quorate volume export media | zstd > media.tar.zst";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ExportArgs {
    /// NAME or NAMESPACE/NAME
    name: String,
    /// Write to this file [default: standard output]
    #[arg(short, long, value_name = "PATH")]
    file: Option<PathBuf>,
    #[command(flatten)]
    transfer: TransferArgs,
}

pub(super) async fn run(context: &Context, args: ExportArgs) -> Result<(), Failure> {
    let (namespace, volume) = qualify(context, &args.name);
    let full = format!("{namespace}/{volume}");
    let file = args.file.as_deref().filter(|path| path.as_os_str() != "-");
    let download =
        context.client.download_files(FileLocation { namespace, volume, ..Default::default() }).await?;
    let tasks = download.started.tasks.join(", ");
    let source = Source::cluster(download).await?;
    let sink = Sink::archive(file)?;
    if !tasks.is_empty() {
        let warning =
            format!("volume {full} is in use by {tasks}, so the archive may not be a consistent copy");
        transfer::warn(context, &warning);
    }
    let summary = transfer::run(context, &args.transfer, source, sink).await?;
    let text = format!("volume {full}: exported {}", transfer::describe(&summary));
    if file.is_some() {
        return context.written(&summary, &full, || text);
    }
    if !context.global.quiet {
        say(&text);
    }
    Ok(())
}
