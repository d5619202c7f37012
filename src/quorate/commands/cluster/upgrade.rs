//! `cluster upgrade-plan`

mod plan;

use std::fmt::Write as _;

use clap::Args;
use quorate_client::ManagerAnswer;
use quorate_wire::api::{
    GetClusterStatusResponse, ListManagersRequest, ListNodesRequest, Manager, ManagerRole, ManagerState,
    NodeStatus,
};
use semver::Version;

use self::plan::{Action, Member, Plan, Role};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::pages;
use crate::cli::print::print;

const EXAMPLES: &str = "\
Examples:
  # Name the machine to upgrade next; exits with 12 while no step is safe
  quorate cluster upgrade-plan --to 0.2.0";

/// A manager that is further behind than this many log entries has not caught up.
const MAX_LAG: u64 = 100;
/// How many of the later steps the text output names.
const MAX_LISTED: usize = 10;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UpgradeArgs {
    /// Version to upgrade to [default: the newest among this executable and the cluster's members]
    #[arg(long, value_name = "VERSION", value_parser = parse_version)]
    to: Option<Version>,
}

fn parse_version(text: &str) -> Result<Version, String> {
    Version::parse(text.trim_start_matches('v')).map_err(|_| "expected a version such as 0.2.0".to_owned())
}

pub(super) async fn run(context: &Context, args: UpgradeArgs) -> Result<(), Failure> {
    let members = members(context).await?;
    let versions = members.iter().map(|member| member.version.as_str()).chain([env!("CARGO_PKG_VERSION")]);
    let target = args.to.or_else(|| versions.filter_map(|text| Version::parse(text).ok()).max());
    let plan =
        plan::plan(members, &target.ok_or_else(|| Failure::new(exit::USAGE, "name a version with --to"))?);
    match (context.global.output(), &plan.member) {
        (output, _) if output.is_document() => context.printer.document(&plan)?,
        (Output::Name, Some(next)) if plan.action == Action::Upgrade => print(&next.name)?,
        (Output::Name, _) => {}
        (_, Some(next)) if plan.action == Action::Upgrade => print(&instructions(&plan, next))?,
        (_, Some(_)) => {}
        (_, None) => print(&format!("every manager and agent runs {} or later", plan.target))?,
    }
    let Some(Member { name, role, problem: Some(problem), .. }) = plan.member else { return Ok(()) };
    let remove = if role == Role::Agent { "node rm" } else { "cluster remove" };
    Err(Failure::new(
        exit::QUORUM_AT_RISK,
        format!("no step is safe yet: {} {name} {problem}", role.as_str()),
    )
    .hint("wait for it or repair it, then run this command again")
    .hint(format!("quorate {remove} {name}    if it is gone for good")))
}

async fn members(context: &Context) -> Result<Vec<Member>, Failure> {
    // This linearizable read fails without a quorum, and gives the revision that every manager should have reached.
    let listed = context.client.list_managers(ListManagersRequest::default()).await?;
    let revision = listed.meta.map_or(0, |meta| meta.applied_revision);
    let responses = context.client.cluster_status_each().await;
    let managers = listed.managers.into_iter().map(|manager| Member {
        role: match manager.role() {
            _ if manager.leader => Role::Leader,
            ManagerRole::Learner => Role::Learner,
            _ => Role::Follower,
        },
        problem: problem(&manager, &responses, revision),
        name: manager.name,
        version: manager.binary_version,
    });
    let agents =
        pages::nodes(context, ListNodesRequest::default()).await?.nodes.into_iter().map(|node| Member {
            role: Role::Agent,
            problem: (node.status() != NodeStatus::Ready).then(|| "is down".to_owned()),
            name: node.name,
            version: node.agent_version,
        });
    Ok(managers.chain(agents).collect())
}

fn problem(manager: &Manager, responses: &[ManagerAnswer], revision: u64) -> Option<String> {
    let own =
        |status: &&GetClusterStatusResponse| status.meta.iter().any(|meta| meta.manager == manager.name);
    let Some(GetClusterStatusResponse { meta: Some(meta), raft: Some(raft), divergences, .. }) =
        responses.iter().filter_map(|one| one.answer.as_ref().ok()).find(own)
    else {
        return Some(format!("does not respond at {}", manager.api_address));
    };
    let lag = revision.saturating_sub(meta.applied_revision);
    if meta.leader.is_empty() || !matches!(raft.state(), ManagerState::Leader | ManagerState::Follower) {
        Some("is not following the leader".to_owned())
    } else if !divergences.is_empty() {
        Some("reports diverged states (see quorate raft verify)".to_owned())
    } else {
        (lag > MAX_LAG).then(|| format!("is {lag} log entries behind"))
    }
}

fn instructions(plan: &Plan, next: &Member) -> String {
    let Member { name, role, version, .. } = next;
    let unit = if *role == Role::Agent { "quorate-agent" } else { "quorate-manager" };
    let mut text = format!(
        "next: upgrade {} {name} from {version} to {}\n  \
         1. install the new version on {name}\n  \
         2. systemctl restart quorate    (or {unit}, if it is a separate service)\n  \
         3. run this command again",
        role.as_str(),
        plan.target
    );
    let later = plan.remaining.iter().filter(|member| (&member.name, member.role) != (name, *role));
    let mut later: Vec<String> =
        later.map(|member| format!("{} {}", member.role.as_str(), member.name)).collect();
    if later.len() > MAX_LISTED {
        let more = later.split_off(MAX_LISTED).len();
        later.push(format!("and {more} more"));
    }
    if !later.is_empty() {
        let _ = write!(text, "\nthen: {}", later.join(", "));
    }
    for warning in &plan.warnings {
        let _ = write!(text, "\nwarning: {warning}");
    }
    text
}
