//! How long to wait before marking down nodes that fell silent together.
//!
//! Many machines rarely die at once. More often the control network has failed and their tasks still serve. The wait is
//! bounded, because a zone may really be lost.

use std::time::Duration;

/// The default wait when most nodes are silent. It covers a minute without the network, and reconnecting.
const DEFAULT_WAIT: Duration = Duration::from_secs(90);
/// A minority of the nodes gets the wait divided by this.
const MINORITY_DIVISOR: u32 = 3;

/// The durations of a hold.
#[derive(Debug, Clone, Copy)]
pub struct Policy {
    /// How long any node may be silent.
    pub lease: Duration,
    /// The longest wait after a lease has expired.
    max_wait: Duration,
}

/// The counts that decide the wait of one silent node. Each includes that node.
#[derive(Debug, Clone, Copy)]
pub struct Counts {
    /// The ready nodes.
    pub ready: usize,
    /// Those that are silent.
    pub silent: usize,
    /// The silent nodes that fell silent at about the same time as this one.
    pub together: usize,
}

impl Policy {
    /// Without a `configured` wait, even a minority gets at least one more lease.
    #[must_use]
    pub fn new(lease: Duration, configured: Option<Duration>) -> Self {
        Self { lease, max_wait: configured.unwrap_or(DEFAULT_WAIT.max(lease * MINORITY_DIVISOR)) }
    }

    /// How far apart the last heartbeats of nodes that fell silent together may be: two heartbeat intervals, one for
    /// their phases and one for delays.
    #[must_use]
    pub fn stagger(self) -> Duration {
        self.lease * 2 / 5
    }

    /// When a node counts as silent. By the time the first lease of a group expires, this holds for all of the group.
    #[must_use]
    pub fn silent_after(self) -> Duration {
        self.lease.saturating_sub(self.stagger())
    }

    /// Of the ascending `silences`, those that began at about the same time as one that has lasted for `own`.
    #[must_use]
    pub fn group(self, silences: &[Duration], own: Duration) -> &[Duration] {
        let start = silences.partition_point(|other| *other + self.stagger() < own);
        let end = silences.partition_point(|other| *other <= own + self.stagger());
        &silences[start..end]
    }

    /// The silence that counts against the wait of a node: the shortest of its group. A lost zone is thus marked down in one step,
    /// as the survival report assumes. Otherwise the phases of its heartbeats would decide which tasks get the remaining room.
    #[must_use]
    pub fn shared_silence(self, silences: &[Duration], own: Duration) -> Duration {
        self.group(silences, own).first().copied().unwrap_or(own)
    }

    /// How long to wait after a node's lease has expired.
    #[must_use]
    pub fn wait(self, Counts { ready, silent, together }: Counts) -> Duration {
        let majority_is_silent = silent >= 2 && silent * 2 > ready;
        let a_third_fell_silent_together = together >= 2 && together * 3 >= ready;
        if majority_is_silent {
            self.max_wait
        } else if a_third_fell_silent_together {
            self.max_wait / MINORITY_DIVISOR
        } else {
            Duration::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn the_wait_follows_the_share_of_silent_nodes() {
        let table = [
            // ready, silent, together, wait
            (1, 1, 1, 0),
            (2, 1, 1, 0),
            (2, 2, 2, 90),
            (2, 2, 1, 90),
            (3, 1, 1, 0),
            (3, 2, 2, 90),
            (4, 2, 2, 30),
            (4, 2, 1, 0),
            (6, 2, 2, 30),
            (6, 3, 1, 0),
            (7, 2, 2, 0),
            (3000, 999, 999, 0),
            (3000, 1000, 1000, 30),
            (3000, 1500, 1500, 30),
            (3000, 1501, 1, 90),
        ];
        for (ready, silent, together, wait) in table {
            let counts = Counts { ready, silent, together };
            assert_eq!(Policy::new(secs(5), None).wait(counts), secs(wait), "{counts:?}");
        }
    }

    #[test]
    fn the_default_grows_with_the_lease_and_a_setting_is_exact() {
        let table = [
            // lease, configured, wait for a minority, wait for a majority
            (3, None, 30, 90),
            (60, None, 60, 180),
            (5, Some(300), 100, 300),
            (60, Some(0), 0, 0),
        ];
        for (lease, configured, minority, majority) in table {
            let policy = Policy::new(secs(lease), configured.map(secs));
            let waits = [2, 4].map(|silent| policy.wait(Counts { ready: 6, silent, together: silent }));
            assert_eq!(waits, [secs(minority), secs(majority)], "{policy:?}");
        }
    }
}
