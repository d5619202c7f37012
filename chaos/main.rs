//! `chaos`: the demo, the drills and the benchmarks against real clusters.

mod command;

use std::process::ExitCode;

use clap::Parser as _;

use crate::command::args::Cli;
use crate::command::outcome::Verdict;

fn main() -> ExitCode {
    match command::execute(Cli::parse()) {
        Ok(Verdict::Passed) => ExitCode::SUCCESS,
        Ok(Verdict::Failed) => ExitCode::FAILURE,
        Ok(Verdict::Interrupted) => ExitCode::from(130),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
