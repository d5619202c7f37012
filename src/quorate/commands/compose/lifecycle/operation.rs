//! Sends the one request of a lifecycle command, follows its operation, and prints the result.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_wire::api::{self, StackOperation, StackOperationKind};
use quorate_wire::common::duration;
use serde_json::json;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::print::print;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::follow::{self, Follow, Goal};

#[derive(Clone)]
pub(crate) enum Action {
    Stop { grace: Option<Duration> },
    Start { until_healthy: bool },
    Restart { grace: Option<Duration>, no_deps: bool },
    Kill { signal: String },
    Scale { replicas: BTreeMap<String, u32>, no_deps: bool },
    Pause,
    Unpause,
    Cancel,
    Remove { stop: bool, volumes: bool },
}

pub(crate) struct Request<'a> {
    pub(crate) stack: &'a Stack,
    pub(crate) services: Vec<String>,
    pub(crate) action: Action,
    pub(crate) dry_run: bool,
}

impl Request<'_> {
    pub(super) async fn run(&self, context: &Context) -> Result<(), Failure> {
        self.report(context, &self.carry_out(context).await?)
    }

    /// Sends the request for a stack without services. That calls off what a running `down` has yet to delete.
    pub(super) async fn run_without_services(&self, context: &Context) -> Result<(), Failure> {
        self.report(context, &Box::pin(self.send(context)).await?)
    }

    /// Returns the operation once it has succeeded.
    pub(crate) async fn carry_out(&self, context: &Context) -> Result<StackOperation, Failure> {
        // To the managers, an empty list would mean every service.
        if self.services.is_empty() && !matches!(self.action, Action::Cancel) {
            return Ok(StackOperation::default());
        }
        let operation = Box::pin(self.send(context)).await?;
        let mut follow = Follow { revision: operation.revision, ..Follow::default() };
        match &self.action {
            _ if self.dry_run => {}
            Action::Stop { grace } | Action::Restart { grace, .. } => follow.grace = *grace,
            Action::Start { until_healthy: true } => {
                follow.goal = Goal::Healthy;
                follow.services =
                    operation.services.iter().chain(&operation.unchanged_services).cloned().collect();
            }
            Action::Scale { replicas, .. } => {
                follow.goal = Goal::Scaled;
                follow.services =
                    replicas.iter().filter(|(_, count)| **count > 0).map(|(name, _)| name.clone()).collect();
            }
            _ => {}
        }
        let goal = follow.goal;
        let outcome =
            follow::run(context, self.stack, Follow { operation: Some(operation), ..follow }).await?;
        let operation = outcome.operation.unwrap_or_default();
        if goal == Goal::Operation {
            follow::check_operation(&operation)?;
        }
        Ok(operation)
    }

    async fn send(&self, context: &Context) -> Result<StackOperation, Failure> {
        macro_rules! send {
            ($method:ident, $request:ident { $($fields:tt)* }) => {{
                let request = api::$request {
                    namespace: self.stack.namespace.clone(),
                    name: self.stack.name.clone(),
                    request_id: if self.dry_run { String::new() } else { context.request_id(1)? },
                    validate_only: self.dry_run,
                    wait: None,
                    $($fields)*
                };
                context.client.$method(request).await.map(|response| response.operation)
            }};
        }
        let services = self.services.clone();
        let sent = match self.action.clone() {
            Action::Stop { grace } => {
                send!(stop_stack, StopStackRequest { services, grace: grace.map(duration) })
            }
            Action::Start { .. } => send!(start_stack, StartStackRequest { services, no_deps: false }),
            Action::Restart { grace, no_deps } => {
                send!(restart_stack, RestartStackRequest { services, grace: grace.map(duration), no_deps })
            }
            Action::Kill { signal } => send!(kill_stack, KillStackRequest { services, signal }),
            Action::Scale { replicas, no_deps } => {
                send!(scale_stack, ScaleStackRequest { replicas, no_deps })
            }
            Action::Pause => send!(pause_stack, PauseStackRequest { services }),
            Action::Unpause => send!(unpause_stack, UnpauseStackRequest { services }),
            Action::Cancel => send!(cancel_stack, CancelStackRequest {}),
            Action::Remove { stop, volumes } => {
                // A dry run has chosen the services, and one may have been started during the prompt.
                let require_stopped = !stop && !self.dry_run;
                send!(
                    remove_stack_services,
                    RemoveStackServicesRequest { services, stop, volumes, require_stopped }
                )
            }
        };
        Ok(sent?.unwrap_or_default())
    }

    /// Prints the services that the command has acted on, or would in a dry run.
    pub(super) fn report(&self, context: &Context, operation: &StackOperation) -> Result<(), Failure> {
        let Self { stack, dry_run, .. } = *self;
        let (infinitive, past) = match self.action {
            Action::Stop { .. } => ("stop", "stopped"),
            Action::Start { .. } => ("start", "started"),
            Action::Restart { .. } => ("restart", "restarted"),
            Action::Kill { .. } if operation.kind() == StackOperationKind::Signal => ("signal", "signalled"),
            Action::Kill { .. } => ("kill", "killed"),
            Action::Scale { .. } => ("scale", "scaled"),
            Action::Pause => ("pause", "paused"),
            Action::Unpause => ("unpause", "unpaused"),
            Action::Cancel => ("cancel", "cancelled"),
            Action::Remove { .. } => ("remove", "removed"),
        };
        // The operation of `scale` also lists the dependencies that it starts.
        let services =
            if matches!(self.action, Action::Scale { .. }) { &self.services } else { &operation.services };
        if context.names_only() {
            return services.iter().try_for_each(|service| print(service));
        }
        let document = json!({"stack": stack.to_string(), "services": services, "dryRun": dry_run});
        let is_cancel = matches!(self.action, Action::Cancel);
        let object = if is_cancel { "the change of " } else { "" };
        context.written(&document, "", || match (services.join(", "), dry_run) {
            (names, _) if names.is_empty() && is_cancel && !operation.warnings.is_empty() => {
                format!("stack {stack}: the warnings say what is called off, and what goes on")
            }
            (names, _) if names.is_empty() => format!("stack {stack}: nothing to {infinitive}"),
            (names, true) => format!("stack {stack}: would {infinitive} {object}{names}"),
            (names, false) => format!("stack {stack}: {past} {object}{names}"),
        })
    }
}
