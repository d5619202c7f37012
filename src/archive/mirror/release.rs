//! Frees the space that a patch gives up, before the patch takes any.
//!
//! A patch is in the order of names, so it can write a new file before it removes an old one.

use std::fs::File;
use std::io::Read;

use rustix::fs::FileType;

use super::record::{Depth, Entry, Reader, Record};
use super::top;
use crate::error::{Context, Error, Result};
use crate::node::{Node, Status};
use crate::root::{Root, is_normal};

/// Makes only the removals and truncations of a patch. [`super::apply()`] must follow.
pub fn release(root: &Root, patch: &mut dyn Read) -> Result<(), Error> {
    let mut reader = Reader::new(patch);
    let mut depth = Depth::default();
    // For each open entry, its directory if the tree has that already.
    let mut directories: Vec<Option<Node>> = Vec::new();
    let mut follows_rename = false;
    loop {
        let record = reader.next_record()?;
        if depth.follow(&record)? {
            return Ok(());
        }
        let is_renamed = std::mem::replace(&mut follows_rename, matches!(record, Record::Rename(_)));
        match (record, directories.last()) {
            (Record::Entry(_), None) => directories.push(Some(top(root)?)),
            (Record::Entry(entry), Some(parent)) if entry.opens() => {
                // What has the name of a renamed file is not that file yet.
                let parent = parent.as_ref().filter(|_| !is_renamed);
                let directory = parent.map(|parent| visit(parent, &entry)).transpose()?;
                directories.push(directory.flatten());
            }
            (Record::Remove(name), Some(Some(parent))) if is_name(&name) => {
                parent.remove(&name).context("remove", &name)?
            }
            (Record::End(_), _) => drop(directories.pop()),
            _ => {}
        }
    }
}

/// Anything else is refused when the patch is applied.
pub(super) fn is_name(name: &[u8]) -> bool {
    is_normal(name) && !name.contains(&b'/')
}

/// Removes what is replaced, truncates a file that shrinks, or opens a directory that stays.
fn visit(parent: &Node, entry: &Entry) -> Result<Option<Node>> {
    let name = entry.name.as_slice();
    let found = if is_name(name) { Status::find(parent, name).context("inspect", name)? } else { None };
    let Some(found) = found else { return Ok(None) };
    if !entry.keeps(found.file_type) {
        return parent.remove(name).context("replace", name).map(|()| None);
    }
    if found.file_type == FileType::Directory {
        return Node::open(parent, name).context("open", name).map(Some);
    }
    if entry.size < found.size {
        let node = Node::open(parent, name).context("open", name)?;
        File::from(node.open_for_writing().context("open", name)?)
            .set_len(entry.size)
            .context("resize", name)?;
    }
    Ok(None)
}
