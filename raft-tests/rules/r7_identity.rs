use std::collections::BTreeMap;

use super::Verdict;

/// R7: a disk has its own Raft id, so that a member whose store was lost never votes under its old one.
#[derive(Debug, Default)]
pub struct Identities(BTreeMap<u64, u64>);

impl Identities {
    /// A member starts under the Raft id `id` on a disk; `disk` counts the disks there ever were.
    ///
    /// # Errors
    /// The id belongs to another disk.
    pub fn starts(&mut self, id: u64, disk: u64) -> Verdict {
        let known = *self.0.entry(id).or_insert(disk);
        if known == disk {
            return Ok(());
        }
        Err(format!("R7: disk {disk} has the Raft id {id:016x}, which was that of disk {known}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_disk_under_its_old_id_is_found() {
        let mut identities = Identities::default();
        assert_eq!(identities.starts(7, 0), Ok(()));
        assert_eq!(identities.starts(7, 0), Ok(()), "a restart");
        assert_eq!(identities.starts(8, 1), Ok(()));
        assert!(identities.starts(7, 2).is_err());
    }
}
