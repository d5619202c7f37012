//! Compares the number of replicas that responded with a service's budget.

use std::time::Duration;

use crate::check::durations::millis;
use crate::check::{Rule, Violation};

/// One count of a service's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// When it was taken, since counting began.
    pub at: Duration,
    /// The replicas that responded, each as `VERSION@HOST`.
    pub replicas: Vec<String>,
}

/// Reports each period in which fewer than `budget` replicas responded.
pub fn check(samples: &[Sample], budget: usize) -> Vec<Violation> {
    let violation = |period: &[Sample]| {
        let lowest = &period.iter().min_by_key(|sample| sample.replicas.len())?.replicas;
        let from = millis(period.first()?.at);
        let to = millis(period.last()?.at);
        let detail =
            format!("from {from} to {to}, as few as {} of {budget} responded: {lowest:?}", lowest.len());
        Some(Violation { rule: Rule::BudgetIsKept, detail })
    };
    samples.split(|sample| sample.replicas.len() >= budget).filter_map(violation).collect()
}

/// The range of the counts, and how closely they follow each other.
pub fn summary(samples: &[Sample]) -> String {
    let counts = || samples.iter().map(|sample| sample.replicas.len());
    let gaps =
        samples.iter().zip(samples.iter().skip(1)).map(|(early, late)| late.at.saturating_sub(early.at));
    format!(
        "{}–{} responded in {} counts, at most {} apart",
        counts().min().unwrap_or_default(),
        counts().max().unwrap_or_default(),
        samples.len(),
        millis(gaps.max().unwrap_or_default())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dip_below_the_budget_is_one_violation() {
        let sample =
            |(at, count)| Sample { at: Duration::from_secs(at), replicas: vec!["v1@n1".to_owned(); count] };
        let samples: Vec<Sample> = (0..).zip([3, 2, 1, 3, 4, 2]).map(sample).collect();
        assert_eq!([1, 2, 3].map(|budget| check(&samples, budget).len()), [0, 1, 2]);
        assert_eq!(
            check(&samples, 3)[0].detail,
            "from 1000 ms to 2000 ms, as few as 1 of 3 responded: [\"v1@n1\"]"
        );
        assert_eq!(summary(&samples), "1–4 responded in 6 counts, at most 1000 ms apart");
    }
}
