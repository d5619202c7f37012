//! `status`

use std::collections::BTreeSet;

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{
    GetNetworkSettingsRequest, GetStackRequest, Job, ListNodesRequest, ListSourcesRequest, Node, NodeStatus,
};
use quorate_wire::status::Reason;

use super::job;
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::cli::{complete, exit, pages, sites, stacks};
use crate::render::cluster::View;
use crate::render::stack::{stack_name, status};
use crate::render::table::draw;

const EXAMPLES: &str = "\
Examples:
  # Summarize the cluster and its jobs
  quorate status
  # Show one job and its tasks
  quorate status web
  # Show a stack's health, and what to do about it
  quorate status --stack shop";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StatusArgs {
    /// Job, or else stack, as NAME or NAMESPACE/NAME
    #[arg(add = ArgValueCandidates::new(complete::jobs))]
    job: Option<String>,
    /// Show this stack. Exits with 4 if it is degraded or down
    #[arg(long, value_name = "STACK", conflicts_with = "job")]
    stack: Option<String>,
}

pub(super) async fn run(context: &Context, args: StatusArgs) -> Result<(), Failure> {
    match (args.job, args.stack) {
        (Some(name), _) => job_or_stack(context, name).await,
        (None, Some(name)) => stack(context, &name).await,
        (None, None) => overview(context).await,
    }
}

async fn job_or_stack(context: &Context, name: String) -> Result<(), Failure> {
    let key = context.job(&name)?;
    let shown = job::inspect::status(context, name.clone()).await;
    let is_no_job = matches!(shown, Err(Failure { missing: Some((Reason::JobNotFound, _)), .. }));
    if is_no_job && stacks::get(context, &key.namespace, &key.name).await?.is_some() {
        return stack(context, &name).await;
    }
    shown
}

pub(super) async fn stack(context: &Context, name: &str) -> Result<(), Failure> {
    let key = context.job(name)?;
    let name = job::full_name(&key);
    let request = GetStackRequest {
        namespace: key.namespace,
        name: key.name,
        read: context.read(),
        ..Default::default()
    };
    let response = context.client.get_stack(request).await?;
    let stack = response.stack.clone().unwrap_or_default();
    if context.json() || context.names_only() {
        context.printer.object(&response, &name)?;
    } else {
        let layout = context.printer.layout(&ListArgs::default());
        let revision =
            if stack.revision > 0 { format!(" · revision {}", stack.revision) } else { String::new() };
        print(&format!("{}{revision}", status::headline(&stack, layout.style)))?;
        status::details(&stack, layout.style).iter().try_for_each(|line| print(line))?;
        let table = draw(status::VERDICTS, &stack.services, &layout, context.now());
        print(&format!("\n{}", table.map_err(|why| Failure::new(exit::USAGE, why))?))?;
    }
    if status::is_unhealthy(&stack) {
        return Err(Failure::new(
            exit::FAILED,
            format!("stack {name} is {}", status::health(stack.health())),
        ));
    }
    Ok(())
}

/// Prints a one-line cluster summary followed by the jobs.
pub(super) async fn overview(context: &Context) -> Result<(), Failure> {
    let args = ListArgs::default();
    let mut response = pages::jobs(context, job::ls::request(context, &args)).await?;
    if !context.json() && !context.names_only() {
        let responses = context.client.cluster_status_each().await;
        let headline = View::new(&responses).headline(&context.printer.layout(&args));
        print(&headline)?;
        // The caller may not be allowed to list nodes.
        let nodes =
            pages::nodes(context, ListNodesRequest { read: context.read(), ..ListNodesRequest::default() })
                .await;
        let nodes = || nodes.iter().flat_map(|list| &list.nodes);
        let is_down = |node: &&Node| node.status() == NodeStatus::Down;
        for node in nodes().filter(is_down) {
            let reason = crate::render::node::reason(node);
            let separator = if reason.is_empty() { "" } else { ": " };
            print(&format!("warning: node {} is down{separator}{reason}", node.name))?;
        }
        let has_problem = |node: &&Node| !node.warnings.is_empty() || !node.conditions.is_empty();
        for node in nodes().filter(|node| has_problem(node) && !is_down(node)) {
            print(&format!("warning: node {}: {}", node.name, crate::render::node::reason(node)))?;
        }
        // Nor may it be allowed to read the network settings.
        let network =
            context.client.get_network_settings(GetNetworkSettingsRequest { read: context.read() }).await;
        for warning in network.iter().flat_map(|found| &found.warnings) {
            print(&format!("warning: {}", crate::render::words::printable(warning)))?;
        }
        if response.jobs.iter().any(|job| !stack_name(job).is_empty()) {
            let style = context.printer.layout(&args).style;
            let all = stacks::list(context).await?;
            for stack in all.iter().filter(|stack| status::is_unhealthy(stack)) {
                print(&format!("warning: {}: {}", status::headline(stack, style), status::worst(stack)))?;
            }
        }
        warn_of_sites(context, &response.jobs).await?;
        Box::pin(warn_of_sources(context)).await?;
        print("")?;
    }
    job::ls::show(context, &mut response, &args)
}

/// Prints nothing if the caller may not list sources.
async fn warn_of_sources(context: &Context) -> Result<(), Failure> {
    let request = ListSourcesRequest { namespace: context.listed_namespace(), read: context.read() };
    let sources = context.client.list_sources(request).await.unwrap_or_default().sources;
    sources
        .iter()
        .filter_map(crate::render::source::problem)
        .try_for_each(|line| print(&format!("warning: {line}")))
}

/// The sites of a stack are part of its health, and so are left out.
async fn warn_of_sites(context: &Context, jobs: &[Job]) -> Result<(), Failure> {
    let without_stack: BTreeSet<_> =
        jobs.iter().filter(|job| stack_name(job).is_empty()).map(|job| (&job.namespace, &job.name)).collect();
    let found = sites::with_conditions(context, context.listed_namespace()).await;
    let routes = found.routes.iter().filter(|route| without_stack.contains(&(&route.namespace, &route.job)));
    let of_routes = sites::distinct(routes)
        .into_iter()
        .filter(|one| found.conditions.iter().all(|other| other.subject != one.subject));
    for one in found.conditions.iter().chain(of_routes) {
        let line = format!("warning: {}: {}; {}", one.subject, one.message, one.remedy);
        print(&crate::render::words::printable(&line))?;
    }
    Ok(())
}
