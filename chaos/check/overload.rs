//! What must hold when a cluster is offered more work than it can take.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::check::durations::millis;
use crate::check::{Rule, Violation};

/// A repair under load may take this many times as long as an idle one. The phase of the heartbeats alone varies it by
/// a fifth.
const MAX_REPAIR_RATIO: f64 = 1.5;
/// Memory is level if its peak grows by at most a quarter and this much, while bounded caches fill.
const MEMORY_SLACK: u64 = 16 << 20;

/// The outcomes of a flood's calls.
#[derive(Clone, Debug, Default)]
pub struct Calls {
    /// The number of submissions.
    pub offered: usize,
    /// The jobs whose submission was acknowledged.
    pub admitted: BTreeSet<String>,
    /// The number of submissions that got `OVERLOADED` and a retry delay.
    pub refused: usize,
    /// The jobs that were seen complete.
    pub completed: BTreeSet<String>,
    /// Every other outcome of a submission, listing or deletion.
    pub failures: Vec<String>,
}

/// What a drill saw.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The calls at the excessive rate.
    pub calls: Calls,
    /// Each manager's memory in bytes, at regular intervals during those calls.
    pub memory: BTreeMap<String, Vec<u64>>,
    /// The terms that began.
    pub elections: u64,
    /// How long a repair took on the idle cluster.
    pub idle_repair: Duration,
    /// How long one took during the flood.
    pub repair: Duration,
}

/// The peaks of the first, middle and last third of the samples.
#[must_use]
pub fn peaks(samples: &[u64]) -> [u64; 3] {
    [0, 1, 2].map(|third| {
        let range = samples.len() * third / 3..samples.len() * (third + 1) / 3;
        samples[range].iter().copied().max().unwrap_or_default()
    })
}

/// The rules that `seen` violates.
#[must_use]
pub fn check(seen: &Observed) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut report = |rule, detail| found.push(Violation { rule, detail });
    let Calls { offered, admitted, refused, completed, failures } = &seen.calls;
    if *refused == 0 {
        report(Rule::ExcessIsRefused, format!("none of {offered} submissions was refused"));
    }
    if let Some(first) = failures.first() {
        report(
            Rule::ExcessIsRefused,
            format!("{} calls failed otherwise; the first: {first}", failures.len()),
        );
    }
    if let Some(first) = admitted.difference(completed).next() {
        let count = admitted.difference(completed).count();
        report(Rule::AdmittedWorkCompletes, format!("{count} jobs did not, among them {first}"));
    }
    // A submission that failed otherwise may have taken effect.
    if let Some(first) = completed.difference(admitted).next().filter(|_| failures.is_empty()) {
        report(Rule::RejectedHasNoEffect, format!("job {first} ran"));
    }
    for (manager, samples) in &seen.memory {
        // The first third is the rise to the level.
        let [_, middle, last] = peaks(samples);
        if last > middle + middle / 4 + MEMORY_SLACK {
            report(
                Rule::MemoryIsLevel,
                format!("{manager} grew from {} to {} MiB", middle >> 20, last >> 20),
            );
        }
    }
    if seen.elections > 0 {
        report(Rule::LoadCausesNoElection, format!("{} new terms", seen.elections));
    }
    if seen.repair > seen.idle_repair.mul_f64(MAX_REPAIR_RATIO) {
        report(
            Rule::RepairsAreOnTime,
            format!("{}, against {} idle", millis(seen.repair), millis(seen.idle_repair)),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violated(spoil: impl FnOnce(&mut Observed)) -> Vec<Rule> {
        let jobs = BTreeSet::from(["job-1".to_owned()]);
        let mut seen = Observed {
            calls: Calls {
                offered: 10,
                admitted: jobs.clone(),
                refused: 9,
                completed: jobs,
                failures: Vec::new(),
            },
            memory: [("m1".to_owned(), vec![50 << 20, 200 << 20, 220 << 20])].into(),
            elections: 0,
            idle_repair: Duration::from_secs(5),
            repair: Duration::from_secs(6),
        };
        spoil(&mut seen);
        check(&seen).into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn each_rule_can_fail() {
        assert_eq!(violated(|_| ()), []);
        assert_eq!(violated(|seen| seen.calls.refused = 0), [Rule::ExcessIsRefused]);
        assert_eq!(
            violated(|seen| seen.calls.failures.push("timed out".to_owned())),
            [Rule::ExcessIsRefused]
        );
        assert_eq!(violated(|seen| seen.calls.completed.clear()), [Rule::AdmittedWorkCompletes]);
        assert_eq!(violated(|seen| seen.calls.admitted.clear()), [Rule::RejectedHasNoEffect]);
        let growing = [("m2".to_owned(), vec![100 << 20, 200 << 20, 300 << 20])];
        assert_eq!(violated(|seen| seen.memory.extend(growing)), [Rule::MemoryIsLevel]);
        assert_eq!(violated(|seen| seen.elections = 1), [Rule::LoadCausesNoElection]);
        assert_eq!(violated(|seen| seen.repair = Duration::from_secs(8)), [Rule::RepairsAreOnTime]);
    }
}
