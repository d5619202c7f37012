//! Asks the cluster which jobs of an earlier release can stay as they are.

use quorate_client::ClientError;
use quorate_compose::Project;
use quorate_wire::api::{PlanStackRequest, StackChange, StackSpec};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::job::warn;

/// Replaces the jobs of `project` by those of `released` that would keep their tasks. `released` has the candidates.
pub(super) async fn keep(
    context: &Context,
    project: &mut Project,
    released: &Project,
    pull: bool,
) -> Result<(), Failure> {
    let reported = project.diagnostics.len();
    quorate_stack::keep_released(project, released, |spec| changes(context, StackSpec { pull, ..spec }))
        .await?;
    for diagnostic in project.diagnostics.iter().skip(reported) {
        warn(&context.global, &diagnostic.to_string());
    }
    Ok(())
}

/// `None` if the cluster refuses the stack's objects.
async fn changes(context: &Context, spec: StackSpec) -> Result<Option<Vec<StackChange>>, Failure> {
    let is_refusal = |error: &ClientError| error.api().is_some_and(|api| !api.violations.0.is_empty());
    match context
        .client
        .plan_stack(PlanStackRequest { spec: Some(spec), read: context.read(), for_restore: false })
        .await
    {
        Ok(plan) => Ok(Some(plan.changes)),
        Err(error) if is_refusal(&error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
