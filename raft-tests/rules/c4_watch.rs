use std::collections::BTreeSet;

use super::Verdict;

/// C4: a watch delivers every change once and in order, even when it resumes on another manager.
#[derive(Debug, Default)]
pub struct Watched {
    from: u64,
    place: u64,
    reported: BTreeSet<u64>,
}

impl Watched {
    /// A watch that begins with the state at `index`.
    pub fn from(index: u64) -> Self {
        Self { from: index, place: index, reported: BTreeSet::new() }
    }

    /// The index up to which all changes were delivered.
    pub fn place(&self) -> u64 {
        self.place
    }

    /// Records delivery of the changes at `index`.
    ///
    /// # Errors
    /// They come twice, or too late.
    pub fn delivers(&mut self, index: u64) -> Verdict {
        if index <= self.place {
            return Err(format!("C4: a watch at {} was told the changes of {index}", self.place));
        }
        self.place = index;
        self.reported.insert(index);
        Ok(())
    }

    /// There was no more up to `index`.
    ///
    /// # Errors
    /// The watch was further already.
    pub fn reaches(&mut self, index: u64) -> Verdict {
        if index < self.place {
            return Err(format!("C4: a watch went back from {} to {index}", self.place));
        }
        self.place = index;
        Ok(())
    }

    /// Whether nothing of what was written at `indexes` is missing.
    ///
    /// # Errors
    /// The watch has a gap.
    pub fn complete(&self, indexes: &BTreeSet<u64>) -> Verdict {
        let due =
            |index: &&u64| (self.from + 1..=self.place).contains(*index) && !self.reported.contains(*index);
        match indexes.iter().find(due) {
            None => Ok(()),
            Some(index) => Err(format!(
                "C4: a watch from {} to {} was not told the change at {index}",
                self.from, self.place
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_a_repetition_and_a_wrong_order_are_found() {
        let mut watched = Watched::from(3);
        watched.delivers(5).unwrap();
        watched.reaches(8).unwrap();
        assert_eq!(
            watched.complete(&[2, 3, 5, 9].into()),
            Ok(()),
            "3 was part of the snapshot, 9 is to come"
        );
        assert!(watched.complete(&[5, 6].into()).is_err());
        assert!(watched.delivers(7).is_err());
        assert!(watched.reaches(7).is_err());
        assert_eq!(Watched::from(3).complete(&[4].into()), Ok(()));
    }
}
