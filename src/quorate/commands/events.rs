//! `events`

use clap::{Args, ValueEnum};
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{ListManagersRequest, ObjectKind, WatchRequest};

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::{complete, watch};

const EXAMPLES: &str = "\
Examples:
  # Stream all changes
  quorate events -f
  # Stream changes to the tasks of one job
  quorate events -f --job web --kind task
  # Print the changes after a revision as JSON
  quorate events --since 48213 -o jsonl";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct EventsArgs {
    /// Stream new events until Ctrl-C
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show only these kinds of object
    #[arg(long = "kind", value_name = "KIND,…", value_enum, value_delimiter = ',')]
    pub(crate) kinds: Vec<Kind>,
    /// Start after this revision [default: start with the current state]
    #[arg(long, value_name = "REVISION")]
    pub(crate) since: Option<u64>,
    /// Show only this job and its tasks, as NAME or NAMESPACE/NAME
    #[arg(long, value_name = "NAME", add = ArgValueCandidates::new(complete::jobs))]
    pub(crate) job: Option<String>,
    /// Show only this node and its tasks
    #[arg(long, value_name = "NAME", add = ArgValueCandidates::new(complete::nodes))]
    pub(crate) node: Option<String>,
    /// Filter by labels, such as app=web,tier!=db
    #[arg(short = 'l', long, value_name = "LABELS")]
    pub(crate) selector: Option<String>,
}

/// Kinds of objects that events are about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    /// Jobs
    Job,
    /// Tasks
    Task,
    /// Nodes
    Node,
    /// Managers
    Manager,
    /// Deployments
    Deployment,
    /// Volumes
    Volume,
    /// Networks
    Network,
    /// Services
    Service,
}

/// Prints changes.
pub(super) async fn run(context: &Context, args: EventsArgs) -> Result<(), Failure> {
    // As in the API, programs get deployments, volumes, networks and services only if they ask for them.
    let all = args.kinds.is_empty() && !context.json() && !context.names_only();
    let kinds = if all { Kind::value_variants() } else { &args.kinds };
    let kinds = kinds.iter().map(|kind| match kind {
        Kind::Job => ObjectKind::Job.into(),
        Kind::Task => ObjectKind::Task.into(),
        Kind::Node => ObjectKind::Node.into(),
        Kind::Manager => ObjectKind::Manager.into(),
        Kind::Deployment => ObjectKind::Deployment.into(),
        Kind::Volume => ObjectKind::Volume.into(),
        Kind::Network => ObjectKind::Network.into(),
        Kind::Service => ObjectKind::Service.into(),
    });
    let job = args.job.as_deref().map(|text| context.job(text)).transpose()?;
    let (namespace, job) = match job {
        Some(key) => (key.namespace, key.name),
        None => (context.listed_namespace(), String::new()),
    };
    let request = WatchRequest {
        kinds: kinds.collect(),
        namespace,
        job,
        node: args.node.unwrap_or_default(),
        selector: args.selector.unwrap_or_default(),
        start_revision: args.since.unwrap_or(0),
        read: context.read(),
        ..WatchRequest::default()
    };
    let end = match (args.follow, args.since) {
        (true, _) => None,
        (false, None | Some(0)) => Some(0),
        (false, Some(_)) => Some(current_revision(context).await?),
    };
    watch::follow(context, request, end, |_| Ok(true)).await
}

/// The newest revision.
async fn current_revision(context: &Context) -> Result<u64, Failure> {
    let response = context.client.list_managers(ListManagersRequest { read: context.read() }).await?;
    Ok(response.meta.map_or(0, |meta| meta.applied_revision))
}
