//! `cluster upgrade-plan`

pub(super) mod floor;
pub(super) mod observe;
pub(super) mod plan;

use std::fmt::Write as _;

use clap::Args;
use semver::Version;

use self::observe::Cluster;
use self::plan::{Action, Member, Plan, Role};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::print::print;

const EXAMPLES: &str = "\
Examples:
  # Name the machine to upgrade next; exits with 12 while no step is safe
  quorate cluster upgrade-plan --to 0.6.0";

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
    Version::parse(text.trim_start_matches('v')).map_err(|_| "expected a version such as 0.6.0".to_owned())
}

pub(super) async fn run(context: &Context, args: UpgradeArgs) -> Result<(), Failure> {
    let members = Cluster::observe(context).await?.members;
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
    plan.member.as_ref().and_then(blocked_by).map_or(Ok(()), Err)
}

/// The refusal to go on while `member` is unhealthy, if it is.
pub(super) fn blocked_by(member: &Member) -> Option<Failure> {
    let failure = Failure::new(exit::QUORUM_AT_RISK, format!("no step is safe yet: {}", member.complaint()?))
        .hint("wait for it or repair it, then run this command again")
        .hint(removal_hint(member));
    Some(failure)
}

fn removal_hint(member: &Member) -> String {
    let remove = if member.is_manager() { "cluster remove" } else { "node rm" };
    format!("quorate {remove} {}    if it is gone for good", member.name)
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
