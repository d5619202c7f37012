//! Recognizes a tunnel that works in between, but keeps losing probes.
//!
//! A stalled peer answers late, and so loses nothing. An outage or a restart is one gap, however long.

/// The probes that are judged together.
const WINDOW: u32 = 24;
/// A window with this many lost probes is bad.
const MANY_LOST: u32 = 6;
/// One with at most this many ends the verdict. The last probe may still be on its way.
const FEW_LOST: u32 = 2;
/// The separate gaps that tell a bad link from an outage. Those of the last window count half.
const MIN_GAPS: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Loss {
    pub(super) is_lossy: bool,
    sent: u32,
    answered: u32,
    gaps: u32,
}

impl Loss {
    pub(super) fn new(is_lossy: bool) -> Self {
        Self { is_lossy, ..Self::default() }
    }

    pub(super) fn send(&mut self) {
        if self.sent == WINDOW {
            let lost = self.sent.saturating_sub(self.answered);
            let is_bad = lost >= MANY_LOST && self.gaps >= MIN_GAPS;
            *self = Self { gaps: self.gaps / 2, ..Self::new(is_bad || (self.is_lossy && lost > FEW_LOST)) };
        }
        self.sent += 1;
    }

    /// `ends_gap` if earlier probes have had no response.
    pub(super) fn receive(&mut self, ends_gap: bool) {
        self.answered = self.answered.saturating_add(1);
        self.gaps = self.gaps.saturating_add(ends_gap.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the tunnel counts as lossy after each of 200 probes.
    fn verdicts(is_lost: impl Fn(u32) -> bool) -> Vec<bool> {
        let mut loss = Loss::default();
        let judge = |probe| {
            loss.send();
            if !is_lost(probe) {
                loss.receive(probe > 0 && is_lost(probe - 1));
            }
            loss.is_lossy
        };
        (0..200).map(judge).collect()
    }

    #[test]
    fn steady_loss_is_a_lasting_fault_and_an_outage_is_none() {
        let bad_cable = verdicts(|probe| probe < 96 && probe % 3 > 0);
        assert!(bad_cable[24..120].iter().all(|is_lossy| *is_lossy));
        assert!(!bad_cable[120]);
        assert!(!verdicts(|probe| (10..70).contains(&probe)).contains(&true));
        assert!(!verdicts(|probe| probe % 10 == 0).contains(&true));
    }
}
