//! Leaves the jobs that release 0.2.0 deployed as they are, until their services change.
//!
//! This release makes other jobs from the same file. Applying those would replace every task for no change of the user's.

use std::collections::BTreeSet;

use quorate_client::ClientError;
use quorate_compose::{FORM_LABEL, Project};
use quorate_model::JobSpec;
use quorate_wire::api::{PlanStackRequest, StackAction, StackChange, StackSpec};

use super::plan;
use crate::cli::context::Context;
use crate::cli::failure::Failure;

/// Whether release 0.2.0 made the job, or this one in that release's form.
pub(super) fn is_released(spec: &JobSpec) -> bool {
    !spec.labels.contains_key(FORM_LABEL)
}

/// Replaces the jobs of `project` by those of `released` that would keep their tasks. `released` has the candidates.
pub(super) async fn keep(
    context: &Context,
    project: &mut Project,
    released: &Project,
    pull: bool,
) -> Result<(), Failure> {
    let names: Vec<&str> = released.services.iter().map(|service| service.spec.name.as_str()).collect();
    let kept = match undisturbed(context, released, &names, pull).await? {
        Some(kept) => kept,
        None => {
            // One job that the old form cannot express must not restart the others.
            let mut kept = Vec::new();
            for name in &names {
                kept.extend(undisturbed(context, released, &[name], pull).await?.unwrap_or_default());
            }
            kept
        }
    };
    let kept = only(released, &kept.iter().map(String::as_str).collect::<Vec<_>>());
    for service in &mut project.services {
        if let Some(old) = plan::service_of(&kept, service.spec.name.as_str()) {
            service.clone_from(old);
        }
    }
    for data in kept.data {
        if !project.data.iter().any(|known| (known.kind, &known.name) == (data.kind, &data.name)) {
            project.data.push(data);
        }
    }
    Ok(())
}

/// The project with only these jobs, and the secrets and configs that they use.
fn only(project: &Project, jobs: &[&str]) -> Project {
    let mut part = project.clone();
    part.services.retain(|service| jobs.contains(&service.spec.name.as_str()));
    let containers = part.services.iter().flat_map(|service| service.spec.containers.values());
    let mut used: BTreeSet<String> =
        containers.flat_map(|one| one.references()).map(|one| one.name().to_owned()).collect();
    let routes = part.services.iter().flat_map(|service| &service.spec.job_options.routes);
    used.extend(routes.filter_map(|route| Some(route.tls.as_ref()?.secret.clone())));
    part.data.retain(|data| used.contains(&data.name));
    part
}

/// Those of the jobs whose tasks would stay. `None` if the cluster refuses the jobs.
async fn undisturbed(
    context: &Context,
    released: &Project,
    jobs: &[&str],
    pull: bool,
) -> Result<Option<Vec<String>>, Failure> {
    let part = only(released, jobs);
    if !plan::fits_one_request(&part) {
        return Ok(None);
    }
    let request =
        PlanStackRequest { spec: Some(StackSpec { pull, ..plan::stack_spec(&part) }), read: context.read() };
    let is_refusal = |error: &ClientError| error.api().is_some_and(|api| !api.violations.0.is_empty());
    let changes = match context.client.plan_stack(request).await {
        Ok(plan) => plan.changes,
        Err(error) if is_refusal(&error) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let keeps_tasks = |change: &StackChange| match change.action() {
        StackAction::Update => change.plan.as_ref().is_some_and(|plan| plan.replaces == 0 && plan.keeps > 0),
        action => action == StackAction::Unchanged,
    };
    Ok(Some(
        changes
            .into_iter()
            .filter(|change| change.kind == "job" && keeps_tasks(change))
            .map(|change| change.name)
            .collect(),
    ))
}
