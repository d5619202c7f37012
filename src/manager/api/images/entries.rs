//! Divides the entries of project files into responses.

use prost::Message as _;
use quorate_model::files::{FileListing, FilePack};

const PAGE_BYTES: usize = 2 << 20;

/// The entries from `offset` on that fit a response, and whether more follow.
pub(super) fn page(whole: FileListing, offset: usize) -> (FileListing, bool) {
    let mut rest = whole.packs.into_iter().flat_map(|pack| pack.entries).skip(offset).peekable();
    let mut entries = Vec::new();
    let mut bytes = 0;
    while let Some(entry) = rest.next_if(|_| bytes < PAGE_BYTES) {
        bytes += entry.encoded_len();
        entries.push(entry);
    }
    let packs = vec![FilePack { blob: None, entries }];
    (FileListing { packs, adds_only: whole.adds_only, origin: whole.origin }, rest.peek().is_some())
}

#[cfg(test)]
mod tests {
    use quorate_model::files::FileEntry;

    use super::*;

    #[test]
    fn the_pages_have_every_entry_once() {
        let entry = |name: u8| FileEntry { path: vec![name; PAGE_BYTES / 2].into(), ..FileEntry::default() };
        let pack = |name: u8| FilePack { blob: None, entries: vec![entry(name)] };
        let whole = FileListing { packs: (1..=3).map(pack).collect(), ..FileListing::default() };
        let names = |offset: usize| {
            let (listing, has_more) = page(whole.clone(), offset);
            (listing.packs[0].entries.iter().map(|entry| entry.path[0]).collect::<Vec<_>>(), has_more)
        };
        assert_eq!([names(0), names(2), names(9)], [(vec![1, 2], true), (vec![3], false), (vec![], false)]);
    }
}
