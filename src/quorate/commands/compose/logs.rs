//! `compose logs`

mod session;

use std::time::Duration;

use clap::Args;

pub(super) use self::session::Until;
use self::session::{Selection, Session};
use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::task::logs::{Range, RangeArgs};

const EXAMPLES: &str = "\
Examples:
  # Follow all services
  quorate compose logs -f
  # Show the last lines of two services of another file
  quorate compose -f prod.yaml logs -n 20 web db
  # Show what the second replica wrote between two times
  quorate compose logs --index 2 --since 2h --until 1h web";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("compose_files", |arg| arg.short(None::<char>)))]
pub(crate) struct LogsArgs {
    /// Show only these services
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Stream new output, including from tasks and services that start later
    #[arg(short, long)]
    pub(super) follow: bool,
    #[command(flatten)]
    range: RangeArgs,
    /// Include tasks that have ended, such as those of an update that was rolled back
    #[arg(short, long, conflicts_with = "index")]
    all: bool,
    /// Show only this replica of one service, counting from 1
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    index: Option<u32>,
    /// Prefix each line with its timestamp
    #[arg(short, long)]
    timestamps: bool,
    /// Do not prefix lines with the service name
    #[arg(long, alias = "no-prefix")]
    no_log_prefix: bool,
    /// Same as --color never
    #[arg(long)]
    pub(super) no_color: bool,
}

pub(super) async fn run(context: &Context, args: LogsArgs) -> Result<(), Failure> {
    if args.index.is_some() && args.services.len() != 1 {
        return Err(Failure::new(exit::USAGE, "--index needs exactly one service"));
    }
    let (context, range) = args.range.resolve(context).await?;
    let stack = Stack::select(&context, &args.project)?;
    let selection = Selection {
        services: &args.services,
        range,
        until: if args.follow { Until::AllEnded } else { Until::Now },
        index: args.index,
        include_ended: args.all,
        timestamps: args.timestamps,
        no_prefix: args.no_log_prefix,
    };
    Session::new(&context, &stack, selection).print().await
}

/// Prints what these services have written within the last `since`, and follows them.
pub(super) async fn follow(
    context: &Context,
    stack: &Stack,
    services: &[String],
    since: Duration,
    until: Until,
    timestamps: bool,
    no_prefix: bool,
) -> Result<(), Failure> {
    let range = Range::default().rest(Some(context.now().saturating_sub(since)));
    let selection = Selection { services, range, until, timestamps, no_prefix, ..Selection::default() };
    Session::new(context, stack, selection).print().await
}
