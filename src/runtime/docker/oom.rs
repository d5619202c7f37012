//! Tracks OOM kills.
//!
//! The engine sometimes records an exit before the OOM notification, and its `OOMKilled` flag then stays false.
//! The event is sent either way.

use std::collections::VecDeque;
use std::sync::Mutex;

use quorate_base::sync::lock;

/// Maximum number of containers tracked.
const CAPACITY: usize = 256;

/// IDs of containers that ran out of memory since their last start.
#[derive(Debug, Default)]
pub(super) struct Ooms {
    ids: Mutex<VecDeque<String>>,
}

impl Ooms {
    /// Records an OOM event.
    pub(super) fn record(&self, id: String) {
        let mut ids = lock(&self.ids);
        if ids.len() >= CAPACITY {
            ids.pop_front();
        }
        ids.push_back(id);
    }

    /// Clears the record when the container restarts.
    pub(super) fn forget(&self, id: &str) {
        lock(&self.ids).retain(|known| known != id);
    }

    /// Whether an OOM event is recorded for the container.
    pub(super) fn has(&self, id: &str) -> bool {
        lock(&self.ids).iter().any(|known| known == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_clears_the_record() {
        let ooms = Ooms::default();
        ooms.record("a".to_owned());
        assert!(ooms.has("a") && !ooms.has("b"));
        ooms.forget("a");
        assert!(!ooms.has("a"));
    }

    #[test]
    fn the_record_is_bounded() {
        let ooms = Ooms::default();
        for number in 0..=CAPACITY {
            ooms.record(number.to_string());
        }
        assert!(!ooms.has("0") && ooms.has("1"));
    }
}
