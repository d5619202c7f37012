//! Waits until the standby copies of a stack have what a one-off command has written (ADR 0077).

use std::time::Duration;

use quorate_wire::api::{Job, JobStatus, Task, TaskState};

use super::submit::Submitted;
use super::waiting::{SILENT, read};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::display::Display;
use crate::commands::job::warn;
use crate::render::words::printable;

/// The pause between two reads doubles up to the second value, because most stacks have no copy to wait for.
const FIRST_POLL: Duration = Duration::from_millis(10);
const MAX_POLL: Duration = Duration::from_millis(250);
/// How long the managers may take to learn of the success. That covers an election, or the loss of the command's node.
const REPORT_PATIENCE: Duration = Duration::from_secs(30);

/// What the cluster knows about a command that has exited with 0.
#[derive(Debug, PartialEq, Eq)]
enum Standing {
    /// Its node has yet to report that.
    Unreported,
    /// Its node went down before it could.
    NodeDown,
    /// It waits for this.
    Awaiting(String),
    /// A failover has taken the stack's data back to before its end.
    Undone,
    /// There is nothing to wait for.
    Settled,
}

impl Standing {
    fn of(job: &Job, tasks: &[Task]) -> Self {
        let has_succeeded = tasks.iter().any(|task| task.state() == TaskState::Complete);
        match job.status() {
            JobStatus::Failed if has_succeeded => Self::Undone,
            JobStatus::Active if !job.waiting_for.is_empty() => {
                Self::Awaiting(job.waiting_for.join(", and for "))
            }
            JobStatus::Active if !has_succeeded && tasks.iter().any(|task| task.node_down) => Self::NodeDown,
            JobStatus::Active => Self::Unreported,
            _ => Self::Settled,
        }
    }
}

/// Fails only if the stack is known to have a copy that lacks the writes.
pub(super) async fn until_copied(context: &Context, submitted: &Submitted) -> Result<(), Failure> {
    let began = context.clock.monotonic();
    let mut display = Display::new(context);
    let mut pause = FIRST_POLL;
    let mut awaited = None;
    let mut shown = None;
    loop {
        let standing = match read(context, submitted, &submitted.job.name).await {
            Ok((job, tasks)) => Standing::of(&job, &tasks),
            Err(failure) if failure.exit == exit::UNAVAILABLE => Standing::Unreported,
            // The job was removed, or this client may not read it.
            Err(_) => Standing::Settled,
        };
        match standing {
            Standing::Settled => return Ok(()),
            Standing::Undone => return Err(undone()),
            Standing::NodeDown => {
                warn_unconfirmed(context, "its node has gone down");
                return Ok(());
            }
            Standing::Awaiting(what) => awaited = Some(printable(&what)),
            Standing::Unreported => {}
        }
        let waited = context.clock.monotonic().since(began);
        match &awaited {
            None if waited >= REPORT_PATIENCE.min(context.wait_timeout()) => {
                warn_unconfirmed(context, "the managers have not learned of that");
                return Ok(());
            }
            Some(what) if waited >= context.wait_timeout() => {
                let text = format!("the command has succeeded, but time ran out while waiting for {what}");
                return Err(Failure::new(exit::UNAVAILABLE, text));
            }
            Some(what) if waited >= SILENT && awaited != shown => {
                display.note(context, &format!("waiting for {what}"));
                shown.clone_from(&awaited);
            }
            _ => {}
        }
        context.clock.sleep(pause).await;
        pause = (pause * 2).min(MAX_POLL);
    }
}

fn undone() -> Failure {
    Failure::new(exit::FAILED, "the command has succeeded, but a failover may have lost what it wrote")
        .hint("check the data, and run the command again if its changes are missing")
}

fn warn_unconfirmed(context: &Context, why: &str) {
    warn(
        &context.global,
        &format!("the command has succeeded, but {why}, so a failover can lose its writes"),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standing(status: JobStatus, waiting_for: &[&str], state: TaskState, node_down: bool) -> Standing {
        let waiting_for = waiting_for.iter().map(ToString::to_string).collect();
        let job = Job { status: status.into(), waiting_for, ..Job::default() };
        Standing::of(&job, &[Task { state: state.into(), node_down, ..Task::default() }])
    }

    #[test]
    fn only_a_job_that_fails_despite_its_success_was_undone() {
        assert_eq!(standing(JobStatus::Failed, &[], TaskState::Complete, true), Standing::Undone);
        assert_eq!(standing(JobStatus::Failed, &[], TaskState::Shutdown, false), Standing::Settled);
        assert_eq!(standing(JobStatus::Complete, &[], TaskState::Complete, false), Standing::Settled);
        assert_eq!(standing(JobStatus::Purging, &[], TaskState::Running, false), Standing::Settled);
    }

    #[test]
    fn the_wait_outlasts_the_node_once_the_success_is_recorded() {
        let awaiting = Standing::Awaiting("a copy".to_owned());
        assert_eq!(standing(JobStatus::Active, &["a copy"], TaskState::Complete, true), awaiting);
        assert_eq!(standing(JobStatus::Active, &[], TaskState::Running, false), Standing::Unreported);
        assert_eq!(standing(JobStatus::Active, &[], TaskState::Running, true), Standing::NodeDown);
    }
}
