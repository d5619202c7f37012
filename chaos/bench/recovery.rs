//! Recovery times beside the last release, in alternating rounds: leader failover, and the replacement of a dead node's task.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::bench::failover::{self, Fault};
use crate::bench::{LIMIT, Plan};
use crate::check::durations::{Spans, millis};
use crate::harness::cluster::{Cluster, Plan as ClusterPlan};
use crate::harness::repair::time_repair;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::system::machine::cores_and_load;
use crate::harness::target::Ours;
use crate::harness::term::{Note, Term};

/// The highest acceptable ratio of this build's median to the release's.
const TARGET_RATIO: f64 = 1.2;
/// Failovers vary more than node deaths and are much shorter, so each round has several.
const FAILOVERS_PER_ROUND: u32 = 4;
const NAMESPACE: &str = "recovery";

/// A failure whose recovery is timed.
#[derive(Clone, Copy, Debug)]
enum Failure {
    Leader(Fault),
    Node,
}

impl Failure {
    const ALL: [Self; 3] = [Self::Node, Self::Leader(Fault::Kill), Self::Leader(Fault::Freeze)];

    const fn summary(self) -> &'static str {
        match self {
            Self::Leader(fault) => fault.summary(),
            Self::Node => "node death → replacement",
        }
    }

    const fn samples(self, rounds: u32) -> u32 {
        match self {
            Self::Leader(_) => rounds * FAILOVERS_PER_ROUND,
            Self::Node => rounds,
        }
    }

    async fn measure(self, side: &mut Ours, label: &str, note: &Note) -> Result<Duration> {
        match self {
            Self::Leader(fault) => {
                let group = side.group.clone();
                Box::pin(failover::round(side, fault, label, &group, note)).await
            }
            Self::Node => Box::pin(lose_node(side, label, note)).await,
        }
    }
}

/// Measures and prints.
///
/// # Errors
/// There is no baseline, or a cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let baseline = plan.baseline.as_deref().context("the recovery benchmark needs --baseline")?;
    let mut release = configure(plan, baseline)?;
    let mut current = configure(plan, &plan.quorate)?;
    term.step("Starting 3 managers and 3 agents of each build", async |note| {
        for side in [&mut release, &mut current] {
            side.cluster.start()?;
            side.cluster.ready(LIMIT, &note).await?;
        }
        Ok(((), cores_and_load()))
    })
    .await?;

    let header = ["FAILURE", "SAMPLES", "RELEASE P50", "MAX", "THIS P50", "MAX", "RATIO", "TARGET"];
    let mut rows = vec![header.map(ToOwned::to_owned).to_vec()];
    for (kind, failure) in Failure::ALL.into_iter().enumerate() {
        let mut before = Spans::default();
        let mut after = Spans::default();
        term.step(failure.summary(), async |note| {
            for number in 0..failure.samples(plan.rounds) {
                let label = format!("round-{kind}-{number}");
                before.push(failure.measure(&mut release, &label, &note).await?);
                after.push(failure.measure(&mut current, &label, &note).await?);
            }
            Ok(((), String::new()))
        })
        .await?;
        rows.push(row(failure, &before, &after));
    }
    term.heading(&format!("Recovery of {}, beside the release {}", current.version, release.version));
    term.table(&rows);
    release.cluster.stop().await?;
    current.cluster.stop().await
}

fn configure(plan: &Plan, quorate: &Path) -> Result<Ours> {
    let cluster =
        Cluster::configure(ClusterPlan { quorate: quorate.to_owned(), ..plan.cluster(3, 3, &["fake"]) })?;
    Ours::new(cluster)
}

fn row(failure: Failure, release: &Spans, current: &Spans) -> Vec<String> {
    let ratio = current.percentile(50).div_duration_f64(release.percentile(50));
    let verdict = if ratio <= TARGET_RATIO { "met" } else { "MISSED" };
    vec![
        failure.summary().to_owned(),
        current.len().to_string(),
        millis(release.percentile(50)),
        millis(release.percentile(100)),
        millis(current.percentile(50)),
        millis(current.percentile(100)),
        format!("{ratio:.2}"),
        format!("≤ {TARGET_RATIO} {verdict}"),
    ]
}

/// Silences the node of a new job's only task, and returns the time until the job runs on another node.
async fn lose_node(side: &mut Ours, job: &str, note: &Note) -> Result<Duration> {
    let leader = side.cluster.ready(LIMIT, note).await?;
    let api = side.cluster.api(leader.index)?;
    let spec = idle_service(NAMESPACE, job, TaskRuntime::Fake, 1);
    api.create(spec, &side.ids.generate(), LIMIT).await?;
    let elapsed = time_repair(&mut side.cluster, &api, NAMESPACE, job).await?;
    api.delete(NAMESPACE, job, &side.ids.generate(), LIMIT).await?;
    Ok(elapsed)
}
