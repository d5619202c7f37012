//! Turns a loaded project into the request for one cluster, and has the cluster plan it.

use quorate_compose::{Cluster, Diagnostic, Project, Service, Upload};
use quorate_model::JobSpec;
use quorate_model::stack::guests;
use quorate_stack::{Selection, one_shots_due};
use quorate_wire::api::{self, PlanStackResponse, StackSpec};

use super::data_directories::DataDirectories;
use super::deployed::{Deployed, Stack};
use super::follow::Goal;
use super::project::{is_note, report_each, report_warnings};
use super::takeover::{Search, Takeover};
use super::up::{Pull, SourceRun, UpArgs, leave_out};
use super::{build, files, fingerprints, news, plan, pulled};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::redact;
use crate::commands::job::warn;

/// What `--allow-build` gives a source.
pub(super) const BUILD_PERMISSION: &str = "use host-build";

/// A stack that is ready to be applied, once its images and files are sent.
pub(super) struct Prepared {
    pub(super) project: Project,
    pub(super) images: build::Images,
    pub(super) files: Vec<files::Read>,
    pub(super) spec: StackSpec,
    /// With a takeover, it is made as if the data did not matter, and must be made again once the volumes exist.
    pub(super) plan: PlanStackResponse,
    pub(super) data: DataDirectories,
    pub(super) takeover: Option<Takeover>,
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the source worker reads it"))]
    pub(super) deployed: Deployed,
    /// What the run of a source touches. The project has only the jobs to apply.
    #[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only the source worker reads it"))]
    pub(super) selection: Selection,
}

/// Also prints the notes: those that the plan makes new, or all if there is no plan, since one may explain why.
pub(super) async fn prepare(context: &Context, loaded: &Project, args: &UpArgs) -> Result<Prepared, Failure> {
    let mut diagnostics = loaded.diagnostics.clone();
    let outcome = Box::pin(convert_and_plan(context, loaded, args, &mut diagnostics)).await;
    match &outcome {
        Ok(Prepared { project, plan, .. }) => {
            let notes = project.diagnostics.iter().filter(|diagnostic| is_note(diagnostic));
            // The service of `run` is often not deployed, so its notes would be new every time.
            let is_new = |note| !args.is_for_run && news::is_about_change(note, project, plan);
            report_each(&context.global, notes.filter(|note| context.global.verbose > 0 || is_new(*note)));
        }
        Err(_) => report_each(&context.global, diagnostics.iter().filter(|diagnostic| is_note(diagnostic))),
    }
    outcome
}

/// Replaces `diagnostics` with those for this cluster as soon as they are known, so that they outlast a failure.
async fn convert_and_plan(
    context: &Context,
    loaded: &Project,
    args: &UpArgs,
    diagnostics: &mut Vec<Diagnostic>,
) -> Result<Prepared, Failure> {
    let stack = Stack::of(loaded);
    let (deployed, capabilities, pulled) = tokio::try_join!(
        stack.deployed(context),
        capabilities(context, loaded),
        pulled::list(context, &stack),
    )?;
    let widened = loaded.with_services(&deployed_guests(loaded, &deployed, args))?;
    let reported = &loaded.diagnostics;
    let loaded = widened.as_ref().unwrap_or(loaded);
    let mut search = Box::pin(Search::run(context, loaded, &deployed, args)).await?;
    let volumes = if loaded.uploads.is_empty() { Vec::new() } else { stack.volumes(context).await? };
    let mut data = DataDirectories::find(loaded, &volumes, &deployed, args.takes_over()).await?;
    if let Some(takeover) = &mut search.takeover {
        Box::pin(takeover.plan(context, loaded)).await?;
        takeover.add_data(loaded, &mut data);
    }
    let mut cluster = cluster(context, loaded, &deployed, &capabilities, volumes);
    cluster.volume_sources.extend(data.all.iter().cloned());
    cluster.is_restoring = args.is_for_restore;
    if args.source_run.is_some() {
        let mounted = deployed.0.iter().flat_map(JobSpec::project_files);
        cluster.kept_copies = mounted.map(|files| files.source.clone()).collect();
    }
    let mut project = loaded.for_cluster(&cluster)?;
    redact::learn(&project);
    project.diagnostics.retain(|diagnostic| is_note(diagnostic) || !reported.contains(diagnostic));
    report_warnings(&context.global, &project);
    diagnostics.clone_from(&project.diagnostics);
    args.adjust(&mut project)?;
    let kept = leave_out(&mut project, |service| {
        args.no_recreate && deployed.spec(service.spec.name.as_str()).is_some()
    });
    plan::check(context, &project).await?;
    data.keep_those_in_volumes(&project);
    let is_read_here = |upload: &Upload| data.is_read_here(&project, &upload.source);
    search.check_writers(&project, is_read_here)?;
    let mut takeover = search.takeover;
    if let Some(takeover) = &mut takeover {
        // A directory that has become data now has a volume.
        Box::pin(takeover.plan(context, &project)).await?;
    }
    let takeover = takeover.and_then(|takeover| takeover.if_needed(context));
    takeover.iter().try_for_each(|takeover| takeover.check_flags(args))?;
    let mut selection = Selection::default();
    let mut files = None;
    if let Some(run) = &args.source_run {
        let read =
            files.insert(files::read(context, &project, data.all.clone(), &deployed, Some(run)).await?);
        selection = fingerprints::select(&project, read, &deployed, run).await;
        narrow(&mut project, &selection);
        Box::pin(check_permissions_with_builds(context, &project, run)).await?;
    }
    let images = match &args.source_run {
        Some(run) => Box::pin(build::on_node::all(context, &project, &deployed, run)).await?,
        None => Box::pin(build::all(context, &project, &deployed, args.image_source())).await?,
    };
    images.apply(&mut project);
    let recreate = project.services.iter().filter(|service| args.recreates(service));
    let mut recreate: Vec<String> = recreate.map(|service| service.spec.name.to_string()).collect();
    let pull = args.pull == Some(Pull::Always);
    let pull_jobs = pulled_jobs(&project, args, pulled);
    check_deployed(&project, &deployed, args, &recreate)?;
    for warning in quorate_stack::dropped_volumes(&project, &deployed.0) {
        warn(&context.global, &warning);
    }
    let mut files = match files {
        Some(read) => read,
        None => files::read(context, &project, data.all.clone(), &deployed, None).await?,
    };
    files.retain(|read| project.services.iter().any(|service| read.is_mounted_by(&service.spec)));
    files::apply(context, &mut project, &files, &deployed, &recreate).await?;
    plan::check_size(&project)?;
    let dependencies =
        project.services.iter().filter(|service| args.is_for_run && !args.services.contains(&service.name));
    let skip_pull_jobs: Vec<String> = dependencies
        .map(|service| service.spec.name.to_string())
        .filter(|job| deployed.spec(job).is_some())
        .collect();
    if args.ignores_orphans {
        // They belong to another file of the project, and may share its data.
        let is_own = |spec: &&JobSpec| project.services.iter().any(|service| service.spec.name == spec.name);
        let others = deployed.0.iter().filter(|spec| !is_own(spec) && !project.inactive.contains(&spec.name));
        let others: Vec<_> = others.map(|spec| spec.name.clone()).collect();
        project.inactive.extend(others);
    }
    let job_name = |service: &Service| service.spec.name.to_string();
    let is_renewed = |service: &&Service| args.renew_anon_volumes && args.names(service);
    let fingerprints = fingerprints::of_request(&project, &files, args);
    let spec = |recreate: &[String]| StackSpec {
        fingerprints: fingerprints.clone(),
        remove_orphans: args.remove_orphans,
        // Pruning ends only when the services are healthy.
        prune: args.remove_orphans && args.goal() == Goal::Healthy,
        no_deps: args.no_deps,
        no_start: args.no_start,
        keep_jobs: kept.iter().map(job_name).collect(),
        keep_replicas: kept
            .iter()
            .filter_map(|service| Some((job_name(service), args.replicas_of(service)?)))
            .collect(),
        renew_anonymous_volumes: project.services.iter().filter(is_renewed).map(job_name).collect(),
        recreate: recreate.to_vec(),
        pull,
        pull_jobs: pull_jobs.clone(),
        skip_pull_jobs: skip_pull_jobs.clone(),
        origin: args.source_run.as_ref().map(|run| run.origin),
        ignore_compose_project: args.no_take_over,
        ..plan::stack_spec(&project)
    };
    let lacks_data = args.is_for_restore || takeover.is_some();
    let mut plan = plan::request(context, &project, spec(&recreate), lacks_data).await?;
    let due = one_shots_due(&project, &plan);
    if !due.is_empty() && !args.no_start {
        recreate.extend(due);
        plan = plan::request(context, &project, spec(&recreate), lacks_data).await?;
    }
    Ok(Prepared { spec: spec(&recreate), project, images, files, plan, data, takeover, deployed, selection })
}

/// Leaves only the jobs that a run applies, and the builds whose images they need.
fn narrow(project: &mut Project, selection: &Selection) {
    let mut builds = project.builds.clone();
    leave_out(project, |service| !selection.applied.contains(service.spec.name.as_str()));
    builds.retain(|one| project.services.iter().any(|service| build::provides(one, &service.spec)));
    project.builds = builds;
    project.inactive.extend(selection.untouched.iter().filter_map(|job| job.parse().ok()));
    project.inactive.sort();
    project.inactive.dedup();
}

/// A source that may not build would learn of its other missing permissions only after it was allowed to.
async fn check_permissions_with_builds(
    context: &Context,
    project: &Project,
    run: &SourceRun,
) -> Result<(), Failure> {
    if run.allows_build || project.builds.is_empty() {
        return Ok(());
    }
    match plan::request(context, project, plan::stack_spec(project), false).await {
        Err(failure) if !failure.missing_permissions().is_empty() => Err(failure.lacking(BUILD_PERMISSION)),
        _ => Ok(()),
    }
}

/// Fails if the conversion would take a route or data from a deployed job.
fn check_deployed(
    project: &Project,
    deployed: &Deployed,
    args: &UpArgs,
    recreate: &[String],
) -> Result<(), Failure> {
    // `run` leaves the job of its own service alone.
    let is_left_alone = |spec: &&JobSpec| {
        args.is_for_run
            && plan::service_of(project, spec.name.as_str()).is_some_and(|service| args.names(service))
    };
    let affected: Vec<JobSpec> = deployed.0.iter().filter(|spec| !is_left_alone(spec)).cloned().collect();
    let mut problems = quorate_stack::dropped_routes(project, &affected, args.remove_orphans);
    // A source asks for approval instead.
    if args.source_run.is_none() {
        problems.extend(quorate_stack::moved_data(project, &affected, recreate));
    }
    plan::undeployable(project, exit::INVALID, problems)
}

/// The services that run in the jobs of the selected ones. Applying those jobs without them would remove them.
fn deployed_guests<'a>(project: &Project, deployed: &'a Deployed, args: &UpArgs) -> Vec<&'a str> {
    // `run` leaves the job of its own service alone.
    let applied = project.services.iter().filter(|service| !(args.is_for_run && args.names(service)));
    let specs = applied.filter_map(|service| deployed.spec(service.spec.name.as_str()));
    specs.flat_map(guests).map(|(service, _)| service).collect()
}

/// The project's jobs among those for which `compose pull` has found a newer image.
fn pulled_jobs(project: &Project, args: &UpArgs, mut jobs: Vec<String>) -> Vec<String> {
    if args.pull == Some(Pull::Never) {
        return Vec::new();
    }
    jobs.retain(|job| plan::service_of(project, job).is_some());
    jobs
}

async fn capabilities(context: &Context, project: &Project) -> Result<Vec<String>, Failure> {
    let Stack { namespace, name } = Stack::of(project);
    let empty = StackSpec { namespace, name, ..StackSpec::default() };
    Ok(plan::request(context, project, empty, false).await?.capabilities)
}

/// What the conversion must know about the cluster.
fn cluster(
    context: &Context,
    project: &Project,
    deployed: &Deployed,
    capabilities: &[String],
    existing: Vec<api::Volume>,
) -> Cluster {
    let (cluster, warning) = quorate_stack::choose_form(project, capabilities, &deployed.0);
    if let Some(why) = warning {
        warn(&context.global, why);
    }
    if project.uploads.is_empty() {
        return cluster;
    }
    quorate_stack::with_mounts(cluster, existing, &deployed.0)
}
