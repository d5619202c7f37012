//! Walks a tree and writes its entries.

mod holes;
pub(crate) mod links;
pub(crate) mod xattrs;

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::{self, Dir, FileType};
use rustix::io::Errno;

use self::links::Links;
use crate::entry::{Attributes, Entry, Kind, Special, Xattrs};
use crate::error::{Context, Error, ErrorKind, Result};
use crate::format::Writer;
use crate::node::{Node, Status, Version};
use crate::root::{FinalSymlink, Root, is_normal, split_name};
use crate::summary::{Report, Summary};
use crate::{BUFFER_SIZE, MAX_DEPTH, RESERVED_NAME};

/// Writes `path`, resolved inside `root`, as a pax archive, and flushes the output.
///
/// `a/b` gives the entries `b` and `b/…`. An empty path, `/` and `a/b/.` give `./` and `./…`. A final symlink is packed
/// as a link unless the path ends in `/` or `/.`. After an error, the output has no end marker.
pub fn pack(root: &Root, path: &Path, output: &mut dyn Write) -> Result<Summary, Error> {
    let path = path.as_os_str().as_bytes();
    let node = root.resolve(path, FinalSymlink::Keep)?;
    if node.status().context("inspect", path)?.file_type == FileType::Socket {
        return Err(Error::about(ErrorKind::Conflict, path, "is a socket; choose a file or a directory"));
    }
    let name = split_name(path).map_or(b".".as_slice(), |(_, name)| name);
    let mut packer = Packer {
        writer: Writer::new(output),
        report: Report::default(),
        links: Links::default(),
        buffer: vec![0; BUFFER_SIZE],
    };
    packer.walk(&node, name)?;
    packer.writer.finish()?;
    Ok(packer.report.finish())
}

struct Packer<'a> {
    writer: Writer<'a>,
    report: Report,
    links: Links,
    buffer: Vec<u8>,
}

/// A directory that is being read. Its children are not sorted, which would take memory for each.
struct Listing {
    children: Dir,
    name: Vec<u8>,
    version: Version,
}

impl Packer<'_> {
    fn walk(&mut self, top: &Node, top_name: &[u8]) -> Result<()> {
        let top_depth = usize::from(is_normal(top_name));
        let mut stack = Vec::from_iter(self.add(top, top_name)?);
        while let Some(listing) = stack.last_mut() {
            let child = listing.children.read().transpose().context("list", &listing.name)?;
            let parent = listing.children.fd().context("list", &listing.name)?;
            let Some(child) = child else {
                // A file that is renamed during the walk can be missed without any other sign.
                if Status::of(parent).context("inspect", &listing.name)?.version() != listing.version {
                    self.report
                        .warn_about(&listing.name, "changed while it was read, so files may be missing");
                }
                stack.pop();
                continue;
            };
            let child = child.file_name().to_bytes();
            if !is_normal(child) || child == RESERVED_NAME.as_bytes() {
                continue;
            }
            let name = [&listing.name, b"/".as_slice(), child].concat();
            let opened = Node::open(parent, child);
            if top_depth + stack.len() > MAX_DEPTH {
                let problem =
                    format!("is over {MAX_DEPTH} levels deep; move it higher, or copy it separately");
                return Err(Error::about(ErrorKind::Conflict, &name, problem));
            }
            match opened {
                Err(Errno::NOENT) => self.report.warn_about(&name, "vanished before it was read"),
                opened => stack.extend(self.add(&opened.context("open", &name)?, &name)?),
            }
        }
        Ok(())
    }

    /// Writes one entry, and returns the listing of a directory to descend into.
    fn add(&mut self, node: &Node, name: &[u8]) -> Result<Option<Listing>> {
        let status = node.status().context("inspect", name)?;
        let file_type = status.file_type;
        if node.is_on_kernel_file_system().context("inspect", name)? {
            self.report.warn_about(name, "is on a kernel file system, so its contents were skipped");
            if file_type.is_dir() {
                self.start_entry(name, Kind::Directory, &status, Xattrs::new())?;
            }
            return Ok(None);
        }
        if matches!(file_type, FileType::Socket | FileType::Unknown) {
            self.report.warn_about(name, "is a socket and was skipped");
            return Ok(None);
        }
        if let Some(target) = self.links.visit(name, &status, &mut self.report) {
            self.start_entry(name, Kind::HardLink(target), &status, Xattrs::new())?;
            return Ok(None);
        }
        let xattrs = xattrs::read(node, name, &mut self.buffer, &mut self.report)?;
        let kind = match file_type {
            FileType::RegularFile => return self.add_file(node, name, &status, xattrs).map(|()| None),
            FileType::Directory => Kind::Directory,
            FileType::Symlink => Kind::Symlink(node.read_link().context("read", name)?),
            _ => Kind::Special(Special {
                file_type,
                major: fs::major(status.device),
                minor: fs::minor(status.device),
            }),
        };
        self.start_entry(name, kind, &status, xattrs)?;
        if !file_type.is_dir() {
            return Ok(None);
        }
        let children = node.open_for_reading().and_then(Dir::new).context("list", name)?;
        Ok(Some(Listing { children, name: name.to_vec(), version: status.version() }))
    }

    fn add_file(&mut self, node: &Node, name: &[u8], before: &Status, xattrs: Xattrs) -> Result<()> {
        let file = File::from(node.open_for_reading().context("open", name)?);
        let layout = holes::scan(&file, before.size, name, &mut self.report)?;
        // The scan takes a missing end for a hole, which the receiver would fill with zeros.
        if layout.is_sparse() && node.status().context("inspect", name)?.size < before.size {
            return Err(shrank(name));
        }
        let entry = self.start_entry(name, Kind::File(layout), before, xattrs)?;
        if let Kind::File(layout) = &entry.kind {
            for (offset, length) in layout.chunks(self.buffer.len()) {
                let chunk = &mut self.buffer[..length];
                match file.read_exact_at(chunk, offset) {
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(shrank(name)),
                    result => result.context("read", name)?,
                }
                self.writer.write(chunk)?;
            }
        }
        let after = node.status().context("inspect", name)?;
        if after.size < before.size {
            return Err(shrank(name));
        }
        if after.links == 0 {
            self.report.warn_about(name, "vanished while it was read");
        } else if after.version() != before.version() {
            self.report.warn_about(name, "changed while it was read, so its copy may be inconsistent");
        }
        Ok(())
    }

    fn start_entry(&mut self, name: &[u8], kind: Kind, status: &Status, xattrs: Xattrs) -> Result<Entry> {
        let &Status { uid, gid, mode, mtime, .. } = status;
        let attributes = Attributes { uid, gid, mode, mtime, xattrs, unsupported: Vec::new() };
        let entry = Entry { name: name.to_vec(), kind, attributes };
        self.writer.start_entry(&entry)?;
        self.report.count(&entry.kind);
        Ok(entry)
    }
}

fn shrank(name: &[u8]) -> Error {
    Error::about(ErrorKind::Changed, name, "shrank while it was read; stop what writes to it and try again")
}
