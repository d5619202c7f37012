//! The content of a volume.

const WORD_BITS: usize = u64::BITS as usize;

/// A set of the client's writes, which are numbered in sequence from 1. Each has a block of its own.
#[derive(Debug, Clone, Default)]
pub(in crate::world) struct Writes(Vec<u64>);

impl Writes {
    pub(super) fn one(number: usize) -> Self {
        let mut words = vec![0; number / WORD_BITS];
        words.push(1 << (number % WORD_BITS));
        Self(words)
    }

    /// What the making of a file system writes. A disk without it cannot be mounted.
    pub(super) fn file_system() -> Self {
        Self::one(0)
    }

    /// All with a lower number.
    pub(super) fn below(end: usize) -> Self {
        let mut words = vec![u64::MAX; end / WORD_BITS];
        words.push((1 << (end % WORD_BITS)) - 1);
        Self(words)
    }

    /// The number after its last.
    pub(super) fn end(&self) -> usize {
        let last = self.0.iter().rposition(|word| *word != 0);
        last.map_or(0, |index| (index + 1) * WORD_BITS - self.0[index].leading_zeros() as usize)
    }

    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|word| u64::from(word.count_ones())).sum()
    }

    pub(super) fn remove(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own &= !other);
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own |= other);
    }

    /// Keeps only those that `other` has too.
    pub(super) fn limit_to(&mut self, other: &Self) {
        self.0.truncate(other.0.len());
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own &= other);
    }

    /// The first of `wanted` that this lacks.
    pub(super) fn first_missing(&self, wanted: &Self) -> Option<usize> {
        wanted.0.iter().enumerate().find_map(|(index, word)| {
            let missing = word & !self.0.get(index).copied().unwrap_or(0);
            (missing != 0).then(|| index * WORD_BITS + missing.trailing_zeros() as usize)
        })
    }

    pub(super) fn covers(&self, wanted: &Self) -> bool {
        self.first_missing(wanted).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_write_is_found_in_any_word() {
        let mut all = Writes::one(3);
        all.add(&Writes::one(200));
        assert_eq!(Writes::one(3).first_missing(&all), Some(200));
        assert_eq!(Writes::one(200).first_missing(&all), Some(3));
        all.limit_to(&Writes::one(3));
        assert!(Writes::one(3).covers(&all) && all.covers(&Writes::one(3)));
    }
}
