//! Follows the deployment that a command waits for, and explains its failure.

use std::time::Duration;

use quorate_client::LogEvent;
use quorate_wire::api::{
    Deployment, DeploymentStatus, GetDeploymentRequest, Job, ReadLogsRequest, RefreshPhase,
};

use super::display::Display;
use super::{Goal, Waiting};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::redact;
use crate::render::deployment::{name, next_steps, reason, status, strategy};
use crate::render::job::tasks;
use crate::render::progress::Observation;
use crate::render::words::{printable, shortened};

/// How many lines of the failed task's output are shown.
const LOG_LINES: u32 = 10;
/// The maximum length of such a line.
const LOG_WIDTH: usize = 300;
/// The time limit for reading them.
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Follower {
    goal: Goal,
    /// Deployments of later versions are not the command's own.
    version: Option<u32>,
    /// Whether the command only waits, and so may have missed the failure.
    joined_late: bool,
    announced: bool,
    /// The error to report once the rollback has ended.
    rolled_back: Option<Failure>,
}

impl Follower {
    pub(super) fn new(waiting: &Waiting<'_>) -> Self {
        let Waiting { goal, version, .. } = *waiting;
        Self { goal, version, joined_late: version.is_none(), announced: false, rolled_back: None }
    }

    /// What to say if the command's rotation or restart is done, and has left a deployment held back.
    pub(super) fn refreshed(&self, observed: &Observation) -> Option<String> {
        let own = observed.deployment().filter(|latest| Some(latest.version) == self.version)?;
        let is_done = self.goal == Goal::Refreshed && own.refresh() == RefreshPhase::Finished;
        is_done
            .then(|| format!("every replica kept its version; deployment {} is {}", name(own), status(own)))
    }

    /// Fails if the deployment has ended badly and there is no rollback to wait for.
    pub(super) async fn observe(
        &mut self,
        context: &Context,
        observed: &Observation,
        display: &mut Display,
    ) -> Result<(), Failure> {
        let Some(latest) = observed.deployment().filter(|_| self.goal.follows_deployment()) else {
            return Ok(());
        };
        let job = &observed.job;
        let own = *self.version.get_or_insert(latest.version);
        let was_replaced = latest.version > own;
        // A command that only waits may first see the automatic rollback, and must still report the failure.
        let missed_failure = self.joined_late && latest.automatic && latest.version == job.version;
        if (was_replaced || missed_failure) && self.rolled_back.is_none() {
            self.account_for_earlier(context, latest, own, display).await?;
            self.version = Some(latest.version);
        }
        let is_new_update = observed.update().is_some() && latest.rollback_of == 0;
        match latest.status() {
            DeploymentStatus::Failed if !job.converged => {
                let failure =
                    explain(context, latest, "failed").await.detail(format!("tasks now: {}", tasks(job)));
                Err(next_steps(latest).into_iter().fold(failure, Failure::first_hint))
            }
            DeploymentStatus::Paused => {
                let failure = Failure::new(exit::ERROR, format!("deployment {} is paused", name(latest)));
                Err(next_steps(latest).into_iter().fold(failure, Failure::hint))
            }
            DeploymentStatus::Running if is_new_update && !self.announced => {
                self.announced = true;
                display.note(context, &format!("deployment {}: {}", name(latest), strategy(job, latest)));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Finds out how the deployment before `latest` ended. Fails if it was superseded before it succeeded.
    async fn account_for_earlier(
        &mut self,
        context: &Context,
        latest: &Deployment,
        own_version: u32,
        display: &mut Display,
    ) -> Result<(), Failure> {
        // The rollback of a later version undoes somebody else's change.
        let is_own_rollback = (1..=own_version).contains(&latest.rollback_of);
        if is_own_rollback {
            let failed = fetch(context, latest, latest.rollback_of).await;
            let note = format!("deployment {} is being rolled back: {}", name(&failed), reason(&failed));
            display.note(context, &note);
            self.rolled_back = Some(explain(context, &failed, "was rolled back").await);
            return Ok(());
        }
        let own = fetch(context, latest, own_version).await;
        if own.status() == DeploymentStatus::Successful {
            return Ok(());
        }
        Err(explain(context, &own, &format!("was superseded by version {}", latest.version)).await)
    }

    /// The result of the wait. After a rollback it is a failure, however the rollback ended.
    pub(super) fn conclude(self, end: Result<Option<Job>, Failure>) -> Result<Option<Job>, Failure> {
        let Some(failure) = self.rolled_back else { return end };
        Err(failure.detail(match end {
            Ok(job) => {
                let job = job.unwrap_or_default();
                format!("the previous spec is running again as version {}: {}", job.version, tasks(&job))
            }
            Err(other) => format!("the rollback has not finished: {}", other.message()),
        }))
    }
}

/// An earlier deployment of the same job, or only its name if it cannot be read.
async fn fetch(context: &Context, latest: &Deployment, version: u32) -> Deployment {
    let namespace = latest.namespace.clone();
    let job = latest.job.clone();
    let request =
        GetDeploymentRequest { namespace: namespace.clone(), job: job.clone(), version, read: None };
    let found = context.client.get_deployment(request).await.ok().and_then(|response| response.deployment);
    found.unwrap_or_else(|| Deployment { namespace, job, version, ..Deployment::default() })
}

/// The error for a deployment, with its reason and the last output of the task that failed.
async fn explain(context: &Context, deployment: &Deployment, outcome: &str) -> Failure {
    let reason = reason(deployment);
    let task = &deployment.failed_task;
    let mut failure = Failure::new(exit::FAILED, format!("deployment {} {outcome}", name(deployment)));
    if !reason.is_empty() {
        failure = failure.detail(reason);
    }
    if !task.is_empty() {
        failure = with_last_output(context, failure, task).await;
        failure = failure.hint(format!("quorate task inspect {task}    show what happened to the task"));
    }
    failure
        .hint(format!("quorate job history {}/{}    list the versions", deployment.namespace, deployment.job))
}

/// Adds the last lines that a task wrote, if they can be read.
pub(crate) async fn with_last_output(context: &Context, failure: Failure, task: &str) -> Failure {
    let lines =
        tokio::time::timeout(LOG_TIMEOUT, Box::pin(last_output(context, task))).await.unwrap_or_default();
    if lines.is_empty() {
        failure
    } else {
        failure.detail(format!("last output of {task}:\n{}", lines.join("\n")))
    }
}

/// The last lines that a task wrote. Errors are ignored: it may never have started.
async fn last_output(context: &Context, task: &str) -> Vec<String> {
    let found =
        context.client.get_task(quorate_wire::api::GetTaskRequest { id: task.to_owned(), read: None }).await;
    let containers = found.ok().and_then(|response| response.task).unwrap_or_default().containers;
    let failed = containers.into_iter().find(|one| one.state == "failed" || one.restarts > 0);
    let container = failed.map(|one| one.name).unwrap_or_default();
    let request = ReadLogsRequest {
        task: task.to_owned(),
        container,
        tail: Some(LOG_LINES),
        ..ReadLogsRequest::default()
    };
    let mut logs = context.client.read_logs(request);
    let mut out = Vec::new();
    while let Ok(Some(event)) = logs.next().await {
        if let LogEvent::Lines(lines) = event {
            let texts =
                lines.iter().map(|line| printable(&redact::output(&String::from_utf8_lossy(&line.data))));
            out.extend(texts.map(|text| format!("  | {}", shortened(&text, LOG_WIDTH))));
        }
    }
    out
}
