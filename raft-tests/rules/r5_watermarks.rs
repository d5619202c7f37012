use super::Verdict;

/// A member's reported log positions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Watermarks {
    /// The last entry that left its log.
    pub purged: u64,
    /// The last entry in its newest snapshot.
    pub snapshot: u64,
    /// The last entry that it applied.
    pub applied: u64,
    /// The last entry that it knows to be committed.
    pub committed: u64,
    /// The last entry that it has.
    pub last: u64,
}

impl Watermarks {
    /// R5: purged ≤ snapshot ≤ applied ≤ committed ≤ last.
    ///
    /// # Errors
    /// They are in another order.
    pub fn in_order(&self) -> Verdict {
        let Self { purged, snapshot, applied, committed, last } = *self;
        if [purged, snapshot, applied, committed, last].is_sorted() {
            return Ok(());
        }
        Err(format!("R5: {self:?} are out of order"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_beyond_the_snapshot_is_found() {
        let watermarks = Watermarks { purged: 3, snapshot: 5, applied: 7, committed: 7, last: 9 };
        assert_eq!(watermarks.in_order(), Ok(()));
        assert!(Watermarks { purged: 6, ..watermarks }.in_order().is_err());
        assert!(
            Watermarks { applied: 8, ..watermarks }.in_order().is_err(),
            "applied before it was committed"
        );
    }
}
