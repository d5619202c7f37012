//! What the updates of a standby copy cost the service that writes the data.

use std::time::Duration;

use quorate_base::format_duration;
use quorate_state::volume::standby::Set;
use quorate_wire::api::SurvivalGap;

use super::gap::{Gap, Kind};

/// A shorter pause hides among the delays of a busy machine. Longer ones are rounded up to a multiple of it.
const NOTICEABLE_MS: u64 = 100;
const REMEDY: &str =
    "keep large, busy files on a file system with reflinks, such as XFS or Btrfs, or raise standby.every";

/// States the pause of the last update, if visitors notice it.
pub(super) fn of_set(set: &Set<'_>) -> Option<Gap> {
    let pause_ms = set.copies.iter().map(|copy| copy.pause_ms).max()?;
    Some(Gap::warning(Kind::Pause, describe(pause_ms)?, REMEDY))
}

/// What the summary must add, since `up` shows no more than that. The report lists the other services.
pub(super) fn qualifier(gaps: &[SurvivalGap]) -> Option<String> {
    let gap = gaps.iter().find(|gap| gap.kind == Kind::Pause.as_str())?;
    Some(format!("; {}: {}", gap.service, gap.message))
}

fn describe(pause_ms: u64) -> Option<String> {
    let rounded = Duration::from_millis(pause_ms.checked_next_multiple_of(NOTICEABLE_MS)?);
    (pause_ms > NOTICEABLE_MS).then(|| {
        format!("each update of its standby copy pauses it, lately for {}", format_duration(rounded))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_repeats_a_pause_and_no_other_gap() {
        let other = SurvivalGap { service: "db".into(), message: "paused".into(), ..SurvivalGap::default() };
        let pause = SurvivalGap { kind: "pause".into(), ..other.clone() };
        assert_eq!(qualifier(std::slice::from_ref(&other)), None);
        assert_eq!(qualifier(&[other, pause]).unwrap(), "; db: paused");
    }

    #[test]
    fn only_a_noticeable_pause_is_stated_and_it_is_rounded_up() {
        assert_eq!(describe(100), None);
        assert_eq!(describe(712).unwrap(), "each update of its standby copy pauses it, lately for 800ms");
    }
}
