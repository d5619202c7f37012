//! Resource metrics of this process and its Tokio runtimes.

use std::fs;
use std::time::Duration;

use tokio::runtime::RuntimeMetrics;

use crate::metrics;

/// The unit of CPU times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// Measures the process and its runtimes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Process {
    runtimes: Vec<(&'static str, RuntimeMetrics)>,
}

/// Process statistics from `/proc`.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Stats {
    cpu: Duration,
    resident_bytes: u64,
    /// Seconds since the Unix epoch.
    started: u64,
}

impl Process {
    /// Creates a sampler. The runtime names become label values.
    #[must_use]
    pub fn new(runtimes: Vec<(&'static str, RuntimeMetrics)>) -> Self {
        Self { runtimes }
    }

    /// Updates the gauges. Those that cannot be read keep their values.
    pub fn measure(&self) {
        let read = |path: &str| fs::read_to_string(path).ok();
        let texts = (read("/proc/self/stat"), read("/proc/self/status"), read("/proc/stat"));
        if let (Some(stat), Some(status), Some(machine)) = texts
            && let Some(stats) = Stats::parse(&stat, &status, &machine)
        {
            metrics::process_cpu(stats.cpu);
            metrics::process_resident_memory(stats.resident_bytes);
            metrics::process_start_time(stats.started);
        }
        if let Ok(open) = fs::read_dir("/proc/self/fd") {
            // Exclude the descriptor used to read the directory.
            metrics::process_open_fds(open.count().saturating_sub(1));
        }
        if let Some(max) = read("/proc/self/limits").as_deref().and_then(max_fds) {
            metrics::process_max_fds(max);
        }
        for (name, runtime) in &self.runtimes {
            let workers = runtime.num_workers();
            let busy = (0..workers).map(|worker| runtime.worker_total_busy_duration(worker)).sum();
            metrics::tokio_workers(name, workers);
            metrics::tokio_alive_tasks(name, runtime.num_alive_tasks());
            metrics::tokio_global_queue_depth(name, runtime.global_queue_depth());
            metrics::tokio_busy(name, busy);
        }
    }
}

impl Stats {
    /// From `/proc/self/stat`, `/proc/self/status` and `/proc/stat`.
    fn parse(stat: &str, status: &str, machine: &str) -> Option<Self> {
        // The process name, in parentheses, can contain any character.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
        let span = |ticks: u64| TICK.saturating_mul(u32::try_from(ticks).unwrap_or(u32::MAX));
        // Counted from the third field on: utime is the 14th, stime the 15th, starttime the 22nd.
        let cpu = ticks(11)?.saturating_add(ticks(12)?);
        let began = ticks(19)?;
        let value = |text: &str, key: &str| {
            let line = text.lines().find_map(|line| line.strip_prefix(key))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        };
        let boot = value(machine, "btime ")?;
        Some(Self {
            cpu: span(cpu),
            resident_bytes: value(status, "VmRSS:")?.checked_mul(1_024)?,
            started: boot + span(began).as_secs(),
        })
    }
}

/// The soft limit of open files, of `/proc/self/limits`; `None` when there is none.
fn max_fds(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_figures_are_read_also_with_an_odd_name() {
        let stat = "42 (a) b) S 1 42 42 0 -1 4194560 1 2 3 4 250 50 7 8 20 0 9 0 12345 1000 99 18446744";
        let status = "Name:\tx\nVmRSS:\t    2048 kB\n";
        let machine = "cpu  1 2 3\nbtime 1700000000\n";
        let stats = Stats::parse(stat, status, machine).unwrap();
        let expected = Stats { cpu: Duration::from_secs(3), resident_bytes: 2 << 20, started: 1_700_000_123 };
        assert_eq!(stats, expected);
        assert_eq!(Stats::parse("42 (a", status, machine), None);
        let limits =
            "Limit  Soft Limit  Hard Limit  Units\nMax open files            1024    4096    files\n";
        assert_eq!(max_fds(limits), Some(1024));
        assert_eq!(max_fds("Max open files  unlimited  unlimited  files"), None);
    }

    #[tokio::test]
    async fn this_process_is_measured() {
        let handle = crate::recorder::install().unwrap();
        Process::new(vec![("main", tokio::runtime::Handle::current().metrics())]).measure();
        let text = handle.render();
        let value = |name: &str| -> f64 {
            let line =
                text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_else(|| panic!("{name}"));
            line.trim().parse().unwrap()
        };
        assert!(value("quorate_process_resident_memory_bytes") > 1e6);
        assert!(value("quorate_process_open_fds") >= 3.0);
        assert!(value("quorate_process_max_fds") >= value("quorate_process_open_fds"));
        assert!(value("quorate_process_start_time_seconds") > 1.7e9);
        assert!(value("quorate_process_cpu_seconds") >= 0.0);
        assert_eq!(value("quorate_tokio_workers{runtime=\"main\"}"), 1.0);
    }
}
