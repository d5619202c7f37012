//! Turns a project into a stack request, has the cluster validate it, and locates its errors in the Compose file.

use std::process::Stdio;
use std::time::Duration;

use quorate_client::{Client, ClientError};
use quorate_compose::Project;
use quorate_jobfile::document::Problem;
pub(super) use quorate_stack::{service_of, stack_spec};
use quorate_wire::api::{self, PlanStackResponse, StackAction, StackSpec};
use quorate_wire::status::Reason;

use super::prepare::{Prepared, prepare};
use super::swarm;
use super::up::UpArgs;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::{print, say};
use crate::cli::redact;
use crate::cli::survival;
use crate::cli::wait::has_reason;
use crate::commands::job::warn;
use crate::render;
use crate::render::stack::keys;
use crate::render::style::Tint;
use crate::render::survival::Scope;

/// The default time limit for planning or applying a stack whose promise the managers first simulate.
const ADMISSION_LIMIT: Duration = Duration::from_secs(30);

/// `plan` for a Compose file. Returns whether anything would change, and whether any task would be unplaced.
pub(crate) async fn preview(context: &Context, project: Project) -> Result<(bool, bool), Failure> {
    let args = UpArgs { dry_run: true, is_whole_file: true, ..UpArgs::default() };
    let Prepared { project, plan, takeover, data, .. } = Box::pin(prepare(context, &project, &args)).await?;
    takeover.iter().try_for_each(|takeover| takeover.show(context, &data))?;
    show(context, &project, &plan)?;
    show_forecast(context, &plan)?;
    let unplaced = plan.changes.iter().filter_map(|change| change.plan.as_ref()).any(|job| job.unplaced > 0);
    Ok((has_writes(&plan), unplaced))
}

pub(super) fn has_writes(plan: &PlanStackResponse) -> bool {
    plan.changes.iter().any(|change| !matches!(change.action(), StackAction::Unchanged | StackAction::Orphan))
}

pub(super) fn full_name(project: &Project) -> String {
    format!("{}/{}", project.namespace, project.name)
}

pub(super) fn undeployable(project: &Project, exit: u8, problems: Vec<Problem>) -> Result<(), Failure> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::new(exit, format!("stack {} cannot be deployed", full_name(project)))
        .with_problems(problems))
}

pub(super) fn check_size(project: &Project) -> Result<(), Failure> {
    undeployable(project, exit::INVALID, quorate_stack::oversized_data(project).into_iter().collect())
}

/// The checks that the stack request does not cover.
pub(super) async fn check(context: &Context, project: &Project) -> Result<(), Failure> {
    let mut problems = Vec::new();
    let external = project.volumes.iter().filter(|volume| volume.external);
    for volume in external.filter(|volume| !quorate_stack::is_surveyed(project, &volume.name)) {
        if !external_volume_exists(context, project, &volume.name).await? {
            problems.push(quorate_stack::missing_volume(volume));
        }
    }
    if project.networks.iter().any(|network| network.encrypted) {
        let response = context.client.get_network_settings(api::GetNetworkSettingsRequest::default()).await?;
        problems.extend(quorate_stack::unencrypted_network(project, &response.settings.unwrap_or_default()));
    }
    undeployable(project, exit::INVALID, problems)
}

/// Whether the cluster or the user's engine has the volume. A node would otherwise create an empty one.
async fn external_volume_exists(context: &Context, project: &Project, name: &str) -> Result<bool, Failure> {
    let request =
        api::GetVolumeRequest { namespace: project.namespace.to_string(), name: name.to_owned(), read: None };
    match context.client.get_volume(request).await {
        Ok(_) => return Ok(true),
        Err(error) if has_reason(&error, Reason::ResourceNotFound) => {}
        Err(error) => return Err(error.into()),
    }
    let locations =
        api::ListVolumesRequest { namespace: project.namespace.to_string(), ..Default::default() };
    if crate::cli::pages::volumes(context, locations)
        .await?
        .volumes
        .iter()
        .any(|volume| volume.location == name)
    {
        return Ok(true);
    }
    let mut inspect = tokio::process::Command::new("docker");
    inspect.args(["volume", "inspect", "--", name]).stdin(Stdio::null());
    let local = inspect.output().await.is_ok_and(|output| output.status.success());
    // The leader looks for a volume that a job follows, and says if a task cannot run where it is.
    let is_followed =
        project.services.iter().any(|service| service.spec.data_neighbors().iter().any(|one| one == name));
    if local && !is_followed {
        let warning = format!(
            "external volume {name} belongs to this machine's Docker engine; a task on another node gets an empty \
             one, so constrain its placement"
        );
        warn(&context.global, &warning);
    }
    Ok(local)
}

pub(super) fn makes_promise(project: &Project) -> bool {
    project.services.iter().any(|service| service.spec.survives_node_loss())
}

/// The client that plans or applies this project.
pub(super) fn client(context: &Context, project: &Project) -> Client {
    if makes_promise(project) && context.global.timeout.is_none() {
        context.client.with_deadline(ADMISSION_LIMIT)
    } else {
        context.client.clone()
    }
}

pub(super) async fn request(
    context: &Context,
    project: &Project,
    spec: StackSpec,
    for_restore: bool,
) -> Result<PlanStackResponse, Failure> {
    let request = api::PlanStackRequest { spec: Some(spec), read: context.read(), for_restore };
    client(context, project).plan_stack(request).await.map_err(|error| refused(project, error))
}

/// Fails if a new service has no node because its host ports are taken, and this update frees none.
pub(super) fn check_host_ports(project: &Project, plan: &PlanStackResponse) -> Result<(), Failure> {
    undeployable(project, exit::CONFLICT, quorate_stack::host_port_clashes(project, plan))
}

pub(super) fn show(context: &Context, project: &Project, plan: &PlanStackResponse) -> Result<(), Failure> {
    let name = full_name(project);
    if context.json() || context.names_only() {
        let mut shown = plan.clone();
        redact::changes(&mut shown.changes);
        return context.printer.object(&shown, &name);
    }
    if let Some(note) = swarm::switch_note(project, plan).filter(|_| !context.global.quiet) {
        say(&format!("{} {note}", context.global.style().tint(Tint::Dim, "note:")));
    }
    show_changes(context, &name, plan.changes.clone(), Some(project))
}

/// Shows what the loss of each machine would do after the plan. A document has that already.
pub(super) fn show_forecast(context: &Context, plan: &PlanStackResponse) -> Result<(), Failure> {
    let is_text = !context.json() && !context.names_only();
    let Some(forecast) = plan.survival.as_ref().filter(|_| is_text) else { return Ok(()) };
    print("\nForecast, once this plan is applied and its copies are made:")?;
    survival::show(context, forecast, Scope::Stack)
}

/// Names fields as a Compose file does. A rollback has no `project`.
pub(super) fn show_changes(
    context: &Context,
    stack: &str,
    mut changes: Vec<api::StackChange>,
    project: Option<&Project>,
) -> Result<(), Failure> {
    redact::changes(&mut changes);
    let file = project.map(Project::resolved).unwrap_or_default();
    for change in &mut changes {
        let Some(job) = &mut change.plan else { continue };
        // Confidential values are recognized by the paths of the API.
        context.printer.hide_values(&mut job.diff);
        let service = project.and_then(|project| service_of(project, &change.name));
        let name = service.map_or("", |service| &service.name);
        job.diff = keys::restate(&job.diff, &file, name, service.map(|service| &service.spec));
    }
    print(&render::stack::plan(stack, &changes, context.printer.layout(&ListArgs::default()).style))
}

/// Maps a manager's violations to lines of the Compose file.
pub(super) fn refused(project: &Project, error: ClientError) -> Failure {
    let problems = error.api().map(|api| quorate_stack::locate_violations(project, &api.violations));
    Failure::from(error).without_hint("job validate").with_problems(problems.unwrap_or_default())
}
