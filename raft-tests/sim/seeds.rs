//! Runs seeds, each in a separate process so that they share no state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use quorate_base::Clock;
use quorate_base::time::Mono;
use quorate_raft_tests::mutants;

use crate::{lasting, run};

const USAGE: &str = "usage: sim one SEED | sim many FIRST COUNT SECONDS JOBS [FLOOR] | sim bugs JOBS";

/// Regression seeds, as `SEED BUG: description`. They run first. Changing the simulation changes what a seed
/// does; `make mutants` prints replacements.
const KNOWN: &str = include_str!("known.txt");

/// Where seeds that failed are kept, so that the next run begins with them.
const FAILED: &str = "SIM_FAILED";
/// Seeds between progress reports.
const REPORT_EVERY: u64 = 500;

/// A seed takes some seconds of processor time, but `make test-full` runs it at the lowest priority.
const HANGS: Duration = Duration::from_secs(1800);

/// Each mutant must be detected within this many seeds.
const TRIES: u64 = 200;

/// The rare states that a set of seeds has to reach; a set that never did has proved little.
const SOMETIMES: [&str; 34] = [
    "reads",
    "session reads",
    "bounded reads",
    "replayed reads",
    "watched changes",
    "cut logs",
    "elections",
    "power cuts",
    "blackouts",
    "torn tails",
    "partitions",
    "one-way partitions",
    "replaced blocked leaders",
    "bad links",
    "storms",
    "pauses",
    "sleeps",
    "set clocks",
    "clock corrections",
    "slow disks",
    "elections on slow disks",
    "failed disks",
    "replaced disks",
    "rolled-back disks",
    "installed snapshots",
    "changed members",
    "removed members",
    "abandoned members",
    "interrupted changes",
    "sent again",
    "passed on",
    "resumed watches",
    "refused orders",
    "withheld orders",
];

pub(crate) fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let numbers: Vec<u64> = words.iter().skip(1).filter_map(|word| word.parse().ok()).collect();
    let done = match (words.first().map(String::as_str), &numbers[..]) {
        (Some("one"), [seed]) => one(*seed),
        (Some("many"), [first, count, seconds, jobs]) => many(*first, *count, *seconds, *jobs, 1),
        (Some("many"), [first, count, seconds, jobs, minimum]) => {
            many(*first, *count, *seconds, *jobs, *minimum)
        }
        (Some("bugs"), [jobs]) => bugs(*jobs),
        _ => Err(USAGE.to_owned()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            println!("{why}");
            ExitCode::FAILURE
        }
    }
}

fn one(seed: u64) -> Result<(), String> {
    let usual = std::panic::take_hook();
    // The parent process reads standard output.
    std::panic::set_hook(Box::new(move |panic| {
        usual(panic);
        println!("broken: {}", panic.to_string().replace('\n', " "));
    }));
    // Report a hung seed instead of blocking the run.
    std::thread::spawn(move || {
        std::thread::sleep(HANGS);
        println!("broken: seed {seed} still runs after {} s", HANGS.as_secs());
        std::process::exit(1);
    });
    let world = run::seed(seed);
    let counts: Vec<String> = world.counts().iter().map(|(what, count)| format!("{what}={count}")).collect();
    println!("seed {seed} trace {:016x};{}", world.trace(), counts.join(";"));
    world.broken().map_or(Ok(()), |what| Err(format!("broken: {what}")))
}

/// The seeds that are known to find `bug`; without one, all that ever found any.
fn known(bug: Option<&str>) -> BTreeSet<u64> {
    let seeds = KNOWN.lines().filter_map(|line| {
        let (seed, name) = line.split_once(':')?.0.split_once(' ')?;
        Some((seed.parse().ok()?, name))
    });
    seeds.filter(|(_, name)| bug.is_none_or(|bug| bug == *name)).map(|(seed, _)| seed).collect()
}

/// Seeds that failed here before. That they cannot be read only costs time.
fn failed() -> BTreeSet<u64> {
    let kept = std::env::var(FAILED).ok().and_then(|file| std::fs::read_to_string(file).ok());
    kept.unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect()
}

/// Keeps these for the next run.
fn keep(seeds: &BTreeSet<u64>) -> Result<(), String> {
    let Ok(file) = std::env::var(FAILED) else { return Ok(()) };
    let text: String = seeds.iter().map(|seed| format!("{seed}\n")).collect();
    std::fs::write(&file, text).map_err(|error| format!("cannot write {file}: {error}"))
}

/// Formats the coverage counters.
fn summary(sums: &BTreeMap<String, u64>) -> String {
    sums.iter().map(|(what, count)| format!("{count} {what}")).collect::<Vec<_>>().join(", ")
}

/// How a seed ended.
struct Ended {
    seed: u64,
    lines: Vec<String>,
    passed: bool,
}

/// Runs seeds side by side, in their order, until `judge` has enough or time is up.
struct Runner {
    jobs: u64,
    bug: Option<String>,
    until: Option<Mono>,
}

impl Runner {
    fn start(&self, seed: u64) -> Result<(u64, Child), String> {
        let itself = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut command = Command::new(itself);
        command.args(["one", &seed.to_string()]).stdout(Stdio::piped());
        if let Some(bug) = &self.bug {
            // The run is expected to fail, so discard its diagnostics.
            command.env(mutants::VARIABLE, bug).stderr(Stdio::null());
        }
        Ok((seed, command.spawn().map_err(|error| format!("no process for seed {seed}: {error}"))?))
    }

    fn run<T>(
        &self,
        seeds: impl Iterator<Item = u64>,
        mut judge: impl FnMut(Ended) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let clock = Clock::system();
        let mut seeds = seeds;
        let mut running = VecDeque::new();
        let in_time = || self.until.is_none_or(|until| clock.monotonic() < until);
        loop {
            while running.len() < usize::try_from(self.jobs).unwrap_or(1) && in_time() {
                let Some(seed) = seeds.next() else { break };
                running.push_back(self.start(seed)?);
            }
            let Some((seed, mut child)) = running.pop_front() else { return Ok(None) };
            let output = child.stdout.take().map(BufReader::new);
            let lines = output.into_iter().flat_map(|output| output.lines().map_while(Result::ok)).collect();
            let passed = child.wait().is_ok_and(|status| status.success());
            if let Some(enough) = judge(Ended { seed, lines, passed }) {
                for (_, mut child) in running {
                    // It may have ended by itself.
                    let _ = child.kill();
                    let _ = child.wait();
                }
                return Ok(Some(enough));
            }
        }
    }
}

/// Runs up to `count` seeds from `first` within the time limit. Fails if fewer than `minimum` ran.
fn many(first: u64, count: u64, seconds: u64, jobs: u64, minimum: u64) -> Result<(), String> {
    let clock = Clock::system();
    let began = clock.monotonic();
    let until = began.saturating_add(Duration::from_secs(seconds));
    let runner = Runner { jobs, bug: None, until: Some(until) };
    let mut sums = BTreeMap::<String, u64>::new();
    let mut done = 0_u64;
    let mut twice = None;
    let mut before = failed();
    // The first seed runs twice: both runs have to be the same.
    let old: BTreeSet<u64> = before.union(&known(None)).copied().collect();
    let fresh = first..first.saturating_add(count);
    let seeds = old.into_iter().chain([first]).chain(fresh.clone());
    let failure = runner.run(seeds, |Ended { seed, lines, passed }| {
        let head = lines.first().cloned().unwrap_or_default();
        if !passed {
            before.insert(seed);
            return Some(format!("{}\nagain: raft-tests/sim.sh one {seed}", lines.join("\n")));
        }
        before.remove(&seed);
        if seed == first && twice.get_or_insert_with(|| head.clone()) != &head {
            before.insert(seed);
            let other = twice.take().unwrap_or_default();
            return Some(format!("two runs of seed {seed} differ:\n{other}\n{head}"));
        }
        done += u64::from(fresh.contains(&seed));
        for (what, count) in head.split(';').skip(1).filter_map(|part| part.split_once('=')) {
            *sums.entry(what.to_owned()).or_default() += count.parse::<u64>().unwrap_or(0);
        }
        if done > 0 && fresh.contains(&seed) && done.is_multiple_of(REPORT_EVERY) {
            println!("{done} seeds held: {}", summary(&sums));
        }
        None
    })?;
    keep(&before)?;
    if let Some(failure) = failure {
        return Err(failure);
    }
    // The first one was counted twice.
    done = done.saturating_sub(1);
    println!("{done} new seeds in {} s: {}", clock.monotonic().since(began).as_secs(), summary(&sums));
    if done < minimum {
        return Err(format!("only {done} seeds ran in {seconds} s, and at least {minimum} are wanted"));
    }
    let wanted = SOMETIMES.into_iter().chain(lasting::FAULTS.map(|(_, name)| name));
    let missing: Vec<_> = wanted.filter(|what| !sums.contains_key(*what)).collect();
    if !missing.is_empty() {
        return Err(format!("no seed reached these, so nothing was proved of them: {missing:?}"));
    }
    Ok(())
}

/// Each mutant must fail a seed that passes without it.
fn bugs(jobs: u64) -> Result<(), String> {
    let mut missed = Vec::new();
    for bug in mutants::load()?.into_iter().map(|mutant| mutant.name) {
        let runner = Runner { jobs, bug: Some(bug.clone()), until: None };
        let mut tries = 0;
        let found =
            runner.run(known(Some(&bug)).into_iter().chain(1..=TRIES), |Ended { seed, lines, passed }| {
                tries += 1;
                let how = lines.into_iter().find(|line| line.starts_with("broken"));
                (!passed).then(|| (seed, how.unwrap_or_default()))
            })?;
        let Some((seed, how)) = found else {
            missed.push(bug);
            continue;
        };
        println!("{bug} was detected on attempt {tries}, seed {seed}, {how}");
        let sound = Runner { jobs, bug: None, until: None };
        if sound.run(std::iter::once(seed), |ended| (!ended.passed).then_some(()))?.is_some() {
            return Err(format!("seed {seed} does not hold without {bug} either"));
        }
    }
    if !missed.is_empty() {
        return Err(format!("{TRIES} seeds did not detect these mutants: {missed:?}"));
    }
    Ok(())
}
