//! The time to repair a service of high priority beside a huge job of low priority, against the idle cluster.

use anyhow::Result;
use quorate_wire::api::JobSpec;
use quorate_wire::common::Resources;

use crate::bench::{LIMIT, Plan};
use crate::check::durations::{Spans, millis};
use crate::harness::cluster::Cluster;
use crate::harness::repair::{NAMESPACE, SERVICE, Scene};
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::Term;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::run::Run;

/// The highest acceptable ratio of the median beside the job to the idle one.
const TARGET_RATIO: f64 = 1.2;

/// Measures and prints.
///
/// # Errors
/// The cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let mut cluster = Cluster::configure(plan.cluster(3, 3, &Scene::RUNTIMES))?;
    let run = Run::begin(&cluster)?;
    let scene = Box::pin(Scene::start(&mut cluster, &run, term)).await?;
    let idle =
        Box::pin(repairs(&scene, &mut cluster, plan.rounds, "Repairs on the idle cluster", term)).await?;
    let idle_elections = scene.elections().await?;

    // The first repair begins with the submission, so the rounds cover the job's busiest time and what follows.
    scene.api.create(huge_job(plan.objects), &run.ids.generate(), LIMIT).await?;
    let busy = Box::pin(repairs(&scene, &mut cluster, plan.rounds, "Repairs beside the job", term)).await?;
    let busy_elections = scene.elections().await? - idle_elections;

    let row = |cluster: String, spans: &Spans, elections: u64| {
        let [median, longest] = [50, 100].map(|percent| millis(spans.percentile(percent)));
        vec![cluster, spans.len().to_string(), median, longest, elections.to_string()]
    };
    let rows = [
        ["CLUSTER", "SAMPLES", "P50", "MAX", "ELECTIONS"].map(ToOwned::to_owned).to_vec(),
        row("idle".to_owned(), &idle, idle_elections),
        row(format!("beside {} replicas of priority 1", plan.objects), &busy, busy_elections),
    ];
    let [median, longest] = [50, 100].map(|at| busy.percentile(at).div_duration_f64(idle.percentile(at)));
    let verdict = if median <= TARGET_RATIO && busy_elections == 0 { "met" } else { "MISSED" };
    term.heading("From a node's silence to the replacement of its task of priority 100");
    term.table(&rows);
    term.quote(&format!(
        "Ratio to idle: {median:.2} (maxima: {longest:.2}). Target: ≤ {TARGET_RATIO} and no election, {verdict}"
    ));

    // A process task outlives its agent, so it is stopped first.
    scene.api.delete(NAMESPACE, SERVICE, &run.ids.generate(), LIMIT).await?;
    until("the service to stop", LIMIT, async || {
        let is_left = scene.api.sees(NAMESPACE, SERVICE, LIMIT).await?;
        Ok(if is_left { Poll::NotYet("it has tasks".to_owned()) } else { Poll::Done(()) })
    })
    .await?;
    drop(scene);
    cluster.stop().await
}

/// A service of the lowest priority, of which the fleet fits 800 replicas.
fn huge_job(replicas: u32) -> JobSpec {
    let mut spec = JobSpec { priority: 1, ..idle_service(NAMESPACE, "huge", TaskRuntime::Fake, replicas) };
    for container in spec.containers.values_mut() {
        container.reserve = Some(Resources { cpu_millis: 1_000, ..Resources::default() });
    }
    spec
}

async fn repairs(
    scene: &Scene,
    cluster: &mut Cluster,
    rounds: u32,
    title: &str,
    term: &Term,
) -> Result<Spans> {
    term.step(title, async |note| {
        let mut spans = Spans::default();
        for round in 1..=rounds {
            note.set(format!("round {round} of {rounds}"));
            spans.push(scene.repair(cluster).await?);
        }
        Ok((spans, String::new()))
    })
    .await
}
