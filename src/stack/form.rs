//! Chooses the form of a project's jobs, and leaves those that release 0.2.0 deployed as they are until their services
//! change.
//!
//! This release makes other jobs from the same file. Applying those would replace every task for no change of the user's.

use std::collections::BTreeSet;

use quorate_compose::{Diagnostic, FORM_LABEL, Form, Level, Project, Service};
use quorate_model::capability::{VOLUME_FILES, spec_capability};
use quorate_model::options::Route;
use quorate_model::{ClusterVersion, JobSpec};
use quorate_wire::api::{StackAction, StackChange, StackSpec};

use crate::{oversized_data, service_of, stack_spec};

/// Whether release 0.2.0 made the job, or this one in that release's form.
#[must_use]
pub fn is_released(spec: &JobSpec) -> bool {
    !spec.labels.contains_key(FORM_LABEL)
}

/// The form for a cluster with these capabilities, and a warning unless it is the current one.
#[must_use]
pub fn choose_form(
    project: &Project,
    capabilities: &[String],
    deployed: &[JobSpec],
) -> (Form, Option<&'static str>) {
    // A stack keeps its form when a less capable node joins.
    let is_current =
        capabilities.contains(&spec_capability(ClusterVersion::V3.0)) || !deployed.iter().all(is_released);
    let takes_files = capabilities.iter().any(|capability| capability == VOLUME_FILES)
        || deployed.iter().any(|spec| spec.project_files().next().is_some());
    if !is_current {
        let why = "the stack behaves as under release 0.2.0 until every manager and node is upgraded";
        (Form::Released, Some(why))
    } else if !project.uploads.is_empty() && !takes_files {
        let why = "an agent does not run as root, so mounted files are copied as configs: without links, times or deletions";
        (Form::FilesAsConfigs, Some(why))
    } else {
        (Form::Current, None)
    }
}

/// Replaces the jobs of `project` by those of `released` that would keep their tasks. `released` has the candidates.
/// `plan` returns the cluster's plan for a stack, or `None` if it refuses the stack's objects.
///
/// # Errors
/// Those of `plan`.
pub async fn keep_released<E, F>(
    project: &mut Project,
    released: &Project,
    plan: impl Fn(StackSpec) -> F,
) -> Result<(), E>
where
    F: Future<Output = Result<Option<Vec<StackChange>>, E>>,
{
    let names: Vec<String> = released.services.iter().map(|service| service.spec.name.to_string()).collect();
    let whole = undisturbed(released, &names, &plan).await?;
    let kept = match whole {
        Some(kept) => kept,
        None => {
            // One job that the old form cannot express must not restart the others.
            let mut kept = Vec::new();
            for name in names.chunks(1) {
                kept.extend(undisturbed(released, name, &plan).await?.unwrap_or_default());
            }
            kept
        }
    };
    let kept = only(released, &kept);
    for service in &mut project.services {
        if let Some(old) = service_of(&kept, service.spec.name.as_str()) {
            let routes = std::mem::take(&mut service.spec.job_options.routes);
            service.clone_from(old);
            project.diagnostics.extend(add_routes(service, routes));
        }
    }
    for data in kept.data {
        if !project.data.iter().any(|known| (known.kind, &known.name) == (data.kind, &data.name)) {
            project.data.push(data);
        }
    }
    Ok(())
}

/// Gives a job in the old form the routes that only this release converts. Returns a warning if its tasks lack the ports.
fn add_routes(service: &mut Service, routes: Vec<Route>) -> Option<Diagnostic> {
    let mut routed = service.spec.clone();
    routed.job_options.routes = routes;
    if routed.validate().is_ok() {
        service.spec = routed;
        return None;
    }
    let name = &service.name;
    let message = format!(
        "{name} keeps its tasks, so it gets its new routes only with compose up --force-recreate {name}"
    );
    let problem = service.problem("name", &message);
    Some(Diagnostic { level: Level::Warning, key: format!("services.{name}"), problem })
}

/// The project with only these jobs, and the secrets and configs that they use.
fn only(project: &Project, jobs: &[String]) -> Project {
    let mut part = project.clone();
    part.services.retain(|service| jobs.contains(&service.spec.name.to_string()));
    let containers = part.services.iter().flat_map(|service| service.spec.containers.values());
    let mut used: BTreeSet<String> =
        containers.flat_map(|one| one.references()).map(|one| one.name().to_owned()).collect();
    let routes = part.services.iter().flat_map(|service| &service.spec.job_options.routes);
    used.extend(routes.filter_map(|route| Some(route.tls.as_ref()?.secret.clone())));
    part.data.retain(|data| used.contains(&data.name));
    part
}

/// Those of the jobs whose tasks would stay. `None` if the cluster refuses the jobs.
async fn undisturbed<E, F>(
    released: &Project,
    jobs: &[String],
    plan: &impl Fn(StackSpec) -> F,
) -> Result<Option<Vec<String>>, E>
where
    F: Future<Output = Result<Option<Vec<StackChange>>, E>>,
{
    let part = only(released, jobs);
    if oversized_data(&part).is_some() {
        return Ok(None);
    }
    let Some(changes) = plan(stack_spec(&part)).await? else { return Ok(None) };
    let keeps_tasks = |change: &StackChange| match change.action() {
        StackAction::Update => change.plan.as_ref().is_some_and(|plan| plan.replaces == 0 && plan.keeps > 0),
        action => action == StackAction::Unchanged,
    };
    let kept = changes.into_iter().filter(|change| change.kind == "job" && keeps_tasks(change));
    Ok(Some(kept.map(|change| change.name).collect()))
}
