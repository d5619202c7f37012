//! One job of many replicas on agents whose containers are fake: create → all assigned.

use std::time::Duration;

use anyhow::Result;
use quorate_base::Clock;

use crate::bench::Plan;
use crate::check::durations::{Spans, millis};
use crate::harness::clients::api::Api;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::Term;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::run::Run;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(120);
/// The job's namespace.
const NAMESPACE: &str = "bench";

/// How long one job took, from its submission on.
struct Round {
    acknowledged: Duration,
    assigned: Duration,
    running: Duration,
}

/// Measures and prints.
///
/// # Errors
/// The cluster fails or times out.
pub async fn print(plan: &Plan, api: &Api, run: &Run, term: &Term) -> Result<()> {
    let mut rounds = Vec::new();
    for number in 0..=plan.rounds {
        let title =
            if number == 0 { "Warming up".to_owned() } else { format!("Round {number} of {}", plan.rounds) };
        let round = term
            .step(&title, async |_| {
                let round = place(api, run, plan.replicas, number).await?;
                let summary = format!("all assigned after {}", millis(round.assigned));
                Ok((round, summary))
            })
            .await?;
        if number > 0 {
            rounds.push(round);
        }
    }
    term.heading(&format!(
        "{} replicas of one job on {} fake agents, 3 managers, all on this machine",
        plan.replicas, plan.agents
    ));
    let row = |what: &str, pick: fn(&Round) -> Duration| {
        let spans: Spans = rounds.iter().map(pick).collect();
        vec![what.to_owned(), spans.summary()]
    };
    let rows = [
        row("create → acknowledged", |round| round.acknowledged),
        row("create → all assigned", |round| round.assigned),
        row("create → all running (fake)", |round| round.running),
    ];
    term.table(&rows);
    Ok(())
}

/// Submits one job, waits for its tasks, and purges it.
async fn place(api: &Api, run: &Run, replicas: u32, number: u32) -> Result<Round> {
    let clock = Clock::system();
    let name = format!("round-{number}");
    let spec = idle_service(NAMESPACE, &name, TaskRuntime::Fake, replicas);
    let start = clock.monotonic();
    api.create(spec, &run.ids.generate(), Duration::from_secs(10)).await?;
    let acknowledged = clock.monotonic().since(start);
    let counts = async || Ok::<_, anyhow::Error>(api.job(NAMESPACE, &name).await?.counts.unwrap_or_default());
    // Poll without a pause: the response is tiny, and a pause would be part of the measurement.
    let assigned = loop {
        let counts = counts().await?;
        if counts.running + counts.starting >= replicas {
            break clock.monotonic().since(start);
        }
        if clock.monotonic().since(start) > LIMIT {
            anyhow::bail!(
                "{} of {replicas} tasks wait for a node after {} s",
                counts.pending,
                LIMIT.as_secs()
            );
        }
    };
    until("all tasks to run", LIMIT, async || {
        let counts = counts().await?;
        Ok(if counts.running >= replicas { Poll::Done(()) } else { Poll::NotYet(format!("{counts:?}")) })
    })
    .await?;
    let running = clock.monotonic().since(start);
    api.delete(NAMESPACE, &name, &run.ids.generate(), Duration::from_secs(10)).await?;
    until("all tasks to be gone", LIMIT, async || {
        let left = api.tasks(NAMESPACE).await?.len();
        Ok(if left == 0 { Poll::Done(()) } else { Poll::NotYet(format!("{left} are left")) })
    })
    .await?;
    Ok(Round { acknowledged, assigned, running })
}
