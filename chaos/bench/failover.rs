//! Time from a leader failure to the next acknowledged write, for Quorate and two etcd configurations.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use nix::sys::signal::Signal;
use quorate_base::{Clock, TaskGroup};

use crate::bench::Plan;
use crate::check::durations::{Spans, millis};
use crate::harness::cluster::etcd::{EtcdCluster, Timing};
use crate::harness::cluster::hosts::Hosts;
use crate::harness::system::procfs;
use crate::harness::target::Target;
use crate::harness::target::pair::Pair;
use crate::harness::term::{Note, Term};
use crate::harness::wait::{Poll, until_every};
use crate::harness::workload::probe::Prober;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(60);
/// Poll interval for a signalled process.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What happens to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Its process dies.
    Kill,
    /// Its process is paused, with all connections open.
    Freeze,
    /// It shuts down gracefully.
    Stop,
}

impl Fault {
    pub(super) const ALL: [Self; 3] = [Self::Kill, Self::Freeze, Self::Stop];

    const fn signal(self) -> Signal {
        match self {
            Self::Kill => Signal::SIGKILL,
            Self::Freeze => Signal::SIGSTOP,
            Self::Stop => Signal::SIGTERM,
        }
    }

    pub(super) const fn summary(self) -> &'static str {
        match self {
            Self::Kill => "SIGKILL → next write",
            Self::Freeze => "SIGSTOP → next write",
            Self::Stop => "SIGTERM, longest gap",
        }
    }
}

/// Measures and prints.
///
/// # Errors
/// A cluster does not recover in time.
pub async fn print(plan: &Plan, pair: &mut Pair, term: &Term) -> Result<()> {
    let group = pair.ours.group.clone();
    let directory = pair.ours.cluster.directory().join("etcd-tuned");
    let mut tuned = EtcdCluster::configure(&directory, Timing::Tuned, &Hosts::default())?;
    term.step("Starting 3 members of etcd with our timers", async |note| {
        tuned.start()?;
        Ok((tuned.ready(LIMIT, &note).await?, tuned.title()))
    })
    .await?;
    let mut rows =
        vec![["THE LEADER GETS", "", "P50", "P99", "MAX", "P50 BY OURS"].map(ToOwned::to_owned).to_vec()];
    for fault in Fault::ALL {
        let mut spans: [Vec<Duration>; 3] = Default::default();
        let [defaults, short, ours] = &mut spans;
        let title = format!("{} of the leader, {} rounds of each", fault.signal(), plan.kills);
        term.step(&title, async |note| {
            for number in 1..=plan.kills {
                let label = format!("{}-{number}", fault.signal().as_str().to_lowercase());
                note.set(format!("round {number}: etcd"));
                defaults.push(Box::pin(round(&mut pair.etcd, fault, &label, &group, &note)).await?);
                note.set(format!("round {number}: etcd with our timers"));
                short.push(Box::pin(round(&mut tuned, fault, &label, &group, &note)).await?);
                note.set(format!("round {number}: quorate"));
                ours.push(Box::pin(round(&mut pair.ours, fault, &label, &group, &note)).await?);
            }
            Ok(((), String::new()))
        })
        .await?;
        rows.extend(table(fault, spans.map(|spans| spans.into_iter().collect())));
    }
    term.heading(&format!(
        "Loss of the leader, {} rounds of each, a write to each member every 5 ms and no other load",
        plan.kills
    ));
    term.table(&rows);
    tuned.stop().await
}

fn table(fault: Fault, spans: [Spans; 3]) -> Vec<Vec<String>> {
    let ours = spans.last().map_or(Duration::ZERO, |ours| ours.percentile(50));
    let sides = ["etcd, defaults", "etcd, our timers", "quorate"];
    let rows = sides.into_iter().zip(spans).enumerate().map(|(number, (side, spans))| {
        let label = if number == 0 { fault.summary() } else { "" };
        let by = spans.percentile(50).as_secs_f64() / ours.as_secs_f64().max(f64::EPSILON);
        let [p50, p99, max] = [50, 99, 100].map(|percent| millis(spans.percentile(percent)));
        vec![label.to_owned(), side.to_owned(), p50, p99, max, format!("{by:.1}")]
    });
    rows.collect()
}

/// Fails the leader once, then waits for full recovery so that a starting member does not slow the next round.
pub(super) async fn round<T: Target>(
    target: &mut T,
    fault: Fault,
    label: &str,
    group: &TaskGroup,
    note: &Note,
) -> Result<Duration> {
    let leader = target.leader(note).await?;
    let mut members = target.members();
    let span = if fault == Fault::Stop {
        let prober = Prober { members: &members, group };
        prober
            .longest_gap(label, LIMIT, async || {
                target.process(leader)?.signal(fault.signal())?;
                target.process(leader)?.ended(LIMIT).await?;
                target.leader(note).await.map(drop)
            })
            .await?
    } else {
        members.remove(leader);
        let process = target.process(leader)?;
        let pid = process.pid().context("the leader does not run")?;
        let at = Clock::system().monotonic();
        process.signal(fault.signal())?;
        still(pid).await?;
        Prober { members: &members, group }.next_acknowledged(label, at, LIMIT).await?.after
    };
    let process = target.process(leader)?;
    match fault {
        Fault::Freeze => process.signal(Signal::SIGCONT)?,
        Fault::Kill => {
            process.ended(LIMIT).await?;
            process.start()?;
        }
        Fault::Stop => drop(process.start()?),
    }
    target.leader(note).await?;
    Ok(span)
}

/// Waits until no thread of a process runs, so that it has no part in any later acknowledgement.
async fn still(pid: u32) -> Result<()> {
    let look = async || Ok(if runs(pid) { Poll::NotYet(String::new()) } else { Poll::Done(()) });
    let stopped = until_every(POLL_INTERVAL, "the process to stop", LIMIT, look).await;
    stopped.map_err(|_| anyhow!("process {pid} is still running after the signal"))
}

/// Whether a thread of a process is neither stopped nor dead.
fn runs(pid: u32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return false };
    threads.flatten().any(|thread| {
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        let state = procfs::stat_fields(&stat).and_then(|mut fields| fields.next());
        !matches!(state, None | Some("T" | "Z" | "X"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::wait::until;
    use nix::sys::signal::kill;
    use nix::unistd::Pid;

    #[tokio::test]
    async fn a_process_is_still_once_it_is_stopped_or_dead() {
        let mut child = std::process::Command::new("/bin/sleep").arg("1000").spawn().unwrap();
        let pid = Pid::from_raw(i32::try_from(child.id()).unwrap());
        assert!(runs(child.id()));
        kill(pid, Signal::SIGSTOP).unwrap();
        still(child.id()).await.unwrap();
        kill(pid, Signal::SIGCONT).unwrap();
        until("the process to run on", LIMIT, async || {
            Ok(if runs(child.id()) { Poll::Done(()) } else { Poll::NotYet("it stands still".to_owned()) })
        })
        .await
        .unwrap();
        kill(pid, Signal::SIGKILL).unwrap();
        still(child.id()).await.unwrap();
        child.wait().unwrap();
        assert!(!runs(child.id()));
    }

    #[test]
    fn the_others_are_told_by_ours() {
        let spans = [1_500, 150, 50].map(|millis| std::iter::once(Duration::from_millis(millis)).collect());
        let rows = table(Fault::Kill, spans);
        let by: Vec<&str> = rows.iter().filter_map(|row| row.last()).map(String::as_str).collect();
        assert_eq!(by, ["30.0", "3.0", "1.0"]);
    }
}
