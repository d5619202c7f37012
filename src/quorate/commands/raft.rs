//! `raft`: consensus diagnostics. These commands work without a leader.

use clap::Subcommand;
use quorate_wire::api::{ListLogEntriesRequest, ListLogEntriesResponse, LogEntry, MarkStateRequest};

use super::cluster::no_manager;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::render::raft::{self, Comparison};

const STATUS_EXAMPLES: &str = "\
Examples:
  # Show the Raft state of every manager
  quorate raft status";

const PEERS_EXAMPLES: &str = "\
Examples:
  # Find a lagging follower
  quorate raft peers";

const VERIFY_EXAMPLES: &str = "\
Examples:
  # Check that all managers have the same state
  quorate raft verify";

const TAIL_EXAMPLES: &str = "\
Examples:
  # Show the last 100 entries as JSON
  quorate raft log tail 100 -o json";

const SHOW_EXAMPLES: &str = "\
Examples:
  # Show one entry
  quorate raft log show 4711
  # Show a range
  quorate raft log show 4711 4720";

#[derive(Debug, Subcommand)]
pub(crate) enum RaftCommand {
    /// Show each manager's term, log indexes, snapshot and last verified revision
    #[command(after_help = STATUS_EXAMPLES)]
    Status,
    /// Show the replication progress of each member
    #[command(after_help = PEERS_EXAMPLES)]
    Peers,
    /// Inspect the replicated log
    Log {
        #[command(subcommand)]
        command: LogCommand,
    },
    /// Compare the states of all managers at one revision
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LogCommand {
    /// Show the newest entries
    #[command(after_help = TAIL_EXAMPLES)]
    Tail {
        /// Number of entries
        #[arg(default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
        count: u32,
    },
    /// Show entries by index
    #[command(after_help = SHOW_EXAMPLES)]
    Show {
        /// First index
        #[arg(value_name = "INDEX")]
        first: u64,
        /// Last index [default: the first index]
        last: Option<u64>,
    },
}

pub(super) async fn run(context: &Context, command: RaftCommand) -> Result<(), Failure> {
    match command {
        RaftCommand::Status => status(context).await,
        RaftCommand::Peers => peers(context).await,
        RaftCommand::Log { command: LogCommand::Tail { count } } => {
            let request = ListLogEntriesRequest { first_index: None, limit: count };
            let response = context.client.list_log_entries(request).await?;
            show(context, &response)
        }
        RaftCommand::Log { command: LogCommand::Show { first, last } } => entries(context, first, last).await,
        RaftCommand::Verify => verify(context).await,
    }
}

async fn status(context: &Context) -> Result<(), Failure> {
    let responses = context.client.raft_status_each().await;
    if raft::best(&responses).is_none() {
        super::cluster::check_credentials(context).await?;
        return Err(raft::silent(&responses).into_iter().fold(no_manager(), Failure::detail));
    }
    let documents = raft::documents("status", &responses);
    let name = |document: &serde_json::Value| {
        document["status"]["meta"]["manager"].as_str().unwrap_or_default().to_owned()
    };
    let layout = context.printer.layout(&ListArgs::default());
    context.printer.list(&documents, &documents, name, || raft::status(&responses, &layout))
}

async fn peers(context: &Context) -> Result<(), Failure> {
    let responses = context.client.raft_status_each().await;
    let Some(best) = raft::best(&responses) else {
        super::cluster::check_credentials(context).await?;
        return Err(raft::silent(&responses).into_iter().fold(no_manager(), Failure::detail));
    };
    let layout = context.printer.layout(&ListArgs::default());
    context.printer.list(
        best,
        &best.members,
        |member| member.name.clone(),
        || raft::peers(&responses, &layout),
    )
}

fn show(context: &Context, response: &ListLogEntriesResponse) -> Result<(), Failure> {
    let layout = context.printer.layout(&ListArgs::default());
    let name = |entry: &LogEntry| entry.index.to_string();
    let table = || raft::log(&response.entries, response.committed_index, &layout);
    context.printer.list(response, &response.entries, name, table)
}

/// Fetches and prints the entries from `first` to `last`.
async fn entries(context: &Context, first: u64, last: Option<u64>) -> Result<(), Failure> {
    let last = last.unwrap_or(first);
    if last < first {
        return Err(Failure::new(
            exit::INVALID,
            format!("the last entry, {last}, comes before the first, {first}"),
        ));
    }
    let mut whole = ListLogEntriesResponse::default();
    let mut next = first;
    while next <= last {
        let limit = u32::try_from(last - next).unwrap_or(u32::MAX).saturating_add(1);
        let request = ListLogEntriesRequest { first_index: Some(next), limit };
        let mut response = context.client.list_log_entries(request).await?;
        // If the range was compacted, the response starts at a later index.
        response.entries.retain(|entry| entry.index <= last);
        let Some(newest) = response.entries.last().map(|entry| entry.index) else {
            whole = ListLogEntriesResponse { entries: whole.entries, ..response };
            break;
        };
        next = newest + 1;
        whole.entries.append(&mut response.entries);
        whole = ListLogEntriesResponse { entries: whole.entries, ..response };
    }
    if whole.entries.is_empty() {
        let manager = whole.meta.unwrap_or_default().manager;
        let begin = whole.first_index;
        let end = whole.last_index;
        return Err(Failure::new(
            exit::NOT_FOUND,
            format!("the log of {manager} has entries {begin} to {end}"),
        )
        .hint(
            "older entries were compacted into a snapshot; another manager may still have them (--manager)",
        ));
    }
    show(context, &whole)
}

async fn verify(context: &Context) -> Result<(), Failure> {
    // This also discovers all managers.
    let managers = context.client.raft_status_each().await;
    let Some(best) = raft::best(&managers) else {
        super::cluster::check_credentials(context).await?;
        return Err(raft::silent(&managers).into_iter().fold(no_manager(), Failure::detail));
    };
    let mut notes = Vec::new();
    let revision = if raft::has_leader(&managers) {
        context.client.mark_state(MarkStateRequest {}).await?.revision
    } else {
        notes.push("no leader is reachable: comparing the current state of each manager".to_owned());
        0
    };
    let responses = context.client.state_digests_each(revision).await;
    let comparison = Comparison::new(&responses);
    notes.append(&mut raft::silent(&responses));
    let layout = context.printer.layout(&ListArgs::default());
    let document = comparison.to_json(&responses);
    let rows = document["managers"].as_array().cloned().unwrap_or_default();
    let name = |row: &serde_json::Value| row["endpoint"].as_str().unwrap_or_default().to_owned();
    context.printer.list(&document, &rows, name, || comparison.to_text(&notes, &layout))?;
    judge(&comparison, best.members.len())
}

/// Converts a comparison into the command's result.
fn judge(comparison: &Comparison, managers: usize) -> Result<(), Failure> {
    let Comparison { revision, same, other, .. } = comparison;
    if !other.is_empty() {
        let message = match same.as_slice() {
            [] => format!("{} have diverged at revision {revision}", other.join(" and ")),
            same => {
                format!("{} differs from {} at revision {revision}", other.join(", "), same.join(" and "))
            }
        };
        return Err(Failure::new(exit::ERROR, message)
            .hint("this is a bug: run quorate debug bundle and attach the archive to a report")
            .hint("stop the manager that differs, empty its data directory and restart it to copy the state from its peers"));
    }
    if same.len() < managers {
        let message = format!("{} of {managers} managers were compared", same.len());
        return Err(
            Failure::new(exit::UNAVAILABLE, message).hint("start the unreachable managers and try again")
        );
    }
    Ok(())
}
