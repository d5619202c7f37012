//! The stamp at the end of a disk's files, by which a node knows whether they are the ones that it has left.
//!
//! DRBD cannot tell: its generation does not change while the link is up, so an old image looks like the disk that has just
//! gone away.

use super::{DiskFault, DiskOrder, DiskStamp};

/// What the files of a disk say about themselves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stamp {
    /// The part that the cluster records.
    pub record: DiskStamp,
    /// How the disk was left.
    pub seal: Seal,
}

/// Whether the files of a disk are known to have all that was written to it, and nothing else.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Seal {
    /// They have been in use since they were last flushed. So is an image of a running machine.
    #[default]
    Open,
    /// They were flushed after the kernel had let go of them.
    Intact,
    /// They have been written since.
    Broken,
}

impl Stamp {
    /// What is wrong with files that have this stamp. `None` stands for files without one.
    #[must_use]
    pub fn fault(found: Option<Self>, order: &DiskOrder) -> DiskFault {
        match found {
            // Without another disk, nothing better exists.
            _ if order.stamp == 0 || !order.has_peer => DiskFault::Unspecified,
            None => DiskFault::Removed,
            Some(stamp) if stamp.record.number < order.stamp => DiskFault::RolledBack,
            Some(stamp) if stamp.seal == Seal::Broken => DiskFault::Altered,
            Some(_) => DiskFault::Unspecified,
        }
    }

    /// The stamp with which the files are handed to the kernel.
    #[must_use]
    pub fn opened(self, order: &DiskOrder) -> Self {
        let next = self.advanced(order);
        let doubted = if self.seal == Seal::Intact { self.record.doubted } else { next.record.number };
        Self { record: DiskStamp { doubted, ..next.record }, ..next }
    }

    /// The next stamp of files that are in use.
    #[must_use]
    pub fn advanced(self, order: &DiskOrder) -> Self {
        let number = self.record.number.max(order.stamp).saturating_add(1);
        Self { record: DiskStamp { number, ..self.record }, seal: Seal::Open }
    }

    /// That of files which have just been made for an order.
    #[must_use]
    pub fn first(order: &DiskOrder) -> Self {
        let seed = order.seed.as_ref().map_or(0, |seed| seed.id);
        Self { record: DiskStamp { number: order.stamp, doubted: 0, seed }, seal: Seal::Intact }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(number: u64, seal: Seal) -> Stamp {
        Stamp { record: DiskStamp { number, ..DiskStamp::default() }, seal }
    }

    #[test]
    fn only_the_files_that_were_left_are_trusted() {
        let order = DiskOrder { stamp: 7, has_peer: true, ..DiskOrder::default() };
        for (found, expected) in [
            (Some(stamp(7, Seal::Intact)), DiskFault::Unspecified),
            (Some(stamp(8, Seal::Open)), DiskFault::Unspecified),
            (Some(stamp(6, Seal::Intact)), DiskFault::RolledBack),
            (Some(stamp(7, Seal::Broken)), DiskFault::Altered),
            (None, DiskFault::Removed),
        ] {
            assert_eq!(Stamp::fault(found, &order), expected, "{found:?}");
        }
    }

    #[test]
    fn a_disk_from_before_stamps_and_the_only_disk_are_taken_as_they_are() {
        let unrecorded = DiskOrder { has_peer: true, ..DiskOrder::default() };
        assert_eq!(Stamp::fault(None, &unrecorded), DiskFault::Unspecified);
        let only = DiskOrder { stamp: 7, ..DiskOrder::default() };
        let restored = stamp(3, Seal::Intact);
        assert_eq!(Stamp::fault(Some(restored), &only), DiskFault::Unspecified);
        assert_eq!(restored.opened(&only).record.number, 8);
    }

    #[test]
    fn an_attachment_is_doubted_unless_it_follows_a_clean_stop() {
        let doubted = |seal| stamp(7, seal).opened(&DiskOrder::default()).record.doubted;
        assert_eq!([Seal::Intact, Seal::Open, Seal::Broken].map(doubted), [0, 8, 8]);
    }
}
