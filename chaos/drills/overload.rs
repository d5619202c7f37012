//! Finds the rate of job submissions that a cluster sustains, and offers ten times as much while a node dies.

mod flood;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_base::Clock;

use self::flood::Flood;
use crate::check::Violation;
use crate::check::durations::millis;
use crate::check::overload::{Calls, Observed, check, peaks};
use crate::harness::cluster::Cluster;
use crate::harness::repair::Scene;
use crate::harness::system::usage::Usage;
use crate::harness::term::Term;
use crate::harness::workload::run::Run;

/// The runtimes of the cluster's agents.
pub const RUNTIMES: [&str; 1] = Scene::RUNTIMES;
/// The offered rate, as a multiple of the sustainable one.
const EXCESS: f64 = 10.0;
/// The share of that rate that the harness must reach for the run to count.
const MIN_OFFERED: f64 = 0.9;
/// The numbers of unfinished jobs at which the rate is measured, until it stops growing.
const WINDOWS: [usize; 8] = [8, 16, 32, 64, 128, 256, 512, 1_024];
/// The growth from one window to the next below which the cluster is saturated.
const MIN_GROWTH: f64 = 1.1;
/// How long each window is measured.
const TRIAL: Duration = Duration::from_secs(4);
/// The number of memory samples.
const SAMPLES: u32 = 120;

/// The size of the drill.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The tasks of each submitted job.
    pub tasks_per_job: u32,
    /// How long the excessive rate is offered.
    pub span: Duration,
}

/// Runs the drill on a cluster that has not been started, and whose agents have the [`RUNTIMES`].
///
/// # Errors
/// The cluster fails or times out, or the harness cannot offer the rate.
pub async fn drill(cluster: &mut Cluster, plan: Plan, term: &Term) -> Result<Vec<Violation>> {
    let run = Run::begin(cluster)?;
    let scene = Box::pin(Scene::start(cluster, &run, term)).await?;
    let idle_repair = Box::pin(term.step("A repair on the idle cluster", async |_| {
        let took = scene.repair(cluster).await?;
        Ok((took, millis(took)))
    }))
    .await?;
    let rate = EXCESS * Box::pin(sustainable_rate(&scene, &run, plan, term)).await?;

    let flood = Flood::new("excess".to_owned(), plan.tasks_per_job, &scene.api, &run.ids)?;
    let overload = async {
        let loaded = Box::pin(overload(cluster, &scene, &flood, (rate, plan.span), term)).await?;
        let drain = term.step("Waiting for the admitted jobs", async |note| {
            Ok((flood.drain(&note).await?, String::new()))
        });
        // The check reports jobs that are not complete, together with whatever else went wrong.
        match Box::pin(drain).await {
            Err(error) if flood.unfinished() == 0 => Err(error),
            _ => Ok(loaded),
        }
    };
    let (repair, memory) = Box::pin(flood.collecting(overload)).await?;
    cluster.must_run()?;

    let calls = flood.calls().clone();
    let reached = calls.offered as f64 / plan.span.as_secs_f64();
    let seen = Observed { calls, memory, elections: scene.elections().await?, idle_repair, repair };
    for (manager, samples) in &seen.memory {
        term.detail(&format!(
            "{manager}: peak MiB in each third {:?}",
            peaks(samples).map(|bytes| bytes >> 20)
        ));
    }
    term.detail(&format!("{} elections", seen.elections));
    let violations = check(&seen);
    term.violations(&violations);
    ensure!(
        !violations.is_empty() || reached >= rate * MIN_OFFERED,
        "the harness offered only {reached:.0} of {rate:.0} jobs per second; raise --tasks-per-job"
    );
    Ok(violations)
}

/// The most jobs per second that complete without any being refused.
async fn sustainable_rate(scene: &Scene, run: &Run, plan: Plan, term: &Term) -> Result<f64> {
    let clock = Clock::system();
    let mut best = 0.0_f64;
    for window in WINDOWS {
        let flood = Flood::new(format!("window-{window}"), plan.tasks_per_job, &scene.api, &run.ids)?;
        let title = format!("{window} jobs of {} tasks at a time", plan.tasks_per_job);
        let trial = term.step(&title, async |note| {
            let start = clock.monotonic();
            let has_room =
                |calls: &Calls, _| calls.refused == 0 && calls.offered < calls.completed.len() + window;
            flood.offer(TRIAL, has_room).await;
            flood.drain(&note).await?;
            let calls = flood.calls();
            ensure!(calls.failures.is_empty(), "calls failed: {:?}", calls.failures);
            let rate = calls.completed.len() as f64 / clock.monotonic().since(start).as_secs_f64();
            Ok((rate, format!("{rate:.0} per second, {} refused", calls.refused)))
        });
        let rate = Box::pin(flood.collecting(trial)).await?;
        if flood.calls().refused > 0 {
            break;
        }
        let is_saturated = rate < best * MIN_GROWTH;
        best = best.max(rate);
        if is_saturated {
            break;
        }
    }
    ensure!(best > 0.0, "the cluster refuses even {} jobs at a time", WINDOWS[0]);
    Ok(best)
}

/// Offers `rate` for `span`. Returns the time of a repair in the middle of that, and samples of the managers' memory.
async fn overload(
    cluster: &mut Cluster,
    scene: &Scene,
    flood: &Flood,
    (rate, span): (f64, Duration),
    term: &Term,
) -> Result<(Duration, BTreeMap<String, Vec<u64>>)> {
    let clock = Clock::system();
    let mut pids = Vec::new();
    for manager in &cluster.managers {
        pids.push((manager.api.name.clone(), manager.process.pid().context("a manager has exited")?));
    }
    let title = format!("Offering {rate:.0} jobs per second for {} s, while a node dies", span.as_secs());
    term.step(&title, async |note| {
        let offer = flood.offer(span, |calls, elapsed| (calls.offered as f64) < rate * elapsed.as_secs_f64());
        let repair = async {
            clock.sleep(span / 3).await;
            scene.repair(cluster).await
        };
        let sample = async {
            let mut memory = BTreeMap::<String, Vec<u64>>::new();
            for _ in 0..SAMPLES {
                clock.sleep(span / SAMPLES).await;
                for (manager, pid) in &pids {
                    memory.entry(manager.clone()).or_default().push(Usage::anonymous_memory(*pid)?);
                }
                note.set(summary(&flood.calls()));
            }
            anyhow::Ok(memory)
        };
        let ((), repair, memory) = tokio::join!(offer, Box::pin(repair), sample);
        let repair = repair?;
        Ok(((repair, memory?), format!("{}; repair {}", summary(&flood.calls()), millis(repair))))
    })
    .await
}

fn summary(calls: &Calls) -> String {
    let Calls { offered, admitted, refused, completed, .. } = calls;
    format!("{offered} offered, {refused} refused, {} admitted, {} complete", admitted.len(), completed.len())
}
