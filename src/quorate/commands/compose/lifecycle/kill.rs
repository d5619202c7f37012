//! `compose kill`

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures::FutureExt as _;
use futures::future::join_all;
use quorate_wire::api::lifecycle::needs_stop;
use quorate_wire::api::{Job, Task};
use tokio::signal::unix::SignalKind;

use super::{Verb, stop};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::display::Display;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::general::ChangeArgs;
use crate::commands::compose::progress::POLL;
use crate::commands::compose::selection::Selection;
use crate::commands::compose::shutdown::{self, KILL, ShutdownArgs};
use crate::commands::job::warn;
use crate::commands::task::exec::terminal;

const EXAMPLES: &str = "\
After KILL, TERM or INT, the services stay stopped until start or up. Any other signal is only delivered.

Examples:
  # Stop a service that hangs
  quorate compose kill worker
  # Ask a server to reload its configuration
  quorate compose kill -s HUP proxy";

const KILL_VERB: Verb = Verb { infinitive: "kill", past: "killed" };
const SIGNAL_VERB: Verb = Verb { infinitive: "signal", past: "signalled" };
/// How long an agent may take to reconnect, as after an election, before its containers are stopped unfrozen.
const FREEZE_PATIENCE: Duration = Duration::from_secs(10);
/// The signals that tasks accept, with their numbers on Linux.
const SIGNALS: [(&str, &str); 10] = [
    ("SIGHUP", "1"),
    ("SIGINT", "2"),
    ("SIGQUIT", "3"),
    (KILL, "9"),
    ("SIGUSR1", "10"),
    ("SIGUSR2", "12"),
    ("SIGTERM", "15"),
    ("SIGCONT", "18"),
    ("SIGSTOP", "19"),
    ("SIGWINCH", "28"),
];

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct KillArgs {
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
    /// The signal, by name or number
    #[arg(short, long, default_value = KILL, value_parser = signal_arg)]
    signal: String,
    /// Include the services that are no longer in the file, or whose profile is off
    #[arg(long, conflicts_with = "services")]
    remove_orphans: bool,
}

fn signal_arg(text: &str) -> Result<String, String> {
    let upper = text.to_ascii_uppercase();
    let wanted = format!("SIG{}", upper.strip_prefix("SIG").unwrap_or(&upper));
    let found = SIGNALS.into_iter().find(|(name, number)| *name == wanted || *number == text);
    let names = || SIGNALS.map(|(name, _)| name).join(", ");
    found.map(|(name, _)| name.to_owned()).ok_or_else(|| format!("use one of {}", names()))
}

pub(super) async fn run(context: &Context, args: KillArgs) -> Result<(), Failure> {
    let selection = Selection::of(context, &args.change.project, &args.services).await?;
    let stack = &selection.stack;
    let signal = args.signal.as_str();
    let stops = matches!(signal, KILL | "SIGTERM" | "SIGINT");
    if stops && args.services.is_empty() && !args.remove_orphans {
        stop::warn_of_others(context, &selection);
    }
    let mut jobs = Vec::new();
    let mut tasks = Vec::new();
    for job in if args.remove_orphans { &selection.all } else { &selection.chosen } {
        let mut own = stack.tasks(context, &job.name, false).await?;
        own.retain(|task| !task.node.is_empty());
        if !own.is_empty() || (stops && needs_stop(job)) {
            jobs.push(job);
        }
        tasks.extend(own);
    }
    let dry_run = args.change.dry_run;
    if stops {
        if !dry_run && !jobs.is_empty() {
            tasks.retain(|task| !task.node_down);
            end(context, stack, &jobs, &tasks, signal).await?;
        }
        return KILL_VERB.report(context, stack, dry_run, jobs);
    }
    if !dry_run {
        let reached = send(context, &tasks, signal).await?;
        jobs.retain(|job| reached.iter().any(|task| task.job == job.name));
    }
    SIGNAL_VERB.report(context, stack, dry_run, jobs)
}

/// Stops the jobs with this signal. They are marked as stopped first, or their containers would be restarted.
async fn end(
    context: &Context,
    stack: &Stack,
    jobs: &[&Job],
    tasks: &[Task],
    signal: &str,
) -> Result<(), Failure> {
    // Until the jobs are marked, an interruption would leave containers frozen for good, so it has to wait.
    let mut interrupt = terminal::signals(SignalKind::interrupt())?;
    let mut terminate = terminal::signals(SignalKind::terminate())?;
    let mut hangup = terminal::signals(SignalKind::hangup())?;
    let interrupted = async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    };
    let interrupted = interrupted.shared();
    Box::pin(mark_stopped(context, stack, jobs, tasks, signal, interrupted.clone())).await?;
    tokio::select! {
        ended = Box::pin(signal_and_wait(context, stack, jobs, tasks, signal)) => return ended,
        () = interrupted => {}
    }
    if signal == KILL {
        // If this fails, the nodes kill the containers after their grace period.
        let _killed = send(context, tasks, KILL).await;
    }
    let failure = Failure::new(exit::INTERRUPTED, "stopped waiting; the services continue to stop");
    Err(failure.hint("quorate compose ps    check progress"))
}

async fn mark_stopped(
    context: &Context,
    stack: &Stack,
    jobs: &[&Job],
    tasks: &[Task],
    signal: &str,
    interrupted: impl Future<Output = ()>,
) -> Result<(), Failure> {
    if signal == KILL {
        for job in jobs {
            stop::request(context, stack, job, true).await?;
        }
        // Stopping a job sends its stop signal, on which a killed program must not act.
        freeze(context, tasks, interrupted).await;
    }
    for job in jobs {
        if let Err(failure) = stop::request(context, stack, job, false).await {
            // A frozen container would look like a running one.
            let _thawed = send(context, tasks, "SIGCONT").await;
            return Err(
                failure.first_hint("repeat quorate compose kill; until then, containers may be frozen")
            );
        }
    }
    Ok(())
}

/// Freezes the containers, and warns of each node where that fails. Older managers refuse it, and the kill works without.
async fn freeze(context: &Context, tasks: &[Task], interrupted: impl Future<Output = ()>) {
    let mut failures = failures_by_node(context, tasks, "SIGSTOP").await;
    if failures.values().any(is_unreachable) {
        failures = await_nodes(context, tasks, interrupted).await;
        let reachable = tasks.iter().filter(|task| !failures.contains_key(&task.node));
        let reachable: Vec<Task> = reachable.cloned().collect();
        failures.extend(failures_by_node(context, &reachable, "SIGSTOP").await);
    }
    for (node, failure) in failures {
        let warning = format!("programs on node {node} may act on their stop signal: {}", failure.message());
        warn(&context.global, &warning);
    }
}

/// Waits for the nodes of these tasks to be reachable, and returns the failures that remain.
///
/// It asks with `SIGCONT`: a container that stayed frozen meanwhile could be restarted by its liveness probe.
async fn await_nodes(
    context: &Context,
    tasks: &[Task],
    interrupted: impl Future<Output = ()>,
) -> BTreeMap<String, Failure> {
    let patience = context.global.timeout.map_or(FREEZE_PATIENCE, |limit| limit.min(FREEZE_PATIENCE));
    let began = context.clock.monotonic();
    let mut interrupted = pin!(interrupted);
    Display::new(context).line(context, "waiting for nodes that are out of reach".to_owned());
    loop {
        let failures = failures_by_node(context, tasks, "SIGCONT").await;
        let is_late = context.clock.monotonic().since(began) >= patience;
        if is_late || !failures.values().any(is_unreachable) {
            return failures;
        }
        tokio::select! {
            () = &mut interrupted => return failures,
            () = context.clock.sleep(POLL) => {}
        }
    }
}

const fn is_unreachable(failure: &Failure) -> bool {
    failure.exit == exit::UNAVAILABLE
}

/// Signals every task, and returns one failure for each node that has any.
async fn failures_by_node(context: &Context, tasks: &[Task], signal: &str) -> BTreeMap<String, Failure> {
    let outcomes = join_all(tasks.iter().map(|task| shutdown::signal(context, task, signal))).await;
    let failed = tasks.iter().zip(outcomes).filter_map(|(task, outcome)| Some((task, outcome.err()?)));
    failed.map(|(task, failure)| (task.node.clone(), failure)).collect()
}

async fn signal_and_wait(
    context: &Context,
    stack: &Stack,
    jobs: &[&Job],
    tasks: &[Task],
    signal: &str,
) -> Result<(), Failure> {
    let shutdown = if signal == KILL {
        ShutdownArgs::immediate()
    } else {
        let sent = send(context, tasks, signal).await;
        sent.map_err(|failure| failure.detail("the services continue to stop"))?;
        ShutdownArgs::default()
    };
    stop::confirm(&stop::await_end(context, stack, jobs, shutdown).await?)
}

/// Signals every task, and returns those that had a running container.
async fn send<'a>(context: &Context, tasks: &'a [Task], signal: &str) -> Result<Vec<&'a Task>, Failure> {
    let outcomes = join_all(tasks.iter().map(|task| shutdown::signal(context, task, signal))).await;
    let mut reached = Vec::new();
    let mut failures = Vec::new();
    for (task, outcome) in tasks.iter().zip(outcomes) {
        match outcome {
            Ok(was_running) => reached.extend(was_running.then_some(task)),
            Err(failure) => failures.push(failure),
        }
    }
    Failure::of_all(failures).map_or(Ok(reached), Err)
}
