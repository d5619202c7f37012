//! Snapshot and catch-up times of a manager with a large state, and their effect on write and read latency.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_base::{Clock, RequestIds};

use crate::check::durations::{Spans, millis};
use crate::harness::clients::api::Api;
use crate::harness::cluster::Cluster;
use crate::harness::runtime::{TaskRuntime, idle_service};
use crate::harness::term::Term;

/// Timeout of each wait.
const LIMIT: Duration = Duration::from_secs(300);
/// The baseline: writes with no other activity.
const CALM: Duration = Duration::from_secs(5);
/// Deadline of one write.
const TRY: Duration = Duration::from_secs(30);
/// The job that is read, in its namespace.
const READ: (&str, &str) = ("beside", "read");

/// Takes a snapshot on the leader, then restarts a follower with its own disk and with an empty one. Returns table
/// rows.
///
/// # Errors
/// The follower does not catch up in time, or a write is rejected.
pub async fn measure(
    cluster: &mut Cluster,
    leader: usize,
    ids: &RequestIds,
    term: &Term,
) -> Result<Vec<[String; 2]>> {
    let clock = Clock::system();
    let writer = cluster.api(leader)?;
    let read = writer.create(idle_service(READ.0, READ.1, TaskRuntime::Fake, 0), &ids.generate(), TRY).await;
    read.map_err(|refused| anyhow::anyhow!("a write failed: {}", refused.error))?;
    let follower = (leader + 1) % cluster.managers.len();
    let title = "Baseline: one writer and one reader";
    let calm = term
        .step(title, async |_| {
            let nothing = async {
                clock.sleep(CALM).await;
                Ok(())
            };
            let ((), noticed) = beside(&writer, ids, "calm", nothing).await?;
            Ok((noticed.clone(), noticed))
        })
        .await?;
    let mut rows = vec![["nothing else".to_owned(), calm]];
    let title = "Taking a backup on the leader under that load";
    let summary = term
        .step(title, async |_| {
            let image = async {
                let start = clock.monotonic();
                let bytes = writer.backup().await?;
                Ok((clock.monotonic().since(start), bytes))
            };
            let ((took, bytes), noticed) = beside(&writer, ids, "image", image).await?;
            let summary = format!("{}, {} MiB; {noticed}", millis(took), bytes >> 20);
            Ok((summary.clone(), summary))
        })
        .await?;
    rows.push(["a backup of the leader's state".to_owned(), summary]);
    for emptied in [false, true] {
        let disk = if emptied { "an empty disk" } else { "its own disk" };
        let title = format!("Restarting a follower on {disk} under that load");
        let summary = term
            .step(&title, async |note| {
                let files = {
                    let manager = cluster.managers.get_mut(follower).context("no such manager")?;
                    manager.process.stop(LIMIT).await?;
                    manager.files.clone()
                };
                if emptied {
                    fs::remove_dir_all(&files.data)?;
                }
                let target = writer.status().await?.applied;
                let start = clock.monotonic();
                let back = async {
                    cluster.start_manager(follower)?;
                    cluster.caught_up(follower, target, LIMIT, &note).await?;
                    Ok(clock.monotonic().since(start))
                };
                let label = if emptied { "emptied" } else { "restarted" };
                let (took, noticed) = beside(&writer, ids, label, back).await?;
                let summary = format!("{}; {noticed}", millis(took));
                Ok((summary.clone(), summary))
            })
            .await?;
        rows.push([format!("start of a follower on {disk} → it has caught up"), summary]);
    }
    Ok(rows)
}

/// Runs some work beside one sequential writer and one reader, and reports their latency.
async fn beside<T>(
    api: &Api,
    ids: &RequestIds,
    label: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, String)> {
    let done = AtomicBool::new(false);
    let write = Box::pin(calls(&done, async |number| {
        let spec = idle_service("beside", &format!("{label}-{number}"), TaskRuntime::Fake, 0);
        let written = api.create(spec, &ids.generate(), TRY).await;
        written.map(drop).map_err(|refused| anyhow::anyhow!("a write failed: {}", refused.error))
    }));
    let read = Box::pin(calls(&done, async |_| api.job(READ.0, READ.1).await.map(drop)));
    let work = async {
        let result = work.await;
        done.store(true, Ordering::Relaxed);
        result
    };
    let (result, writes, reads) = tokio::join!(work, write, read);
    let noticed = format!("{}; {}", writes?.summary_of("writes"), reads?.summary_of("reads"));
    Ok((result?, noticed))
}

/// How long each call took, until `done`.
async fn calls(done: &AtomicBool, call: impl AsyncFn(usize) -> Result<()>) -> Result<Spans> {
    let clock = Clock::system();
    let mut spans = Vec::new();
    while !done.load(Ordering::Relaxed) {
        let begun = clock.monotonic();
        call(spans.len()).await?;
        spans.push(clock.monotonic().since(begun));
    }
    Ok(spans.into_iter().collect())
}
