//! Linearizable and stale reads of single objects through all members.

use std::time::Duration;

use anyhow::{Result, anyhow};
use quorate_base::TaskGroup;

use crate::bench::comparison::{self, Sample, compare};
use crate::bench::load::run;
use crate::bench::{Plan, WARM_UP};
use crate::harness::target::pair::Pair;
use crate::harness::target::{Freshness, Member, PAYLOAD, TRY, Target};
use crate::harness::term::{Note, Term};
use crate::harness::workload::probe::Writes as _;

/// Objects that are read.
const KEYS: usize = 1_000;
/// Clients that read only from followers.
const AT_FOLLOWERS: usize = 16;

/// Measures and prints.
///
/// # Errors
/// When a read fails.
pub async fn print(plan: &Plan, pair: &mut Pair, term: &Term) -> Result<()> {
    let group = pair.ours.group.clone();
    term.step(&format!("Writing {KEYS} objects to read, and warming up"), async |note| {
        let (etcd, ours) = pair.leaders(&note).await?;
        fill(&etcd).await?;
        fill(&ours).await?;
        read(&pair.etcd, None, 64, WARM_UP, Freshness::Stale, &group).await?;
        read(&pair.ours, None, 64, WARM_UP, Freshness::Stale, &group).await?;
        Ok(((), String::new()))
    })
    .await?;
    for (freshness, name, calls) in [
        (Freshness::Linearizable, "Linearizable", "GetJob, against Range"),
        (Freshness::Stale, "Stale", "GetJob (STALE), against Range (serializable)"),
    ] {
        let mut comparisons = Vec::new();
        for &clients in &plan.clients {
            let title = format!("{clients} clients read ({})", name.to_lowercase());
            let measured = compare(
                term,
                &title,
                &clients.to_string(),
                plan.rounds,
                async |_, _| Box::pin(read(&pair.etcd, None, clients, plan.span, freshness, &group)).await,
                async |_, _| Box::pin(read(&pair.ours, None, clients, plan.span, freshness, &group)).await,
            )
            .await?;
            comparisons.push(measured);
        }
        // Follower reads cost the leader only a shared read-index round.
        let (etcd, ours) = pair.leaders(&Note::default()).await?;
        let measured = compare(
            term,
            &format!("{AT_FOLLOWERS} clients read at followers ({})", name.to_lowercase()),
            &format!("{AT_FOLLOWERS}, followers only"),
            plan.rounds,
            async |_, _| {
                Box::pin(read(&pair.etcd, Some(etcd.name()), AT_FOLLOWERS, plan.span, freshness, &group))
                    .await
            },
            async |_, _| {
                Box::pin(read(&pair.ours, Some(ours.name()), AT_FOLLOWERS, plan.span, freshness, &group))
                    .await
            },
        )
        .await?;
        comparisons.push(measured);
        let heading = format!("{name} reads, {PAYLOAD} B, through all members where none are named: {calls}");
        comparison::print(term, &heading, "CLIENTS", "READS/S", &comparisons);
    }
    Ok(())
}

fn key(number: usize) -> String {
    format!("reads/k-{}", number % KEYS)
}

async fn fill<M: Member>(leader: &M) -> Result<()> {
    for number in 0..KEYS {
        leader.write(&key(number), TRY).await.map_err(|error| anyhow!("a write was refused: {error}"))?;
    }
    Ok(())
}

/// Reads at all members but the one called `except`.
async fn read<T: Target>(
    target: &T,
    except: Option<&str>,
    clients: usize,
    span: Duration,
    freshness: Freshness,
    group: &TaskGroup,
) -> Result<Sample> {
    let mut members = target.members();
    members.retain(|member| Some(member.name()) != except);
    let work = run(&members, clients, span, group, move |member, client, number| {
        // Offset the clients so that they read different objects.
        let key = key(client * 7 + number);
        async move { member.read(&key, freshness).await }
    });
    Sample::of(target, work).await
}
