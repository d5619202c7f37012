//! Takes the steps of a takeover. The node does their work, so each can be begun again after an interruption.

use std::time::Duration;

use quorate_client::LogEvent;
use quorate_model::quantity::memory;
use quorate_wire::api::{
    GetStackRequest, GetStackTakeoverRequest, ReadLogsRequest, RemoveStackRequest, StackSpec,
    TakeOverStackRequest, TakeOverStackResponse,
};
use quorate_wire::common::{TakeoverPhase as Phase, TakeoverStatus, TakeoverStep as Step};

use super::{Takeover, ask, describe, spec_of};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::wait::display::{Display, succeeded};
use crate::cli::wait::is_interruption;
use crate::commands::compose::data_directories::DataDirectories;
use crate::commands::compose::follow::{self, Follow};
use crate::commands::job::warn;
use crate::render::words::printable;

/// How long a step is begun again while no report arrives. It covers a reboot of the node.
const PATIENCE: Duration = Duration::from_secs(180);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The time limit for beginning a step, for which the leader may ask registries.
const OPEN_LIMIT: Duration = Duration::from_secs(60);
/// How much is shown of the output of a task that is about to be removed.
const LOG_LINES: u32 = 10;
const LOG_LIMIT: Duration = Duration::from_secs(3);
const RESUME_HINT: &str = "quorate compose up    go on with the takeover";

fn activity(report: &TakeOverStackResponse) -> Option<String> {
    if !report.fetching.is_empty() {
        return Some(format!("fetching image {}", printable(&report.fetching)));
    }
    let status = report.status.as_ref()?;
    match status.phase() {
        Phase::Preparing if status.total_bytes > 0 => {
            let percent = (status.read_bytes.saturating_mul(10) / status.total_bytes * 10).min(100);
            let total = memory(status.total_bytes.next_multiple_of(1 << 20));
            Some(format!("copying {total} while the project serves: {percent}%"))
        }
        Phase::Switching => Some("stopping the project, and copying its last changes".to_owned()),
        Phase::Reverting => Some("starting the project again".to_owned()),
        _ => None,
    }
}

impl Takeover {
    fn request(&self, step: Step) -> TakeOverStackRequest {
        TakeOverStackRequest {
            spec: Some(spec_of(&self.stack, None)),
            node: self.found.node.clone(),
            step: step.into(),
            data_directories: Vec::new(),
        }
    }

    /// Takes a step to its end.
    async fn take(
        &self,
        context: &Context,
        request: TakeOverStackRequest,
    ) -> Result<TakeoverStatus, Failure> {
        self.take_until(context, request, |_| false).await
    }

    /// Begins a step, and follows it until it ends or its status `is_enough`.
    async fn take_until(
        &self,
        context: &Context,
        request: TakeOverStackRequest,
        is_enough: fn(&TakeoverStatus) -> bool,
    ) -> Result<TakeoverStatus, Failure> {
        let client = context.client.with_deadline(OPEN_LIMIT);
        let mut display = Display::new(context);
        let follow = async {
            let mut heard_at = context.clock.monotonic();
            loop {
                let attempt = async {
                    let mut reports = client.take_over_stack(request.clone()).await?;
                    loop {
                        let report = reports.next().await?;
                        heard_at = context.clock.monotonic();
                        if report.done || report.status.as_ref().is_some_and(is_enough) {
                            return Ok::<_, Failure>(report.status.unwrap_or_default());
                        }
                        activity(&report).into_iter().for_each(|text| display.line(context, text));
                    }
                };
                match Box::pin(attempt).await {
                    Err(failure)
                        if is_interruption(&failure)
                            && context.clock.monotonic().since(heard_at) < PATIENCE =>
                    {
                        context.clock.sleep(RETRY_DELAY).await;
                    }
                    outcome => return outcome,
                }
            }
        };
        let outcome = tokio::select! {
            outcome = Box::pin(follow) => outcome,
            Ok(()) = tokio::signal::ctrl_c() => {
                Err(Failure::new(exit::INTERRUPTED, "stopped waiting; the node completes the step that it has begun"))
            }
        };
        display.frame(context, Vec::new());
        let status = outcome.map_err(|failure| failure.hint(RESUME_HINT))?;
        if status.error.is_empty() {
            return Ok(status);
        }
        let message = format!("node {}: {}", self.found.node, printable(&status.error));
        Err(Failure::new(exit::ERROR, message).hint(RESUME_HINT))
    }

    /// Ends what an earlier command has left unfinished.
    pub(super) async fn settle(&self, context: &Context, step: Step) -> Result<(), Failure> {
        if step == Step::Revert {
            return self.return_to_project(context).await.map(drop);
        }
        self.take(context, self.request(step)).await.map(drop)
    }

    /// Has the node fetch the images and copy the data, while the project serves.
    pub(in crate::commands::compose) async fn prepare(
        &self,
        context: &Context,
        spec: &StackSpec,
        data: &DataDirectories,
    ) -> Result<(), Failure> {
        if self.has_switched() {
            return Ok(());
        }
        let data_directories = data.all.iter().cloned().collect();
        let request = TakeOverStackRequest {
            spec: Some(spec.clone()),
            data_directories,
            ..self.request(Step::Prepare)
        };
        self.take(context, request).await.map(drop).map_err(|failure| self.untouched(failure))
    }

    /// Lets the node complete the switch by itself once the stack is applied, whatever becomes of this command.
    pub(in crate::commands::compose) async fn arm(&self, context: &Context) -> Result<(), Failure> {
        let armed = self.take_until(context, self.request(Step::Arm), |_| true).await;
        armed.map(drop).map_err(|failure| self.untouched(failure))
    }

    /// Waits until the stack, which must have been applied, has the project's data.
    pub(in crate::commands::compose) async fn switch(&self, context: &Context) -> Result<(), Failure> {
        // The stack's published ports are in the way of a project that is being started again.
        let has_failed = |status: &TakeoverStatus| status.phase() == Phase::Reverting;
        let status = self.take_until(context, self.request(Step::Switch), has_failed).await;
        match status {
            Ok(status) if status.phase() == Phase::Switched => Ok(()),
            Ok(status) => {
                let message = format!("node {}: {}", self.found.node, printable(&status.switch_error));
                Err(Box::pin(self.revert(context, Failure::new(exit::ERROR, message))).await)
            }
            Err(failure) if failure.exit == exit::ERROR => Err(Box::pin(self.revert(context, failure)).await),
            Err(failure) => Err(failure),
        }
    }

    /// Ends the takeover of a stack that is healthy, and says what is left of the project.
    pub(in crate::commands::compose) async fn finish(&self, context: &Context) -> Result<(), Failure> {
        let status = self.take(context, self.request(Step::Finish)).await?;
        succeeded(context, &describe::leftovers(&self.found, &status));
        Ok(())
    }

    /// Returns to the project because of `cause`, and returns that with what has become of the application.
    pub(in crate::commands::compose) async fn revert(&self, context: &Context, cause: Failure) -> Failure {
        if cause.exit == exit::INTERRUPTED {
            return cause.first_hint(RESUME_HINT);
        }
        let project = format!("the Docker Compose project {} on {}", self.name(), self.found.node);
        let reverted = async {
            let spec = Some(spec_of(&self.stack, None));
            let request = GetStackTakeoverRequest { spec, node: self.found.node.clone(), paths: Vec::new() };
            if ask(context, request).await?.takeover.is_none() {
                return Err(Failure::new(exit::ERROR, "the node does not respond, or the data has left it"));
            }
            Box::pin(self.show_logs(context)).await;
            self.return_to_project(context).await
        };
        match Box::pin(reverted).await {
            Ok(status) => {
                // They lead to a stack that no longer exists.
                let cause = cause.without_hint("quorate logs").without_hint("quorate compose");
                let lines = describe::after_return(&project, &status);
                lines
                    .into_iter()
                    .fold(cause, Failure::detail)
                    .hint("correct the cause, and run quorate compose up again")
            }
            Err(failure) => {
                let detail = format!("{project} could not be started again: {}", failure.message());
                cause.detail(detail).first_hint(RESUME_HINT)
            }
        }
    }

    /// Removes the stack's jobs, and waits until the project runs. The volumes stay.
    async fn return_to_project(&self, context: &Context) -> Result<TakeoverStatus, Failure> {
        // First, so that the node starts the project even if this command is killed while the tasks stop.
        self.take_until(context, self.request(Step::Revert), |_| true).await?;
        let namespace = self.stack.namespace.clone();
        let request = RemoveStackRequest { namespace, name: self.stack.name.clone(), ..Default::default() };
        let operation = context.client.remove_stack(request).await?.operation;
        let status = self.take(context, self.request(Step::Revert)).await?;
        // Another node may be down, which does not concern the project.
        if let Err(failure) =
            follow::run(context, &self.stack, Follow { operation, ..Follow::default() }).await
        {
            warn(&context.global, failure.message());
        }
        Ok(status)
    }

    /// Shows the last output of the tasks that the status blames, since their logs go with them.
    async fn show_logs(&self, context: &Context) {
        let show = async {
            let namespace = self.stack.namespace.clone();
            let request = GetStackRequest { namespace, name: self.stack.name.clone(), ..Default::default() };
            let status = context.client.get_stack(request).await.ok()?.stack?;
            for service in status.services.iter().filter(|service| !service.task.is_empty()) {
                let request = ReadLogsRequest {
                    task: service.task.clone(),
                    tail: Some(LOG_LINES),
                    ..Default::default()
                };
                let mut logs = context.client.read_logs(request);
                while let Ok(Some(event)) = logs.next().await {
                    let LogEvent::Lines(lines) = event else { continue };
                    for line in lines {
                        let text = String::from_utf8_lossy(&line.data);
                        say(&printable(&format!("{} | {}", service.name, text.trim_end())));
                    }
                }
            }
            Some(())
        };
        let _late = tokio::time::timeout(LOG_LIMIT, Box::pin(show)).await;
    }
}
