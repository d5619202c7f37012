//! Pauses the containers that write some volumes, for one moment that a copy can show.

mod freezer;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_base::sync::lock;
use quorate_base::{Clock, Mono, format_duration};
use quorate_model::TaskId;
use quorate_runtime::docker::{Writer, Written};
use quorate_runtime::streams::failed;
use quorate_wire::agent::PauseOrder;
use quorate_wire::status::{ApiError, Reason};

use self::freezer::Frozen;
pub(super) use self::freezer::thaw_leftovers;
use super::Volumes;
use super::mirror::{Check, Shared, failure};

/// No health check takes longer.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// The tasks that are or were lately paused, each with the end of its pause. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pauses {
    ends: Arc<Mutex<BTreeMap<TaskId, Option<Mono>>>>,
    /// One pause at a time, so that the end of one cannot cut another short.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Pauses {
    /// Whether a task was paused at any time since `start`, so that a failed check says nothing about it.
    pub(crate) fn overlaps(&self, task: TaskId, start: Mono) -> bool {
        lock(&self.ends).get(&task).is_some_and(|end| end.is_none_or(|end| end >= start))
    }

    /// Waits for the current pause to end. No other begins while the guard lives.
    pub(crate) async fn exclude(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.turn).lock_owned().await
    }

    fn record(&self, writers: &[Writer], end: Option<Mono>, clock: &Clock) {
        let mut ends = lock(&self.ends);
        ends.retain(|_, end| end.is_none_or(|end| clock.monotonic().since(end) < REMEMBERED));
        ends.extend(writers.iter().filter_map(|writer| Some((writer.task?, end))));
    }
}

impl Volumes {
    async fn writers(&self, volumes: &[String], tasks: &[u64]) -> Result<Vec<Writer>, ApiError> {
        let written = Written { volumes, tasks, parts_dir: &self.staging_dir() };
        Box::pin(self.engine.volume_writers(written)).await.map_err(|fault| failed(&fault))
    }

    /// Fails if a running container can write any of the volumes, even one that is no task.
    pub(crate) async fn require_unwritten(&self, volumes: &[String]) -> Result<(), ApiError> {
        let Some(writer) = self.writers(volumes, &[]).await?.pop() else { return Ok(()) };
        let text = format!("the container {:.12} still has the volume mounted: stop it", writer.container_id);
        Err(ApiError::new(Reason::ResourceInUse, text))
    }

    /// Runs `work` while nothing writes the volumes, and returns when that began.
    pub(crate) async fn while_paused<T: Send + 'static>(
        &self,
        volumes: &[String],
        order: &PauseOrder,
        state: &Shared<T>,
        work: fn(&mut T, Check<'_>) -> Result<(), ApiError>,
    ) -> Result<Mono, ApiError> {
        let only_pause = self.pauses.exclude().await;
        // Without the turn of its volume, no container starts.
        let mut turns = Vec::new();
        for name in volumes {
            turns.push(self.turn(name).await);
        }
        let writers = self.writers(volumes, &order.task_ids).await?;
        let limit = Duration::from_millis(order.limit_ms);
        let record = self.paused_record();
        let clock = self.clock.clone();
        let pauses = self.pauses.clone();
        let paused = writers.clone();
        let began = state
            .run(move |state, check| {
                let _only_pause = only_pause;
                let began = clock.monotonic();
                let is_overdue = || !paused.is_empty() && clock.monotonic().since(began) >= limit;
                let in_time = || if is_overdue() { Err(io::Error::other(overdue(limit))) } else { check() };
                pauses.record(&paused, None, &clock);
                let done =
                    Frozen::begin(&paused, &record, limit, &in_time).map_err(failure).and_then(|frozen| {
                        work(state, &in_time)?;
                        in_time().and_then(|()| frozen.confirm()).map_err(failure)
                    });
                pauses.record(&paused, Some(clock.monotonic()), &clock);
                if !paused.is_empty() {
                    let took = format_duration(clock.monotonic().since(began));
                    tracing::debug!(containers = paused.len(), took, "paused containers for a copy");
                }
                done.map(|()| began)
            })
            .await?;
        // One that had its volume just before the pause can have started during it.
        let now = self.writers(volumes, &order.task_ids).await?;
        if now.iter().any(|writer| !writers.contains(writer)) {
            return Err(failure("a container started while the copy was made"));
        }
        Ok(began)
    }
}

fn overdue(limit: Duration) -> String {
    let limit = format_duration(limit);
    format!(
        "the last changes were not copied within a pause of {limit}: raise maxPause, or choose a quieter time"
    )
}
