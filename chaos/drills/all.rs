//! Runs the drills in rotation, each in its own process, until a time limit.

use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;
use quorate_base::{Clock, Rng, format_duration};
use tokio::process::{Child, Command};

use crate::harness::system::scratch;
use crate::harness::term::Term;

/// The command line of each drill.
const DRILLS: [&str; 11] = [
    "pause --rounds 4",
    "partition --rounds 8",
    "disk --rounds 9",
    "kill-leader --rounds 5 --runtime process",
    "weather --rounds 5",
    "clock --rounds 7",
    "watch --rounds 5 --watchers 4",
    "kill-agents --rounds 2 --faults 7 --runtime process",
    "balance --laps 1",
    "recover --runtime process",
    "control --rounds 5",
];
/// Drills that take no seed.
const WITHOUT_SEED: [&str; 2] = ["recover", "control"];

/// What to run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The executable under test.
    pub quorate: PathBuf,
    /// Root of the source tree.
    pub root: PathBuf,
    /// Start no further drill after this time.
    pub time: Duration,
    /// Selects the first drill and the seed of each.
    pub seed: u64,
}

/// One drill that has ended.
struct Turn {
    command: String,
    status: Option<ExitStatus>,
    took: Duration,
}

impl Turn {
    fn summary(&self) -> &'static str {
        match self.status.and_then(|status| status.code()) {
            Some(0) => "passed",
            Some(1) => "FAILED",
            _ => "ABORTED",
        }
    }
}

/// Runs drills until the time is up or `asked` completes. Returns whether all passed.
///
/// # Errors
/// When one cannot be started.
pub async fn run(plan: &Plan, term: &Term, asked: impl Future<Output = Result<()>>) -> Result<bool> {
    let clock = Clock::system();
    let mut rng = Rng::seeded(plan.seed);
    let end = clock.monotonic().saturating_add(plan.time);
    let first = usize::try_from(rng.below(DRILLS.len() as u64))?;
    let mut turns = Vec::new();
    let mut asked = std::pin::pin!(asked);
    for drill in DRILLS.iter().cycle().skip(first) {
        let seed = rng.below(1_000_000);
        let drawn = !WITHOUT_SEED.iter().any(|name| drill.starts_with(name));
        let command = if drawn { format!("{drill} --seed {seed}") } else { (*drill).to_owned() };
        term.heading(&format!("chaos {command}"));
        let started = clock.monotonic();
        let mut child = start(plan, &command)?;
        let (status, enough) = tokio::select! {
            status = child.wait() => (Some(status?), clock.monotonic() >= end),
            asked = &mut asked => {
                asked?;
                // The drill cleans up after itself. A terminal's Ctrl-C has already reached it.
                if let Some(pid) = child.id() {
                    let _gone = signal::kill(Pid::from_raw(i32::try_from(pid)?), Signal::SIGTERM);
                }
                child.wait().await?;
                (None, true)
            }
        };
        if status.is_some() {
            turns.push(Turn { command, status, took: clock.monotonic().since(started) });
        }
        // Clean up after an aborted drill.
        scratch::sweep_leftovers();
        if enough {
            break;
        }
    }
    Ok(print(&turns, term))
}

fn start(plan: &Plan, command: &str) -> Result<Child> {
    let own = std::env::current_exe().context("cannot locate the chaos executable")?;
    Command::new(own)
        .arg("--quorate")
        .arg(&plan.quorate)
        .arg("--root")
        .arg(&plan.root)
        .args(command.split(' '))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start chaos {command}"))
}

fn print(turns: &[Turn], term: &Term) -> bool {
    let mut rows = vec![["DRILL", "RESULT", "TOOK"].map(ToOwned::to_owned).to_vec()];
    for turn in turns {
        let took = format_duration(Duration::from_secs(turn.took.as_secs()));
        rows.push(vec![format!("chaos {}", turn.command), turn.summary().to_owned(), took]);
    }
    term.heading("All drills");
    term.table(&rows);
    let missed = DRILLS.iter().filter(|drill| !turns.iter().any(|turn| turn.command.starts_with(**drill)));
    let missed: Vec<&str> = missed.filter_map(|drill| drill.split(' ').next()).collect();
    if !missed.is_empty() {
        term.quote(&format!("not run within the time limit: {}", missed.join(", ")));
    }
    let broken = turns.iter().filter(|turn| turn.summary() != "passed").count();
    if broken == 0 {
        term.tick(&format!("{} drills passed", turns.len()));
    } else {
        term.cross(&format!(
            "{broken} of {} drills failed; rerun one with the command in its row",
            turns.len()
        ));
    }
    broken == 0
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn a_drill_that_was_killed_did_not_hold() {
        let turn = |wait| Turn {
            command: "pause".to_owned(),
            status: Some(ExitStatus::from_raw(wait)),
            took: Duration::from_secs(1),
        };
        assert_eq!([0, 1 << 8, 9].map(|wait| turn(wait).summary()), ["passed", "FAILED", "ABORTED"]);
        assert!(print(&[turn(0)], &Term::stdout()) && !print(&[turn(0), turn(9)], &Term::stdout()));
    }
}
