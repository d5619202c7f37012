//! The cost of TLS and authorization: a plaintext and an mTLS cluster, measured in alternating rounds.

use std::path::Path;

use anyhow::{Context as _, Result};

use crate::bench::comparison::{Median, Sample, row};
use crate::bench::failover::{self, Fault};
use crate::bench::writes::write;
use crate::bench::{LIMIT, Plan, WARM_UP};
use crate::check::durations::{Spans, millis};
use crate::harness::cluster::{Cluster, Plan as ClusterPlan, secure};
use crate::harness::system::machine::cores_and_load;
use crate::harness::target::Ours;
use crate::harness::target::pair::leader;
use crate::harness::term::Term;

/// Measures and prints.
///
/// # Errors
/// A cluster fails or times out.
pub async fn print(plan: &Plan, term: &Term) -> Result<()> {
    let mut plain = Cluster::configure(plan.cluster(3, 0, &[]))?;
    let mut mtls = Cluster::empty(plan.cluster(3, 0, &[]))?;
    term.step("Starting 3 managers in plaintext and 3 with mTLS", async |note| {
        plain.start()?;
        plain.ready(LIMIT, &note).await?;
        Box::pin(secure::form_on_loopback(&mut mtls, &note)).await?;
        Ok(((), cores_and_load()))
    })
    .await?;
    let mut sides = [Ours::new(plain)?, Ours::new(mtls)?];
    Box::pin(failovers(plan, &mut sides, term)).await?;
    Box::pin(writes(plan, &mut sides, ["plaintext", "mtls"], term)).await?;
    for side in &mut sides {
        side.cluster.stop().await?;
    }
    Ok(())
}

/// Compares authorized submissions with those of the baseline, both with mTLS.
///
/// # Errors
/// There is no baseline, or a cluster fails or times out.
pub async fn print_authorized(plan: &Plan, term: &Term) -> Result<()> {
    let baseline = plan.baseline.as_deref().context("the authorized benchmark needs --baseline")?;
    let mut sides = [
        Box::pin(secure_side(plan, baseline, term)).await?,
        Box::pin(secure_side(plan, &plan.quorate, term)).await?,
    ];
    Box::pin(writes(plan, &mut sides, ["baseline", "this build"], term)).await?;
    for side in &mut sides {
        side.cluster.stop().await?;
    }
    Ok(())
}

pub(super) async fn secure_side(plan: &Plan, quorate: &Path, term: &Term) -> Result<Ours> {
    let cluster = Cluster::empty(ClusterPlan { quorate: quorate.to_owned(), ..plan.cluster(3, 0, &[]) })?;
    let mut side = Ours::new(cluster)?;
    let title = format!("Starting 3 managers of {} with mTLS", side.version);
    term.step(&title, async |note| {
        Box::pin(secure::form_on_loopback(&mut side.cluster, &note)).await?;
        Ok(((), cores_and_load()))
    })
    .await?;
    Ok(side)
}

async fn failovers(plan: &Plan, sides: &mut [Ours; 2], term: &Term) -> Result<()> {
    let mut rows = vec![
        ["THE LEADER GETS", "PLAINTEXT P50", "P99", "MTLS P50", "P99", "RATIO OF P50"]
            .map(ToOwned::to_owned)
            .to_vec(),
    ];
    for (kind, fault) in Fault::ALL.into_iter().enumerate() {
        let mut spans: [Spans; 2] = Default::default();
        term.step(fault.summary(), async |note| {
            for number in 0..plan.kills {
                for (side, spans) in sides.iter_mut().zip(&mut spans) {
                    let label = format!("{kind}-{number}");
                    let group = side.group.clone();
                    spans.push(Box::pin(failover::round(side, fault, &label, &group, &note)).await?);
                }
            }
            Ok(((), String::new()))
        })
        .await?;
        let ratio = spans[1].percentile(50).div_duration_f64(spans[0].percentile(50));
        let cells = spans.iter().flat_map(|spans| [50, 99].map(|percent| millis(spans.percentile(percent))));
        rows.push(
            [fault.summary().to_owned()].into_iter().chain(cells).chain([format!("{ratio:.2}")]).collect(),
        );
    }
    term.heading(&format!("Loss of the leader, {} rounds of each", plan.kills));
    term.table(&rows);
    Ok(())
}

async fn writes(plan: &Plan, sides: &mut [Ours; 2], names: [&str; 2], term: &Term) -> Result<()> {
    let mut rows = vec![
        ["CLIENTS", "", "WRITES/S", "RATIO", "P50", "P99", "CPU EACH", "HARNESS"]
            .map(ToOwned::to_owned)
            .to_vec(),
    ];
    for &clients in &plan.clients {
        let mut samples: [Vec<Sample>; 2] = Default::default();
        term.step(&format!("{clients} clients write"), async |note| {
            for round in 0..=plan.rounds {
                let span = if round == 0 { WARM_UP } else { plan.span };
                for (side, samples) in sides.iter_mut().zip(&mut samples) {
                    let leader = leader(side, &note).await?;
                    let label = format!("r{round}");
                    let sample = Box::pin(write(&*side, &leader, clients, span, &label, &side.group)).await?;
                    samples.extend((round > 0).then_some(sample));
                }
            }
            Ok(((), String::new()))
        })
        .await?;
        let [first, second] = &samples;
        let ratio = Median::of(first.iter().zip(second).map(|(first, second)| second.rate() / first.rate()));
        rows.push(row(clients.to_string(), names[0], first, String::new()));
        rows.push(row(String::new(), names[1], second, format!("{} {}", ratio.fine(), ratio.spread(2))));
    }
    term.heading("Durable writes at the leader; with mTLS, each is authorized by token and audited");
    term.table(&rows);
    Ok(())
}
