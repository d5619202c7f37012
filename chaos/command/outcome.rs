//! How a command ends: interruption, its verdict, and the clean-up of its cluster.

use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::{Clock, RequestIds, Rng};
use quorate_chaos::check::Violation;
use quorate_chaos::harness::cluster::Cluster;
use quorate_chaos::harness::term::Term;
use quorate_chaos::harness::workload::jobs::delete_all;
use tokio::signal::unix::{SignalKind, signal};

/// How a command ended.
pub(crate) enum Verdict {
    Passed,
    Failed,
    Interrupted,
}

/// Runs a drill until it ends or is interrupted, prints its verdict, and stops the cluster.
pub(super) async fn supervise(
    mut cluster: Cluster,
    keep: bool,
    term: &Term,
    drill: impl AsyncFnOnce(&mut Cluster) -> Result<Vec<Violation>>,
) -> Result<Verdict> {
    let drilled = guarded(Box::pin(async { Ok(verdict(&drill(&mut cluster).await?, term)) })).await;
    finish(cluster, drilled, keep, term).await
}

pub(super) fn verdict(violations: &[Violation], term: &Term) -> Verdict {
    if violations.is_empty() {
        term.tick("all checks passed");
        return Verdict::Passed;
    }
    term.cross(&format!("{} violations", violations.len()));
    Verdict::Failed
}

/// Runs `work` until it finishes or is interrupted.
pub(super) async fn guarded(work: Pin<Box<dyn Future<Output = Result<Verdict>> + '_>>) -> Result<Verdict> {
    tokio::select! {
        ended = work => ended,
        asked = interrupted() => asked.map(|()| Verdict::Interrupted),
    }
}

pub(super) async fn interrupted() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        asked = tokio::signal::ctrl_c() => asked.context("cannot install the Ctrl-C handler"),
        _ = terminate.recv() => Ok(()),
    }
}

/// Stops the cluster gracefully, whatever the result. Dropping it kills anything that remains.
pub(super) async fn finish(
    mut cluster: Cluster,
    ended: Result<Verdict>,
    keep: bool,
    term: &Term,
) -> Result<Verdict> {
    let passed = matches!(ended, Ok(Verdict::Passed | Verdict::Interrupted));
    if keep || !passed {
        cluster.keep_directory();
        term.say(&format!("\nLogs, history and data are kept in {}", cluster.directory().display()));
    }
    term.heading("Clean up");
    let ids = RequestIds::new(Clock::system(), Rng::from_entropy());
    let stopped = term
        .step("Stopping the cluster", async |note| {
            if let Ok(leader) = cluster.agreed_leader().await
                && let Some(api) = cluster.apis().get(leader.index)
            {
                delete_all(api, &ids, Duration::from_secs(30), &note).await?;
            }
            note.set("stopping the processes");
            cluster.stop().await?;
            Ok(((), "all tasks and processes stopped".to_owned()))
        })
        .await;
    let ended = ended?;
    stopped?;
    Ok(ended)
}
