//! Turns a project into a stack request, has the cluster validate it, and locates its errors in the Compose file.

use std::process::Stdio;

use quorate_client::ClientError;
use quorate_compose::{Data, Network, Project, Service};
use quorate_jobfile::document::Problem;
use quorate_model::secret::DataKind;
use quorate_wire::api::{self, PlanStackResponse, StackAction, StackSpec};
use quorate_wire::status::Reason;

use super::prepare::{Prepared, prepare};
use super::up::UpArgs;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::wait::has_reason;
use crate::commands::job::warn;
use crate::render;

/// The limit on all secrets and configs together, which leaves room for the jobs in one request.
const MAX_DATA_BYTES: usize = 3 << 20;

/// `plan` for a Compose file. Returns whether anything would change, and whether any task would be unplaced.
pub(crate) async fn preview(context: &Context, project: Project) -> Result<(bool, bool), Failure> {
    let args = UpArgs { dry_run: true, ..UpArgs::default() };
    let Prepared { project, plan, .. } = Box::pin(prepare(context, &project, &args)).await?;
    show(context, &project, &plan)?;
    let unplaced = plan.changes.iter().filter_map(|change| change.plan.as_ref()).any(|job| job.unplaced > 0);
    Ok((has_writes(&plan), unplaced))
}

pub(super) fn has_writes(plan: &PlanStackResponse) -> bool {
    plan.changes.iter().any(|change| !matches!(change.action(), StackAction::Unchanged | StackAction::Orphan))
}

pub(super) fn full_name(project: &Project) -> String {
    format!("{}/{}", project.namespace, project.name)
}

fn own_networks(project: &Project) -> impl Iterator<Item = &Network> {
    project.networks.iter().filter(|network| !network.external)
}

fn own_data(project: &Project, kind: DataKind) -> impl Iterator<Item = &Data> {
    project.data.iter().filter(move |data| data.kind == kind && !data.external)
}

pub(super) fn service_of<'a>(project: &'a Project, job: &str) -> Option<&'a Service> {
    project.services.iter().find(|service| service.spec.name.as_str() == job)
}

pub(super) fn stack_spec(project: &Project) -> StackSpec {
    let network = |network: &Network| api::CreateNetworkRequest {
        name: network.name.to_string(),
        internal: network.internal,
        labels: network.labels.clone(),
        ..Default::default()
    };
    let data = |data: &Data| api::StackData {
        name: data.name.clone(),
        value: data.content.clone().unwrap_or_default().into(),
        labels: data.labels.clone(),
    };
    StackSpec {
        namespace: project.namespace.to_string(),
        name: project.name.to_string(),
        jobs: project.services.iter().map(|service| (&service.spec).into()).collect(),
        networks: own_networks(project).map(network).collect(),
        secrets: own_data(project, DataKind::Secret).map(data).collect(),
        configs: own_data(project, DataKind::Config).map(data).collect(),
        other_jobs: project.inactive.iter().map(ToString::to_string).collect(),
        ..StackSpec::default()
    }
}

pub(super) fn undeployable(project: &Project, exit: u8, problems: Vec<Problem>) -> Result<(), Failure> {
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::new(exit, format!("stack {} cannot be deployed", full_name(project)))
        .with_problems(problems))
}

fn size(data: &Data) -> usize {
    data.content.as_ref().map_or(0, Vec::len)
}

pub(super) fn fits_one_request(project: &Project) -> bool {
    project.data.iter().map(size).sum::<usize>() <= MAX_DATA_BYTES
}

pub(super) fn check_size(project: &Project) -> Result<(), Failure> {
    let message = format!(
        "the stack's secrets, configs and confidential files exceed {} MiB: move some into an image; this is the largest",
        MAX_DATA_BYTES >> 20
    );
    let largest = project.data.iter().max_by_key(|data| size(data)).filter(|_| !fits_one_request(project));
    undeployable(project, 5, largest.map(|data| data.origin.problem(message)).into_iter().collect())
}

/// The checks that the stack request does not cover.
pub(super) async fn check(context: &Context, project: &Project) -> Result<(), Failure> {
    let mut problems = Vec::new();
    for volume in project.volumes.iter().filter(|volume| volume.external) {
        let name = &volume.name;
        if !external_volume_exists(context, project, name).await? {
            let message = format!("external volume {name} does not exist: run quorate volume create {name}");
            problems.push(volume.origin.problem(message));
        }
    }
    if let Some(network) = project.networks.iter().find(|network| network.encrypted) {
        let response = context.client.get_network_settings(api::GetNetworkSettingsRequest::default()).await?;
        let settings = response.settings.unwrap_or_default();
        if settings.mode != "bridge" && settings.tunnel != "wireguard" {
            let message = "an encrypted network needs quorate network configure --tunnel wireguard";
            problems.push(network.origin.problem(message));
        }
    }
    undeployable(project, 5, problems)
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

pub(super) async fn request(
    context: &Context,
    project: &Project,
    spec: StackSpec,
) -> Result<PlanStackResponse, Failure> {
    let request = api::PlanStackRequest { spec: Some(spec), read: context.read() };
    context.client.plan_stack(request).await.map_err(|error| refused(project, error))
}

/// Fails if a new service has no node because its host ports are taken, and this update frees none.
pub(super) fn check_host_ports(project: &Project, plan: &PlanStackResponse) -> Result<(), Failure> {
    let frees = |change: &api::StackChange| match change.action() {
        StackAction::Update => change.plan.as_ref().is_some_and(|job| job.stops + job.replaces > 0),
        action => action == StackAction::Remove,
    };
    let mut problems = Vec::new();
    for change in &plan.changes {
        let Some((job, service)) = change.plan.as_ref().zip(service_of(project, &change.name)) else {
            continue;
        };
        let clash = job.failures.iter().find(|failure| failure.summary.contains(" is taken"));
        if !plan.changes.iter().any(|other| other.name != change.name && frees(other)) {
            problems.extend(clash.map(|failure| service.problem("ports", &failure.summary)));
        }
    }
    undeployable(project, 7, problems)
}

pub(super) fn show(context: &Context, project: &Project, plan: &PlanStackResponse) -> Result<(), Failure> {
    let name = full_name(project);
    if context.json() || context.names_only() {
        return context.printer.object(plan, &name);
    }
    let mut changes = plan.changes.clone();
    for job in changes.iter_mut().filter_map(|change| change.plan.as_mut()) {
        context.printer.hide_values(&mut job.diff);
    }
    print(&render::stack::plan(&name, &changes, context.printer.layout(&ListArgs::default()).style))
}

/// Maps a manager's violations to lines of the Compose file.
pub(super) fn refused(project: &Project, error: ClientError) -> Failure {
    let violations = error.api().map(|api| api.violations.0.clone()).unwrap_or_default();
    let problems = violations.iter().map(|one| {
        locate(project, &one.path, &one.reason)
            .unwrap_or_else(|| Problem::of_file(&one.path, one.reason.as_str()))
    });
    Failure::from(error).without_hint("job validate").with_problems(problems.collect())
}

/// The position of a path such as `jobs[2].ports.http`.
fn locate(project: &Project, path: &str, reason: &str) -> Option<Problem> {
    let (list, rest) = path.split_once('[')?;
    let (index, field) = rest.split_once(']')?;
    let index: usize = index.parse().ok()?;
    Some(match list {
        "jobs" => project.services.get(index)?.problem(field.trim_start_matches('.'), reason),
        "networks" => own_networks(project).nth(index)?.origin.problem(reason),
        "secrets" => own_data(project, DataKind::Secret).nth(index)?.origin.problem(reason),
        "configs" => own_data(project, DataKind::Config).nth(index)?.origin.problem(reason),
        _ => return None,
    })
}
