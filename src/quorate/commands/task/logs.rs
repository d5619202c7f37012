//! `logs`

mod printer;
mod range;
mod reader;

use clap::{Args, ValueEnum};
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{LogStream, ReadLogsRequest};

pub(crate) use self::printer::Prefix;
pub(crate) use self::range::{Range, RangeArgs};
pub(crate) use self::reader::{Followed, Log, print_history};
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::say;

const EXAMPLES: &str = "\
Examples:
  # Follow all tasks of a job
  quorate logs web -f
  # Show the last 100 lines of one task, with timestamps
  quorate logs 'web[2]' --tail 100 -t
  # Show recent errors
  quorate logs web --since 10m --only stderr";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LogsArgs {
    /// Job name, task ID (such as t42) or JOB[SLOT]
    #[arg(value_name = "JOB|TASK", add = ArgValueCandidates::new(complete::jobs_and_tasks))]
    pub(crate) what: String,
    /// Container of the task [default: the main one]
    #[arg(short, long, value_name = "NAME")]
    pub(crate) container: Option<String>,
    /// Stream new output, including from tasks that start later
    #[arg(short, long)]
    pub(crate) follow: bool,
    #[command(flatten)]
    range: RangeArgs,
    /// Show output from before the last restart, or from the slot's previous task
    #[arg(short, long, conflicts_with = "follow")]
    pub(crate) previous: bool,
    /// Prefix each line with its timestamp
    #[arg(short, long)]
    pub(crate) timestamps: bool,
    /// Include finished tasks (the default if the job has no active tasks)
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Show only one stream
    #[arg(long, value_enum)]
    pub(crate) only: Option<Stream>,
    /// Do not prefix lines with the task name
    #[arg(long)]
    pub(crate) no_prefix: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Stream {
    /// Standard output
    Stdout,
    /// Standard error
    Stderr,
}

pub(super) async fn run(context: &Context, args: LogsArgs) -> Result<(), Failure> {
    let (context, range) = args.range.resolve(context).await?;
    let request = build_request(&context, &args)?;
    let job = Some(request.job.clone()).filter(|job| !job.is_empty() && !args.no_prefix);
    let mut log =
        Log::new(&context, request, range, Prefix { job, color: None, timestamps: args.timestamps });
    log.print().await?;
    if !log.has_output && !args.follow && !context.global.quiet {
        say(&format!("no output; quorate ps {} -a shows whether its tasks ever started", args.what));
    }
    Ok(())
}

fn build_request(context: &Context, args: &LogsArgs) -> Result<ReadLogsRequest, Failure> {
    let stream = match args.only {
        None => LogStream::Unspecified,
        Some(Stream::Stdout) => LogStream::Stdout,
        Some(Stream::Stderr) => LogStream::Stderr,
    };
    let mut request = ReadLogsRequest {
        follow: args.follow,
        previous: args.previous,
        include_ended: args.all,
        container: args.container.clone().unwrap_or_default(),
        stream: stream.into(),
        ..ReadLogsRequest::default()
    };
    if is_task(&args.what) {
        request.task = context.task(&args.what)?;
    } else {
        let key = context.job(&args.what)?;
        request.namespace = key.namespace;
        request.job = key.name;
    }
    Ok(request)
}

/// Whether the text names a task: `t42` or `JOB[SLOT]`. A job with such a name is written with its namespace.
pub(super) fn is_task(text: &str) -> bool {
    let number = text.strip_prefix('t').filter(|digits| !digits.is_empty());
    text.contains('[') || number.is_some_and(|digits| digits.bytes().all(|b| b.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_names_are_distinguished_from_job_names() {
        for task in ["t1", "t42", "web[0]", "shop/web[12]"] {
            assert!(is_task(task), "{task}");
        }
        for job in ["web", "t", "t4a", "tx", "default/t42"] {
            assert!(!is_task(job), "{job}");
        }
    }
}
