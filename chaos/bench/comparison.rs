//! Compares two systems in alternating rounds (A B A B), so that background load affects both.

use std::time::Duration;

use anyhow::Result;
use quorate_base::Clock;

use crate::check::durations::{Spans, millis};
use crate::harness::system::machine::processor;
use crate::harness::target::Target;
use crate::harness::term::{Note, Term};

/// What one side did in one round.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// How long each call took.
    pub spans: Spans,
    /// How long all took together.
    pub took: Duration,
    /// CPU time of all members.
    pub servers: Duration,
    /// CPU time of the clients, which run in this process.
    pub clients: Duration,
}

impl Sample {
    /// Runs `work` and measures its cost.
    ///
    /// # Errors
    /// `work` fails, or a member is not running.
    pub async fn of<T: Target>(target: &T, work: impl Future<Output = Result<Spans>>) -> Result<Self> {
        let clock = Clock::system();
        let pids = target.pids();
        let own = [std::process::id()];
        let servers = processor(&pids)?;
        let clients = processor(&own)?;
        let start = clock.monotonic();
        let spans = work.await?;
        Ok(Self {
            spans,
            took: clock.monotonic().since(start),
            servers: processor(&pids)?.saturating_sub(servers),
            clients: processor(&own)?.saturating_sub(clients),
        })
    }

    pub(super) fn rate(&self) -> f64 {
        count(self.spans.len()) / self.took.as_secs_f64().max(f64::EPSILON)
    }
}

/// The rounds of both sides under one condition.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The condition.
    pub label: String,
    /// Etcd's.
    pub etcd: Vec<Sample>,
    /// Ours.
    pub ours: Vec<Sample>,
}

/// Runs the rounds of one condition: etcd, then ours, and again.
///
/// # Errors
/// When a round fails.
pub async fn compare(
    term: &Term,
    title: &str,
    label: &str,
    rounds: u32,
    mut etcd: impl AsyncFnMut(u32, &Note) -> Result<Sample>,
    mut ours: impl AsyncFnMut(u32, &Note) -> Result<Sample>,
) -> Result<Comparison> {
    let mut comparison = Comparison { label: label.to_owned(), ..Comparison::default() };
    term.step(title, async |note| {
        for round in 1..=rounds {
            note.set(format!("round {round} of {rounds}: etcd"));
            comparison.etcd.push(etcd(round, &note).await?);
            note.set(format!("round {round} of {rounds}: quorate"));
            comparison.ours.push(ours(round, &note).await?);
        }
        Ok(((), comparison.summary()))
    })
    .await?;
    Ok(comparison)
}

impl Comparison {
    fn summary(&self) -> String {
        let rate = |samples: &[Sample]| Median::of(samples.iter().map(Sample::rate)).whole();
        format!("etcd {}/s, quorate {}/s, ratio {}", rate(&self.etcd), rate(&self.ours), self.ratio().fine())
    }

    /// Quorate's rate divided by etcd's, for each pair of adjacent rounds.
    fn ratio(&self) -> Median {
        let pairs = self.etcd.iter().zip(&self.ours);
        Median::of(pairs.map(|(etcd, ours)| ours.rate() / etcd.rate().max(f64::EPSILON)))
    }

    fn rows(&self) -> [Vec<String>; 2] {
        let ratio = self.ratio();
        let none = String::new();
        [
            row(self.label.clone(), "etcd", &self.etcd, none.clone()),
            row(none, "quorate", &self.ours, format!("{} {}", ratio.fine(), ratio.spread(2))),
        ]
    }
}

pub(super) fn row(label: String, side: &str, samples: &[Sample], ratio: String) -> Vec<String> {
    let rates = Median::of(samples.iter().map(Sample::rate));
    let percentile = |percent| {
        let spans: Spans = samples.iter().map(|sample| sample.spans.percentile(percent)).collect();
        millis(spans.percentile(50))
    };
    let each = |sample: &Sample| sample.servers.as_secs_f64() * 1e6 / count(sample.spans.len().max(1));
    let share = |sample: &Sample| 100.0 * sample.clients.as_secs_f64() / sample.took.as_secs_f64();
    vec![
        label,
        side.to_owned(),
        format!("{} {}", rates.whole(), rates.spread(0)),
        ratio,
        percentile(50),
        percentile(99),
        format!("{:.0} µs", Median::of(samples.iter().map(each)).median),
        format!("{:.0} %", Median::of(samples.iter().map(share)).median),
    ]
}

/// Prints a comparison table. `what` is the heading of the conditions, `each` that of the rates.
pub fn print(term: &Term, heading: &str, what: &str, each: &str, comparisons: &[Comparison]) {
    let head = [what, "", each, "RATIO", "P50", "P99", "CPU EACH", "HARNESS"].map(ToOwned::to_owned);
    let rows: Vec<Vec<String>> =
        std::iter::once(head.to_vec()).chain(comparisons.iter().flat_map(Comparison::rows)).collect();
    term.heading(heading);
    term.table(&rows);
}

/// A median and the range around it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Median {
    pub(super) median: f64,
    least: f64,
    most: f64,
}

impl Median {
    pub(super) fn of(values: impl Iterator<Item = f64>) -> Self {
        let mut all: Vec<f64> = values.collect();
        all.sort_by(f64::total_cmp);
        let at = |index: usize| all.get(index).copied().unwrap_or_default();
        let low = all.len().saturating_sub(1) / 2;
        let high = all.len() / 2;
        Self { median: f64::midpoint(at(low), at(high)), least: at(0), most: at(all.len().saturating_sub(1)) }
    }

    fn whole(&self) -> String {
        format!("{:.0}", self.median)
    }

    pub(super) fn fine(&self) -> String {
        format!("{:.2}", self.median)
    }

    pub(super) fn spread(&self, decimals: usize) -> String {
        format!("({:.decimals$}–{:.decimals$})", self.least, self.most)
    }
}

fn count(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(calls: usize, millis: u64) -> Sample {
        let spans = (0..calls).map(|_| Duration::from_millis(millis)).collect();
        let servers = Duration::from_millis(20);
        let clients = Duration::from_millis(500);
        Sample { spans, took: Duration::from_secs(1), servers, clients }
    }

    #[test]
    fn the_ratio_is_the_median_of_neighbouring_rounds() {
        // The machine slowed down by half in the last round, which does not affect pairwise ratios.
        let comparison = Comparison {
            label: "1".to_owned(),
            etcd: [100, 110, 50].map(|calls| sample(calls, 4)).to_vec(),
            ours: [200, 242, 90].map(|calls| sample(calls, 2)).to_vec(),
        };
        assert_eq!(comparison.summary(), "etcd 100/s, quorate 200/s, ratio 2.00");
        let [etcd, ours] = comparison.rows();
        assert_eq!(etcd, ["1", "etcd", "100 (50–110)", "", "4.0 ms", "4.0 ms", "200 µs", "50 %"]);
        assert_eq!(
            ours,
            ["", "quorate", "200 (90–242)", "2.00 (1.80–2.20)", "2.0 ms", "2.0 ms", "100 µs", "50 %"]
        );
    }

    #[test]
    fn the_median_of_an_even_number_lies_between() {
        let middle = Median::of([4.0, 1.0, 3.0, 2.0].into_iter());
        assert_eq!(middle, Median { median: 2.5, least: 1.0, most: 4.0 });
        assert_eq!(Median::of(std::iter::empty()), Median::default());
    }
}
