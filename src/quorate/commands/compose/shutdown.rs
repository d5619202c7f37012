//! Docker Compose's shutdown timeout, and the signals that enforce it.

use std::time::Duration;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use futures::future::join_all;
use quorate_base::format_duration;
use quorate_model::JobSpec;
use quorate_wire::api::lifecycle::is_live;
use quorate_wire::api::{Job, SignalTaskRequest, Task};
use quorate_wire::status::Reason;

use super::deployed::Stack;
use super::progress::POLL;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::{Global, positive_duration};
use crate::cli::wait::has_reason;
use crate::commands::job::warn;
use crate::render::stack::service_name;

pub(super) const KILL: &str = "SIGKILL";
const SHORT_FLAG: &str = "shutdown_seconds";
/// The ID of the global flag, which this one replaces and whose value it sets.
const LONG_FLAG: &str = "timeout";

/// `-t SECONDS` and `--timeout SECONDS`. With a unit, `--timeout` is the global time limit, as in every other command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShutdownArgs {
    /// How long containers get to stop before they are killed.
    pub(super) grace: Option<Duration>,
    /// Whether the global time limit has received a value that was meant for `grace`.
    has_set_time_limit: bool,
}

fn seconds(text: &str) -> Option<Duration> {
    text.parse::<u32>().ok().map(|seconds| Duration::from_secs(seconds.into()))
}

impl Args for ShutdownArgs {
    fn augment_args(command: Command) -> Command {
        let short = Arg::new(SHORT_FLAG)
            .short('t')
            .value_name("SECONDS")
            .value_parser(value_parser!(u32))
            .help("Shutdown timeout, if it is shorter than stop_grace_period");
        let long = Arg::new(LONG_FLAG)
            .long("timeout")
            .value_name("SECONDS|TIME")
            .value_parser(|text: &str| seconds(text).map_or_else(|| positive_duration(text), Ok))
            .help("A plain number is the same as -t; with a unit, as in 90s, it is the command's time limit");
        command.arg(short).arg(long)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ShutdownArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let long = matches.get_raw(LONG_FLAG).and_then(|mut values| seconds(values.next()?.to_str()?));
        let short = matches.get_one::<u32>(SHORT_FLAG).map(|seconds| Duration::from_secs((*seconds).into()));
        Ok(Self { grace: short.or(long), has_set_time_limit: long.is_some() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl ShutdownArgs {
    /// Takes a plain number out of the global time limit. Call it before the client is created.
    pub(super) fn separate(self, global: &mut Global) {
        if self.has_set_time_limit {
            global.timeout = None;
        }
    }

    /// Warns of each service that its node kills sooner than the user has asked for.
    pub(super) fn warn_if_too_long<'a>(self, global: &Global, jobs: impl IntoIterator<Item = &'a Job>) {
        let Some(wanted) = self.grace else { return };
        for job in jobs {
            let spec = job.spec.clone().and_then(|spec| JobSpec::try_from(spec).ok());
            let own = spec.as_ref().and_then(JobSpec::main_container).map(|main| main.stop.grace);
            if let Some(own) = own.filter(|own| *own < wanted) {
                let service = service_name(job);
                let own = format_duration(own);
                warn(
                    global,
                    &format!("service {service} is killed after {own}: raise its stop_grace_period"),
                );
            }
        }
    }

    /// Runs `wait`, and kills the stopping tasks of `jobs` once the timeout has passed.
    pub(super) async fn enforce<T>(
        self,
        context: &Context,
        stack: &Stack,
        jobs: &[String],
        wait: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let Some(grace) = self.grace else { return wait.await };
        let kill = async {
            context.clock.sleep(grace).await;
            loop {
                match kill_stopping_tasks(context, stack, jobs).await {
                    Err(failure) if failure.exit != exit::UNAVAILABLE => return failure,
                    _ => context.clock.sleep(POLL).await,
                }
            }
        };
        tokio::select! {
            done = wait => done,
            failure = kill => Err(failure),
        }
    }

    /// No time at all.
    pub(super) const fn immediate() -> Self {
        Self { grace: Some(Duration::ZERO), has_set_time_limit: false }
    }
}

async fn kill_stopping_tasks(context: &Context, stack: &Stack, jobs: &[String]) -> Result<(), Failure> {
    let mut tasks = Vec::new();
    for job in jobs {
        tasks.extend(stack.tasks(context, job, false).await?);
    }
    // A live task may belong to a job that someone has started again.
    tasks.retain(|task| !is_live(task) && !task.node.is_empty() && !task.node_down);
    let sent = join_all(tasks.iter().map(|task| signal(context, task, KILL))).await;
    sent.into_iter().try_for_each(|sent| sent.map(drop))
}

/// Sends a signal. Returns false if the task has no running container.
pub(super) async fn signal(context: &Context, task: &Task, signal: &str) -> Result<bool, Failure> {
    let request = SignalTaskRequest { id: task.id.clone(), signal: signal.to_owned(), ..Default::default() };
    let absent = [Reason::TaskNotRunning, Reason::TaskNotFound];
    match Box::pin(context.client.signal_task(request)).await {
        Ok(_) => Ok(true),
        Err(error) if absent.into_iter().any(|reason| has_reason(&error, reason)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
