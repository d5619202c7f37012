//! `compose logs`

use clap::Args;
use quorate_wire::api::{Job, ReadLogsRequest};

use super::deployed::Stack;
use super::project::ProjectArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::task::logs::{Log, Prefix, RangeArgs, print_merged};
use crate::render::stack::{is_one_off, service_name};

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
    /// Stream new output, including from tasks that start later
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
    let mut jobs = stack.jobs(&context, &args.services).await?;
    jobs.retain(|job| !is_one_off(job) || !args.services.is_empty());
    if jobs.is_empty() {
        return Err(Failure::new(exit::NOT_FOUND, format!("there is no stack {stack}"))
            .hint("quorate compose ls    list the stacks"));
    }
    let sources: Vec<_> = jobs.iter().flat_map(|job| sources(job, &args)).collect();
    let width = sources.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    let logs = (0..).zip(sources).map(|(color, (label, request))| {
        let job = (!args.no_log_prefix).then(|| format!("{label:>width$}"));
        let prefix = Prefix { job, color: Some(color), timestamps: args.timestamps };
        (label, Log::new(&context, request, range, prefix))
    });
    print_merged(logs.collect()).await
}

/// The label and the request for each container of a service.
fn sources(job: &Job, args: &LogsArgs) -> Vec<(String, ReadLogsRequest)> {
    let mut main =
        ReadLogsRequest { follow: args.follow, include_ended: args.all, ..ReadLogsRequest::default() };
    match args.index {
        Some(index) => main.task = format!("{}/{}[{}]", job.namespace, job.name, index - 1),
        None => {
            main.namespace.clone_from(&job.namespace);
            main.job.clone_from(&job.name);
        }
    }
    let service = service_name(job);
    let containers = job.spec.iter().flat_map(|spec| &spec.containers);
    containers
        .map(|(name, container)| {
            if container.options.as_ref().is_none_or(|options| options.hook.is_empty()) {
                (service.to_owned(), main.clone())
            } else {
                (format!("{service}/{name}"), ReadLogsRequest { container: name.clone(), ..main.clone() })
            }
        })
        .collect()
}
