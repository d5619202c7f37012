//! The `quorate` executable: manager, agent and command-line client.
//!
//! Without the feature `server` it is only the client, which needs nothing that is specific to Linux.

#![allow(
    rustdoc::broken_intra_doc_links,
    reason = "argument docs are help text, where JOB[SLOT] is not a link"
)]

mod cli;
mod commands;
mod images;
mod project_files;
mod render;
mod transfer;

use std::process::ExitCode;

/// glibc's allocator grows thread heaps a few kilobytes at a time, which nearly doubles a manager's CPU time
/// when thousands of agents reconnect at once. mimalloc takes a tenth more memory than this one for a million tasks.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The internal subcommand that supervises a process task.
#[cfg(feature = "server")]
const SHIM: &str = "agent-shim";
/// The internal subcommand that deploys a commit of a source.
#[cfg(feature = "server")]
const SOURCE_WORKER: &str = "source-worker";

fn main() -> ExitCode {
    // Handled before argument parsing, so that no flag or variable can prevent a shim from starting.
    #[cfg(feature = "server")]
    if std::env::args_os().nth(1).is_some_and(|first| first == SHIM) {
        return quorate_agent::shim_main(std::env::args_os().skip(2));
    }
    #[cfg(feature = "server")]
    if std::env::args_os().nth(1).is_some_and(|first| first == SOURCE_WORKER) {
        return commands::source_worker();
    }
    let definition = <commands::Cli as clap::CommandFactory>::command;
    clap_complete::CompleteEnv::with_factory(definition).var(cli::complete::REQUEST_VARIABLE).complete();
    let words: Vec<String> =
        std::env::args_os().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    if let Some(text) = cli::help::topic(&words, definition) {
        return cli::print_help(&text);
    }
    let commands::Cli { global, command } = commands::parse::from_env();
    cli::exit_code(&global.clone(), commands::dispatch(global, command))
}
