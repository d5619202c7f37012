//! The series that are labelled by job. The process's recorder cannot remove a series, so these are kept apart.

use std::collections::BTreeMap;
use std::sync::Mutex;

use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_base::sync::lock;

use crate::metrics::{TASK_CPU, TASK_MEMORY, TASK_RESTARTS};
use crate::metrics::{task_cpu_series, task_memory_series, task_restarts_series};

/// The totals by namespace and job.
static JOBS: Mutex<BTreeMap<(String, String), Usage>> = Mutex::new(BTreeMap::new());

/// What the tasks of a job use.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// See [`TASK_CPU`].
    pub cpu_seconds: u64,
    /// See [`TASK_RESTARTS`].
    pub restarts: u64,
    /// See [`TASK_MEMORY`].
    pub memory_bytes: u64,
}

/// Adds to a job's counters, and sets its memory.
pub fn record(namespace: &str, job: &str, usage: Usage) {
    let mut jobs = lock(&JOBS);
    let total = jobs.entry((namespace.to_owned(), job.to_owned())).or_default();
    total.cpu_seconds += usage.cpu_seconds;
    total.restarts += usage.restarts;
    total.memory_bytes = usage.memory_bytes;
}

/// Removes a job's series.
pub fn remove(namespace: &str, job: &str) {
    lock(&JOBS).remove(&(namespace.to_owned(), job.to_owned()));
}

/// The series in Prometheus' text format. They repeat `job` as `job_name`, because Prometheus reserves `job` for the target.
pub(crate) fn render() -> String {
    let jobs = lock(&JOBS);
    if jobs.is_empty() {
        return String::new();
    }
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        for metric in [TASK_CPU, TASK_MEMORY, TASK_RESTARTS] {
            metric.describe();
        }
        for ((namespace, job), total) in jobs.iter() {
            task_cpu_series(namespace, job, job, total.cpu_seconds);
            task_memory_series(namespace, job, job, total.memory_bytes);
            task_restarts_series(namespace, job, job, total.restarts);
        }
    });
    recorder.handle().render()
}
