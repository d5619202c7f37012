//! Probes of the machine: disk and network latency, CPU time and program versions.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_base::Clock;
use quorate_base::tasks::spawn_thread;

use crate::check::durations::Spans;
use crate::harness::system::usage::Usage;

/// Flushes of the disk probe, by each writer.
const FLUSHES: usize = 200;
/// Messages of the network probe.
const MESSAGES: usize = 2_000;

/// How many processors there are.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// The number of processors and the one-minute load average, for a report.
pub fn cores_and_load() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = text.split_whitespace().next().unwrap_or("unknown");
    format!("{} cores, load average {load}", cores())
}

/// The minimum cost of a durable write on the managers' disk: 4 KiB and fdatasync, by concurrent writers on separate
/// files.
///
/// # Errors
/// An I/O error occurs.
pub fn flushes(directory: &Path, writers: usize) -> Result<Spans> {
    let begin = Arc::new(std::sync::Barrier::new(writers));
    let threads: Vec<_> = (0..writers)
        .map(|number| {
            let path = directory.join(format!("flush-probe-{number}"));
            let begin = Arc::clone(&begin);
            spawn_thread("flush-probe", move || {
                begin.wait();
                flush(&path)
            })
        })
        .collect::<Result<_, _>>()?;
    let mut all = Vec::new();
    for thread in threads {
        let Ok(spans) = thread.join() else { bail!("the disk probe panicked") };
        all.extend(spans?);
    }
    Ok(all.into_iter().collect())
}

fn flush(path: &Path) -> Result<Vec<Duration>> {
    let clock = Clock::system();
    let mut file = File::create(path).context("cannot write the disk probe")?;
    let mut spans = Vec::new();
    for _ in 0..FLUSHES {
        let start = clock.monotonic();
        file.write_all(&[7; 4_096])?;
        file.sync_data()?;
        spans.push(clock.monotonic().since(start));
    }
    drop(file);
    std::fs::remove_file(path)?;
    Ok(spans)
}

/// The minimum round-trip time between members: one byte each way over loopback TCP.
///
/// # Errors
/// A socket operation fails.
pub fn round_trips() -> Result<Spans> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let other = spawn_thread("echo", move || {
        let (mut stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let mut byte = [0];
        while stream.read(&mut byte)? > 0 {
            stream.write_all(&byte)?;
        }
        Ok::<(), std::io::Error>(())
    })?;
    let clock = Clock::system();
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut spans = Vec::new();
    for _ in 0..MESSAGES {
        let start = clock.monotonic();
        stream.write_all(&[7])?;
        stream.read_exact(&mut [0])?;
        spans.push(clock.monotonic().since(start));
    }
    drop(stream);
    match other.join() {
        Ok(ended) => ended?,
        Err(_) => bail!("the other end of the network probe panicked"),
    }
    Ok(spans.into_iter().collect())
}

/// A program's `--version` output.
///
/// # Errors
/// When it cannot be run.
pub fn version(program: &Path) -> Result<String> {
    let output = Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {} --version", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok(text.lines().next().unwrap_or_default().trim().to_owned())
}

/// Total CPU time of these processes so far.
///
/// # Errors
/// When one does not run.
pub fn processor(pids: &[u32]) -> Result<Duration> {
    pids.iter().map(|&pid| Ok(Usage::of(pid)?.cpu)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_writer_of_the_probe_flushes() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(flushes(directory.path(), 3).unwrap().len(), 3 * FLUSHES);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn every_message_of_the_probe_is_answered() {
        assert_eq!(round_trips().unwrap().len(), MESSAGES);
    }

    #[test]
    fn the_version_is_the_first_line() {
        assert!(version(Path::new("/bin/sh")).is_ok());
        let error = version(Path::new("/nowhere/quorate")).unwrap_err();
        assert!(error.to_string().contains("/nowhere/quorate"), "{error}");
    }
}
