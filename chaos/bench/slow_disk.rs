//! The time from the leader's death to the next acknowledged write, when every manager's flushes are slow.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::select_all;
use quorate_base::{Clock, format_duration};

use crate::bench::{LIMIT, Plan};
use crate::check::durations::{Spans, millis};
use crate::harness::cluster::Cluster;
use crate::harness::cluster::hosts::Hosts;
use crate::harness::system::namespaces::run;
use crate::harness::target::{Manager, Ours, Target as _};
use crate::harness::term::{Note, Term};
use crate::harness::workload::probe::Writes as _;

/// The flush times, each with the most rounds that it gets. Slow rounds are long.
const DISKS: [(Duration, u32); 2] = [(Duration::from_millis(200), 4), (Duration::from_secs(1), 1)];
/// The pause after a refused write.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The promised limit: one second plus ten flushes.
fn bound(flush: Duration) -> Duration {
    Duration::from_secs(1) + 10 * flush
}

/// Measures and prints.
///
/// # Errors
/// The cluster fails or times out while its disks are fast.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let mut rows = vec![["FLUSH", "SAMPLES", "P50", "MAX", "BOUND"].map(ToOwned::to_owned).to_vec()];
    for (flush, max_rounds) in DISKS {
        let title = format!("SIGKILL → next write, with flushes of {}", format_duration(flush));
        let spans = term
            .step(&title, async |note| {
                let spans = Box::pin(measure(plan, flush, plan.rounds.min(max_rounds), &note)).await?;
                Ok((spans, String::new()))
            })
            .await?;
        rows.push(row(flush, spans.as_ref()));
    }
    term.heading("Loss of the leader on slow disks; the bound is 1 s plus ten flushes");
    term.table(&rows);
    Ok(())
}

fn row(flush: Duration, spans: Option<&Spans>) -> Vec<String> {
    let bound = bound(flush);
    let met = spans.is_some_and(|spans| spans.percentile(100) <= bound);
    let verdict = format!("{} {}", millis(bound), if met { "met" } else { "MISSED" });
    let [samples, median, max] = spans.map_or_else(
        || ["–".to_owned(), "–".to_owned(), format!("no write in {}", format_duration(patience(flush)))],
        |spans| [spans.len().to_string(), millis(spans.percentile(50)), millis(spans.percentile(100))],
    );
    vec![format_duration(flush), samples, median, max, verdict]
}

/// How long to wait for a write before giving up.
fn patience(flush: Duration) -> Duration {
    3 * bound(flush)
}

/// Kills the leader of a new cluster `rounds` times. Returns `None` once the cluster stops taking writes.
async fn measure(plan: &Plan, flush: Duration, rounds: u32, note: &Note) -> Result<Option<Spans>> {
    let mut side = configure(plan)?;
    let mut spans = Spans::default();
    for number in 0..rounds {
        // Managers start on fast disks, which only saves time.
        set_flush_delay(&side.cluster, Duration::ZERO)?;
        side.cluster.start()?;
        side.cluster.ready(LIMIT, note).await?;
        set_flush_delay(&side.cluster, flush)?;

        let mut members = side.members();
        if !any_writes(&members, &format!("before-{number}"), flush).await {
            return Ok(None);
        }
        let leader = side.leader(note).await?;
        members.remove(leader);
        let died = side.cluster.kill_manager(leader).await?;
        if !any_writes(&members, &format!("after-{number}"), flush).await {
            return Ok(None);
        }
        spans.push(Clock::system().monotonic().since(died));
    }
    Ok(Some(spans))
}

/// Three managers that preload `slow_flush.c`. Its files are beside each manager's data directory.
fn configure(plan: &Plan) -> Result<Ours> {
    let preload = ["env", "LD_PRELOAD={home}.so", "SLOW_FLUSH_FILE={home}.delay"].map(ToOwned::to_owned);
    let hosts = Hosts { within: vec![preload.to_vec(); 3], ..Hosts::default() };
    let cluster = Cluster::configure_on(plan.cluster(3, 0, &[]), &hosts)?;
    let source = cluster.directory().join("slow_flush.c");
    fs::write(&source, include_str!("../slow_flush.c"))?;
    for manager in &cluster.managers {
        let library = manager.files.data.with_extension("so");
        run(&["cc", "-shared", "-fPIC", "-o", &library.to_string_lossy(), &source.to_string_lossy()])?;
    }
    Ours::new(cluster)
}

fn set_flush_delay(cluster: &Cluster, delay: Duration) -> Result<()> {
    cluster.managers.iter().try_for_each(|manager| {
        let file = manager.files.data.with_extension("delay");
        fs::write(&file, delay.as_millis().to_string())
            .with_context(|| format!("cannot write {}", file.display()))
    })
}

/// Whether any member acknowledges a write in time. Each gets one write at a time, which may wait for an election.
async fn any_writes(members: &[Manager], label: &str, flush: Duration) -> bool {
    let limit = patience(flush);
    let writers = members.iter().map(|member| Box::pin(write_until_acknowledged(member, label, limit)));
    tokio::time::timeout(limit, select_all(writers)).await.is_ok()
}

async fn write_until_acknowledged(member: &Manager, label: &str, deadline: Duration) {
    for attempt in 0_u64.. {
        if member.write(&format!("{label}-{}-{attempt}", member.name()), deadline).await.is_ok() {
            return;
        }
        Clock::system().sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_round_decides_whether_the_bound_is_met() {
        let flush = Duration::from_millis(200);
        let verdict = |rounds: Option<[u64; 2]>| {
            let spans: Option<Spans> = rounds.map(|all| all.into_iter().map(Duration::from_millis).collect());
            row(flush, spans.as_ref()).pop().unwrap()
        };
        assert!(verdict(Some([900, 3_000])).ends_with(" met"));
        assert!(verdict(Some([900, 3_001])).ends_with(" MISSED"));
        assert!(verdict(None).ends_with(" MISSED"));
    }
}
