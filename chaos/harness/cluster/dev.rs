//! Runs `quorate dev`.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::harness::clients::cli::Cli;
use crate::harness::system::process::{Process, Program};
use crate::harness::wait::{Poll, until};

/// Timeout of its start and of its clean-up.
pub(crate) const LIMIT: Duration = Duration::from_secs(90);

/// Starts it where `cli` runs, with its log and state in `directory`. Returns it and a CLI for it.
pub(crate) async fn start(cli: &Cli, directory: &Path, port: u16) -> Result<(Process, Cli)> {
    let address = format!("127.0.0.1:{port}");
    let command = [
        format!("TMPDIR={}", directory.display()),
        cli.path.display().to_string(),
        "dev".to_owned(),
        format!("--listen={address}"),
    ];
    let words = cli.prefix.iter().cloned().chain(command);
    let mut dev = Process::new(Program::new("quorate dev", directory.join("dev.log"), words));
    dev.start()?;
    until("quorate dev", LIMIT, async || {
        dev.must_run()?;
        let printed = dev.log_tail(10);
        Ok(if printed.contains("Press Ctrl-C") { Poll::Done(()) } else { Poll::NotYet(printed) })
    })
    .await?;
    Ok((dev, cli.clone().with("QUORATE_MANAGERS", &address)))
}
