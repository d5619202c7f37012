//! Indexed, periodic and parameterized batches.
//!
//! A periodic or parameterized job is a *template*. It has no tasks; each of its *runs* is a batch job of its own.

mod check;
mod cron;
mod run;
mod schedule;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub(crate) use check::{check, check_variable};
pub use quorate_proto::common::{KeepOptions, Parameter, PayloadOptions, PeriodicOptions};
pub use run::{
    PAYLOAD_SOURCE, PAYLOAD_VARIABLE, RunValues, check_input_size, payload_reference, run_name, run_stem,
};
pub use schedule::{Schedule, ScheduleError};

use crate::{JobKind, JobOptions, JobSpec, options::format::duration};

/// The largest `payload.maxSize`.
pub const MAX_PAYLOAD_BYTES: usize = 64 << 10;
/// The maximum number of runs that one template has at a time, finished or not.
pub const MAX_RUNS: u32 = 10_000;
/// The largest `periodic.keep`, and the limit for templates without a schedule.
const MAX_KEPT: u32 = 1000;
const DEFAULT_KEPT: u32 = 5;
const DEFAULT_CATCH_UP: Duration = Duration::from_secs(3600);
/// Even `catchUp: 0s` must outlast an election or a busy leader.
const MIN_CATCH_UP: Duration = Duration::from_secs(5);

/// What a new run does while an earlier one is unfinished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// Both run.
    Allow,
    /// The new one does not start.
    Forbid,
    /// The earlier one is stopped first.
    Replace,
}

/// How a template starts and retains runs, with defaults filled in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunPolicy {
    /// Whether runs may overlap.
    pub overlap: Overlap,
    /// How late a tick may start.
    pub catch_up: Duration,
    /// The longest delay that is added to a tick.
    pub jitter: Duration,
    /// How many completed runs are retained.
    pub keep_successful: u32,
    /// How many failed or stopped runs are retained.
    pub keep_failed: u32,
}

/// Whether a job with these options is periodic or parameterized.
#[must_use]
pub fn is_template(options: &JobOptions) -> bool {
    options.periodic.is_some() || !options.parameters.is_empty() || options.payload.is_some()
}

impl JobSpec {
    /// Whether it is periodic or parameterized, and so has runs instead of tasks.
    #[must_use]
    pub fn is_template(&self) -> bool {
        is_template(&self.job_options)
    }

    /// The number of slots of a batch: one per index, or else one per parallel task.
    #[must_use]
    pub fn batch_slots(&self) -> u32 {
        match self.kind {
            JobKind::Batch { completions, .. } if self.job_options.indexed => completions,
            kind => kind.width(),
        }
    }

    /// Whether an update from `stored` voids the progress of a batch, even if the tasks are the same.
    #[must_use]
    pub fn restarts_batch(&self, stored: &Self) -> bool {
        let shape = |spec: &Self| (spec.is_template(), spec.job_options.indexed.then(|| spec.batch_slots()));
        shape(self) != shape(stored)
    }

    /// How long the batch may take. A template's deadline applies only to its runs.
    #[must_use]
    pub fn deadline(&self) -> Option<Duration> {
        duration(&self.job_options.deadline).filter(|_| !self.is_template())
    }

    /// How long the batch is retained once it has finished.
    #[must_use]
    pub fn keep_finished(&self) -> Option<Duration> {
        duration(&self.job_options.keep_finished).filter(|_| !self.is_template())
    }

    /// The policy for its runs.
    #[must_use]
    pub fn run_policy(&self) -> RunPolicy {
        let periodic = self.job_options.periodic.as_deref();
        let keep = periodic.and_then(|periodic| periodic.keep).unwrap_or_default();
        let by_count = periodic.is_some() && self.job_options.keep_finished.is_empty();
        let kept = if by_count { DEFAULT_KEPT } else { MAX_KEPT };
        let catch_up = periodic.and_then(|periodic| duration(&periodic.catch_up));
        RunPolicy {
            overlap: match periodic.map(|periodic| periodic.overlap.as_str()) {
                Some("forbid") => Overlap::Forbid,
                Some("replace") => Overlap::Replace,
                _ => Overlap::Allow,
            },
            catch_up: catch_up.unwrap_or(DEFAULT_CATCH_UP).max(MIN_CATCH_UP),
            jitter: periodic.and_then(|periodic| duration(&periodic.jitter)).unwrap_or_default(),
            keep_successful: keep.successful.unwrap_or(kept),
            keep_failed: keep.failed.unwrap_or(kept),
        }
    }
}
