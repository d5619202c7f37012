//! What three idle managers cost, and how soon they replace their leader, beside the last release.
//!
//! Bytes and connections are counted for the whole network namespace, so only one cluster runs at a time.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::bench::Plan;
use crate::bench::comparison::Median;
use crate::bench::failover::{self, Fault};
use crate::bench::tls::secure_side;
use crate::harness::system::machine::processor;
use crate::harness::target::{Ours, Target as _};
use crate::harness::term::Term;

/// After a change of leader, a cluster is idle again within this time.
const SETTLING: Duration = Duration::from_secs(6);
const FAULTS: [Fault; 2] = [Fault::Kill, Fault::Freeze];
/// Of each kind, in each round.
const FAILOVERS: u32 = 3;
const ROWS: [&str; 5] = [
    "CPU, % of a core",
    "kB a second",
    "new connections a second",
    "SIGKILL → next write, ms",
    "SIGSTOP → next write, ms",
];

/// The samples of one build, in the order of [`ROWS`].
type Samples = [Vec<f64>; ROWS.len()];

/// Measures and prints.
///
/// # Errors
/// There is no baseline, or a cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let baseline = plan.baseline.as_deref().context("the idle benchmark needs --baseline")?;
    let mut release = Samples::default();
    let mut current = Samples::default();
    for _ in 0..plan.rounds {
        Box::pin(round(plan, baseline, &mut release, term)).await?;
        Box::pin(round(plan, &plan.quorate, &mut current, term)).await?;
    }
    let mut rows = vec![["", "RELEASE", "THIS BUILD", "RATIO"].map(ToOwned::to_owned).to_vec()];
    for ((label, release), current) in ROWS.into_iter().zip(release).zip(current) {
        let release = Median::of(release.into_iter());
        let current = Median::of(current.into_iter());
        let cell = |side: &Median| format!("{} {}", side.fine(), side.spread(2));
        let ratio = format!("{:.2}", current.median / release.median);
        rows.push(vec![label.to_owned(), cell(&release), cell(&current), ratio]);
    }
    term.heading(&format!("Three idle managers with mTLS, medians of {} rounds", plan.rounds));
    term.table(&rows);
    Ok(())
}

async fn round(plan: &Plan, quorate: &Path, samples: &mut Samples, term: &Term) -> Result<()> {
    let mut side = Box::pin(secure_side(plan, quorate, term)).await?;
    let (costs, failovers) = samples.split_at_mut(ROWS.len() - FAULTS.len());
    term.step("Leaving them alone, then failing their leader", async |note| {
        tokio::time::sleep(SETTLING).await;
        let before = counters(&side)?;
        tokio::time::sleep(plan.window).await;
        for ((samples, before), after) in costs.iter_mut().zip(before).zip(counters(&side)?) {
            samples.push((after - before) / plan.window.as_secs_f64());
        }
        let group = side.group.clone();
        for (fault, samples) in FAULTS.into_iter().zip(failovers) {
            for number in 0..FAILOVERS {
                let label = format!("{fault:?}-{number}").to_lowercase();
                let took = Box::pin(failover::round(&mut side, fault, &label, &group, &note)).await?;
                samples.push(took.as_secs_f64() * 1e3);
                tokio::time::sleep(SETTLING).await;
            }
        }
        Ok(((), String::new()))
    })
    .await?;
    side.cluster.stop().await
}

/// Hundredths of a CPU second, kilobytes with their packet headers, and connections so far.
fn counters(side: &Ours) -> Result<[f64; 3]> {
    let cpu = processor(&side.pids())?.as_secs_f64() * 100.0;
    let bytes = network_counter("netstat", "IpExt:", "OutOctets")?;
    Ok([cpu, bytes / 1e3, network_counter("snmp", "Tcp:", "ActiveOpens")?])
}

/// Each protocol has a line of names and a line of values.
fn network_counter(file: &str, protocol: &str, name: &str) -> Result<f64> {
    let path = format!("/proc/net/{file}");
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    let mut lines = text.lines().filter(|line| line.starts_with(protocol)).map(str::split_whitespace);
    let columns = lines.next().zip(lines.next()).map(|(names, values)| names.zip(values));
    let found = columns.into_iter().flatten().find(|(column, _)| *column == name);
    Ok(found.with_context(|| format!("{path} has no {name}"))?.1.parse()?)
}
