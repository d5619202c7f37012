//! Durable writes at the leader: a job without tasks, a key with a value, each acknowledged by a quorum's disks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_base::{Clock, TaskGroup};

use crate::bench::comparison::{self, Comparison, Sample, compare};
use crate::bench::load::run;
use crate::bench::{Plan, WARM_UP};
use crate::check::durations::{Spans, millis};
use crate::harness::system::machine::{flushes, round_trips};
use crate::harness::target::pair::Pair;
use crate::harness::target::{Member, PAYLOAD, Target};
use crate::harness::term::Term;

/// Measures and prints.
///
/// # Errors
/// When a write fails otherwise than by overload.
pub async fn print(plan: &Plan, pair: &mut Pair, term: &Term) -> Result<()> {
    let group = pair.ours.group.clone();
    let (etcd, ours) = term
        .step("Warming up with writes", async |note| {
            let (etcd, ours) = pair.leaders(&note).await?;
            write(&pair.etcd, &etcd, 64, WARM_UP, "warm", &group).await?;
            write(&pair.ours, &ours, 64, WARM_UP, "warm", &group).await?;
            Ok(((etcd, ours), String::new()))
        })
        .await?;
    let mut comparisons = Vec::new();
    for &clients in &plan.clients {
        let title = format!("{clients} clients write");
        let measured = compare(
            term,
            &title,
            &clients.to_string(),
            plan.rounds,
            async |round, _| {
                let label = format!("r{round}");
                Box::pin(write(&pair.etcd, &etcd, clients, plan.span, &label, &group)).await
            },
            async |round, _| {
                let label = format!("r{round}");
                Box::pin(write(&pair.ours, &ours, clients, plan.span, &label, &group)).await
            },
        )
        .await?;
        comparisons.push(measured);
    }
    let heading = format!(
        "Durable writes at the leader, {PAYLOAD} B: ApplyJob of a new job without tasks, against Put"
    );
    comparison::print(term, &heading, "CLIENTS", "WRITES/S", &comparisons);
    if let Some(alone) = comparisons.first().filter(|_| plan.clients.first() == Some(&1)) {
        term.quote(&compare_with_lower_bound(alone, pair.ours.cluster.directory())?);
    }
    Ok(())
}

/// Compares one client's write latency with the lower bound: two concurrent flushes and a round trip.
fn compare_with_lower_bound(alone: &Comparison, directory: &Path) -> Result<String> {
    let flush = flushes(directory, 2)?.percentile(50);
    let trip = round_trips()?.percentile(50);
    let least = flush + trip;
    let times = |samples: &[Sample]| {
        let medians: Spans = samples.iter().map(|sample| sample.spans.percentile(50)).collect();
        medians.percentile(50).as_secs_f64() / least.as_secs_f64().max(f64::EPSILON)
    };
    let etcd = times(&alone.etcd);
    let ours = times(&alone.ours);
    let parts =
        format!("two flushes at once on this disk ({}) and a round trip ({})", millis(flush), millis(trip));
    Ok(format!("a single client waits {ours:.1} × as long as {parts}; with etcd, {etcd:.1} ×"))
}

pub(super) async fn write<T: Target>(
    target: &T,
    leader: &T::Member,
    clients: usize,
    span: Duration,
    label: &str,
    group: &TaskGroup,
) -> Result<Sample>
where
    T::Member: Member,
{
    let prefix: Arc<str> = format!("writes/{label}-{clients}").into();
    let end = Clock::system().monotonic().saturating_add(span);
    let work = run(std::slice::from_ref(leader), clients, span, group, move |member, client, number| {
        let key = format!("{prefix}-{client}-{number}");
        async move { member.write_patiently(&key, end).await }
    });
    Sample::of(target, work).await
}
