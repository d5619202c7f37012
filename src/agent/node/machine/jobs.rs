//! Per-job resource usage metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_model::{Name, TaskId};
use quorate_runtime::Counters;
use quorate_telemetry::job_metrics::{self, Usage};

use crate::task::worker::TaskInfo;

/// Maximum number of jobs with their own series. Later jobs share one.
const MAX_JOBS: usize = 1_000;
/// The jobs of each namespace that get their own series even beyond that, up to twice as many in all.
const RESERVED_JOBS: usize = 50;
/// How many samples a job's series outlast its tasks, so that their last values are scraped.
const MAX_IDLE_SAMPLES: u32 = 30;
/// The label of the shared series. It is not a valid job name.
const OTHERS: &str = "(others)";

/// A task's counters at the previous sample.
#[derive(Debug, Clone, Copy, Default)]
struct Last {
    cpu: Duration,
    restarts: u32,
}

/// A job's usage since the last export.
#[derive(Debug, Default, PartialEq)]
struct Used {
    cpu: Duration,
    restarts: u64,
    memory_bytes: u64,
    /// Samples since it last had a task here.
    idle: u32,
}

/// Counts by job.
#[derive(Debug, Default)]
pub(super) struct Jobs {
    tasks: Option<BTreeMap<TaskId, Last>>,
    used: BTreeMap<(String, String), Used>,
}

impl Jobs {
    /// Samples all tasks. Usage from before the first sample is not counted.
    pub(super) fn sample(
        &mut self,
        task_infos: &BTreeMap<TaskId, TaskInfo>,
        counters: &BTreeMap<TaskId, Counters>,
    ) {
        for used in self.used.values_mut() {
            used.memory_bytes = 0;
            used.idle += 1;
        }
        let before = self.tasks.take();
        let mut tasks = BTreeMap::new();
        let mut keys = BTreeMap::new();
        for (id, part) in task_infos {
            let counted = counters.get(id);
            let known = before.as_ref().map(|before| before.get(id).copied().unwrap_or_default());
            // A stopped task keeps its counter until the next start resets it.
            let cpu = counted.map_or(known.unwrap_or_default().cpu, |counted| counted.cpu);
            let now = Last { cpu, restarts: part.restarts };
            let last = known.unwrap_or(now);
            let spent = if last.cpu <= cpu { cpu.saturating_sub(last.cpu) } else { cpu };
            let key = keys.entry(&part.job).or_insert_with(|| {
                let key = self.key(&part.job);
                self.used.entry(key.clone()).or_default();
                key
            });
            let Some(used) = self.used.get_mut(key) else { continue };
            used.idle = 0;
            used.cpu = used.cpu.saturating_add(spent);
            used.restarts += u64::from(part.restarts.saturating_sub(last.restarts));
            used.memory_bytes += counted.map_or(0, |counted| counted.memory_bytes);
            tasks.insert(*id, now);
        }
        self.tasks = Some(tasks);
    }

    fn key(&self, job: &(Name, Name)) -> (String, String) {
        let key = (job.0.to_string(), job.1.to_string());
        let has_reserve = || {
            let own =
                self.used.range((key.0.clone(), String::new())..).take_while(|(other, _)| other.0 == key.0);
            self.used.len() < 2 * MAX_JOBS && own.take(RESERVED_JOBS).count() < RESERVED_JOBS
        };
        if self.used.len() < MAX_JOBS || self.used.contains_key(&key) || has_reserve() {
            return key;
        }
        (OTHERS.to_owned(), OTHERS.to_owned())
    }

    /// Exports usage since the last call. Fractions of a CPU second carry over.
    pub(super) fn export(&mut self) {
        for ((namespace, job), _) in self.used.extract_if(.., |_, used| used.idle > MAX_IDLE_SAMPLES) {
            job_metrics::remove(&namespace, &job);
        }
        for ((namespace, job), used) in &mut self.used {
            let seconds = used.cpu.as_secs();
            used.cpu = used.cpu.saturating_sub(Duration::from_secs(seconds));
            let restarts = std::mem::take(&mut used.restarts);
            job_metrics::record(
                namespace,
                job,
                Usage { cpu_seconds: seconds, restarts, memory_bytes: used.memory_bytes },
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(job: &str, restarts: u32) -> TaskInfo {
        TaskInfo { job: (Name::default_namespace(), Name::parse("job", job).unwrap()), restarts }
    }

    fn counters(millis: u64, memory_bytes: u64) -> Counters {
        Counters { cpu: Duration::from_millis(millis), memory_bytes, pids: 1 }
    }

    #[test]
    fn job_metrics_count_usage_since_the_agent_started() {
        let mut jobs = Jobs::default();
        let one = TaskId(1);
        let two = TaskId(2);
        jobs.sample(&[(one, part("web", 3))].into(), &[(one, counters(60_000, 5))].into());
        let both = BTreeMap::from([(one, part("web", 4)), (two, part("web", 1))]);
        jobs.sample(&both, &[(one, counters(61_500, 6)), (two, counters(2_000, 7))].into());
        let recorder = quorate_telemetry::recorder::install().unwrap();
        let usage = |jobs: &mut Jobs| {
            jobs.export();
            let text = recorder.render();
            ["cpu_seconds_total", "restarts_total", "memory_bytes"].map(|name| {
                let series =
                    format!("quorate_task_{name}{{namespace=\"default\",job=\"web\",job_name=\"web\"}} ");
                let line = text.lines().find_map(|line| line.strip_prefix(&series)).unwrap();
                line.parse::<u64>().unwrap()
            })
        };
        assert_eq!(usage(&mut jobs), [3, 2, 13]);
        // Restarted in place: its count began anew.
        jobs.sample(&both, &[(one, counters(500, 1))].into());
        assert_eq!(usage(&mut jobs), [4, 2, 1]);
        jobs.sample(&BTreeMap::new(), &BTreeMap::new());
        assert_eq!(usage(&mut jobs), [4, 2, 0], "nothing runs");
        for _ in 0..MAX_IDLE_SAMPLES {
            jobs.sample(&BTreeMap::new(), &BTreeMap::new());
        }
        jobs.export();
        assert!(jobs.used.is_empty() && !recorder.render().contains("job=\"web\""));
    }

    #[test]
    fn only_so_many_jobs_have_series_of_their_own() {
        let mut jobs = Jobs::default();
        let task_infos =
            (0..MAX_JOBS as u64 + 50).map(|id| (TaskId(id), part(&format!("job-{id}"), 0))).collect();
        jobs.sample(&task_infos, &BTreeMap::new());
        assert_eq!(jobs.used.len(), MAX_JOBS + 1);
        let other = ("shop".parse().unwrap(), "db".parse().unwrap());
        assert_eq!(jobs.key(&other).1, "db", "one namespace cannot use them up");
    }
}
