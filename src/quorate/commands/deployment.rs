//! `deployment`

use clap::{Args, Subcommand};
use clap_complete::ArgValueCandidates;
use quorate_wire::api::change::Object;
use quorate_wire::api::{
    ControlDeploymentRequest, DeploymentAction, GetDeploymentRequest, ListDeploymentsRequest,
    ListDeploymentsResponse, ListTasksRequest, ObjectKind, WatchRequest,
};

use super::job::write::{Accepted, settle};
use super::job::{get_request, version_arg};
use crate::cli::context::{Context, JobKey};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::watch::redraw::clear;
use crate::cli::{complete, pages, watch};
use crate::render::deployment::{COLUMNS, details, name, table};

const LS_EXAMPLES: &str = "\
Examples:
  # List the deployments that need attention
  quorate deployment ls --filter status=failed,paused,awaiting-promotion";

const STATUS_EXAMPLES: &str = "\
To wait for a deployment and get its outcome as the exit code, use quorate job wait.

Examples:
  # Show the latest deployment of a job
  quorate deployment status web
  # Show how the deployment of version 7 ended
  quorate deployment status web@7";

const PROMOTE_EXAMPLES: &str = "\
Examples:
  # Promote the canaries, unless a version after 8 has been submitted
  quorate deployment promote web@8";

const PAUSE_EXAMPLES: &str = "\
Examples:
  # Keep the remaining replicas at their version
  quorate deployment pause web";

const RESUME_EXAMPLES: &str = "\
Examples:
  # Continue, and wait for the outcome
  quorate deployment resume web";

const ROLLBACK_EXAMPLES: &str = "\
Examples:
  # Undo the latest deployment
  quorate deployment rollback web";

#[derive(Debug, Subcommand)]
pub(crate) enum DeploymentCommand {
    /// List deployments
    #[command(after_help = LS_EXAMPLES)]
    Ls {
        /// Show only this job, as NAME or NAMESPACE/NAME
        #[arg(add = ArgValueCandidates::new(complete::jobs))]
        job: Option<String>,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Show a deployment and its job's tasks
    #[command(aliases = ["inspect", "get"], after_help = STATUS_EXAMPLES)]
    Status(Target),
    /// Accept the canaries and update the remaining replicas
    #[command(after_help = PROMOTE_EXAMPLES)]
    Promote(ControlArgs),
    /// Stop replacing tasks
    #[command(after_help = PAUSE_EXAMPLES)]
    Pause(ControlArgs),
    /// Continue a paused or failed deployment
    #[command(after_help = RESUME_EXAMPLES)]
    Resume(ControlArgs),
    /// Return to the last stable version
    #[command(after_help = ROLLBACK_EXAMPLES)]
    Rollback(ControlArgs),
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// JOB for its latest deployment, or JOB@VERSION
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    deployment: String,
}

impl Target {
    /// The job and the version, which is 0 for the latest deployment.
    fn resolve(&self, context: &Context) -> Result<(JobKey, u32), Failure> {
        let text = &self.deployment;
        let Some((job, version)) = text.split_once('@') else { return Ok((context.job(text)?, 0)) };
        let version = version_arg(version)
            .map_err(|why| Failure::new(exit::USAGE, format!("invalid deployment {text:?}: {why}")))?;
        Ok((context.job(job)?, version))
    }
}

#[derive(Debug, Args)]
pub(crate) struct ControlArgs {
    #[command(flatten)]
    target: Target,
    /// Validate the request on the cluster without applying it
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for tasks; use quorate job wait to wait later
    #[arg(short, long)]
    detach: bool,
}

pub(super) async fn run(context: &Context, command: DeploymentCommand) -> Result<(), Failure> {
    let (args, action, done) = match command {
        DeploymentCommand::Ls { job, list: args } => return Box::pin(list(context, job, args)).await,
        DeploymentCommand::Status(target) => return Box::pin(status(context, target)).await,
        DeploymentCommand::Promote(args) => (args, DeploymentAction::Promote, "promoted"),
        DeploymentCommand::Pause(args) => (args, DeploymentAction::Pause, "paused"),
        DeploymentCommand::Resume(args) => (args, DeploymentAction::Resume, "resumed"),
        DeploymentCommand::Rollback(args) => (args, DeploymentAction::Rollback, "started as a rollback"),
    };
    Box::pin(control(context, args, action, done)).await
}

async fn control(
    context: &Context,
    args: ControlArgs,
    action: DeploymentAction,
    done: &str,
) -> Result<(), Failure> {
    let start = context.clock.monotonic();
    let (key, version) = args.target.resolve(context)?;
    let request = ControlDeploymentRequest {
        namespace: key.namespace.clone(),
        job: key.name.clone(),
        version,
        action: action.into(),
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
    };
    let response = context.client.control_deployment(request).await?;
    context.observe(response.meta.as_ref());
    let deployment = response.deployment.clone().unwrap_or_default();
    let name = name(&deployment);
    context.written(&response, &name, || match args.dry_run {
        true => format!("deployment {name}: would be {done}; nothing was written"),
        false => format!("deployment {name}: {done}   revision {}", response.revision),
    })?;
    if args.detach || args.dry_run || action == DeploymentAction::Pause {
        return Ok(());
    }
    settle(context, vec![Accepted::deploying(key, response.revision, Some(deployment.version))], start).await
}

async fn status(context: &Context, target: Target) -> Result<(), Failure> {
    let (key, version) = target.resolve(context)?;
    let JobKey { namespace, name: job } = key.clone();
    let request = GetDeploymentRequest {
        namespace: namespace.clone(),
        job: job.clone(),
        version,
        read: context.read(),
    };
    let response = context.client.get_deployment(request).await?;
    let deployment = response.deployment.clone().unwrap_or_default();
    if context.json() || context.names_only() {
        return context.printer.object(&response, &name(&deployment));
    }
    context.observe(response.meta.as_ref());
    let request = ListTasksRequest {
        namespace,
        job,
        include_ended: true,
        read: context.read(),
        ..ListTasksRequest::default()
    };
    let job = context.client.get_job(get_request(context, key)).await?.job.unwrap_or_default();
    let latest = job.deployment.as_ref().is_some_and(|latest| latest.version == deployment.version);
    let tasks = if latest { pages::tasks(context, request).await?.tasks } else { Vec::new() };
    let layout = context.printer.layout(&ListArgs::default());
    let text = details(&deployment, latest.then_some((&job, tasks.as_slice())), &layout, context.now());
    print(&text.map_err(|why| Failure::new(exit::USAGE, why))?)
}

async fn list(context: &Context, job: Option<String>, args: ListArgs) -> Result<(), Failure> {
    let (namespace, job) = match job.map(|text| context.job(&text)).transpose()? {
        Some(key) => (key.namespace, key.name),
        None => (context.listed_namespace(), String::new()),
    };
    let request = ListDeploymentsRequest {
        namespace: namespace.clone(),
        job: job.clone(),
        selector: args.selector.clone().unwrap_or_default(),
        read: context.read(),
        ..ListDeploymentsRequest::default()
    };
    if !args.watch {
        return show(context, pages::deployments(context, request).await?, &args);
    }
    let changes =
        WatchRequest { namespace, job, ..watch::list_request(context, ObjectKind::Deployment, &args) };
    let wanted = |object: &Object| match object {
        Object::Deployment(one) => watch::matches_filters(context, COLUMNS, one.clone(), &args),
        _ => Ok(false),
    };
    watch::list(context, changes, wanted, async || {
        let response = pages::deployments(context, request.clone()).await?;
        clear()?;
        show(context, response, &args)
    })
    .await
}

fn show(context: &Context, mut response: ListDeploymentsResponse, args: &ListArgs) -> Result<(), Failure> {
    let printer = &context.printer;
    printer.choose(COLUMNS, &mut response.deployments, args)?;
    printer.list(&response, &response.deployments, name, || {
        table(&response.deployments, &printer.layout(args), printer.now())
    })
}
