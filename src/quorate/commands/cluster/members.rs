//! `cluster members` and the commands that change membership.

use std::time::Duration;

use clap::Args;
use clap_complete::ArgValueCandidates;
use quorate_client::ManagerAnswer;
use quorate_wire::api::{
    AddManagerRequest, GetClusterStatusResponse, ListManagersResponse, Manager, ManagerRole, ManagerState,
    RemoveManagersRequest, ReplaceManagerRequest, SetManagerRoleRequest, TransferLeadershipRequest,
};

use super::no_manager;
use crate::cli::complete;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::wait::display::Display;
use crate::render::cluster::View;
use crate::render::manager::{Row, table};

pub(super) const LIST_EXAMPLES: &str = "\
Examples:
  # Include agent addresses and Raft IDs
  quorate cluster members -o wide";

const ADD_EXAMPLES: &str = "\
This is plumbing. To add a machine, use quorate cluster join.

Start each new manager with an empty data directory and --join set to the Raft address of a member.
It becomes a voter once it has caught up, provided the number of voters stays odd: 1, 3, 5 or 7.

Examples:
  # Grow from one manager to three
  quorate cluster add m2:7422 m3:7422
  # Add a non-voting replica
  quorate cluster add m4:7422 --learner";

pub(super) const PROMOTE_EXAMPLES: &str = "\
This is plumbing. To make an agent a manager, use quorate node promote.

Examples:
  # Grow from three voters to five
  quorate cluster promote m4 m5";

pub(super) const DEMOTE_EXAMPLES: &str = "\
This is plumbing. To make a manager an agent, use quorate node demote.

Examples:
  # Shrink from five voters to three
  quorate cluster demote m4 m5";

pub(super) const REMOVE_EXAMPLES: &str = "\
This is plumbing. To remove a machine, use quorate cluster uninstall or quorate node rm.

Examples:
  # Remove two managers at once
  quorate cluster remove m4 m5";

const REPLACE_EXAMPLES: &str = "\
Examples:
  # Replace m3 once the new manager has caught up
  quorate cluster replace m3 m4:7422
  # Replace m3 with an existing learner
  quorate cluster replace m3 m4";

pub(super) const TRANSFER_EXAMPLES: &str = "\
Examples:
  # Make m2 the leader
  quorate cluster transfer-leader m2";

/// Polling interval while waiting for a membership change.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
#[command(after_help = ADD_EXAMPLES)]
pub(crate) struct AddArgs {
    /// Raft addresses of managers started with --join
    #[arg(required = true, value_name = "HOST:PORT", value_parser = raft_address)]
    pub(crate) addresses: Vec<String>,
    /// Add them as non-voting learners
    #[arg(long, conflicts_with = "allow_even")]
    pub(crate) learner: bool,
    /// Allow an even number of voters
    #[arg(long)]
    pub(crate) allow_even: bool,
    #[command(flatten)]
    pub(crate) write: LongWriteArgs,
}

/// Refuses an SSH destination, which is meant for `cluster join`. The leader checks the rest.
fn raft_address(text: &str) -> Result<String, &'static str> {
    if text.contains('@') {
        Err("expected the Raft address of a running manager")
    } else {
        Ok(text.to_owned())
    }
}

#[derive(Debug, Args)]
pub(crate) struct MembersArgs {
    /// Managers to change in a single step
    #[arg(required = true, value_name = "NAME", add = ArgValueCandidates::new(complete::managers))]
    pub(crate) names: Vec<String>,
    /// Allow an even number of voters
    #[arg(long)]
    pub(crate) allow_even: bool,
    /// Validate the change without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
#[command(after_help = REPLACE_EXAMPLES)]
pub(crate) struct ReplaceArgs {
    /// Manager to replace, running or not
    #[arg(value_name = "OLD", add = ArgValueCandidates::new(complete::managers))]
    pub(crate) old: String,
    /// Raft address of a manager started with --join, or the name of a learner
    #[arg(value_name = "NEW", add = ArgValueCandidates::new(complete::managers))]
    pub(crate) new: String,
    #[command(flatten)]
    pub(crate) write: LongWriteArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TransferArgs {
    /// The new leader [default: the most up-to-date follower]
    #[arg(value_name = "TO", add = ArgValueCandidates::new(complete::managers))]
    pub(crate) to: Option<String>,
    /// Validate the change without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Flags for membership changes that complete asynchronously.
#[derive(Debug, Args)]
pub(crate) struct LongWriteArgs {
    /// Validate the change without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Return without waiting for the new manager to catch up
    #[arg(short, long)]
    pub(crate) detach: bool,
}

/// Lists the members.
pub(super) async fn list(context: &Context) -> Result<(), Failure> {
    let Some(response) = best(context.client.cluster_status_each().await) else {
        super::check_credentials(context).await?;
        return Err(no_manager());
    };
    let rows = Row::of(&response);
    let whole = ListManagersResponse { meta: response.meta, managers: response.managers };
    let layout = context.printer.layout(&ListArgs::default());
    let name = |manager: &Manager| manager.name.clone();
    context.printer.list(&whole, &whole.managers, name, || table(&rows, &layout))
}

/// Adds managers and waits until they reach their desired role.
pub(super) async fn add(context: &Context, args: AddArgs) -> Result<(), Failure> {
    // Promotion is a separate write.
    let request_id = context.request_id(args.addresses.len() + usize::from(args.allow_even))?;
    let mut names = Vec::new();
    for address in &args.addresses {
        let request = AddManagerRequest {
            address: address.clone(),
            learner: args.learner,
            request_id: request_id.clone(),
            validate_only: args.write.dry_run,
        };
        let response = context.client.add_manager(request).await?;
        let name = response.name.clone();
        if args.write.dry_run || args.write.detach {
            let what = if args.write.dry_run { "can join; nothing was changed" } else { "is joining" };
            context.written(&response, &name, || format!("manager {name}: {what}"))?;
        }
        names.push(name);
    }
    if args.write.dry_run || args.write.detach {
        return Ok(());
    }
    let response = wait(context, &names, |rows| {
        let new: Vec<&Row> = rows.iter().filter(|row| names.contains(&row.manager.name)).collect();
        let ready = |row: &&Row| row.votes() || row.has_caught_up() && (args.learner || args.allow_even);
        new.len() == names.len() && (new.iter().all(ready) || waits_for_another(rows, &new))
    })
    .await?;
    let rows = Row::of(&response);
    let still = |name: &&String| rows.iter().any(|row| row.manager.name == **name && !row.votes());
    let learners: Vec<String> = names.iter().filter(still).cloned().collect();
    if args.allow_even && !learners.is_empty() {
        let allow_even = true;
        let dry_run = false;
        return set_role(context, ManagerRole::Voter, MembersArgs { names: learners, allow_even, dry_run })
            .await;
    }
    let describe = |name: &String| match () {
        () if !learners.contains(name) => format!("manager {name}: is a voter"),
        () if args.learner => format!("manager {name}: is a learner (non-voting)"),
        () => {
            let voters = rows.iter().filter(|row| row.votes()).count();
            format!(
                "manager {name}: is a learner until another manager joins\n  {} voters tolerate no more failures \
                 than {voters}; use --allow-even to promote it now",
                voters + 1
            )
        }
    };
    context.written(&response.managers, &names.join("\n"), || {
        names.iter().map(describe).collect::<Vec<_>>().join("\n")
    })
}

/// Whether a caught-up manager must remain a learner because promoting it would make the number of voters even.
fn waits_for_another(rows: &[Row], new: &[&Row]) -> bool {
    let waiting =
        rows.iter().filter(|row| !row.votes() && row.manager.to_vote && row.has_caught_up()).count();
    let voters = rows.iter().filter(|row| row.votes()).count();
    waiting == 1 && !voters.is_multiple_of(2) && new.iter().all(|row| row.votes() || row.has_caught_up())
}

/// Replaces a manager and waits for the change to complete.
pub(super) async fn replace(context: &Context, args: ReplaceArgs) -> Result<(), Failure> {
    let request = ReplaceManagerRequest {
        name: args.old.clone(),
        replacement: args.new.clone(),
        request_id: context.request_id(1)?,
        validate_only: args.write.dry_run,
    };
    let response = context.client.replace_manager(request).await?;
    let old = &args.old;
    let new = response.name.clone();
    if args.write.dry_run || args.write.detach {
        let what = if args.write.dry_run { "can replace" } else { "will replace" };
        let rest = if args.write.dry_run { "; nothing was changed" } else { " once it has caught up" };
        return context.written(&response, &new, || format!("manager {new}: {what} {old}{rest}"));
    }
    let response = wait(context, std::slice::from_ref(&new), |rows| {
        let comes = rows.iter().find(|row| row.manager.name == new);
        comes.is_some_and(|row| row.votes() || !row.manager.to_vote)
            && rows.iter().all(|row| row.manager.name != *old)
    })
    .await?;
    context.written(&response.managers, &new, || format!("manager {new}: has replaced {old}"))
}

/// Makes managers voters or learners.
pub(super) async fn set_role(context: &Context, role: ManagerRole, args: MembersArgs) -> Result<(), Failure> {
    let request = SetManagerRoleRequest {
        names: args.names.clone(),
        role: role.into(),
        allow_even: args.allow_even,
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
    };
    let response = context.client.set_manager_role(request).await?;
    let what = if role == ManagerRole::Voter { "is a voter" } else { "is a learner (non-voting)" };
    context.written(&response, &args.names.join("\n"), || describe(&args, what))
}

/// Removes managers from the cluster.
pub(super) async fn remove(context: &Context, args: MembersArgs) -> Result<(), Failure> {
    let request = RemoveManagersRequest {
        names: args.names.clone(),
        allow_even: args.allow_even,
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
    };
    let response = context.client.remove_managers(request).await?;
    context.written(&response, &args.names.join("\n"), || {
        describe(&args, "removed from the cluster; stop its process")
    })
}

fn describe(args: &MembersArgs, what: &str) -> String {
    let what = if args.dry_run { "the change is valid; nothing was changed" } else { what };
    args.names.iter().map(|name| format!("manager {name}: {what}")).collect::<Vec<_>>().join("\n")
}

/// Transfers leadership.
pub(super) async fn transfer(context: &Context, args: TransferArgs) -> Result<(), Failure> {
    let request = TransferLeadershipRequest {
        name: args.to.clone().unwrap_or_default(),
        request_id: context.request_id(1)?,
        validate_only: args.dry_run,
    };
    let response = context.client.transfer_leadership(request).await?;
    if args.dry_run {
        return context
            .written(&response, "", || "leadership can be transferred; nothing was changed".to_owned());
    }
    // The responding manager may not know the new leader yet.
    let leads = |leader: &str| args.to.as_deref().is_none_or(|to| to == leader);
    let now =
        wait(context, &[], |rows| rows.iter().any(|row| row.manager.leader && leads(&row.manager.name)))
            .await?;
    let leader = now.meta.map(|meta| meta.leader).unwrap_or_default();
    context.written(&response, &leader, || format!("manager {leader}: is the leader"))
}

/// Cluster status from the leader or, without one, from the most up-to-date manager.
fn best(responses: Vec<ManagerAnswer>) -> Option<GetClusterStatusResponse> {
    let responses = responses.into_iter().filter_map(|one| one.answer.ok());
    responses.max_by_key(|response| {
        let state = response.raft.as_ref().map(|raft| raft.state());
        let meta = response.meta.clone().unwrap_or_default();
        let rank = match state {
            Some(ManagerState::Leader) => 2,
            // A removed manager has an outdated member list.
            Some(ManagerState::Removed) | None => 0,
            Some(_) => 1,
        };
        (rank, meta.term, meta.applied_revision)
    })
}

/// Polls the leader until `done` holds, showing the progress of the named managers.
async fn wait(
    context: &Context,
    names: &[String],
    done: impl Fn(&[Row]) -> bool,
) -> Result<GetClusterStatusResponse, Failure> {
    let mut display = Display::new(context);
    let give_up = context.clock.monotonic().saturating_add(context.wait_timeout());
    let poll = async {
        loop {
            let leads = |response: &GetClusterStatusResponse| {
                response.raft.as_ref().is_some_and(|raft| raft.state() == ManagerState::Leader)
            };
            let responses = context.client.cluster_status_each().await;
            // A follower knows the members too, though not their progress.
            let is_leader_unheard = View::new(&responses).follows_unheard_leader();
            if let Some(response) = best(responses).filter(|response| is_leader_unheard || leads(response)) {
                let rows = Row::of(&response);
                if done(&rows) {
                    return Ok(response);
                }
                let of_them = rows.iter().filter(|row| names.contains(&row.manager.name));
                let line = of_them.map(Row::progress).collect::<Vec<_>>().join(" · ");
                display.line(context, line);
            }
            if context.clock.monotonic() >= give_up {
                return Err(unfinished(
                    exit::UNAVAILABLE,
                    "timed out; the change continues in the background",
                ));
            }
            context.clock.sleep(POLL_INTERVAL).await;
        }
    };
    let end = tokio::select! {
        end = poll => end,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(unfinished(exit::INTERRUPTED, "stopped waiting; the change continues in the background"))
        }
    };
    display.close();
    end
}

fn unfinished(exit: u8, message: &str) -> Failure {
    Failure::new(exit, message).hint("quorate cluster members    check progress")
}
