//! `audit`

use clap::Args;
use quorate_base::Timestamp;
use quorate_wire::api::{AuditResult, ListAuditEventsRequest, ListAuditEventsResponse};
use quorate_wire::common::timestamp;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::list::ListArgs;
use crate::cli::output::Output;
use crate::cli::print::say;
use crate::cli::time::time_arg;
use crate::render::access::EVENTS;
use crate::render::table::draw;

const EXAMPLES: &str = "\
Examples:
  # Show the latest events
  quorate audit
  # Who ran commands in the job web today?
  quorate audit --action exec --target web --since 24h
  # Export everything after the last exported event
  quorate audit --after 1200 -o jsonl";

/// How many events a table shows by default. Exports are complete.
const TABLE_ROWS: u32 = 50;

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AuditArgs {
    /// Only events of this user or credential ID
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only actions that contain this text, such as exec, secret or ApplyJob
    #[arg(long, value_name = "TEXT")]
    action: Option<String>,
    /// Only events about this job, task, node or other object
    #[arg(long, value_name = "[NAMESPACE/]NAME")]
    target: Option<String>,
    /// Only events with this result
    #[arg(long, ignore_case = true, value_parser = ["ok", "failed", "denied", "started", "unknown"])]
    result: Option<String>,
    /// The earliest time: an age such as 2h, a date in UTC, or an RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = time_arg)]
    since: Option<Timestamp>,
    /// The latest time, in the same forms
    #[arg(long, value_name = "TIME", value_parser = time_arg)]
    until: Option<Timestamp>,
    /// Only events with a higher sequence number
    #[arg(long, value_name = "SEQ")]
    after: Option<u64>,
    /// Show only the newest N events; 0 shows all [default: 50 in a table, otherwise all]
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
}

pub(crate) async fn run(context: &Context, args: AuditArgs) -> Result<(), Failure> {
    let is_table = matches!(context.global.output(), Output::Table | Output::Wide);
    let limit = args.limit.unwrap_or(if is_table { TABLE_ROWS } else { 0 });
    let target = args.target.unwrap_or_default();
    // A context's default namespace must not hide cluster-wide events from an export.
    let selected = context.global.namespace.as_deref().unwrap_or_default();
    let (namespace, target) = target.split_once('/').unwrap_or((selected, &target));
    let result = args
        .result
        .and_then(|word| AuditResult::from_str_name(&format!("AUDIT_RESULT_{}", word.to_uppercase())));
    let mut request = ListAuditEventsRequest {
        user: args.user.unwrap_or_default(),
        action: args.action.unwrap_or_default(),
        namespace: namespace.to_owned(),
        target: target.to_owned(),
        result: result.unwrap_or_default().into(),
        since: args.since.map(timestamp),
        until: args.until.map(timestamp),
        after_sequence: args.after.unwrap_or(0),
        // Going backwards ends even if events arrive faster than they are read.
        newest_first: true,
        page_size: limit,
        page_token: String::new(),
        read: context.read(),
    };
    let limit = if limit == 0 { usize::MAX } else { limit as usize };
    let mut all = ListAuditEventsResponse::default();
    while all.events.len() <= limit {
        let page = context.client.list_audit_events(request.clone()).await?;
        all.events.extend(page.events);
        all.meta = page.meta;
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            break;
        }
    }
    if all.events.len() > limit && args.limit.is_none() {
        say(&format!("showing the newest {limit} events; --limit 0 shows all"));
    }
    all.events.truncate(limit);
    all.events.reverse();
    let table = || draw(EVENTS, &all.events, &context.printer.layout(&ListArgs::default()), context.now());
    context.printer.list(&all, &all.events, |event| event.sequence.to_string(), table)
}
