//! `compose logs`

use std::time::Duration;

use clap::Args;
use futures::future::try_join_all;

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::global::duration_arg;
use crate::cli::print::say;
use crate::commands::{job, task};
use crate::render::stack::service_name;

const EXAMPLES: &str = "\
Examples:
  # Follow all services
  quorate compose logs -f
  # Show the last lines of two services of another file
  quorate compose -f prod.yaml logs --tail 20 web db";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("compose_files", |arg| arg.short(None::<char>)))]
pub(crate) struct LogsArgs {
    /// Show only these services
    #[arg(value_name = "SERVICE")]
    pub(super) services: Vec<String>,
    #[command(flatten)]
    pub(super) project: ProjectArgs,
    /// Stream new output, including from tasks that start later
    #[arg(short, long)]
    pub(super) follow: bool,
    /// Show only output newer than this, such as 10m
    #[arg(long, value_name = "TIME", value_parser = duration_arg)]
    since: Option<Duration>,
    /// Show only this many of the last lines of each task
    #[arg(long, value_name = "LINES", default_value = "all", value_parser = tail_arg)]
    tail: Tail,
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

/// A number of lines, or all of them.
#[derive(Clone, Copy, Debug)]
struct Tail(Option<u32>);

fn tail_arg(text: &str) -> Result<Tail, &'static str> {
    if text == "all" {
        Ok(Tail(None))
    } else {
        text.parse().map(Some).map(Tail).or(Err("expected a number, or all"))
    }
}

pub(super) async fn run(context: &Context, args: LogsArgs) -> Result<(), Failure> {
    let stack = Stack::select(context, &args.project)?;
    let jobs = stack.jobs(context, &args.services).await?;
    if jobs.is_empty() {
        return Err(Failure::new(6, format!("there is no stack {stack}"))
            .hint("quorate compose ls    list the stacks"));
    }
    let mut sources = Vec::new();
    for job in &jobs {
        for (name, container) in job.spec.iter().flat_map(|spec| &spec.containers) {
            let main = container.options.as_ref().is_none_or(|options| options.hook.is_empty());
            let label =
                if main { service_name(job).to_owned() } else { format!("{}/{name}", service_name(job)) };
            let one = task::logs::LogsArgs {
                what: job::full_name(&stack.key(&job.name)),
                container: (!main).then(|| name.clone()),
                follow: args.follow,
                since: args.since,
                tail: args.tail.0,
                timestamps: args.timestamps,
                no_prefix: args.no_log_prefix,
                ..Default::default()
            };
            sources.push((label, one));
        }
    }
    let width = sources.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    let reads = (0..).zip(sources).map(|(color, (label, one))| async move {
        // One unreadable service must not hide the others.
        match task::logs::read(context, one, Some((format!("{label:>width$}"), color))).await {
            Err(failure) if !failure.broken_pipe => {
                say(&format!("{label}: {}", failure.message()));
                Ok(Some(failure.exit))
            }
            ended => ended.map(|()| None),
        }
    });
    let failed = try_join_all(reads).await?.into_iter().flatten().next();
    failed.map_or(Ok(()), |exit| Err(Failure::silent(exit)))
}
