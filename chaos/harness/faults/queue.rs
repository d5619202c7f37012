//! Delays, reorders and drops packets through NFQUEUE.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use nfq::{Queue, Verdict};
use quorate_base::{Clock, Rng};

/// The queue's number in its network.
pub const NUMBER: u16 = 7;
/// Poll interval for packets that are due.
const TICK: Duration = Duration::from_millis(1);

/// What happens to packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Args)]
pub struct Impairment {
    /// Minimum delay, in milliseconds.
    #[arg(long, default_value_t = 0)]
    pub delay: u64,
    /// Maximum extra random delay, which reorders packets.
    #[arg(long, default_value_t = 0)]
    pub jitter: u64,
    /// Packets dropped per thousand.
    #[arg(long, default_value_t = 0)]
    pub lost: u64,
}

impl Impairment {
    /// The next packet's delay, or `None` to drop it.
    fn draw(self, rng: &mut Rng) -> Option<Duration> {
        let late = Duration::from_micros(self.delay * 1_000 + rng.between(0, self.jitter * 1_000));
        (rng.below(1_000) >= self.lost).then_some(late)
    }
}

/// Processes this namespace's packets until killed.
///
/// # Errors
/// The queue cannot be opened or read.
pub fn serve(impairment: Impairment) -> Result<()> {
    let clock = Clock::system();
    let mut rng = Rng::from_entropy();
    let mut queue = Queue::open().context("cannot open NFQUEUE; root is required")?;
    queue.bind(NUMBER)?;
    queue.set_fail_open(NUMBER, true)?;
    queue.set_nonblocking(true);
    let start = clock.monotonic();
    let mut waiting = BTreeMap::new();
    for number in 0_u64.. {
        let now = clock.monotonic().since(start);
        match queue.recv() {
            Ok(mut packet) => match impairment.draw(&mut rng) {
                Some(late) => drop(waiting.insert((now + late, number), packet)),
                None => {
                    packet.set_verdict(Verdict::Drop);
                    queue.verdict(packet)?;
                }
            },
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(TICK),
            Err(error) => return Err(error).context("cannot read from NFQUEUE"),
        }
        while let Some(first) = waiting.first_entry().filter(|first| first.key().0 <= now) {
            let mut packet = first.remove();
            packet.set_verdict(Verdict::Accept);
            queue.verdict(packet)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_late_and_lost_as_often_as_asked() {
        let impairment = Impairment { delay: 10, jitter: 5, lost: 100 };
        let mut rng = Rng::seeded(1);
        let drawn: Vec<_> = (0..10_000).map(|_| impairment.draw(&mut rng)).collect();
        let lost = drawn.iter().filter(|late| late.is_none()).count();
        assert!((900..1_100).contains(&lost), "{lost}");
        let range = Duration::from_millis(10)..=Duration::from_millis(15);
        assert!(drawn.into_iter().flatten().all(|late| range.contains(&late)));
    }
}
