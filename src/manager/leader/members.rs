//! Keeps the manager table in sync with the Raft membership.

use std::time::Duration;

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_model::{GaveUp, Manager, Name, RaftId, Revision, Term};
use quorate_raft::{MemberStatus, StepDown};
use quorate_state::Command;
use tracing::warn;

use crate::{
    core::{Core, proposer::WriteError},
    leader::actor,
};

/// The debounce delay.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Maximum polling interval. Peer status can change without a log entry.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Pause after a write that failed.
const RETRY: Duration = Duration::from_millis(50);

/// Starts the duty in the term's group.
pub(super) fn start(core: &Core, term: Term, group: &TaskGroup) {
    group.spawn(TaskKind::critical("members"), follow(core.clone(), term));
}

async fn follow(core: Core, term: Term) -> Result<(), WriteError> {
    // A change of the membership is a log entry, so a new revision is what to wait for.
    let mut applied = core.node.applied();
    let mut known = Vec::new();
    loop {
        applied.mark_unchanged();
        let members = core.node.status().members;
        let step_downs = core.node.step_downs();
        let view = core.node.view();
        let reported = members.iter().filter_map(|member| {
            let before = view.manager(member.id).and_then(|manager| manager.gave_up.clone());
            to_record(member, gave_up(before, step_downs.get(&member.id)))
        });
        let reported: Vec<Manager> = reported.collect();
        if reported != known {
            match record(&core, term, &reported).await {
                Ok(()) => known = reported,
                Err(error @ WriteError::Stopped) => return Err(error),
                // A transfer of leadership is under way.
                Err(WriteError::NotLeader) => {
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
                Err(error) => {
                    warn!(%error, "cannot update the manager table; retrying");
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
            }
        }
        tokio::select! {
            changed = applied.changed() => if changed.is_err() {
                return Ok(());
            },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        tokio::time::sleep(DEBOUNCE).await;
    }
}

/// Writes the members' records and deletes those of former ones.
async fn record(core: &Core, term: Term, members: &[Manager]) -> Result<(), WriteError> {
    let submit = |command| core.proposer.submit_fenced(actor(&core.name), term, command);
    for manager in members {
        submit(Command::UpsertManager { manager: manager.clone() }).await?;
    }
    let view = core.node.view();
    let gone: Vec<RaftId> =
        view.managers().map(|m| m.id).filter(|id| !members.iter().any(|m| m.id == *id)).collect();
    for id in gone {
        submit(Command::RemoveManager { id }).await?;
    }
    Ok(())
}

/// The member's most recent step-down. The stored one may predate this process.
fn gave_up(before: Option<GaveUp>, reported: Option<&StepDown>) -> Option<GaveUp> {
    let reported = reported.map(|last| GaveUp { term: last.term, reason: last.reason.to_string() });
    reported.filter(|reported| before.as_ref().is_none_or(|before| before.term < reported.term)).or(before)
}

/// Builds a member's record for the state.
fn to_record(member: &MemberStatus, gave_up: Option<GaveUp>) -> Option<Manager> {
    Some(Manager {
        id: member.id,
        name: Name::parse("manager", &member.name).ok()?,
        api_addr: member.api_addr.clone(),
        agent_addr: member.agent_addr.clone(),
        raft_addr: member.addr.clone(),
        binary_version: member.version.clone(),
        can_follow: member.supports,
        voter: member.voter,
        gave_up,
        changed: Revision(0),
    })
}
