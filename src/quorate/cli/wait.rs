//! Waits for a job to converge and reports progress.

mod deployment;
pub(crate) mod display;
mod errors;
pub(crate) mod poll;
mod pulls;
mod verdict;

use std::cell::Cell;
use std::time::Duration;

use quorate_base::Mono;
use quorate_client::ClientError;
use quorate_wire::api::{
    DeploymentStatus, GetJobRequest, Job, ListJobHealthRequest, ListTasksRequest, ObjectKind,
    StackServiceStatus, TaskState, WatchRequest,
};
use quorate_wire::common;
use quorate_wire::status::Reason;

use self::deployment::Follower;
pub(crate) use self::deployment::with_last_output;
use self::display::Display;
pub(crate) use self::errors::given_up;
use self::errors::{failed, interrupted, key, timed_out};
use self::pulls::Pulls;
pub(crate) use self::verdict::UNPLACEABLE;
use self::verdict::{Judge, Verdict};
use super::context::{Context, JobKey, stale};
use super::failure::Failure;
use super::watch::feed::{Feed, FeedEvent};
use crate::cli::exit;
use crate::render::progress::Observation;

/// Polling interval after a change.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Polling interval after backing off.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Polling interval while a watch is active.
const WATCHED_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Interval for re-evaluating the last observation, since some verdicts depend on time.
const EVALUATE_INTERVAL: Duration = Duration::from_millis(500);
/// Polling interval while the tasks must only stay up, which no event announces.
const VERIFY_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of tasks to fetch. The job's counts still cover all tasks.
const MAX_TASKS: u32 = 1000;

/// The condition to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The job matches its latest spec.
    Settled,
    /// The job has its number of replicas, whatever becomes of its deployment.
    Scaled,
    /// A rotation or restart has replaced the job's tasks. Like `Settled`, unless it left a deployment held back.
    Refreshed,
    /// The job has been purged.
    Purged,
}

impl Goal {
    /// Whether the outcome of the job's deployment decides the wait.
    fn follows_deployment(self) -> bool {
        matches!(self, Self::Settled | Self::Refreshed)
    }
}

/// Parameters of a wait.
pub(crate) struct Waiting<'a> {
    pub(crate) key: &'a JobKey,
    /// Revision of the write. Older reads are ignored.
    pub(crate) revision: u64,
    pub(crate) goal: Goal,
    pub(crate) start: Mono,
    /// The job version that the write left, if there was a write.
    pub(crate) version: Option<u32>,
    /// Shared by the waits of one command. Without `--timeout`, a running deployment extends it.
    pub(crate) deadline: &'a Cell<Mono>,
}

/// The result of one poll.
enum Seen {
    /// No manager responded, or it has not applied the write yet.
    Nothing,
    Gone,
    Observation(Box<Judged>),
}

/// A job with the cluster's verdict on it.
#[derive(PartialEq)]
struct Judged {
    observed: Observation,
    status: StackServiceStatus,
}

/// Runs `work` until Ctrl-C. A single listener covers all of it, so no signal is lost between await points.
pub(crate) async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::select! {
        // A wait inside `work` says more about the interruption.
        biased;
        done = work => done,
        // Without a signal handler the default one still ends the process.
        Ok(()) = tokio::signal::ctrl_c() => Err(Failure::silent(exit::INTERRUPTED)),
    }
}

/// Waits for the goal and returns the final job, or `None` if it was purged. An error or Ctrl-C does not cancel
/// the operation on the cluster.
pub(crate) async fn wait(context: &Context, waiting: &Waiting<'_>) -> Result<Option<Job>, Failure> {
    let mut display = Display::new(context);
    let mut follower = Follower::new(waiting);
    let end = tokio::select! {
        end = Box::pin(watch(context, waiting, &mut display, &mut follower)) => end,
        // Without a signal handler the default one still ends the process.
        Ok(()) = tokio::signal::ctrl_c() => Err(interrupted(waiting)),
    };
    display.close();
    follower.conclude(end)
}

/// Re-reads the job on every watch event until the goal is met. If the watch fails, polls with stale reads and
/// backs off while nothing changes.
async fn watch(
    context: &Context,
    waiting: &Waiting<'_>,
    display: &mut Display,
    follower: &mut Follower,
) -> Result<Option<Job>, Failure> {
    let mut judge = Judge::new(waiting.goal);
    let mut feed = Feed::new(&context.client, watch_request(waiting));
    let mut pause = MIN_POLL_INTERVAL;
    let mut last = None;
    let mut pulls = Pulls::new(context.clock.monotonic());
    let mut since_revision = waiting.revision;
    loop {
        // Read first: the goal may already be met.
        let seen = poll(context, waiting, &mut feed, display, &mut since_revision).await?;
        let polled = context.clock.monotonic();
        let has_response = !matches!(seen, Seen::Nothing);
        match seen {
            Seen::Gone if waiting.goal == Goal::Purged => return Ok(None),
            Seen::Gone => {
                return Err(Failure::new(
                    exit::ERROR,
                    format!("job {} was removed while waiting", key(waiting)),
                ));
            }
            Seen::Nothing => {}
            Seen::Observation(judged) if let Some(note) = follower.refreshed(&judged.observed) => {
                display.note(context, &note);
                return Ok(Some(judged.observed.job));
            }
            Seen::Observation(judged) => {
                Box::pin(follower.observe(context, &judged.observed, display)).await?;
                pause = if last.as_ref() == Some(&judged) {
                    (pause * 3 / 2).min(MAX_POLL_INTERVAL)
                } else {
                    MIN_POLL_INTERVAL
                };
                last = Some(judged);
            }
        }
        // Some verdicts depend on time, so the last observation is evaluated until the next read is due.
        let mut is_read_due = false;
        while !is_read_due {
            let now = context.clock.monotonic();
            let mut rest = waiting.deadline.get().since(now);
            // No event would repeat a read that failed, so that one is retried soon.
            let can_rely_on_watch = feed.is_active() && has_response;
            let mut interval = if can_rely_on_watch { WATCHED_POLL_INTERVAL } else { pause };
            if let Some(judged) = &last {
                if display.has_details() {
                    pulls.ask(context, &judged.observed).await;
                }
                match show(context, waiting, display, &mut judge, (judged, &pulls))? {
                    // Confirm success with a fresh read.
                    Step::Done if now.since(polled) >= MIN_POLL_INTERVAL => break,
                    Step::Done => return Ok(last.map(|judged| judged.observed.job)),
                    Step::After(delay) => rest = rest.min(delay),
                    Step::Verify(delay) => {
                        rest = rest.min(delay);
                        interval = interval.min(VERIFY_INTERVAL);
                    }
                }
            }
            if now >= waiting.deadline.get() {
                return Err(timed_out(context, waiting, last.as_ref().map(|judged| &judged.observed)));
            }
            let next = polled.saturating_add(interval);
            is_read_due = now >= next;
            rest = rest.min(next.since(now)).max(Duration::from_millis(1));
            tokio::select! {
                heard = feed.next(), if !is_read_due => match heard {
                    // Coalesce bursts of changes.
                    FeedEvent::Change => {
                        let earliest = polled.saturating_add(MIN_POLL_INTERVAL);
                        context.clock.sleep_until(earliest.min(waiting.deadline.get())).await;
                        is_read_due = true;
                    }
                    FeedEvent::Leader(words) => display.note(context, &words),
                    FeedEvent::Lost => {}
                },
                () = context.clock.sleep(rest), if !is_read_due => {}
                else => {}
            }
        }
    }
}

enum Step {
    Done,
    /// Evaluate again after this delay.
    After(Duration),
    /// The same, and ask the cluster again soon.
    Verify(Duration),
}

/// Displays and evaluates an observation.
fn show(
    context: &Context,
    waiting: &Waiting<'_>,
    display: &mut Display,
    judge: &mut Judge,
    (Judged { observed, status }, pulls): (&Judged, &Pulls),
) -> Result<Step, Failure> {
    let now = context.clock.monotonic();
    let verdict = judge.judge(observed, status, now);
    let verifying = verdict == Verdict::Verifying;
    let delay = display
        .show(context, &pulls.within(observed), verifying, now.since(waiting.start))
        .min(EVALUATE_INTERVAL);
    match verdict {
        Verdict::Pending => Ok(Step::After(delay)),
        Verdict::Verifying => Ok(Step::Verify(delay)),
        Verdict::Done => Ok(Step::Done),
        Verdict::Failed => Err(failed(waiting, observed, context.now())),
        Verdict::Stopped => {
            Err(Failure::new(exit::ERROR, format!("job {} was stopped while waiting", key(waiting))))
        }
        Verdict::GivenUp => Err(given_up(&key(waiting), observed, context.now())),
        Verdict::Unplaced => Err(timed_out(context, waiting, Some(observed))),
    }
}

/// The watch request for the job and its tasks.
fn watch_request(waiting: &Waiting<'_>) -> WatchRequest {
    WatchRequest {
        kinds: vec![ObjectKind::Job.into(), ObjectKind::Task.into()],
        namespace: waiting.key.namespace.clone(),
        job: waiting.key.name.clone(),
        ..WatchRequest::default()
    }
}

/// Failures up to `since_revision` do not count. If it is 0, this read sets it.
async fn poll(
    context: &Context,
    waiting: &Waiting<'_>,
    feed: &mut Feed,
    display: &mut Display,
    since_revision: &mut u64,
) -> Result<Seen, Failure> {
    let JobKey { namespace, name } = waiting.key;
    // Stale reads keep working during elections; the revision shows whether they include the write.
    let min = waiting.revision.max(feed.revision());
    let read = stale().map(|read| common::ReadOptions { min_revision: feed.revision(), ..read });
    // The verdict comes first, so that a job that is reported as healthy is never shown as it was before.
    let request = ListJobHealthRequest {
        namespace: namespace.clone(),
        name: name.clone(),
        read: read.clone(),
        since_revision: *since_revision,
    };
    let verdict = match context.client.list_job_health(request).await {
        Ok(response) if response.meta.as_ref().is_none_or(|meta| meta.applied_revision < min) => {
            return Ok(Seen::Nothing);
        }
        Ok(response) => response,
        Err(ClientError::Deadline { .. } | ClientError::Unreachable { .. }) => return Ok(Seen::Nothing),
        Err(error) => return Err(error.into()),
    };
    let request = GetJobRequest { namespace: namespace.clone(), name: name.clone(), read: read.clone() };
    let job = match context.client.get_job(request).await {
        Ok(response) => response,
        // A lagging manager also reports this, so confirm it.
        Err(error) if has_reason(&error, Reason::JobNotFound) => return gone(context, waiting).await,
        Err(ClientError::Deadline { .. } | ClientError::Unreachable { .. }) => return Ok(Seen::Nothing),
        Err(error) => return Err(error.into()),
    };
    let meta = job.meta.unwrap_or_default();
    if let Some(words) = feed.leads(&meta.leader) {
        display.note(context, &words);
    }
    if meta.applied_revision < min {
        return Ok(Seen::Nothing);
    }
    let request = ListTasksRequest {
        namespace: namespace.clone(),
        job: name.clone(),
        include_ended: true,
        page_size: MAX_TASKS,
        read,
        ..ListTasksRequest::default()
    };
    let Ok(page) = context.client.list_tasks(request.clone()).await else { return Ok(Seen::Nothing) };
    let has_more = !page.next_page_token.is_empty();
    let mut observed = Observation { job: job.job.unwrap_or_default(), tasks: page.tasks };
    let pending = observed.job.counts.is_some_and(|counts| counts.pending > 0);
    if pending && has_more && observed.unsettled().is_empty() {
        // The tasks that the job waits for are beyond the first page.
        let request = ListTasksRequest { states: vec![TaskState::Pending.into()], ..request };
        observed.tasks.extend(context.client.list_tasks(request).await.unwrap_or_default().tasks);
    }
    // While the leader enforces the deployment's own deadlines, only `--timeout` limits the wait.
    let is_deploying = observed.deployment().is_some_and(|one| one.status() == DeploymentStatus::Running);
    let is_blocked = !observed.job.waiting_for.is_empty();
    let has_leader = !meta.leader.is_empty();
    let leader_will_end_it = is_deploying && !is_blocked && has_leader;
    if leader_will_end_it && context.global.timeout.is_none() {
        waiting.deadline.set(context.clock.monotonic().saturating_add(context.wait_timeout()));
    }
    if *since_revision == 0 {
        *since_revision = meta.applied_revision;
    }
    let status = verdict.status.unwrap_or_default();
    let has_changed_since = status.version != observed.job.version;
    Ok(if has_changed_since {
        Seen::Nothing
    } else {
        Seen::Observation(Box::new(Judged { observed, status }))
    })
}

/// Confirms with a linearizable read that the job does not exist.
async fn gone(context: &Context, waiting: &Waiting<'_>) -> Result<Seen, Failure> {
    let JobKey { namespace, name } = waiting.key;
    let request = GetJobRequest { namespace: namespace.clone(), name: name.clone(), read: None };
    match context.client.get_job(request).await {
        Err(error) if has_reason(&error, Reason::JobNotFound) => Ok(Seen::Gone),
        _ => Ok(Seen::Nothing),
    }
}

/// Whether a stream has ended because a manager or an agent is away, so that it can be begun again.
pub(crate) fn is_interruption(failure: &Failure) -> bool {
    let reasons = [Reason::TransferInterrupted, Reason::AgentUnreachable, Reason::NoLeader];
    reasons.into_iter().any(|reason| failure.has_reason(reason)) || failure.exit == exit::UNAVAILABLE
}

pub(crate) fn has_reason(error: &ClientError, reason: Reason) -> bool {
    matches!(error, ClientError::Api { error, .. } if error.reason == reason)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[tokio::test]
    async fn an_interrupt_between_await_points_is_not_lost() {
        let work = async {
            // Let the signal handler be installed.
            tokio::task::yield_now().await;
            let me = std::process::id().to_string();
            assert!(Command::new("kill").args(["-INT", &me]).status().unwrap().success());
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let ended: Result<(), Failure> = interruptible(work).await;
        assert_eq!(ended.unwrap_err().exit, exit::INTERRUPTED);
    }
}
