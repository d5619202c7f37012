//! Extracts an archive: the entry points, and the loop over the entries.

mod attributes;
mod create;
mod cursor;
mod durability;
mod mount_points;
mod names;
mod session;
mod staged;

use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use self::cursor::Cursor;
use self::names::Names;
use self::session::{Operation, Session};
use crate::entry::Kind;
use crate::error::{Context, Error, ErrorKind, Result};
use crate::format::Reader;
use crate::node::Node;
use crate::root::{FinalSymlink, Root, split_name};
use crate::summary::Summary;

/// Extracts an archive at `path`, resolved inside `root`, and makes it durable.
///
/// An existing directory receives the entries. Otherwise the archive's single top-level entry is created as `path`.
/// `owner` overrides the user and group of all entries. After an error, the entries before it remain, each complete.
pub fn unpack(
    root: &Root,
    path: &Path,
    owner: Option<(u32, u32)>,
    input: &mut dyn Read,
) -> Result<Summary, Error> {
    let (base, names) = destination(root, path.as_os_str().as_bytes())?;
    extract(base, names, Session::new(Operation::Unpack, owner), input)
}

/// Reproduces an archive exactly in `root`, and makes it durable.
///
/// `root` is an empty directory that nothing else uses, and that the caller discards after an error.
pub fn restore(root: &Root, input: &mut dyn Read) -> Result<Summary, Error> {
    let base = root.resolve(b".", FinalSymlink::Follow)?;
    extract(base, Names::Unchanged, Session::new(Operation::Restore, None), input)
}

/// Returns the directory to extract into, and how the entries are named there.
fn destination<'a>(root: &Root, path: &'a [u8]) -> Result<(Node, Names<'a>)> {
    let existing = root.resolve(path, FinalSymlink::Follow);
    let Some((parent, name)) = split_name(path) else {
        return Ok((existing?, Names::Unchanged));
    };
    match existing {
        Ok(node) if node.status().context("inspect", path)?.file_type.is_dir() => {
            Ok((node, Names::Unchanged))
        }
        Err(error) if error.kind != ErrorKind::NotFound => Err(error),
        _ => Ok((root.resolve(parent, FinalSymlink::Follow)?, Names::Renamed { path, name, top: None })),
    }
}

fn extract(base: Node, mut names: Names, mut session: Session, input: &mut dyn Read) -> Result<Summary> {
    let mut reader = Reader::new(input);
    let mut cursor = Cursor::new(base, &mut session)?;
    let mut base_attributes = None;
    while let Some(entry) = reader.next_entry()? {
        session.report.count(&entry.kind);
        let components = names.of_entry(&entry)?;
        let Some((&name, parents)) = components.split_last() else {
            // Applied last, so that the directory stays private until it is complete.
            base_attributes = Some(entry.attributes);
            continue;
        };
        let path = &components.join(&b'/');
        let attributes = &entry.attributes;
        cursor.move_to(parents, path, &mut session)?;
        let target = staged::Target { parent: cursor.directory(), name, path };
        match &entry.kind {
            Kind::Directory => cursor.enter(name, Some(attributes), path, &mut session)?,
            Kind::File(layout) => create::file(target, layout, attributes, &mut reader, &mut session)?,
            Kind::Symlink(link) => create::symlink(target, link, attributes, &mut session)?,
            Kind::Special(special) => create::special(target, *special, attributes, &mut session)?,
            Kind::HardLink(link) => {
                let source = names.of_link_target(link, &entry.name)?;
                create::hard_link(target, cursor.base(), &source, &mut session)?;
            }
        }
    }
    cursor.finish(base_attributes.as_ref(), &mut session)?;
    session.durability.finish()?;
    Ok(session.report.finish())
}
