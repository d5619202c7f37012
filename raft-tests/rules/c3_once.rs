use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;

/// Where a write took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Done {
    /// Its index.
    pub index: u64,
    /// The moment at which that was seen first.
    pub seen: u64,
}

/// C3: a write takes effect once, however often it was sent. Each write has a value of its own.
#[derive(Debug, Default)]
pub struct Effects {
    done: BTreeMap<u32, Done>,
    known: BTreeSet<u64>,
}

impl Effects {
    /// At `moment` a member was seen to apply the entry at `index`, which wrote `values`.
    ///
    /// # Errors
    /// One of them was written at another index, too.
    pub fn entry(&mut self, index: u64, moment: u64, values: &[u32]) -> Verdict {
        self.known.insert(index);
        for value in values {
            let first = self.done.entry(*value).or_insert(Done { index, seen: moment }).index;
            if first != index {
                return Err(format!("C3: the write of {value} was done at {first} and again at {index}"));
            }
        }
        Ok(())
    }

    /// Where `value` was written.
    pub fn of(&self, value: u32) -> Option<Done> {
        self.done.get(&value).copied()
    }

    /// Whether somebody saw what the entry at `index` did.
    pub fn is_known(&self, index: u64) -> bool {
        self.known.contains(&index)
    }

    /// The indexes at which something was written.
    pub fn indexes(&self) -> BTreeSet<u64> {
        self.done.values().map(|done| done.index).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_is_done_twice_is_found() {
        let mut effects = Effects::default();
        assert_eq!(effects.entry(5, 1, &[1, 2]), Ok(()));
        assert_eq!(effects.entry(5, 2, &[1, 2]), Ok(()), "by another member");
        assert_eq!(effects.of(1), Some(Done { index: 5, seen: 1 }));
        assert!(effects.entry(6, 3, &[2]).is_err());
    }
}
