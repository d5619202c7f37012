//! Recognises further names of an inode that is already in the archive.

use std::collections::BTreeMap;

use crate::node::{InodeId, Status, Version};
use crate::summary::Report;

#[derive(Default)]
pub(crate) struct Links(BTreeMap<InodeId, Packed>);

struct Packed {
    name: Vec<u8>,
    version: Version,
    remaining_links: u64,
}

impl Links {
    /// Returns the earlier name to link to, if there is one.
    pub(crate) fn visit(&mut self, name: &[u8], status: &Status, report: &mut Report) -> Option<Vec<u8>> {
        if status.file_type.is_dir() || status.links < 2 {
            return None;
        }
        let version = status.version();
        match self.0.get_mut(&status.id) {
            // The inode number may belong to another file by now.
            Some(packed) if packed.version != version => {
                report.warn_about(
                    name,
                    "changed after another link to it was read, so it was packed as a copy",
                );
            }
            Some(packed) if packed.remaining_links > 1 => {
                packed.remaining_links -= 1;
                return Some(packed.name.clone());
            }
            Some(_) => return self.0.remove(&status.id).map(|packed| packed.name),
            None => {}
        }
        self.0.insert(status.id, Packed { name: name.to_vec(), version, remaining_links: status.links - 1 });
        None
    }
}
