//! `compose restore`

use clap::Args;
use quorate_base::Timestamp;
use quorate_client::ClientError;
use quorate_daemon_shared::quoted;
use quorate_wire::api::lifecycle::is_stopped;
use quorate_wire::api::{
    ApplyStackResponse, RestoreStackRequest, RestoreStackResponse, StackAction, StackBackupChoice,
    StackChange, VolumeBackup,
};
use quorate_wire::common::timestamp;

use super::deployed::Stack;
use super::follow::Goal;
use super::general::ChangeArgs;
use super::prepare::{Prepared, prepare};
use super::project::{ProjectArgs, report_warnings};
use super::up::{self, UpArgs};
use super::{build, files, plan, selection, transfers};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::{confirm, print};
use crate::cli::time::time_arg;
use crate::cli::wait::display::succeeded;
use crate::commands::job::warn;
use crate::commands::volume::transfers::StartArgs;
use crate::render::stack::backup::{outcome, question, restore_plan};

const EXAMPLES: &str = "\
A deployed stack keeps running until its data is complete, and what is replaced is kept aside. A stack that is not deployed is
deployed from the Compose file, and its services start once their data is back.

Examples:
  # Go back to the newest backups, also after down --volumes or on a new cluster
  quorate compose restore
  # Go back to the last backups before a time in UTC
  quorate compose restore --at '2026-01-31 08:00'
  # Show which backups would be taken
  quorate compose restore --at 2h --dry-run";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RestoreArgs {
    /// Take the last backups up to this time: an age such as 2h, a date and time in UTC, or an RFC 3339 or Unix time
    #[arg(long, value_name = "TIME", value_parser = time_arg)]
    at: Option<Timestamp>,
    /// Take the backups of this cluster, whose ID compose backups lists
    #[arg(long, value_name = "ID")]
    from_cluster: Option<String>,
    /// Also consider backups that could not be read back
    #[arg(long)]
    allow_unverified: bool,
    /// The node that reads the target and gets the data [default: where the services run, or can]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    start: StartArgs,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

/// The project, ready to be applied, unless the stack is deployed. Only the file then knows the target and its secrets.
pub(super) async fn prepare_if_absent(
    context: &Context,
    stack: &Stack,
    project: &ProjectArgs,
    dry_run: bool,
) -> Result<Option<Prepared>, Failure> {
    if !selection::jobs(context, stack).await?.is_empty() {
        return Ok(None);
    }
    let options = project.options(context.namespace.clone())?;
    let loaded = match Box::pin(up::load(context, options)).await {
        Ok(loaded) => loaded,
        Err(_) if !selection::has_file(project) => {
            let failure = Failure::new(exit::NOT_FOUND, format!("stack {stack} is not deployed"));
            return Err(failure.hint("run this in the project's directory, or name its file with -f"));
        }
        Err(failure) => return Err(failure),
    };
    report_warnings(&context.global, &loaded);
    Box::pin(prepare(context, &loaded, &UpArgs { dry_run, is_for_restore: true, ..UpArgs::default() }))
        .await
        .map(Some)
}

pub(super) async fn run(context: &Context, args: RestoreArgs) -> Result<(), Failure> {
    let began = context.clock.monotonic();
    let ChangeArgs { project, dry_run } = &args.change;
    let stack = Stack::select(context, project)?;
    let prepared = Box::pin(prepare_if_absent(context, &stack, project, *dry_run)).await?;
    if let Some(prepared) = &prepared {
        plan::check_host_ports(&prepared.project, &prepared.plan)?;
    }
    let mut request = request(&stack, &args, prepared.as_ref());
    let planned = call(context, &args, request.clone()).await?;
    let is_text = !context.json() && !context.names_only();
    if is_text {
        if let Some(prepared) = &prepared {
            plan::show(context, &prepared.project, &prepared.plan)?;
        }
        print(&restore_plan(&planned, context.now()))?;
    }
    for warning in planned.restores.iter().flat_map(|restore| &restore.warnings) {
        warn(&context.global, warning);
    }
    if *dry_run {
        return if is_text { Ok(()) } else { context.printer.object(&planned, &stack.to_string()) };
    }
    if let Some(question) = question(&stack.to_string(), &planned) {
        confirm(&context.global, &question)?;
    }

    if let Some(Prepared { project, images, files, .. }) = &prepared {
        build::push(context, project.namespace.as_str(), images).await?;
        Box::pin(files::push(context, project, files)).await?;
    }
    request.validate_only = false;
    request.request_id = context.request_id(1)?;
    request.choice.get_or_insert_default().expected_ids =
        backups(&planned).map(|one| one.id.clone()).collect();
    let started = call(context, &args, request).await?;
    context.observe(started.meta.as_ref());
    // The response to a retry lacks the plan.
    let mut response =
        RestoreStackResponse { restores: planned.restores, omitted: planned.omitted, ..started };
    if !args.start.detach {
        transfers::await_all(context, &mut response.transfers).await?;
    }
    context.written(&response, &stack.to_string(), || {
        Vec::from_iter(response.transfers.iter().map(|transfer| outcome(transfer, &response.paths)))
            .join("\n")
    })?;
    let subject = format!("the restore of stack {stack}");
    transfers::verdict(&subject, &response.transfers, &response.omitted, &response.paths)?;
    if args.start.detach {
        return Ok(());
    }

    let applied = awaited_services(context, &stack, response).await?;
    if applied.changes.is_empty() {
        succeeded(context, &format!("stack {stack} has its data back; quorate compose start starts it"));
        return Ok(());
    }
    let outcome = Box::pin(up::conclude(context, &stack, &applied, Goal::Healthy, began)).await;
    let reported = match &prepared {
        Some(prepared) => Box::pin(files::report_conflicts(context, &prepared.project)).await,
        None => Ok(()),
    };
    outcome.map_err(|failure| failure.detail("the data was restored")).and(reported)
}

/// The request for the plan.
fn request(stack: &Stack, args: &RestoreArgs, prepared: Option<&Prepared>) -> RestoreStackRequest {
    let choice = StackBackupChoice {
        time: args.at.map(timestamp),
        cluster: args.from_cluster.clone().unwrap_or_default(),
        allow_unverified: args.allow_unverified,
        expected_ids: Vec::new(),
    };
    RestoreStackRequest {
        namespace: stack.namespace.clone(),
        name: stack.name.clone(),
        spec: prepared.map(|prepared| quorate_stack::with_sources(prepared.spec.clone(), &prepared.project)),
        choice: Some(choice),
        node: args.node.clone().unwrap_or_default(),
        limit_rate: args.start.limit_rate(),
        request_id: String::new(),
        validate_only: true,
    }
}

fn backups(plan: &RestoreStackResponse) -> impl Iterator<Item = &VolumeBackup> {
    plan.restores.iter().filter_map(|restore| restore.source.as_ref()?.backup.as_ref())
}

async fn call(
    context: &Context,
    args: &RestoreArgs,
    request: RestoreStackRequest,
) -> Result<RestoreStackResponse, Failure> {
    let explain = |error: ClientError| {
        let clusters = error.api().and_then(|api| api.metadata.get("clusters").cloned()).unwrap_or_default();
        let commands = clusters.split_whitespace().map(|cluster| command_for(context, args, cluster));
        commands.fold(Failure::from(error), Failure::detail)
    };
    let client = transfers::patient_client(context);
    let call = async || client.restore_stack(request.clone()).await;
    Box::pin(transfers::between_backups(context, &request.namespace, call)).await?.map_err(explain)
}

/// The command line that takes the backups of a cluster.
fn command_for(context: &Context, args: &RestoreArgs, cluster: &str) -> String {
    let project = &args.change.project;
    let mut flags: Vec<(&str, String)> = Vec::new();
    flags.extend(project.files.iter().map(|file| ("-f", file.clone())));
    flags.extend(project.project_name.clone().map(|name| ("-p", name)));
    flags.extend(
        project.project_directory.as_ref().map(|path| ("--project-directory", path.display().to_string())),
    );
    flags.extend(project.env_files.iter().map(|file| ("--env-file", file.clone())));
    flags.extend(project.profiles.iter().map(|profile| ("--profile", profile.clone())));
    flags.extend(context.namespace.as_ref().map(|namespace| ("-n", namespace.to_string())));
    flags.extend(args.node.clone().map(|node| ("--node", node)));
    flags.extend(args.at.map(|time| ("--at", time.to_string())));
    flags.push(("--from-cluster", cluster.to_owned()));
    let words = flags.iter().map(|(flag, value)| format!("{flag} {}", quoted(value)));
    format!("quorate compose restore {}", Vec::from_iter(words).join(" "))
}

/// The services that start on the restored data, in the form of a deployment. What failed before the last restore ended
/// does not count.
async fn awaited_services(
    context: &Context,
    stack: &Stack,
    response: RestoreStackResponse,
) -> Result<ApplyStackResponse, Failure> {
    if let Some(applied) = response.applied {
        return Ok(applied);
    }
    let revision =
        response.transfers.iter().map(|transfer| transfer.phase_revision).max().unwrap_or_default();
    let running = selection::jobs(context, stack).await?.into_iter().filter(|job| !is_stopped(job));
    let changes = running.map(|job| StackChange {
        kind: "job".to_owned(),
        name: job.name,
        action: StackAction::Unchanged.into(),
        ..Default::default()
    });
    Ok(ApplyStackResponse { changes: changes.collect(), revision, ..Default::default() })
}
