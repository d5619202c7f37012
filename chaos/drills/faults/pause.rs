//! Pauses and resumes managers.

use std::time::Duration;

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;
use quorate_base::{Clock, Rng};

use super::{ActiveFault, LIMIT};
use crate::check::{Rule, Violation};
use crate::harness::clients::metrics;
use crate::harness::cluster::{Cluster, Leader};
use crate::harness::wait::{Poll, until};

/// Metric: assignments sent to agents.
const ORDERS: &str = "quorate_agent_assignments_sent_total";
/// How long to watch for assignments after resuming.
const WATCHED: Duration = Duration::from_millis(500);

/// The managers to pause, and the maximum duration in milliseconds.
const FAULTS: [(&str, u64); 4] = [("leader", 4_000), ("follower", 3_000), ("leader", 250), ("leader", 1_500)];

pub(super) fn inject(cluster: &Cluster, leader: usize, number: usize, rng: &mut Rng) -> Result<ActiveFault> {
    let (whom, longest) = FAULTS[number % FAULTS.len()];
    let victim = if whom == "leader" { leader } else { (leader + 1) % cluster.managers.len() };
    let span = Duration::from_millis(rng.between(longest / 2, longest));
    let manager = cluster.managers.get(victim).context("no such manager")?;
    manager.process.signal(Signal::SIGSTOP)?;
    let summary = format!("{whom} {} frozen for {} ms", manager.files.name, span.as_millis());
    Ok(ActiveFault { summary, victims: [victim].into(), span })
}

/// Resumes the managers and checks that a deposed leader sends no assignments.
pub(super) async fn heal(cluster: &Cluster, active: &ActiveFault) -> Result<Vec<Violation>> {
    let mut found = Vec::new();
    for &victim in &active.victims {
        let manager = cluster.managers.get(victim).context("no such manager")?;
        // Its own view may be stale.
        let others = cluster.leader_of(|index| index != victim).await.ok();
        let replaced = others.filter(|leader| leader.index != victim);
        // Sent while it is paused, and served as soon as it resumes.
        let (at_once, thawed) = tokio::join!(metrics::sum(&manager.files.admin, ORDERS), async {
            Clock::system().sleep(Duration::from_millis(20)).await;
            manager.process.signal(Signal::SIGCONT)
        });
        thawed?;
        until(&format!("{} to rejoin", manager.files.name), LIMIT, async || {
            Ok(match manager.api.status().await {
                Ok(seen) if !seen.leader.is_empty() => Poll::Done(()),
                _ => Poll::NotYet("it knows no leader".to_owned()),
            })
        })
        .await?;
        Clock::system().sleep(WATCHED).await;
        let at_once = at_once?;
        let later = metrics::sum(&manager.files.admin, ORDERS).await?;
        let now = manager.api.status().await?;
        let elected = |then: &Leader| now.leads && now.term > then.seen.term;
        if replaced.is_some_and(|then| !elected(&then)) && later > at_once {
            let detail =
                format!("{} sent {} assignments after resuming", manager.files.name, later - at_once);
            found.push(Violation { rule: Rule::NoDisruption, detail });
        }
    }
    Ok(found)
}
