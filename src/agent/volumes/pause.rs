//! Pauses the containers that write some volumes, for one moment that a copy can show.

mod freezer;
mod open_files;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_archive::mirror::{LargeFile, OpenFiles};
use quorate_base::sync::lock;
use quorate_base::{Clock, Mono, format_duration};
use quorate_model::TaskId;
use quorate_model::quantity::memory;
use quorate_model::recorded::errors::Phrase;
use quorate_runtime::docker::{Writer, Written};
use quorate_runtime::streams::failed;
use quorate_wire::agent::{CopyResult, PauseOrder};
use quorate_wire::status::{ApiError, Reason};

use self::freezer::Frozen;
pub(super) use self::freezer::thaw_leftovers;
use super::inventory::Held;
use super::mirror::{Check, Shared, failure};
use super::transfers::refusal;
use super::{Opened, Turn, Volumes};

/// No health check takes longer.
const REMEMBERED: Duration = Duration::from_secs(3600);
/// A pause of this length is worth a warning.
const LONG_PAUSE: Duration = Duration::from_secs(1);
const REFLINKS: &str = "keep the data on a file system with reflinks, such as XFS or Btrfs";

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

/// Volumes that are being copied. Every method blocks.
pub(crate) trait Source: Send + 'static {
    fn volumes(&self) -> &[Opened];

    /// Does the least that needs the pause. `largest_read` gets the file that took longest, even after a failure.
    fn capture(
        &mut self,
        check: Check<'_>,
        open_files: OpenFiles<'_>,
        largest_read: &mut Option<LargeFile>,
    ) -> Result<(), ApiError>;

    /// Copies what was captured, while the containers run again.
    fn copy_captured(&mut self, check: Check<'_>) -> Result<(), ApiError>;
}

/// A pause that has ended.
pub(crate) struct Paused {
    /// The moment that the copy shows.
    pub(crate) began: Mono,
    /// `None` if no container could write the volumes.
    took: Option<Duration>,
    emptied: Vec<String>,
    warnings: Vec<String>,
}

impl Paused {
    pub(crate) fn into_result(self, clock: &Clock) -> CopyResult {
        CopyResult {
            age_ms: clock.monotonic().since(self.began).as_millis() as u64,
            pause_ms: self.took.map_or(0, |took| took.as_micros().div_ceil(1000) as u64),
            unwritten: self.took.is_none(),
            emptied: self.emptied,
            warnings: self.warnings,
            ..CopyResult::default()
        }
    }
}

impl Volumes {
    async fn writers(&self, names: &[String], tasks: &[u64]) -> Result<Vec<Writer>, ApiError> {
        let mut volumes = names.to_vec();
        let mut paths = Vec::new();
        for held in names.iter().filter_map(|name| self.get(name)).filter(|held| held.at_location) {
            // A container names the path as it was given, or as it resolves.
            paths.extend(held.data_dir());
            paths.push(PathBuf::from(&held.volume.location));
            volumes.push(held.volume.location);
        }
        let written = Written { volumes: &volumes, paths: &paths, tasks, parts_dir: &self.staging_dir() };
        match self.ask(Box::pin(self.engine.volume_writers(written))).await {
            // A container that is no task goes unnoticed then. The alternative is to lose the tasks' newest writes.
            Err(fault) if self.availability.is_down() => {
                self.runs.writers(names).ok_or_else(|| failed(&fault))
            }
            found => found.map_err(|fault| failed(&fault)),
        }
    }

    /// Fails if a running container can write any of the volumes, even one that is no task, or if any is lost.
    pub(crate) async fn require_at_rest(&self, volumes: &[String]) -> Result<(), ApiError> {
        if let Some(writer) = self.writers(volumes, &[]).await?.pop() {
            let text =
                format!("the container {:.12} still has the volume mounted: stop it", writer.container_id);
            return Err(ApiError::new(Reason::ResourceInUse, text));
        }
        let turns = self.turns_of(volumes).await;
        self.require_data(volumes, &turns, volumes).await.map(drop)
    }

    async fn turns_of(&self, volumes: &[String]) -> Vec<Turn> {
        let mut turns = Vec::new();
        for name in volumes {
            turns.push(self.turn(name).await);
        }
        turns
    }

    /// Looks at the volumes, and fails if the data of any has vanished. Returns those of `allow_emptied` that are emptied.
    async fn require_data(
        &self,
        volumes: &[String],
        turns: &[Turn],
        allow_emptied: &[String],
    ) -> Result<Vec<Held>, ApiError> {
        let mut emptied = Vec::new();
        for (name, turn) in volumes.iter().zip(turns) {
            Box::pin(self.review(turn, name)).await;
            let Some(held) = self.get(name) else { continue };
            if held.lost || !held.error.is_empty() {
                return Err(refusal(Reason::WrongState, &held, &held.error));
            }
            if held.emptied && !allow_emptied.contains(name) {
                return Err(ApiError::new(
                    Reason::WrongState,
                    format!("it was not copied: {}", vanished(&held)),
                ));
            }
            emptied.extend(held.emptied.then_some(held));
        }
        Ok(emptied)
    }

    /// Captures the volumes while nothing writes them, and then copies that moment.
    pub(crate) async fn while_paused<T: Source>(
        &self,
        volumes: &[String],
        order: &PauseOrder,
        source: &Shared<T>,
    ) -> Result<Paused, ApiError> {
        let only_pause = self.pauses.exclude().await;
        // Without the turn of its volume, no container starts.
        let turns = self.turns_of(volumes).await;
        self.require_data(volumes, &turns, &order.allow_emptied).await?;
        let writers = self.writers(volumes, &order.task_ids).await?;
        let pause = Pause {
            writers: writers.clone(),
            limit: Duration::from_millis(order.limit_ms),
            record: self.paused_record(),
            clock: self.clock.clone(),
            pauses: self.pauses.clone(),
            _only: only_pause,
        };
        let mut paused = source.run(move |source, check| pause.run(source, check)).await?;
        // One that had its volume just before the pause can have started during it.
        let now = self.writers(volumes, &order.task_ids).await?;
        if now.iter().any(|writer| !writers.contains(writer)) {
            return Err(failure("a container started while the copy was made"));
        }
        // The pause does not stop a process of the node that is deleting the files.
        let emptied = self.require_data(volumes, &turns, &order.allow_emptied).await?;
        drop(turns);
        paused.emptied = emptied.iter().map(|held| held.volume.engine_name()).collect();
        paused.warnings.extend(emptied.iter().map(vanished));
        source.run(T::copy_captured).await?;
        Ok(paused)
    }
}

/// A pause that is about to begin.
struct Pause {
    writers: Vec<Writer>,
    limit: Duration,
    record: PathBuf,
    clock: Clock,
    pauses: Pauses,
    _only: tokio::sync::OwnedMutexGuard<()>,
}

impl Pause {
    /// Blocks.
    fn run(self, source: &mut impl Source, check: Check<'_>) -> Result<Paused, ApiError> {
        let began = self.clock.monotonic();
        let elapsed = || (!self.writers.is_empty()).then(|| self.clock.monotonic().since(began));
        let is_overdue = || elapsed().is_some_and(|elapsed| elapsed >= self.limit);
        let in_time = || if is_overdue() { Err(io::Error::other("overdue")) } else { check() };
        let mut largest_read = None;
        self.pauses.record(&self.writers, None, &self.clock);
        let frozen = Frozen::begin(&self.writers, &self.record, self.limit, &in_time).map_err(failure);
        let done = frozen.and_then(|mut frozen| {
            {
                let open_files = LazyCell::new(|| frozen.open_files());
                source.capture(&in_time, &|| (*open_files).clone(), &mut largest_read)?;
            }
            in_time().and_then(|()| frozen.confirm()).map_err(failure)?;
            frozen.thaw();
            // The containers do not wait for the watchdog to exit.
            Ok(elapsed())
        });
        self.pauses.record(&self.writers, Some(self.clock.monotonic()), &self.clock);
        let took = done.map_err(|error| {
            if is_overdue() { failure(overdue(self.limit, largest_read.as_ref())) } else { error }
        })?;

        let mut warnings: Vec<String> =
            source.volumes().iter().filter_map(|one| one.warning.clone()).collect();
        if let Some((took, file)) = took.filter(|took| *took >= LONG_PAUSE).zip(largest_read) {
            let took = format_duration(Duration::from_millis(took.as_millis() as u64));
            warnings.push(format!("the pause took {took}, because {}: {REFLINKS}", had_to_read(&file)));
        }
        Ok(Paused { began, took, emptied: Vec::new(), warnings })
    }
}

fn vanished(held: &Held) -> String {
    format!(
        "all earlier files of {} have vanished: restore it, or run quorate volume accept {} if that is right",
        held.title(),
        held.volume.name
    )
}

fn had_to_read(file: &LargeFile) -> String {
    format!(
        "the changed file {} ({}) had to be read in full",
        file.name,
        memory(file.bytes.next_multiple_of(1 << 20))
    )
}

fn overdue(limit: Duration, largest_read: Option<&LargeFile>) -> String {
    let problem = format!("the last changes were not copied within a pause of {}", format_duration(limit));
    let remedy = Phrase::PauseTooShort;
    match largest_read {
        Some(file) => format!("{problem}, because {}: {remedy}, or {REFLINKS}", had_to_read(file)),
        None => format!("{problem}: {remedy}, or choose a quieter time"),
    }
}
