use std::collections::BTreeMap;

use super::Verdict;

/// R6: at the same index all members have the same state, however they came to it: by the whole log, or by a snapshot and
/// what follows it.
#[derive(Debug, Default)]
pub struct States(BTreeMap<u64, u64>);

impl States {
    /// A member has the state with this digest at `index`.
    ///
    /// # Errors
    /// Another state is known there.
    pub fn has(&mut self, index: u64, digest: u64) -> Verdict {
        if *self.0.entry(index).or_insert(digest) == digest {
            return Ok(());
        }
        Err(format!("R6: two members have different states at index {index}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diverged_state_is_found() {
        let mut states = States::default();
        assert_eq!(states.has(5, 1), Ok(()));
        assert_eq!(states.has(6, 2), Ok(()));
        assert_eq!(states.has(5, 1), Ok(()));
        assert!(states.has(6, 1).is_err());
    }
}
