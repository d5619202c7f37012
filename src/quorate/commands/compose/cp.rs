//! `compose cp`

use std::path::Path;

use clap::Args;
use quorate_wire::api::lifecycle::live_replicas;
use quorate_wire::api::{FileLocation, Task, UploadStart};
use quorate_wire::common::FileOwner;

use super::general::ChangeArgs;
use super::no_meaning;
use super::selection::Selection;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::wait::display::succeeded;
use crate::render::task;
use crate::transfer::{self, Sink, Source, TransferArgs};

const EXAMPLES: &str = "\
Copies into every replica, or out of the first. An existing directory receives the source under its own name; end the
source with /. to copy only its content. Start a local path that has a colon with ./

Examples:
  # Copy a file out of a service
  quorate compose cp db:/tmp/dump.sql .
  # Copy the content of a directory into the second replica
  quorate compose cp --index 2 site/. web:/var/www";

/// The local path that stands for a tar archive on standard input or output.
const STREAM: &str = "-";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CpArgs {
    /// A local path, SERVICE:PATH, or - for a tar archive on standard input
    source: String,
    /// The same forms; - writes a tar archive to standard output
    destination: String,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// Only this replica, counting from 1
    #[arg(long, value_name = "N")]
    index: Option<u32>,
    /// Keep the owners of files that are copied to this machine, which takes root
    #[arg(short, long)]
    archive: bool,
    #[arg(short = 'L', long, help = no_meaning::UNSUPPORTED_HELP)]
    follow_link: bool,
    #[arg(long, help = no_meaning::HELP)]
    all: bool,
    #[command(flatten)]
    transfer: TransferArgs,
}

/// The service and the path of `SERVICE:PATH`.
fn remote(text: &str) -> Option<(&str, &str)> {
    text.split_once(':').filter(|_| !text.starts_with(['/', '.']))
}

pub(super) async fn run(context: &Context, args: CpArgs) -> Result<(), Failure> {
    let usage = |message: &str| Err(Failure::new(exit::USAGE, message));
    let (is_upload, (service, path)) = match (remote(&args.source), remote(&args.destination)) {
        _ if args.source.is_empty() || args.destination.is_empty() => return usage("a path is empty"),
        (None, Some(remote)) => (true, remote),
        (Some(remote), None) => (false, remote),
        (None, None) => return usage("both paths are local: write one as SERVICE:PATH"),
        (Some(_), Some(_)) => return usage("both paths are in services: quorate cp copies between tasks"),
    };
    let why = "the containers of run are jobs of their own, which quorate cp reaches";
    no_meaning::ignore(&context.global, args.all, "--all", why);
    no_meaning::unsupported(args.follow_link, "--follow-link", "name the link's target")?;
    let (mut tasks, container) = replicas(context, &args, service).await?;
    if !is_upload {
        tasks.truncate(1);
    }
    if args.source == STREAM && tasks.len() > 1 {
        return usage("standard input can be copied to one replica only: add --index");
    }
    for one in &tasks {
        let location = FileLocation {
            task: one.id.clone(),
            container: container.clone(),
            path: path.to_owned(),
            ..FileLocation::default()
        };
        let direction = format!("{} {}:{path}", if is_upload { "to" } else { "from" }, task::name(one));
        if args.change.dry_run {
            say(&format!("would copy {direction}"));
            continue;
        }
        let (source, sink) = if is_upload {
            Box::pin(upload(context, &args, location)).await?
        } else {
            Box::pin(download(context, &args, location)).await?
        };
        let summary = Box::pin(transfer::run(context, &args.transfer, source, sink)).await?;
        succeeded(context, &format!("copied {} {direction}", transfer::describe(&summary)));
    }
    Ok(())
}

/// The tasks of the service's replicas, or of the one that `--index` names, and its container in them.
async fn replicas(context: &Context, args: &CpArgs, service: &str) -> Result<(Vec<Task>, String), Failure> {
    let selection = Selection::of(context, &args.change.project, &[service.to_owned()]).await?;
    selection.require_deployed()?;
    let mut tasks = Vec::new();
    let mut container = String::new();
    for chosen in &selection.chosen {
        container.clone_from(&chosen.container);
        tasks.extend(selection.stack.tasks(context, &chosen.job.name, false).await?);
    }
    let mut replicas: Vec<Task> = live_replicas(&tasks).into_iter().cloned().collect();
    // Docker Compose takes 0 for no index.
    let index = args.index.filter(|index| *index > 0);
    replicas.retain(|task| index.is_none_or(|index| task.slot == index - 1));
    if !replicas.is_empty() {
        return Ok((replicas, container));
    }
    let which = index.map(|index| format!(" {index}")).unwrap_or_default();
    let failure = Failure::new(exit::NOT_FOUND, format!("service {service:?} has no running replica{which}"));
    Err(failure.hint("quorate cp volume:NAME:PATH .    copy from a volume while nothing runs"))
}

async fn upload(context: &Context, args: &CpArgs, to: FileLocation) -> Result<(Source, Sink), Failure> {
    let source = match args.source.as_str() {
        STREAM => Source::archive(None).await?,
        path => Source::files(Path::new(path)).await?,
    };
    let start = UploadStart { destination: Some(to), ..UploadStart::default() };
    Ok((source, Sink::Cluster(Box::new(context.client.upload_files(start).await?))))
}

async fn download(context: &Context, args: &CpArgs, from: FileLocation) -> Result<(Source, Sink), Failure> {
    let source = Source::cluster(context.client.download_files(from).await?).await?;
    if args.destination == STREAM {
        return Ok((source, Sink::archive(None)?));
    }
    let user =
        FileOwner { uid: rustix::process::geteuid().as_raw(), gid: rustix::process::getegid().as_raw() };
    Ok((source, Sink::files(Path::new(&args.destination), (!args.archive).then_some(user))?))
}
