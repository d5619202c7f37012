//! `debug log-level`

use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::{AdminArgs, admin};
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::duration_arg;
use crate::cli::print::print;

const EXAMPLES: &str = "\
Examples:
  # Show the log level of every manager
  quorate debug log-level
  # Enable Raft debug logs for ten minutes
  quorate debug log-level info,quorate_raft=debug --for 10m";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct LogLevelArgs {
    /// New log level or target=level pairs, such as info,quorate_raft=debug
    pub(crate) filter: Option<String>,
    /// Restore the previous level after this time
    #[arg(long = "for", value_name = "TIME", value_parser = duration_arg, requires = "filter")]
    pub(crate) during: Option<Duration>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

pub(super) async fn run(context: &Context, args: LogLevelArgs) -> Result<(), Failure> {
    let during = args.during.map(|span| format!("?for={}", quorate_base::format_duration(span)));
    let path = format!("/log-level{}", during.unwrap_or_default());
    let mut levels = Vec::new();
    let mut failures = Vec::new();
    for address in &args.admin.find(context).await {
        let response = match &args.filter {
            None => admin::get(context, address, &path).await,
            Some(filter) => admin::put(context, address, &path, filter).await,
        };
        match response {
            Ok(response) if response.status == 200 => {
                levels.push((address.clone(), response.text().trim().to_owned()))
            }
            Ok(response) => {
                let exit = if response.status == 400 { exit::INVALID } else { exit::ERROR };
                failures.push(Failure::new(exit, format!("{address}: {}", response.words())));
            }
            Err(why) => failures.push(
                Failure::new(exit::UNAVAILABLE, format!("{address}: {why}"))
                    .hint("start the manager, or pass its admin address with --admin HOST:PORT,…"),
            ),
        }
    }
    if context.json() {
        let all: Vec<_> =
            levels.iter().map(|(at, level)| json!({ "admin": at, "logLevel": level })).collect();
        context.printer.document(&all)?;
    } else {
        levels.iter().try_for_each(|(address, level)| print(&format!("{address}  {level}")))?;
    }
    Failure::of_all(failures).map_or(Ok(()), Err)
}
