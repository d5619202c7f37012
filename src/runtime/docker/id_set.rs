//! Remembers the containers to which something has happened since their last start.

use std::collections::VecDeque;
use std::sync::Mutex;

use quorate_base::sync::lock;

/// The most containers in a set. The oldest makes room.
const CAPACITY: usize = 256;

/// A bounded set of container IDs.
#[derive(Debug, Default)]
pub(super) struct IdSet {
    ids: Mutex<VecDeque<String>>,
}

impl IdSet {
    pub(super) fn record(&self, id: String) {
        let mut ids = lock(&self.ids);
        if ids.len() >= CAPACITY {
            ids.pop_front();
        }
        ids.push_back(id);
    }

    pub(super) fn forget(&self, id: &str) {
        lock(&self.ids).retain(|known| known != id);
    }

    pub(super) fn has(&self, id: &str) -> bool {
        lock(&self.ids).iter().any(|known| known == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_clears_the_record() {
        let ids = IdSet::default();
        ids.record("a".to_owned());
        assert!(ids.has("a") && !ids.has("b"));
        ids.forget("a");
        assert!(!ids.has("a"));
    }

    #[test]
    fn the_record_is_bounded() {
        let ids = IdSet::default();
        for number in 0..=CAPACITY {
            ids.record(number.to_string());
        }
        assert!(!ids.has("0") && ids.has("1"));
    }
}
