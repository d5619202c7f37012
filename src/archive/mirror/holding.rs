//! Keeps the files that a patch renames out of the way, until it reaches their new names.
//!
//! A patch is in the order of names, so an old name may be removed or reused first. Each file waits under the number of its
//! `Rename` record, in a directory that scans leave out.

use std::io::Read;

use rustix::fs::{self, AtFlags, Mode};
use rustix::io::Errno;

use super::record::{Depth, Reader, Record, malformed};
use super::top;
use crate::RESERVED_NAME;
use crate::error::{Context, Error, Result};
use crate::node::{Node, Status};
use crate::root::{FinalSymlink, Root, split_name};

const DIRECTORY: &[u8] = b".renamed";
const PATH: &[u8] = b"the directory of renamed files";

/// Sets the files aside that a patch renames, and returns whether there are any.
///
/// It can be repeated after an interruption, but not once [`super::release()`] or [`super::apply()`] has begun.
pub fn hold(root: &Root, patch: &mut dyn Read) -> Result<bool, Error> {
    let mut reader = Reader::new(patch);
    let mut depth = Depth::default();
    let mut holding = None;
    let mut count = 0_u64;
    loop {
        let record = reader.next_record()?;
        if depth.follow(&record)? {
            return Ok(count > 0);
        }
        let Record::Rename(source) = record else { continue };
        let directory = holding.take().map_or_else(|| create(&top(root)?), Ok)?;
        let number = count.to_string();
        let (parent, name) = locate(root, &source)?;
        match fs::renameat(&parent, name, &directory, number.as_str()) {
            Err(Errno::NOENT)
                if Status::find(&directory, number.as_bytes()).is_ok_and(|held| held.is_some()) => {}
            result => result.context("rename", &source)?,
        }
        holding = Some(directory);
        count += 1;
    }
}

/// The directory and the name of a path that a patch names.
pub(super) fn locate<'a>(root: &Root, path: &'a [u8]) -> Result<(Node, &'a [u8])> {
    let (directory, name) = split_name(path).ok_or_else(malformed)?;
    Ok((root.resolve(directory, FinalSymlink::Follow)?, name))
}

fn create(top: &Node) -> Result<Node> {
    let subdirectory = |parent: &Node, name: &[u8]| match fs::mkdirat(parent, name, Mode::RWXU) {
        Ok(()) | Err(Errno::EXIST) => Node::open(parent, name),
        Err(error) => Err(error),
    };
    subdirectory(top, RESERVED_NAME.as_bytes())
        .and_then(|reserved| subdirectory(&reserved, DIRECTORY))
        .context("create", PATH)
}

/// The directory with the waiting files, and the one around it.
fn open(top: &Node) -> Result<Option<(Node, Node)>> {
    let opened = Node::open(top, RESERVED_NAME.as_bytes())
        .and_then(|reserved| Ok((Node::open(&reserved, DIRECTORY)?, reserved)));
    match opened {
        Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
        result => result.map(Some).context("open", PATH),
    }
}

/// Gives a waiting file its new name. It has that already if the patch is being repeated.
pub(super) fn place(top: &Node, number: u64, parent: &Node, name: &[u8], path: &[u8]) -> Result<()> {
    let Some((directory, _)) = open(top)? else { return Ok(()) };
    let number = number.to_string();
    if Status::find(&directory, number.as_bytes()).context("inspect", PATH)?.is_none() {
        return Ok(());
    }
    parent.remove(name).context("replace", path)?;
    fs::renameat(&directory, number.as_str(), parent, name).context("rename", path)
}

/// Removes the directory at the end of a patch.
pub(super) fn clear(top: &Node) -> Result<()> {
    let Some((_, reserved)) = open(top)? else { return Ok(()) };
    reserved.remove(DIRECTORY).context("remove", PATH)?;
    let _has_other_entries = fs::unlinkat(top, RESERVED_NAME, AtFlags::REMOVEDIR);
    Ok(())
}
