//! `plan --without-node` and `plan --without-zone`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::PlanOutageRequest;

use super::files::{Input, JobFileArgs};
use super::warn;
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::print::print;
use crate::render::cluster::View;
use crate::render::scheduling::{MOVES, outage, slot};
use crate::render::table::draw;

#[derive(Debug, Args)]
pub(crate) struct OutageArgs {
    /// Check that all tasks still fit if these nodes fail; exits with 11 if not, or 12 if quorum would be lost
    #[arg(long, value_name = "NODE", value_delimiter = ',', add = ArgValueCandidates::new(complete::nodes))]
    without_node: Vec<String>,
    /// Like --without-node, for all nodes with this value of the label zone
    #[arg(long, value_name = "ZONE", value_delimiter = ',')]
    without_zone: Vec<String>,
}

impl OutageArgs {
    pub(super) fn is_set(&self) -> bool {
        !self.without_node.is_empty() || !self.without_zone.is_empty()
    }
}

/// Simulates the outage, after applying any job files.
pub(super) async fn run(context: &Context, input: &JobFileArgs, args: &OutageArgs) -> Result<(), Failure> {
    let mut specs = Vec::new();
    if !input.files.is_empty() || !input.more.is_empty() {
        let Input::Jobs(files) = input.load(&context.global, context.namespace.clone())? else {
            return Err(Failure::new(
                exit::USAGE,
                "--without-node and --without-zone do not accept Compose files",
            )
            .hint("omit the file to check the jobs that are deployed"));
        };
        specs = files.jobs.iter().map(|job| (&job.spec).into()).collect();
    }
    let [mut nodes, zones] = [&args.without_node, &args.without_zone].map(|names| {
        names.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect::<Vec<_>>()
    });
    let warning = Box::pin(add_managers(context, &zones, &mut nodes)).await;
    let mut plan =
        context.client.plan_outage(PlanOutageRequest { nodes, zones, specs, read: context.read() }).await?;
    plan.warnings.extend(warning);
    if context.json() {
        context.printer.document(&plan)?;
    } else if context.names_only() {
        plan.tasks.iter().try_for_each(|task| print(&slot(task)))?;
    } else {
        if !plan.tasks.is_empty() {
            let layout = context.printer.layout(&ListArgs::default());
            print(
                &draw(MOVES, &plan.tasks, &layout, context.now())
                    .map_err(|why| Failure::new(exit::USAGE, why))?,
            )?;
            print("")?;
        }
        print(&outage(&plan))?;
        plan.warnings.iter().for_each(|warning| warn(&context.global, warning));
    }
    match (plan.fits, plan.quorum_lost) {
        (false, _) => Err(Failure::silent(exit::PLAN_UNPLACED)),
        (true, true) => Err(Failure::silent(exit::QUORUM_AT_RISK)),
        (true, false) => Ok(()),
    }
}

/// Adds the voters in `zones` to `lost`, and warns of those without a zone. The API cannot, because only a dedicated
/// manager itself knows its zone.
async fn add_managers(context: &Context, zones: &[String], lost: &mut Vec<String>) -> Option<String> {
    if zones.is_empty() {
        return None;
    }
    let responses = context.client.cluster_status_each().await;
    let voters = View::new(&responses).voter_zones();
    let mut unknown = Vec::new();
    if voters.is_empty() {
        return Some("cannot read the cluster status: dedicated managers are assumed to survive".to_owned());
    }
    for (name, zone) in voters {
        if zones.iter().any(|one| Some(one.as_str()) == zone) {
            lost.push(name.to_owned());
        } else if zone.is_none() && !lost.iter().any(|one| one == name) {
            unknown.push(name);
        }
    }
    unknown.sort_unstable();
    (!unknown.is_empty())
        .then(|| format!("managers of unknown zone are assumed to survive: {}", unknown.join(", ")))
}
