//! The time, CPU and memory that it takes to run a large service on a fleet, at two sizes and beside a baseline.

use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;
use quorate_base::Clock;

use crate::bench::comparison::Median;
use crate::bench::fleet::{Bench, SETTLE};
use crate::bench::{LIMIT, Plan, rate};
use crate::harness::cluster::Cluster;
use crate::harness::system::machine::{cores_and_load, version};
use crate::harness::system::usage::Usage;
use crate::harness::term::Term;
use crate::harness::workload::run::Run;

const HEAD: [&str; 10] = [
    "",
    "TASKS",
    "TIME",
    "RATE",
    "CPU µs PER TASK",
    "PEAK MB",
    "STEADY MB",
    "ENTRIES",
    "NEW TERMS",
    "LOST LEASES",
];

/// Measures and prints.
///
/// # Errors
/// A cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    term.say(&cores_and_load());
    let baseline = plan.baseline.clone().map(|quorate| Plan { quorate, ..plan.clone() });
    let mut rows = vec![HEAD.map(ToOwned::to_owned).to_vec()];
    let mut ratios = Vec::new();
    for _ in 0..plan.rounds {
        let ours = Box::pin(round(plan, &mut rows, term)).await?;
        if let Some(baseline) = &baseline {
            ratios.push(Box::pin(round(baseline, &mut rows, term)).await?.div_duration_f64(ours));
        }
    }
    print_rows(plan, &rows, ratios, term);
    // This round can overload a small machine, so the other results are printed first.
    if plan.growth > 1 {
        let large = Plan { tasks: plan.tasks.saturating_mul(plan.growth), ..plan.clone() };
        rows.truncate(1);
        Box::pin(round(&large, &mut rows, term)).await?;
        term.table(&rows);
    }
    Ok(())
}

fn print_rows(plan: &Plan, rows: &[Vec<String>], ratios: Vec<f64>, term: &Term) {
    term.heading(&format!("Submission of one service until all tasks run on {} fake agents", plan.fleet));
    term.table(rows);
    term.quote(&format!(
        "CPU and resident memory: first leader / follower / follower / all agents. Steady is {} s after the last start.",
        plan.window.as_secs()
    ));
    term.quote("Lost leases: while the agents start / from the submission on.");
    term.quote(&format!("Network map of each agent: {}.", plan.fleet_map.name()));
    if ratios.is_empty() {
        term.quote("No baseline was measured; pass --baseline.");
    } else {
        let ratio = Median::of(ratios.into_iter());
        term.quote(&format!("Rate relative to the baseline: {} {}", ratio.fine(), ratio.spread(2)));
    }
}

/// Measures a new cluster, adds its row and returns the time until all tasks ran.
async fn round(plan: &Plan, rows: &mut Vec<Vec<String>>, term: &Term) -> Result<Duration> {
    let clock = Clock::system();
    let version = version(&plan.quorate)?;
    term.say(&version);
    let mut bench = Bench::start(plan, term).await?;
    let run = Run::begin(&bench.cluster)?;
    let api = bench.api()?;
    bench.connect(term).await?;
    clock.sleep(SETTLE).await;
    let processes = bench.cluster.managers.iter().map(|manager| &manager.process).chain([&bench.fleet]);
    let mut pids: Vec<u32> =
        processes.map(|process| process.pid().context("a process has exited")).collect::<Result<_>>()?;
    pids.swap(0, bench.leader);
    let usage = || pids.iter().map(|pid| Usage::of(*pid)).collect::<Result<Vec<_>>>();
    let first = api.status().await?;
    // Thousands of agents that start at once overload a small machine, which says nothing about the submission.
    let lost_at_start = lost_leases(&bench.cluster)?;
    let before = usage()?;
    let took = bench.place(plan, &run, term).await?;
    let after = usage()?;
    clock.sleep(plan.window).await;
    let steady = usage()?;
    let last = api.status().await?;
    let peaks = pids.iter().map(|pid| Usage::peak_memory(*pid)).collect::<Result<Vec<_>>>()?;
    let cpu = after.iter().zip(&before).map(|(after, before)| after.cpu.saturating_sub(before.cpu));
    rows.push(vec![
        version,
        plan.tasks.to_string(),
        format!("{:.1} s", took.as_secs_f64()),
        rate(plan.tasks as usize, took),
        each(cpu.map(|cpu| (cpu / plan.tasks.max(1)).as_micros())),
        each(peaks.iter().map(|bytes| bytes / 1_000_000)),
        each(steady.iter().map(|usage| usage.memory / 1_000_000)),
        last.last_log.saturating_sub(first.last_log).to_string(),
        (last.term - first.term).to_string(),
        each([lost_at_start, lost_leases(&bench.cluster)? - lost_at_start].into_iter()),
    ]);
    // The fleet stores nothing, and stopping its tasks one by one is slow.
    bench.fleet.signal(Signal::SIGKILL)?;
    bench.fleet.stopped(LIMIT).await?;
    bench.cluster.stop().await?;
    Ok(took)
}

/// How many nodes the managers' logs say were marked down. Such a node is soon ready again, so its status would not tell.
fn lost_leases(cluster: &Cluster) -> Result<u64> {
    let mut lost = 0;
    for manager in &cluster.managers {
        let log = std::fs::read_to_string(cluster.directory().join(format!("{}.log", manager.api.name)))?;
        for line in log.lines().filter(|line| line.contains("marking nodes down")) {
            let verdict: serde_json::Value = serde_json::from_str(line)?;
            lost += verdict["count"].as_u64().context("a verdict in a manager's log has no count")?;
        }
    }
    Ok(lost)
}

fn each<T: ToString>(values: impl Iterator<Item = T>) -> String {
    values.map(|value| value.to_string()).collect::<Vec<_>>().join(" / ")
}
