//! Replaces the encrypted files of a tree by their plaintext, which travels only in the tree's secret.

use std::collections::BTreeMap;
use std::path::Path;

use prost::bytes::Bytes;
use quorate_model::secret::MAX_VALUE_BYTES;

use super::scan::SEALED_OVERHEAD;
use super::{Listing, Tree};

/// The plaintext of a file, or why it has none. `None` if it only quotes ciphertext.
pub(crate) type Decrypt<'a> = &'a dyn Fn(&Path) -> Option<Result<Vec<u8>, String>>;

/// A file that stays encrypted.
pub(crate) struct Undecrypted {
    /// Its path in the tree.
    pub(crate) path: Bytes,
    pub(crate) why: String,
}

impl Tree {
    pub(crate) fn has_encrypted_files(&self) -> bool {
        !self.encrypted.is_empty()
    }

    /// Whether an earlier release has delivered one of its encrypted files as it is, in `deployed` or before that.
    pub(crate) fn had_ciphertext_in(&self, deployed: &Listing, decrypt: Decrypt<'_>) -> bool {
        if let Some(origin) = &deployed.origin {
            return origin.keeps_ciphertext;
        }
        self.encrypted.iter().map(|index| &self.entries[*index]).any(|entry| {
            let Some(earlier) = deployed.entries.get(&entry.path) else { return false };
            // The file may have been edited since, or only now encrypted. SOPS adds far more than most edits do.
            let distance = earlier.size_bytes.abs_diff(entry.size_bytes);
            let is_nearer = |plain: Vec<u8>| distance < earlier.size_bytes.abs_diff(plain.len() as u64);
            distance == 0
                || decrypt(&self.path_of(entry)).is_some_and(|plain| plain.ok().is_none_or(is_nearer))
        })
    }

    /// Decrypts what it can, and returns the rest.
    pub(crate) fn decrypt(&mut self, decrypt: Decrypt<'_>) -> Vec<Undecrypted> {
        let positions = (0..self.entries.len()).filter(|index| self.entries[*index].sealed);
        let mut sealed: BTreeMap<usize, Bytes> = positions.zip(std::mem::take(&mut self.sealed)).collect();
        let mut rest = Vec::new();
        for index in std::mem::take(&mut self.encrypted) {
            let file = self.path_of(&self.entries[index]);
            let entry = &mut self.entries[index];
            let others = sealed.iter().filter(|(other, _)| **other != index);
            let taken: u64 = others.map(|(_, content)| content.len() as u64 + SEALED_OVERHEAD).sum();
            let why = match decrypt(&file) {
                None => continue,
                Some(Ok(plain)) if taken + plain.len() as u64 + SEALED_OVERHEAD <= MAX_VALUE_BYTES as u64 => {
                    entry.size_bytes = plain.len() as u64;
                    entry.sealed = true;
                    entry.digest.clear();
                    sealed.insert(index, plain.into());
                    self.origin.get_or_insert_default().decrypted.push(entry.path.clone());
                    continue;
                }
                Some(Ok(_)) => format!(
                    "the SOPS file {} does not fit the {} KiB that a mount's confidential files can have",
                    file.display(),
                    MAX_VALUE_BYTES >> 10
                ),
                Some(Err(why)) => why,
            };
            rest.push(Undecrypted { path: entry.path.clone(), why });
        }
        self.sealed = sealed.into_values().collect();
        rest
    }
}
