//! Limits the rate of a stream of bytes.

use std::time::Duration;

/// The unused time that a limited stream may make up for. It covers late timers, but not a pause.
const MAX_BURST: Duration = Duration::from_millis(100);

/// Spaces the chunks of a stream.
#[derive(Debug)]
pub struct Limit {
    bytes_per_second: u64,
    /// When the bytes so far may have passed, from the start.
    due: Duration,
}

impl Limit {
    /// `None` for 0, which means no limit.
    #[must_use]
    pub fn new(bytes_per_second: u64) -> Option<Self> {
        (bytes_per_second > 0).then_some(Self { bytes_per_second, due: Duration::ZERO })
    }

    /// How long further bytes have to wait, `elapsed` after the start.
    pub fn delay(&mut self, bytes: usize, elapsed: Duration) -> Duration {
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.due = self.due.max(elapsed.saturating_sub(MAX_BURST)) + cost;
        self.due.saturating_sub(elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_spaces_chunks_evenly_and_does_not_make_up_for_a_pause() {
        let ms = Duration::from_millis;
        let mut limit = Limit::new(1000).unwrap();
        assert_eq!(limit.delay(500, ms(0)), ms(500));
        assert_eq!(limit.delay(500, ms(520)), ms(480));
        assert_eq!(limit.delay(500, ms(60_000)), ms(500) - MAX_BURST);
    }
}
