//! `node promote` and `node demote`

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_wire::api::{
    CertificateRole, ListManagersRequest, Manager, ManagerRole, RemoveManagersRequest, SetNodeRoleRequest,
    SetNodeRoleResponse,
};
use quorate_wire::status::Reason;

use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::print::say;
use crate::cli::wait::has_reason;

const EXAMPLES: &str = "\
Examples:
  # Grow from one manager to three
  quorate node promote n1 n2";

const DEMOTE_EXAMPLES: &str = "\
Examples:
  # Shrink from three managers to one; their tasks keep running
  quorate node demote m2 m3
  # Go on with two voters, which tolerate no failure
  quorate node demote m3 --allow-even";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RoleArgs {
    /// Node names
    #[arg(required = true, value_name = "NODE", add = ArgValueCandidates::new(complete::nodes))]
    names: Vec<String>,
    /// Return without waiting for the membership to change
    #[arg(short, long)]
    detach: bool,
}

#[derive(Debug, Args)]
#[command(after_help = DEMOTE_EXAMPLES)]
pub(crate) struct DemoteArgs {
    #[command(flatten)]
    nodes: RoleArgs,
    /// Allow an even number of voters; --yes does too
    #[arg(long)]
    allow_even: bool,
}

pub(crate) async fn promote(context: &Context, args: RoleArgs) -> Result<(), Failure> {
    let mut responses = Vec::new();
    for name in &args.names {
        responses.push(set_role(context, &args, name, CertificateRole::Manager).await?);
    }
    let joined = async || {
        let all = managers(context).await?;
        let find = |name: &String| all.iter().find(|manager| manager.name == *name);
        let waiting = all.iter().filter(|manager| !votes(manager) && manager.to_vote).count();
        let odd_one_out = waiting == 1 && !voters(&all).is_multiple_of(2);
        let done = args
            .names
            .iter()
            .all(|name| find(name).is_some_and(|one| votes(one) || !one.to_vote || odd_one_out));
        Ok((done || args.detach).then_some(all))
    };
    let hint = "check that the node runs `quorate node run` and that its Raft port is reachable";
    let all = super::wait(context, hint, joined).await?;
    for (name, response) in args.names.iter().zip(responses) {
        let what = match all.iter().find(|manager| manager.name == *name) {
            None => "is becoming a manager",
            Some(one) if !votes(one) && one.to_vote => {
                "is a manager; it gets a vote when that makes the number of voters odd"
            }
            Some(_) => "is a manager",
        };
        context.written(&response, name, || format!("node {name}: {what}"))?;
    }
    Ok(())
}

pub(crate) async fn demote(context: &Context, args: DemoteArgs) -> Result<(), Failure> {
    let DemoteArgs { nodes: args, allow_even } = args;
    // Checked here too, so that no node is demoted if the last one would be refused.
    let before = managers(context).await?;
    if before.len() > 1 && before.iter().all(|manager| args.names.contains(&manager.name)) {
        return Err(Failure::new(exit::CONFLICT, "cannot demote all managers; promote another node first"));
    }
    // Scripts rely on the demotion going ahead with a warning, as it was released.
    let is_interactive = std::io::IsTerminal::is_terminal(&std::io::stdin()) && !context.global.no_input;
    if is_interactive && !allow_even && !context.global.yes {
        let members = before.into_iter().map(|manager| manager.name);
        require_odd_voters(context, members.filter(|name| args.names.contains(name)).collect()).await?;
    }
    for name in &args.names {
        let response = set_role(context, &args, name, CertificateRole::Agent).await?;
        context.written(&response, name, || format!("node {name}: is an agent"))?;
    }
    if !args.detach {
        let gone = async || {
            Ok(Some(managers(context).await?)
                .filter(|all| all.iter().all(|one| !args.names.contains(&one.name))))
        };
        let voters = voters(&super::wait(context, "quorate cluster members    check progress", gone).await?);
        if voters.is_multiple_of(2) {
            say(&format!(
                "warning: {voters} voters tolerate no more failures than {}; promote or demote one more node",
                voters.saturating_sub(1)
            ));
        }
    }
    Ok(())
}

/// Asks the leader whether `cluster remove` would refuse these managers for the number of voters that remain.
async fn require_odd_voters(context: &Context, names: Vec<String>) -> Result<(), Failure> {
    let request = RemoveManagersRequest { names, validate_only: true, ..RemoveManagersRequest::default() };
    match context.client.remove_managers(request).await {
        Err(refusal) if has_reason(&refusal, Reason::EvenVoters) => Err(refusal.into()),
        // The demotion itself reports any other obstacle.
        _ => Ok(()),
    }
}

async fn set_role(
    context: &Context,
    args: &RoleArgs,
    name: &str,
    role: CertificateRole,
) -> Result<SetNodeRoleResponse, Failure> {
    let request = SetNodeRoleRequest {
        name: name.to_owned(),
        role: role.into(),
        request_id: context.request_id(args.names.len())?,
    };
    Ok(context.client.set_node_role(request).await?)
}

async fn managers(context: &Context) -> Result<Vec<Manager>, Failure> {
    Ok(context.client.list_managers(ListManagersRequest::default()).await?.managers)
}

fn votes(manager: &Manager) -> bool {
    manager.role() == ManagerRole::Voter
}

fn voters(all: &[Manager]) -> usize {
    all.iter().filter(|manager| votes(manager)).count()
}
