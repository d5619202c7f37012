//! Counts spurious elections while other work saturates the CPUs.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Result, anyhow};
use quorate_base::{Clock, TaskGroup, TaskKind};

use crate::bench::Plan;
use crate::check::durations::{Spans, millis};
use crate::harness::system::machine::cores;
use crate::harness::target::pair::Pair;
use crate::harness::target::{Member, TRY};
use crate::harness::term::Term;

/// Pause between writes: short enough to notice a leader change, long enough to add no load.
const REST: Duration = Duration::from_millis(100);

/// What one client observed.
#[derive(Clone, Debug, Default)]
struct Observed {
    /// How long each write took, those that failed included.
    writes: Spans,
    failed: usize,
}

/// Measures and prints.
///
/// # Errors
/// When a cluster has no leader, or threads cannot be started.
pub async fn print(plan: &Plan, pair: &mut Pair, term: &Term) -> Result<()> {
    let busy = pair.ours.group.child("busy");
    let cores = cores();
    let title = format!("{cores} busy threads for {} s", plan.busy.as_secs());
    let rows = term
        .step(&title, async |note| {
            let (etcd, ours) = pair.leaders(&note).await?;
            let before = [term_of(&etcd).await?, term_of(&ours).await?];
            (0..cores).try_for_each(|_| keep_busy(&busy))?;
            let observed = tokio::join!(Box::pin(write(&etcd, plan.busy)), Box::pin(write(&ours, plan.busy)));
            busy.shutdown(TRY).await;
            let after = [term_of(&etcd).await?, term_of(&ours).await?];
            let terms = |side: usize| after[side].saturating_sub(before[side]);
            Ok(([row("etcd", terms(0), &observed.0), row("quorate", terms(1), &observed.1)], String::new()))
        })
        .await?;
    let head = ["", "NEW TERMS", "WRITES", "FAILED", "P50", "P99", "MAX"].map(ToOwned::to_owned).to_vec();
    term.heading(&format!("{} s of full CPU load", plan.busy.as_secs()));
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
    term.table(&rows);
    Ok(())
}

async fn term_of<M: Member>(member: &M) -> Result<u64> {
    member.term().await.map_err(|error| anyhow!(error))
}

/// A thread that computes until the group ends.
fn keep_busy(group: &TaskGroup) -> Result<()> {
    let until = group.clone();
    group.spawn_thread(TaskKind::critical("busy"), move || {
        while !until.is_cancelled() {
            std::hint::black_box((0..10_000_u64).fold(0, |sum, number| sum ^ std::hint::black_box(number)));
        }
        Ok::<(), Infallible>(())
    })?;
    Ok(())
}

/// Writes now and then for `span`.
async fn write<M: Member>(leader: &M, span: Duration) -> Observed {
    let clock = Clock::system();
    let end = clock.monotonic().saturating_add(span);
    let mut writes = Vec::new();
    let mut failed = 0;
    while clock.monotonic() < end {
        let begun = clock.monotonic();
        let written = leader.write(&format!("busy/w-{}", writes.len()), TRY).await;
        writes.push(clock.monotonic().since(begun));
        failed += usize::from(written.is_err());
        clock.sleep(REST).await;
    }
    Observed { writes: writes.into_iter().collect(), failed }
}

fn row(side: &str, terms: u64, observed: &Observed) -> Vec<String> {
    let counts = [terms.to_string(), observed.writes.len().to_string(), observed.failed.to_string()];
    let spans = [50, 99, 100].map(|percent| millis(observed.writes.percentile(percent)));
    std::iter::once(side.to_owned()).chain(counts).chain(spans).collect()
}
