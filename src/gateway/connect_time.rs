//! How long a request waits for a connection while another backend could serve it.
//!
//! A machine without power refuses nothing, and the cluster needs more than a second to be sure of its loss.

use std::{
    sync::atomic::{AtomicU8, AtomicU32, Ordering::Relaxed},
    time::Duration,
};

const MIN_PATIENCE: Duration = Duration::from_millis(250);
/// A distant backend gets this many times what its last connection took.
const PATIENCE_FACTOR: u32 = 4;
/// For how many sweeps a backend comes after the others once a request has given up on it.
const AVOIDED_SWEEPS: u8 = 5;

/// What the attempts to connect to one backend have shown.
#[derive(Debug, Default)]
pub(crate) struct ConnectTime {
    last_millis: AtomicU32,
    avoided_sweeps: AtomicU8,
}

impl ConnectTime {
    pub(crate) fn patience(&self) -> Duration {
        let last = Duration::from_millis(self.last_millis.load(Relaxed).into());
        last.saturating_mul(PATIENCE_FACTOR).max(MIN_PATIENCE)
    }

    pub(crate) fn record(&self, took: Duration) {
        self.last_millis.store(u32::try_from(took.as_millis()).unwrap_or(u32::MAX), Relaxed);
        self.avoided_sweeps.store(0, Relaxed);
    }

    /// One lost packet has this effect too, so it is no evidence against the backend, and moves no sticky session.
    pub(crate) fn give_up(&self) {
        self.avoided_sweeps.store(AVOIDED_SWEEPS, Relaxed);
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.avoided_sweeps.load(Relaxed) > 0
    }

    pub(crate) fn sweep(&self) {
        self.avoided_sweeps.store(self.avoided_sweeps.load(Relaxed).saturating_sub(1), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_distant_backend_is_avoided_only_until_one_connection_shows_its_distance() {
        let time = ConnectTime::default();
        assert_eq!(time.patience(), Duration::from_millis(250));
        time.give_up();
        assert!(time.is_slow());
        time.record(Duration::from_millis(300));
        assert_eq!((time.is_slow(), time.patience()), (false, Duration::from_millis(1200)));
    }
}
