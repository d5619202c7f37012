use std::collections::BTreeMap;

/// C1 and C2: a read at an index, however stale, returns the result of the log up to that index.
#[derive(Debug, Default)]
pub struct Replay(BTreeMap<(u64, u64), u32>);

impl Replay {
    /// The entry at `index` wrote `value` to a register.
    pub fn wrote(&mut self, register: u64, index: u64, value: u32) {
        self.0.insert((register, index), value);
    }

    /// A read of the state at `index` saw `value` there; 0 is what a register holds at first.
    ///
    /// # Errors
    /// The log had made another value of it. `false`: nobody saw the entry of the value that was read, so that nothing is
    /// known.
    pub fn saw(&self, register: u64, index: u64, value: u32) -> Result<bool, String> {
        let last = self.0.range((register, 0)..=(register, index)).next_back();
        if last.map_or(0, |(_, held)| *held) == value {
            return Ok(true);
        }
        match self.0.iter().find(|((of, _), held)| *of == register && **held == value) {
            None if value != 0 => Ok(false),
            found => Err(format!(
                "C1: at index {index} register {register} was read as {value} (of {found:?}), and the log says {last:?}"
            )),
        }
    }

    /// Judges all reads: register, index and value of each. Returns how many could be.
    ///
    /// # Errors
    /// One saw what was never so.
    pub fn judge(&self, reads: impl Iterator<Item = (u64, u64, u32)>) -> Result<u64, String> {
        let mut judged = 0;
        for (register, index, value) in reads {
            judged += u64::from(self.saw(register, index, value)?);
        }
        Ok(judged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_was_not_there_at_its_index_is_found() {
        let mut log = Replay::default();
        log.wrote(1, 5, 50);
        log.wrote(1, 9, 90);
        log.wrote(2, 7, 70);
        for (index, value) in [(4, 0), (5, 50), (8, 50), (9, 90), (20, 90)] {
            assert_eq!(log.saw(1, index, value), Ok(true), "{index}");
        }
        assert_eq!(log.saw(1, 20, 91), Ok(false), "its entry was not seen");
        for (index, value) in [(4, 50), (8, 90), (9, 50), (9, 0)] {
            assert!(log.saw(1, index, value).is_err(), "{index}");
        }
        assert_eq!(log.judge([(1, 5, 50), (2, 7, 71)].into_iter()), Ok(1));
    }
}
