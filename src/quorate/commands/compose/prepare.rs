//! Turns a loaded project into the request for one cluster, and has the cluster plan it.

use std::collections::BTreeSet;

use quorate_compose::{Cluster, Form, Project, SOURCE_LABEL};
use quorate_model::{JobSpec, Volume};
use quorate_stack::{is_released, one_shots_due};
use quorate_wire::api::{PlanStackResponse, StackSpec};

use super::deployed::{Deployed, Stack};
use super::project::report;
use super::up::{Pull, UpArgs};
use super::{build, files, plan, pulled, released};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::job::warn;

/// A stack that is ready to be applied, once its images and files are sent.
pub(super) struct Prepared {
    pub(super) project: Project,
    pub(super) images: build::Images,
    pub(super) files: Vec<files::Read>,
    pub(super) spec: StackSpec,
    pub(super) plan: PlanStackResponse,
}

pub(super) async fn prepare(context: &Context, loaded: &Project, args: &UpArgs) -> Result<Prepared, Failure> {
    let deployed = Stack::of(loaded).deployed(context).await?;
    let cluster = Box::pin(cluster(context, loaded, &deployed)).await?;
    let mut project = loaded.for_cluster(&cluster)?;
    project.diagnostics.retain(|diagnostic| !loaded.diagnostics.contains(diagnostic));
    report(&context.global, &project);
    args.adjust(&mut project)?;
    plan::check(context, &project).await?;
    let images = Box::pin(build::all(context, &project, &deployed, args.image_source())).await?;
    images.apply(&mut project);
    let recreate = project.services.iter().filter(|service| args.recreates(service));
    let mut recreate: Vec<String> = recreate.map(|service| service.spec.name.to_string()).collect();
    let pull = args.pull == Some(Pull::Always);
    let pull_jobs = pulled_jobs(context, &project, cluster.form, args).await?;

    let is_candidate =
        |job: &str| deployed.spec(job).is_some_and(is_released) && !recreate.iter().any(|name| name == job);
    let has_candidates = project.services.iter().any(|service| is_candidate(service.spec.name.as_str()));
    // A file that the old form cannot express has changed since it was deployed.
    if has_candidates
        && cluster.form != Form::Released
        && let Ok(mut old) = loaded.for_cluster(&Cluster { form: Form::Released, ..cluster })
    {
        args.adjust(&mut old)?;
        images.apply(&mut old);
        old.services.retain(|service| is_candidate(service.spec.name.as_str()));
        Box::pin(released::keep(context, &mut project, &old, pull)).await?;
    }

    for warning in quorate_stack::dropped_volumes(&project, &deployed.0) {
        warn(&context.global, &warning);
    }
    let files = files::read(context, &project).await?;
    files::apply(context, &mut project, &files, &deployed, &recreate).await?;
    plan::check_size(&project)?;
    let dependencies =
        project.services.iter().filter(|service| args.is_for_run && !args.services.contains(&service.name));
    let skip_pull_jobs: Vec<String> = dependencies
        .map(|service| service.spec.name.to_string())
        .filter(|job| deployed.spec(job).is_some())
        .collect();
    let spec = |recreate: &[String]| StackSpec {
        remove_orphans: args.remove_orphans,
        recreate: recreate.to_vec(),
        pull,
        pull_jobs: pull_jobs.clone(),
        skip_pull_jobs: skip_pull_jobs.clone(),
        ..plan::stack_spec(&project)
    };
    let mut plan = plan::request(context, &project, spec(&recreate)).await?;
    let due = one_shots_due(&project, &plan);
    if !due.is_empty() {
        recreate.extend(due);
        plan = plan::request(context, &project, spec(&recreate)).await?;
    }
    Ok(Prepared { spec: spec(&recreate), project, images, files, plan })
}

/// The jobs for which `compose pull` has found a newer image.
async fn pulled_jobs(
    context: &Context,
    project: &Project,
    form: Form,
    args: &UpArgs,
) -> Result<Vec<String>, Failure> {
    if args.pull == Some(Pull::Never) {
        return Ok(Vec::new());
    }
    let mut jobs = pulled::list(context, &Stack::of(project)).await?;
    jobs.retain(|job| plan::service_of(project, job).is_some());
    // An older leader would ignore the list.
    if form == Form::Released && args.pull != Some(Pull::Always) && !jobs.is_empty() {
        warn(
            &context.global,
            "until the cluster is upgraded, only up --pull always deploys what pull has found",
        );
        jobs.clear();
    }
    Ok(jobs)
}

/// What the conversion must know about the cluster.
async fn cluster(context: &Context, project: &Project, deployed: &Deployed) -> Result<Cluster, Failure> {
    let stack = Stack::of(project);
    let empty =
        StackSpec { namespace: stack.namespace.clone(), name: stack.name.clone(), ..StackSpec::default() };
    let capabilities = plan::request(context, project, empty).await?.capabilities;
    let (form, warning) = quorate_stack::choose_form(project, &capabilities, &deployed.0);
    if let Some(why) = warning {
        warn(&context.global, why);
    }
    if project.uploads.is_empty() {
        return Ok(Cluster { form, ..Cluster::default() });
    }
    let existing = stack.volumes(context).await?;
    let volume_sources =
        existing.iter().filter_map(|volume| volume.labels.get(SOURCE_LABEL).cloned()).collect();
    let volumes = existing.into_iter().map(|volume| volume.name).collect();
    let node_paths = deployed.0.iter().flat_map(written_project_paths).map(Into::into).collect();
    Ok(Cluster { form, volumes, volume_sources, node_paths })
}

/// The writable bind mounts of a job that stand for paths of the project. Only an absolute path is created or marked as data.
fn written_project_paths(spec: &JobSpec) -> BTreeSet<&str> {
    let mut paths = BTreeSet::new();
    for container in spec.containers.values() {
        for mount in container.mounts.iter().filter(|mount| !mount.read_only) {
            let options =
                container.options.mount_options.iter().find(|options| options.target == mount.target);
            let is_absolute = options.is_some_and(|options| options.create_source || options.holds_data);
            if let (Some(Volume::Bind { source }), false) = (spec.volumes.get(&mount.volume), is_absolute) {
                paths.insert(source.as_str());
            }
        }
    }
    paths
}
