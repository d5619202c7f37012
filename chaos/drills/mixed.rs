//! The kill-leader drill on a cluster whose third manager runs another executable, such as one for another architecture.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::check::Violation;
use crate::drills::kill_leader;
use crate::harness::clients::cli::Cli;
use crate::harness::cluster::{Cluster, secure};
use crate::harness::term::Term;
use crate::harness::wait::{Poll, until};

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(120);
/// The manager that runs the other executable.
const OTHER: &str = "m3";

/// Forms an mTLS cluster from an [empty](Cluster::empty) one, runs the drill and returns the violations.
///
/// # Errors
/// The state digests differ, or the cluster does not recover in time.
pub async fn drill(
    cluster: &mut Cluster,
    other: &Path,
    plan: &kill_leader::Plan,
    term: &Term,
) -> Result<Vec<Violation>> {
    let admin = term
        .step("Forming the cluster", async |note| {
            let executables = [(OTHER, other)];
            let admin = Box::pin(secure::form_on_loopback_with(cluster, &executables, &note)).await?;
            Ok((admin, format!("{OTHER} has joined with {}", other.display())))
        })
        .await?;
    // In odd rounds the other manager leads and is killed. In even ones, the quorum needs it.
    let prepare = async |cluster: &mut Cluster, round: u32| {
        let leader = if round.is_multiple_of(2) { "m1" } else { OTHER };
        Box::pin(compare_under(cluster, leader, &admin, term)).await
    };
    let violations = Box::pin(kill_leader::drill_with(cluster, plan, term, prepare)).await?;
    Box::pin(compare_under(cluster, OTHER, &admin, term)).await?;
    Ok(violations)
}

/// Makes `leader` lead, and compares the managers' state digests.
async fn compare_under(cluster: &mut Cluster, leader: &str, admin: &Cli, term: &Term) -> Result<()> {
    term.step(&format!("Comparing the managers while {leader} leads"), async |note| {
        until(&format!("{leader} to lead"), LIMIT, async || {
            if cluster.ready(LIMIT, &note).await?.seen.leader == leader {
                return Ok(Poll::Done(()));
            }
            // A transfer to a manager that lags can fail, and is tried again.
            let (_, printed) = admin.attempt(&["cluster", "transfer-leader", leader]).await?;
            Ok(Poll::NotYet(printed))
        })
        .await?;
        Ok(((), cluster.verify_digests(admin).await?))
    })
    .await
}
