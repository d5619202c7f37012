//! Uses strace to count the members that flushed a write before it was acknowledged.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::Signal;
use quorate_base::Clock;

use crate::harness::system::process::{Process, Program};
use crate::harness::target::pair::Pair;
use crate::harness::target::{TRY, Target};
use crate::harness::term::Term;
use crate::harness::wait::{Poll, until};
use crate::harness::workload::probe::Writes as _;

/// Number of writes. They are sequential, so each flush belongs to one write.
const WRITES: usize = 200;
/// Pause between writes; longer than a flush.
const REST: Duration = Duration::from_millis(30);
/// Timeout for strace to attach and detach.
const LIMIT: Duration = Duration::from_secs(20);
/// System calls that make data durable.
const CALLS: &str = "trace=fsync,fdatasync";

/// Since the Unix epoch.
type Moment = Duration;
type Span = (Moment, Moment);

/// Counts and prints.
///
/// # Errors
/// A write is rejected, or strace cannot attach.
pub async fn print(pair: &mut Pair, term: &Term) -> Result<()> {
    let directory = pair.ours.cluster.directory().join("traces");
    fs::create_dir_all(&directory)?;
    let title = format!("{WRITES} writes under strace");
    let rows = term
        .step(&title, async |note| {
            let (etcd, ours) = pair.leaders(&note).await?;
            let etcd = Box::pin(traced(&pair.etcd, &etcd, &directory.join("etcd"))).await?;
            let ours = Box::pin(traced(&pair.ours, &ours, &directory.join("quorate"))).await?;
            Ok((vec![row("etcd", &etcd), row("quorate", &ours)], String::new()))
        })
        .await?;
    term.heading(&format!(
        "Flushes of all members between the start of a write and its response, {WRITES} writes"
    ));
    let head = ["", "FLUSHES PER WRITE", "ON A QUORUM"].map(ToOwned::to_owned).to_vec();
    let rows: Vec<_> = std::iter::once(head).chain(rows).collect();
    term.table(&rows);
    Ok(())
}

/// Flushes of each member within each write.
type Counts = Vec<Vec<usize>>;

fn row(side: &str, writes: &Counts) -> Vec<String> {
    let flushes: usize = writes.iter().flatten().sum();
    let on_a_quorum =
        |members: &&Vec<usize>| members.iter().filter(|count| **count > 0).count() > members.len() / 2;
    let held = writes.iter().filter(on_a_quorum).count();
    let each = flushes as f64 / writes.len().max(1) as f64;
    vec![side.to_owned(), format!("{each:.1}"), format!("{held} of {}", writes.len())]
}

/// Writes keys sequentially while strace traces every member.
async fn traced<T: Target>(target: &T, leader: &T::Member, trace: &Path) -> Result<Counts> {
    let mut looking = Vec::new();
    for (number, pid) in target.pids().into_iter().enumerate() {
        let file = trace.with_extension(number.to_string());
        let args = ["-f", "-ttt", "-T", "-e", CALLS, "-p", &pid.to_string(), "-o"].map(Into::into);
        let mut strace = Process::new(Program {
            name: "strace".to_owned(),
            path: "strace".into(),
            args: args.into_iter().chain([file.clone().into_os_string()]).collect(),
            log: trace.with_extension("log"),
        });
        strace.start().context("strace is missing: install Debian's strace")?;
        until("strace to attach to a member", LIMIT, async || {
            strace.must_run()?;
            Ok(if is_traced(pid)? {
                Poll::Done(())
            } else {
                Poll::NotYet("a thread is not traced".to_owned())
            })
        })
        .await?;
        looking.push((strace, file));
    }
    let mut writes = Vec::new();
    for number in 0..WRITES {
        let begun = now()?;
        let written = leader.write(&format!("syncs/w-{number}"), TRY).await;
        written.map_err(anyhow::Error::msg)?;
        writes.push((begun, now()?));
        // A flush after the response must not count for the next write.
        Clock::system().sleep(REST).await;
    }
    let mut flushes = Vec::new();
    for (mut strace, file) in looking {
        strace.signal(Signal::SIGINT)?;
        strace.ended(LIMIT).await?;
        flushes.push(read(&fs::read_to_string(file)?)?);
    }
    let within = |(begun, answered): &Span, flushes: &Vec<Span>| {
        flushes.iter().filter(|(from, to)| from >= begun && to <= answered).count()
    };
    Ok(writes.iter().map(|write| flushes.iter().map(|flushes| within(write, flushes)).collect()).collect())
}

/// Whether all threads of a process are traced.
fn is_traced(pid: u32) -> Result<bool> {
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread that has exited needs no tracer.
        let Ok(status) = fs::read_to_string(thread?.path().join("status")) else { continue };
        if status.lines().any(|line| line.split_whitespace().eq(["TracerPid:", "0"])) {
            return Ok(false);
        }
    }
    Ok(true)
}

#[expect(clippy::disallowed_methods, reason = "strace reports wall-clock microseconds")]
fn now() -> Result<Moment> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?)
}

/// Parses the start and end of each successful call from the output of `strace -f -ttt -T`.
fn read(trace: &str) -> Result<Vec<Span>> {
    let mut calls = Vec::new();
    let mut open = BTreeMap::new();
    for line in trace.lines() {
        let mut words = line.split_whitespace();
        let (Some(thread), Some(at), Some(call)) = (words.next(), words.next(), words.next()) else {
            bail!("unexpected strace output {line:?}");
        };
        if ["+++", "---"].contains(&call) {
            continue;
        }
        let at = Duration::try_from_secs_f64(at.parse()?)?;
        if line.ends_with("<unfinished ...>") {
            open.insert(thread, at);
            continue;
        }
        let Some((done, took)) = line.trim_end_matches('>').rsplit_once('<') else { continue };
        if !done.trim_end().ends_with("= 0") {
            continue;
        }
        let took = Duration::try_from_secs_f64(took.parse()?)?;
        // An interrupted call is printed again when it resumes.
        calls.push(if call == "<..." { (open.remove(thread).unwrap_or(at), at) } else { (at, at + took) });
    }
    Ok(calls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_read_whole_and_in_two_pieces() {
        let trace = "\
            12 100.000100 fdatasync(7)      = 0 <0.000200>\n\
            12 100.001000 fdatasync(7 <unfinished ...>\n\
            13 100.001100 fsync(9)          = -1 EIO (Input/output error) <0.000010>\n\
            12 100.001500 <... fdatasync resumed>) = 0 <0.000490>\n\
            12 100.002000 +++ exited with 0 +++\n";
        let micros = |at: u64| Duration::from_secs(100) + Duration::from_micros(at);
        let spans = read(trace).unwrap();
        let rounded: Vec<_> = spans.iter().map(|(from, to)| [from, to].map(|at| at.as_micros())).collect();
        assert_eq!(rounded, [[100, 300], [1000, 1500]].map(|span| span.map(|at| micros(at).as_micros())));
    }

    #[test]
    fn a_quorum_is_more_than_half() {
        let counts = vec![vec![1, 1, 0], vec![3, 0, 0], vec![1, 1, 1]];
        assert_eq!(row("x", &counts), ["x", "2.7", "2 of 3"]);
    }
}
