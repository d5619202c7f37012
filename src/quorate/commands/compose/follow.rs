//! The wait loop of every command that changes a stack. It shows what the managers report, and changes nothing.

mod display;
mod report;
mod step;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_base::{Mono, format_duration};
use quorate_client::Client;
use quorate_wire::api::{
    ConditionSeverity, GetStackOperationRequest, GetStackRequest, JobStatus, StackHealth, StackOperation,
    StackOperationState, StackServiceStatus, StackStatus,
};
use quorate_wire::common::duration;
use quorate_wire::status::Reason;

use self::display::Progress;
pub(super) use self::report::check_operation;
pub(super) use self::step::Goal;
use super::deployed::Stack;
use super::progress::{CANCEL_HINT, HINT, POLL};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::wait::has_reason;

/// How long a manager may hold a read until something changes. It is below the client's limit for one attempt.
const LONG_POLL: Duration = Duration::from_secs(1);
/// The time limit of one read, so that an outage cannot carry the wait far beyond its own limit.
const READ_LIMIT: Duration = Duration::from_secs(10);
/// Coalesces bursts of changes.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// How long a first certificate or DNS record is awaited. Most that fail do so sooner.
const SITE_WAIT: Duration = Duration::from_secs(10);

/// What to wait for.
#[derive(Default)]
pub(super) struct Follow {
    /// The operation that the request has recorded. The services count only once it has ended.
    pub(super) operation: Option<StackOperation>,
    /// The revision of the write. Earlier failures are not this command's.
    pub(super) revision: u64,
    pub(super) goal: Goal,
    /// The jobs whose services must reach the goal.
    pub(super) jobs: Vec<String>,
    /// Further services that must reach it.
    pub(super) services: Vec<String>,
    /// The deployment that the write has started, by job.
    pub(super) versions: BTreeMap<String, u32>,
    /// The jobs that must be gone.
    pub(super) removed: Vec<String>,
    /// The shutdown timeout, which extends the default time limit.
    pub(super) grace: Option<Duration>,
    /// Shows no progress, because the command prints logs meanwhile.
    pub(super) is_quiet: bool,
}

/// How a wait has ended.
pub(super) struct Outcome {
    pub(super) operation: Option<StackOperation>,
    /// False if something was not worth waiting for, such as a promotion or the order of a certificate.
    pub(super) is_complete: bool,
    pub(super) health: StackHealth,
}

/// Waits for the goal. With [`Goal::Operation`] the caller gets a failed operation too, and must [`check_operation`].
pub(super) async fn run(context: &Context, stack: &Stack, follow: Follow) -> Result<Outcome, Failure> {
    let wait = Wait {
        context,
        client: context.client.with_deadline(READ_LIMIT.min(context.wait_timeout())),
        stack,
        progress: Progress::new(context, follow.is_quiet),
        follow,
        status: StackStatus::default(),
        etag: String::new(),
        changed_at: context.clock.monotonic(),
    };
    tokio::select! {
        outcome = Box::pin(wait.run()) => outcome,
        Ok(()) = tokio::signal::ctrl_c() => {
            let failure = Failure::new(exit::INTERRUPTED, "stopped waiting; the operation continues");
            Err(failure.hint(HINT).hint(CANCEL_HINT))
        }
    }
}

struct Wait<'a> {
    context: &'a Context,
    client: Client,
    stack: &'a Stack,
    follow: Follow,
    /// The last status, with only the services that the command waits for.
    status: StackStatus,
    etag: String,
    progress: Progress,
    /// When the task counts of those services last changed.
    changed_at: Mono,
}

impl Wait<'_> {
    async fn run(mut self) -> Result<Outcome, Failure> {
        let context = self.context;
        let grace = self.follow.grace.unwrap_or_default();
        let limit = context.global.timeout.unwrap_or(context.wait_timeout() + grace);
        let mut counted_from = context.clock.monotonic();
        let mut over_since = None;
        loop {
            let revision_before = self.running_operation().map(|operation| operation.revision);
            let outage = match self.read(LONG_POLL.min(limit / 2)).await {
                Ok(()) => None,
                // The next leader carries on, and so does the wait.
                Err(failure) if failure.exit == exit::UNAVAILABLE => Some(failure),
                Err(failure) => return Err(failure),
            };
            let now = context.clock.monotonic();
            let running = self.running_operation().cloned();
            let rows = step::rows(&self.status.services, self.follow.goal, now.since(self.changed_at));
            self.progress.show(context, self.stack, &self.follow, &rows).await;

            // The default limit is for a wait in which nothing happens. The leader has deadlines for updates.
            let has_advanced = running.as_ref().map(|operation| operation.revision) != revision_before;
            let is_updating = outage.is_none() && self.status.services.iter().any(|service| service.updating);
            if context.global.timeout.is_none() && (has_advanced || is_updating) {
                counted_from = now;
            }
            let is_late = now.since(counted_from) >= limit;
            match (outage, running) {
                (Some(failure), _) if is_late => return Err(failure.detail("the request was accepted")),
                (None, Some(operation)) if is_late => return Err(timed_out(&operation, limit)),
                (None, None) => {
                    report::check_request(self.stack, &self.follow, &self.status)?;
                    let is_over = step::is_over(&rows) && self.follow.removed.is_empty();
                    let awaits_site = is_over
                        && self.has_pending_site()
                        && now.since(*over_since.get_or_insert(now)) < SITE_WAIT;
                    if is_late || (is_over && !awaits_site) {
                        return report::conclude(context, self.stack, self.follow, &self.status, &rows).await;
                    }
                }
                _ => {}
            }
            context.clock.sleep(MIN_INTERVAL).await;
        }
    }

    /// Whether a service's first certificate or DNS records are on their way.
    fn has_pending_site(&self) -> bool {
        let is_awaited = |name: &str| self.status.services.iter().any(|service| service.name == name);
        matches!(self.follow.goal, Goal::Healthy | Goal::RolledOut)
            && self.status.conditions.iter().any(|one| {
                one.severity() == ConditionSeverity::Pending
                    && matches!(one.kind.as_str(), "certificate" | "dns")
                    && is_awaited(&one.service)
            })
    }

    fn running_operation(&self) -> Option<&StackOperation> {
        self.follow.operation.as_ref().filter(|operation| operation.state() == StackOperationState::Running)
    }

    /// The operation and the status are read linearizably whatever `--consistency` says, because a state
    /// from before the write would pass for its result.
    async fn read(&mut self, wait: Duration) -> Result<(), Failure> {
        if let Some(operation) = self.running_operation() {
            let request = GetStackOperationRequest {
                namespace: self.stack.namespace.clone(),
                name: self.stack.name.clone(),
                id: operation.id.clone(),
                wait: Some(duration(wait)),
                after_revision: operation.revision,
                read: None,
            };
            let response = self.client.get_stack_operation(request).await?;
            self.progress.observe(self.context, response.meta.as_ref());
            self.follow.operation = response.operation;
            // This read has waited already, so the next one must not.
            self.etag.clear();
        }
        if self.follow.goal != Goal::Operation {
            self.read_status(if self.follow.removed.is_empty() { wait } else { POLL.min(wait) }).await?;
        }
        if !self.follow.removed.is_empty() {
            let mut jobs = self.stack.jobs(self.context, &[]).await?;
            // Like its other services, `up -d` does not wait for a node that is down.
            jobs.retain(|job| {
                self.follow.goal != Goal::Started || job.counts.is_none_or(|counts| counts.unknown == 0)
            });
            // A job that stays until its successors are healthy is not awaited once they have failed.
            let unchanged_for = self.context.clock.monotonic().since(self.changed_at);
            let rows = step::rows(&self.status.services, self.follow.goal, unchanged_for);
            let is_settled = self.running_operation().is_none() && step::is_over(&rows);
            let has_succeeded = rows.iter().all(|(_, step)| *step == step::Step::Done);
            if self.follow.goal == Goal::Started || (is_settled && !has_succeeded) {
                jobs.retain(|job| job.status() == JobStatus::Purging);
            }
            self.follow.removed.retain(|name| jobs.iter().any(|job| job.name == *name));
        }
        Ok(())
    }

    async fn read_status(&mut self, wait: Duration) -> Result<(), Failure> {
        let is_repeated = !self.etag.is_empty();
        let request = GetStackRequest {
            namespace: self.stack.namespace.clone(),
            name: self.stack.name.clone(),
            read: None,
            since_revision: self.follow.revision,
            known_etag: self.etag.clone(),
            wait: Some(duration(wait)),
        };
        let mut status = match self.client.get_stack(request).await {
            Ok(response) => {
                self.progress.observe(self.context, response.meta.as_ref());
                self.etag = response.etag;
                response.stack.unwrap_or_default()
            }
            Err(error) if has_reason(&error, Reason::ResourceNotFound) => StackStatus::default(),
            Err(error) => return Err(error.into()),
        };
        let Follow { jobs, services, .. } = &self.follow;
        status.services.retain(|service| jobs.contains(&service.job) || services.contains(&service.name));
        // During the operation, the verdicts may be about tasks that it is going to replace.
        if is_repeated {
            step::keep_crash_loops(&self.status.services, &mut status.services);
        }
        let counts = |service: &StackServiceStatus| service.counts;
        if !status.services.iter().map(counts).eq(self.status.services.iter().map(counts)) {
            self.changed_at = self.context.clock.monotonic();
        }
        self.status = status;
        Ok(())
    }
}

fn timed_out(operation: &StackOperation, limit: Duration) -> Failure {
    let what = match operation.waiting_for.as_slice() {
        [] => "the leader".to_owned(),
        waiting_for => waiting_for.join(" and "),
    };
    let message = format!("waited {} for {what}; the operation continues", format_duration(limit));
    Failure::new(exit::UNAVAILABLE, message).hint(HINT).hint(CANCEL_HINT)
}
