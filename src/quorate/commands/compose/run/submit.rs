//! Submits a one-off job, with the dependencies that are not running and what they all need of the stack.

use quorate_compose::{OneOff, Project};
use quorate_model::ImagePull;
use quorate_wire::api::{
    ApplyStackRequest, JobStatus, PlanStackResponse, StackAction, StackChange, StackSpec,
};

use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::compose::deployed::Stack;
use crate::commands::compose::prepare::{Prepared, prepare};
use crate::commands::compose::up::{Pull, UpArgs};
use crate::commands::compose::{build, files, plan};
use crate::commands::job::warn;

/// The etag of a job that must not exist.
const ABSENT: &str = "0";

/// A one-off job that the cluster has accepted.
pub(super) struct Submitted {
    pub(super) job: JobKey,
    /// The jobs that it waits for, directly or not.
    pub(super) dependencies: Vec<String>,
}

pub(super) async fn submit(
    context: &Context,
    loaded: &Project,
    args: &UpArgs,
    one_off: &OneOff,
) -> Result<Submitted, Failure> {
    let stack = Stack::of(loaded);
    let deployed = stack.deployed(context).await?;
    // Prepared as a service, it gets the images, files and volumes that `up` would give it.
    let Prepared { mut project, images, files, plan, .. } = Box::pin(prepare(context, loaded, args)).await?;
    let position = project.services.iter().position(|service| args.services.contains(&service.name));
    let mut service = project
        .services
        .remove(position.ok_or_else(|| Failure::new(exit::INVALID, "no service is selected"))?);
    let dependencies = project.services.iter().map(|one| one.spec.name.to_string()).collect();
    project.inactive.push(service.spec.name.clone());
    leave_running_services(context, &mut project, &plan);
    // As in Compose, a dependency that has completed runs again.
    let completed =
        project.services.iter().filter(|one| one.spec.kind.is_batch()).map(|one| one.spec.name.to_string());
    let recreate = completed.filter(|job| status(&plan, job) == Some(JobStatus::Complete)).collect();

    if args.pull == Some(Pull::Always) {
        let pulled =
            service.spec.containers.values_mut().filter(|container| container.pull != ImagePull::Never);
        pulled.for_each(|container| container.pull = ImagePull::Always);
    }
    if args.no_deps {
        service.spec.job_options.depends_on.clear();
    }
    let (spec, warnings) = one_off.job(&service, deployed.spec(service.spec.name.as_str()));
    warnings.iter().for_each(|warning| warn(&context.global, warning));
    let job = stack.key(spec.name.as_str());
    let is_service = project.inactive.contains(&spec.name) || plan::service_of(&project, &job.name).is_some();
    let request = quorate_wire::api::GetJobRequest {
        namespace: job.namespace.clone(),
        name: job.name.clone(),
        ..Default::default()
    };
    if is_service || (one_off.name.is_some() && context.client.get_job(request).await.is_ok()) {
        return Err(Failure::new(
            exit::ERROR,
            format!("the name {} is taken: choose another one, or remove that job", job.name),
        ));
    }
    service.spec = spec;
    project.services.push(service);

    build::push(context, project.namespace.as_str(), &images).await?;
    Box::pin(files::push(context, &project, &files)).await?;
    let request = ApplyStackRequest {
        spec: Some(StackSpec { recreate, ..plan::stack_spec(&project) }),
        request_id: context.request_id(1)?,
        etags: [(job.name.clone(), ABSENT.to_owned())].into(),
    };
    let applied =
        context.client.apply_stack(request).await.map_err(|error| plan::refused(&project, error))?;
    context.observe(applied.meta.as_ref());
    applied
        .changes
        .iter()
        .flat_map(|change| &change.warnings)
        .for_each(|warning| warn(&context.global, warning));
    Ok(Submitted { job, dependencies })
}

/// Takes the dependencies that are running out of the project. A command must not update what serves, or undo a scaling.
fn leave_running_services(context: &Context, project: &mut Project, plan: &PlanStackResponse) {
    let is_running = |job: &str| status(plan, job) == Some(JobStatus::Active);
    for service in project.services.extract_if(.., |service| is_running(service.spec.name.as_str())) {
        if change(plan, service.spec.name.as_str())
            .is_some_and(|change| change.action() == StackAction::Update)
        {
            let text =
                format!("service {} differs from the file and is left as it is: up updates it", service.name);
            warn(&context.global, &text);
        }
        project.inactive.push(service.spec.name);
    }
}

fn change<'a>(plan: &'a PlanStackResponse, job: &str) -> Option<&'a StackChange> {
    plan.changes.iter().find(|change| change.kind == "job" && change.name == job)
}

/// The status of a job before the plan, if it exists.
fn status(plan: &PlanStackResponse, job: &str) -> Option<JobStatus> {
    Some(change(plan, job)?.job.as_ref()?.status())
}
