//! What follows from a survival report for `survive: node-loss`: whether a change is admitted, and when a promise counts as
//! broken.

pub mod admission;
mod recovery;
pub mod watch;

use quorate_model::explain::abbreviate;
use quorate_wire::api::{GapSeverity, SurvivalGap, SurvivalReport};

/// The gaps that break the promise until a user acts.
pub fn fatal_gaps(report: &SurvivalReport) -> impl Iterator<Item = &SurvivalGap> {
    report.gaps.iter().filter(|gap| gap.breaks_promise && gap.severity() == GapSeverity::Fatal)
}

/// The loss that exposes a gap, and why. It follows the words "would not survive".
#[must_use]
pub fn cause(gap: &SurvivalGap) -> String {
    match gap.machines.as_slice() {
        [] => format!("the loss of a machine: {}", gap.message),
        [machine] => format!("the loss of {machine}: {}", gap.message),
        machines => format!("the loss of any of {}: {}", abbreviate(machines), gap.message),
    }
}
