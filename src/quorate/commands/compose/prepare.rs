//! Turns a loaded project into the request for one cluster, and has the cluster plan it.

use std::collections::BTreeSet;

use quorate_compose::{Cluster, Form, Project, SOURCE_LABEL};
use quorate_model::capability::{VOLUME_FILES, spec_capability};
use quorate_model::dependency::start_order;
use quorate_model::{ClusterVersion, JobSpec, Volume};
use quorate_wire::api::{PlanStackResponse, StackAction, StackChange, StackSpec};

use super::deployed::{Deployed, Stack};
use super::project::report;
use super::released::is_released;
use super::up::{Pull, UpArgs};
use super::{build, files, plan, released};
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
    let recreate = project.services.iter().filter(|service| args.force_recreate && args.names(service));
    let mut recreate: Vec<String> = recreate.map(|service| service.spec.name.to_string()).collect();
    let pull = args.pull == Some(Pull::Always);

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

    warn_of_dropped_volumes(context, &project, &deployed);
    let files = files::read(context, &project).await?;
    files::apply(context, &mut project, &files, &deployed, &recreate).await?;
    plan::check_size(&project)?;
    let spec = |recreate: &[String]| StackSpec {
        remove_orphans: args.remove_orphans,
        recreate: recreate.to_vec(),
        pull,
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

/// A changed path or name gives a service another volume, and it would otherwise seem to have lost its data.
fn warn_of_dropped_volumes(context: &Context, project: &Project, deployed: &Deployed) {
    for service in &project.services {
        let stored = deployed.spec(service.spec.name.as_str());
        // An external volume becomes a cluster volume only in the stored spec.
        let mounts_external = |name: &str| {
            let is_external = project.volumes.iter().any(|volume| volume.external && volume.name == name);
            let is_it = |volume: &Volume| matches!(volume, Volume::Named { source, .. } if source == name);
            is_external && service.spec.volumes.values().any(is_it)
        };
        let is_mounted = |name: &str| {
            service.spec.volume_requests().any(|request| request.source == name) || mounts_external(name)
        };
        for request in
            stored.iter().flat_map(|spec| spec.volume_requests()).filter(|old| !is_mounted(old.source))
        {
            let job = &service.spec.name;
            warn(
                &context.global,
                &format!("job {job} no longer mounts volume {}, whose data is kept", request.source),
            );
        }
    }
}

/// What the conversion must know about the cluster.
async fn cluster(context: &Context, project: &Project, deployed: &Deployed) -> Result<Cluster, Failure> {
    let stack = Stack::of(project);
    let empty =
        StackSpec { namespace: stack.namespace.clone(), name: stack.name.clone(), ..StackSpec::default() };
    let capabilities = plan::request(context, project, empty).await?.capabilities;
    // A stack keeps its form when a less capable node joins.
    let is_current =
        capabilities.contains(&spec_capability(ClusterVersion::V3.0)) || !deployed.0.iter().all(is_released);
    let takes_files = capabilities.iter().any(|capability| capability == VOLUME_FILES)
        || deployed.0.iter().any(|spec| spec.project_files().next().is_some());
    let has_files = !project.uploads.is_empty();
    let form = if !is_current {
        let why = "the stack behaves as under release 0.2.0 until every manager and node is upgraded";
        warn(&context.global, why);
        Form::Released
    } else if has_files && !takes_files {
        let why = "an agent does not run as root, so mounted files are copied as configs: without links, times or deletions";
        warn(&context.global, why);
        Form::FilesAsConfigs
    } else {
        Form::Current
    };
    if !has_files {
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

/// The completed one-shot services that must run again, because a service that awaits them gets new tasks.
fn one_shots_due(project: &Project, plan: &PlanStackResponse) -> BTreeSet<String> {
    let jobs = || plan.changes.iter().filter(|change| change.kind == "job");
    let gets_new_tasks = |change: &&StackChange| {
        change.action() == StackAction::Create || change.plan.as_ref().is_some_and(|plan| plan.replaces > 0)
    };
    let has_run = |job: &&str| {
        jobs().any(|change| {
            let is_complete = change.job.as_ref().is_some_and(|job| job.converged);
            change.name == *job && change.action() == StackAction::Unchanged && is_complete
        })
    };
    let awaited_one_shots = |job: &str| -> Vec<&str> {
        let dependencies =
            plan::service_of(project, job).into_iter().flat_map(|one| &one.spec.job_options.depends_on);
        let awaited = dependencies.filter(|dependency| dependency.condition == "completed");
        awaited.map(|dependency| dependency.job.as_str()).filter(has_run).collect()
    };
    let changing = jobs().filter(gets_new_tasks).map(|change| change.name.as_str());
    // A one-shot service that runs again gets new tasks itself.
    let starting = start_order(changing, awaited_one_shots);
    starting.into_iter().flat_map(awaited_one_shots).map(str::to_owned).collect()
}
