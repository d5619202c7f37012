//! Follows the engine's reports about a pull.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bollard::errors::Error;
use bollard::models::CreateImageInfo;
use futures::{Stream, StreamExt as _};
use quorate_base::sync::lock;
use quorate_base::{Clock, format_duration};

use super::fault::Operation;
use crate::fault::{Fault, FaultCause};
use crate::observed::PullProgress;
use crate::timeout::within;

/// A pull fails after this long without progress.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The limit while a layer is unpacked, for which some engines report no progress.
const EXTRACT_TIMEOUT: Duration = Duration::from_secs(600);
/// The limit while other pulls have all of the engine's download slots. Those need not be the agent's.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1800);
/// The status of a layer without a download slot.
const WAITING: &str = "Waiting";
/// The status of a layer before its first byte. The containerd store has no other for one without a slot.
const REQUESTED: &str = "Pulling fs layer";

/// Downloaded and total bytes per layer.
pub(super) type Layers = Mutex<BTreeMap<String, (u64, u64)>>;

/// How far a pull has come.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) layers: Layers,
    is_queued: AtomicBool,
}

impl Progress {
    pub(super) fn now(&self) -> PullProgress {
        let add = |(done, total): (u64, u64), layer: &(u64, u64)| {
            (done.saturating_add(layer.0), total.saturating_add(layer.1))
        };
        let (done_bytes, total_bytes) = lock(&self.layers).values().fold((0, 0), add);
        PullProgress { done_bytes, total_bytes, is_queued: self.is_queued.load(Relaxed) }
    }

    /// Waits until no byte has arrived for `span`, although some are missing.
    pub(super) async fn stalls_for(&self, clock: &Clock, span: Duration) {
        loop {
            let before = self.now().done_bytes;
            clock.sleep(span).await;
            let PullProgress { done_bytes, total_bytes, .. } = self.now();
            let is_unpacking = total_bytes > 0 && done_bytes >= total_bytes;
            if done_bytes == before && !is_unpacking {
                return;
            }
        }
    }
}

/// Counts the download progress of all pulls of the agent.
#[derive(Debug, Default)]
pub(super) struct Downloads(AtomicU64);

impl Downloads {
    /// Reads the engine's reports until the pull ends or stalls. Some engines repeat a report during a stall.
    pub(super) async fn follow(
        &self,
        mut reports: impl Stream<Item = Result<CreateImageInfo, Error>> + Unpin,
        image: &str,
        progress: &Progress,
        clock: &Clock,
    ) -> Result<(), Fault> {
        let mut latest: BTreeMap<Option<String>, (String, Option<i64>)> = BTreeMap::new();
        let mut progressed = clock.monotonic();
        let mut downloads = self.0.load(Relaxed);
        loop {
            let any = |wanted: &str| latest.values().any(|(status, _)| status == wanted);
            let is_queued = any(WAITING) && !any(REQUESTED) && !any("Downloading");
            progress.is_queued.store(is_queued, Relaxed);
            let limit = if is_queued {
                QUEUE_TIMEOUT
            } else if any("Extracting") {
                EXTRACT_TIMEOUT
            } else {
                STALL_TIMEOUT
            };
            match within(clock, limit.saturating_sub(clock.monotonic().since(progressed)), reports.next())
                .await
            {
                Some(None) => return Ok(()),
                Some(Some(report)) => {
                    let report = report.map_err(|error| Operation::Pull(image).fault(&error))?;
                    record_progress(&mut lock(&progress.layers), &report);
                    let state =
                        (report.status.unwrap_or_default(), report.progress_detail.and_then(|at| at.current));
                    if latest.get(&report.id) == Some(&state) {
                        continue;
                    }
                    self.0.fetch_add(u64::from(state.0 == "Downloading"), Relaxed);
                    latest.insert(report.id, state);
                }
                // The engine limits concurrent downloads, and others are advancing.
                None if (any(WAITING) || any(REQUESTED)) && self.0.load(Relaxed) != downloads => {}
                None => {
                    let limit = format_duration(limit);
                    let fault = Fault::transient(format!("cannot pull {image}: no progress for {limit}"));
                    return Err(fault.because(FaultCause::PullStalled));
                }
            }
            progressed = clock.monotonic();
            downloads = self.0.load(Relaxed);
        }
    }
}

/// Records a layer's progress.
fn record_progress(layers: &mut BTreeMap<String, (u64, u64)>, report: &CreateImageInfo) {
    let (Some(id), Some(status)) = (&report.id, &report.status) else { return };
    let bytes = |count: Option<i64>| count.and_then(|count| u64::try_from(count).ok());
    match (status.as_str(), &report.progress_detail) {
        ("Downloading", Some(detail)) => {
            let layer = layers.entry(id.clone()).or_default();
            let total = bytes(detail.total).unwrap_or(layer.1);
            *layer = (bytes(detail.current).unwrap_or(layer.0), total);
        }
        ("Download complete" | "Pull complete", _) => {
            if let Some((done, total)) = layers.get_mut(id) {
                *done = *total;
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bollard::models::ProgressDetail;

    #[test]
    fn progress_counts_what_is_downloaded() {
        let mut layers = BTreeMap::new();
        let report = |id: &str, status: &str, detail: Option<(i64, i64)>| CreateImageInfo {
            id: Some(id.to_owned()),
            status: Some(status.to_owned()),
            progress_detail: detail
                .map(|(current, total)| ProgressDetail { current: Some(current), total: Some(total) }),
            ..CreateImageInfo::default()
        };
        for (id, status, detail) in [
            ("a", "Downloading", Some((10, 100))),
            ("b", "Already exists", None),
            ("a", "Downloading", Some((60, 100))),
            ("c", "Downloading", Some((-5, 50))),
            ("a", "Download complete", None),
            ("a", "Extracting", Some((1, 100))),
        ] {
            record_progress(&mut layers, &report(id, status, detail));
        }
        assert_eq!(layers, BTreeMap::from([("a".to_owned(), (100, 100)), ("c".to_owned(), (0, 50))]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_pull_finishes_and_a_stalled_one_fails() {
        let stalled =
            Err(Fault::transient("cannot pull a:1: no progress for 1m").because(FaultCause::PullStalled));
        for (status, step, pause, expected) in [
            ("Downloading", 1, 50, Ok(())),
            ("Downloading", 1, 70, stalled.clone()),
            ("Downloading", 0, 25, stalled.clone()),
            (REQUESTED, 0, 25, stalled),
            (WAITING, 0, 25, Ok(())),
            (
                WAITING,
                0,
                250,
                Err(Fault::transient("cannot pull a:1: no progress for 30m").because(FaultCause::PullStalled)),
            ),
            ("Extracting", 0, 25, Ok(())),
        ] {
            let reports = futures::stream::iter(0..10).then(move |index| async move {
                tokio::time::sleep(Duration::from_secs(if index == 0 { 0 } else { pause })).await;
                Ok(CreateImageInfo {
                    id: Some("layer".to_owned()),
                    status: Some(status.to_owned()),
                    progress_detail: Some(ProgressDetail { current: Some(index * step), total: Some(10) }),
                    ..CreateImageInfo::default()
                })
            });
            let result = Downloads::default()
                .follow(reports.boxed(), "a:1", &Progress::default(), &Clock::system())
                .await;
            assert_eq!(result, expected, "{status} {step} {pause}");
        }
    }
}
