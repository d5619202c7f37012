//! Resource usage of a process, from `/proc`.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::harness::system::procfs;

/// Clock ticks per second in `/proc`.
const TICKS: u64 = 100;

/// Resource usage of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// User and system CPU time.
    pub cpu: Duration,
    /// Resident memory, in bytes.
    pub memory: u64,
    /// Bytes written to files.
    pub written: u64,
}

impl Usage {
    /// Reads a process's current usage.
    ///
    /// # Errors
    /// When it does not run or belongs to somebody else.
    pub fn of(pid: u32) -> Result<Self> {
        let read = |file: &str| {
            fs::read_to_string(format!("/proc/{pid}/{file}"))
                .with_context(|| format!("cannot read the usage of process {pid} ({file})"))
        };
        let ticks = ticks(&read("stat")?).context("cannot parse /proc/PID/stat")?;
        let memory = field(&read("status")?, "VmRSS:").context("cannot parse /proc/PID/status")?;
        let written = field(&read("io")?, "write_bytes:").context("cannot parse /proc/PID/io")?;
        let cpu = Duration::from_millis(ticks * 1_000 / TICKS);
        Ok(Self { cpu, memory: memory << 10, written })
    }

    /// The bytes of a process's resident memory that no file backs.
    ///
    /// # Errors
    /// The process does not exist.
    pub fn anonymous_memory(pid: u32) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        Ok(field(&status, "RssAnon:").context("cannot parse /proc/PID/status")? << 10)
    }

    /// The highest resident memory of a process so far, in bytes.
    ///
    /// # Errors
    /// The process does not exist.
    pub fn peak_memory(pid: u32) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        Ok(field(&status, "VmHWM:").context("cannot parse /proc/PID/status")? << 10)
    }

    /// Share of one core since `before`, in percent.
    #[must_use]
    pub fn percent_since(&self, before: &Self, span: Duration) -> f64 {
        100.0 * self.cpu.saturating_sub(before.cpu).as_secs_f64() / span.as_secs_f64()
    }
}

/// User and system time: the 14th and 15th field.
fn ticks(stat: &str) -> Option<u64> {
    let mut fields = procfs::stat_fields(stat)?.skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_the_kernel_are_found() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 100 0 0 0 250 50 0 0 20 0 4 0 5 6 7";
        assert_eq!(ticks(stat), Some(300));
        assert_eq!(field("Name:\tx\nVmRSS:\t  1234 kB\n", "VmRSS:"), Some(1_234));
        assert_eq!(field("Name:\tx\n", "VmRSS:"), None);
    }

    #[test]
    fn the_share_of_a_core_is_told_in_percent() {
        let before = Usage { cpu: Duration::from_secs(1), ..Usage::default() };
        let after = Usage { cpu: Duration::from_millis(1_250), ..Usage::default() };
        assert!((after.percent_since(&before, Duration::from_secs(5)) - 5.0).abs() < 1e-9);
    }

    #[test]
    fn this_process_uses_something() {
        assert!(Usage::of(std::process::id()).unwrap().memory > 0);
    }
}
