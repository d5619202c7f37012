//! Applies the records of a patch. They may come from a compromised node, so no name leads outside the tree.

use std::fs::File;
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{self, AtFlags, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::record::{Block, Entry, Record, malformed};
use super::written::Written;
use super::{BLOCK_SIZE, PAGE_SIZE, holding, join, metadata, top};
use crate::entry::Special;
use crate::error::{Context, Error, Result};
use crate::node::{InodeId, Node, Status};
use crate::root::{Root, is_normal};
use crate::{BUFFER_SIZE, MAX_DEPTH};

pub(super) struct Applier<'a> {
    root: &'a Root,
    /// The root, until its entry arrives.
    unopened: Option<Node>,
    /// The open directories, and then perhaps a file.
    stack: Vec<Open>,
    buffer: Vec<u8>,
    /// How many `Rename` records there have been.
    renames: u64,
    /// Whether the last record was one.
    follows_rename: bool,
    pub(super) written: Option<&'a mut Written>,
}

struct Open {
    node: Node,
    inode: InodeId,
    entry: Entry,
    path: Vec<u8>,
    /// Set for a regular file.
    file: Option<File>,
}

impl<'a> Applier<'a> {
    pub(super) fn new(root: &'a Root) -> Result<Self> {
        Ok(Self {
            root,
            unopened: Some(top(root)?),
            stack: Vec::new(),
            buffer: vec![0; BUFFER_SIZE],
            renames: 0,
            follows_rename: false,
            written: None,
        })
    }

    /// Returns whether that was the last record.
    pub(super) fn feed(&mut self, record: Record) -> Result<bool> {
        let is_renamed = std::mem::take(&mut self.follows_rename);
        match (record, self.unopened.take()) {
            (Record::Entry(entry), Some(node)) if entry.file_type().is_dir() => {
                let inode = node.status().context("inspect", b".")?.id;
                self.stack.push(Open { node, inode, entry, path: b".".to_vec(), file: None });
            }
            (_, Some(_)) => return Err(malformed()),
            (Record::Entry(entry), None) => self.add(entry, is_renamed)?,
            (Record::Rename(_), None) => {
                self.renames += 1;
                self.follows_rename = true;
            }
            (Record::Remove(name), None) => {
                let (parent, path) = parent(&self.stack, &name)?;
                parent.remove(&name).context("remove", &path)?;
            }
            (Record::Block(block), None) => self.write(&block, BLOCK_SIZE)?,
            (Record::Page(page), None) => self.write(&page, PAGE_SIZE)?,
            (Record::End(_), None) => {
                let Open { node, entry, path, .. } = self.stack.pop().ok_or_else(malformed)?;
                if self.stack.is_empty() {
                    holding::clear(&node)?;
                }
                // Last, because the content changes the mtime, and may clear setuid.
                metadata::write(&node, &entry, &path, &mut self.buffer)?;
            }
        }
        Ok(self.stack.is_empty())
    }

    fn write(&mut self, block: &Block, unit: u64) -> Result<()> {
        let open = self.stack.last().ok_or_else(malformed)?;
        let offset =
            block.index.checked_mul(unit).filter(|offset| *offset < open.entry.size).ok_or_else(malformed)?;
        if let Some(written) = &mut self.written {
            written.write(open.inode, offset);
        }
        write_at(open, &block.bytes, offset, (open.entry.size - offset).min(unit))
    }

    fn add(&mut self, entry: Entry, is_renamed: bool) -> Result<()> {
        let name = entry.name.as_slice();
        let (parent, path) = parent(&self.stack, name)?;
        if is_renamed {
            holding::place(&self.stack[0].node, self.renames - 1, parent, name, &path)?;
        }
        let found = Status::find(parent, name).context("inspect", &path)?;
        if entry.is_hard_link() {
            return link(self.root, parent, &entry, found, &path);
        }
        let file_type = entry.file_type();
        let stays = found.is_some_and(|found| entry.keeps(found.file_type));
        if !stays && found.is_some() {
            parent.remove(name).context("replace", &path)?;
        }
        let created = if stays { None } else { create(parent, &entry).context("create", &path)? };
        let node = match &created {
            Some(file) => Node::from_fd(file.as_fd().try_clone_to_owned().context("open", &path)?),
            None => Node::open(parent, name).context("open", &path)?,
        };
        let status = node.status().context("inspect", &path)?;
        if status.file_type != file_type {
            return Err(Error::system("open", &path, Errno::EXIST));
        }
        if !entry.opens() {
            return metadata::write(&node, &entry, &path, &mut self.buffer);
        }

        let file = match created {
            None if file_type.is_file() => Some(File::from(node.open_for_writing().context("open", &path)?)),
            created => created,
        };
        if let Some(file) = file.as_ref().filter(|_| status.size != entry.size) {
            file.set_len(entry.size).context("resize", &path)?;
        }
        if let Some(written) = self.written.as_mut().filter(|_| file.is_some()) {
            written.open(status.id, status.size.min(entry.size));
        }
        self.stack.push(Open { node, inode: status.id, entry, path, file });
        Ok(())
    }
}

/// The open directory, and the path of `name` in it.
fn parent<'a>(stack: &'a [Open], name: &[u8]) -> Result<(&'a Node, Vec<u8>)> {
    let open =
        stack.last().filter(|open| open.file.is_none() && stack.len() <= MAX_DEPTH).ok_or_else(malformed)?;
    if !is_normal(name) || name.contains(&b'/') {
        return Err(Error::invalid_entry(name, "is not the name of a file"));
    }
    Ok((&open.node, join(&open.path, name)))
}

/// Returns a regular file, open for writing. Nobody else has access before the metadata is set.
fn create(parent: &Node, entry: &Entry) -> Result<Option<File>, Errno> {
    let name = entry.name.as_slice();
    match entry.file_type() {
        FileType::RegularFile => {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            return fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR).map(|fd| Some(File::from(fd)));
        }
        FileType::Directory => fs::mkdirat(parent, name, Mode::RWXU),
        FileType::Symlink => fs::symlinkat(entry.target.as_slice(), parent, name),
        FileType::Socket | FileType::Unknown => Err(Errno::INVAL),
        file_type => {
            let special =
                Special { file_type, major: fs::major(entry.device), minor: fs::minor(entry.device) };
            parent.create_special(name, special)
        }
    }
    .map(|()| None)
}

fn link(root: &Root, parent: &Node, entry: &Entry, found: Option<Status>, path: &[u8]) -> Result<()> {
    let (directory, target) = holding::locate(root, &entry.target)?;
    let wanted = Status::find(&directory, target).context("inspect", &entry.target)?;
    if found.zip(wanted).is_some_and(|(found, wanted)| found.id == wanted.id) {
        return Ok(());
    }
    parent.remove(&entry.name).context("replace", path)?;
    fs::linkat(&directory, target, parent, entry.name.as_slice(), AtFlags::empty()).context("link", path)
}

/// Empty `bytes` stand for zeros.
fn write_at(open: &Open, bytes: &[u8], offset: u64, length: u64) -> Result<()> {
    let file = open.file.as_ref().ok_or_else(malformed)?;
    if bytes.len() as u64 == length {
        return file.write_all_at(bytes, offset).context("write", &open.path);
    }
    if !bytes.is_empty() {
        return Err(malformed());
    }
    match fs::fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, length) {
        Err(Errno::NOTSUP) => {
            file.write_all_at(&vec![0; length as usize], offset).context("write", &open.path)
        }
        result => result.context("write", &open.path),
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::END;
    use super::*;

    fn entry(file_type: FileType, name: &str, target: &str) -> Entry {
        let uid = rustix::process::geteuid().as_raw();
        let gid = rustix::process::getegid().as_raw();
        Entry {
            name: name.into(),
            mode: file_type.as_raw_mode() | 0o700,
            uid,
            gid,
            target: target.into(),
            ..Entry::default()
        }
    }

    #[test]
    fn no_file_from_outside_the_tree_is_renamed() {
        let outer = tempfile::tempdir().unwrap();
        let tree = outer.path().join("tree");
        std::fs::write(outer.path().join("secret"), "outside").unwrap();
        std::fs::create_dir(&tree).unwrap();
        std::os::unix::fs::symlink(outer.path(), tree.join("exit")).unwrap();
        for source in ["../secret", "./exit/secret"] {
            let mut patch = Vec::new();
            for record in
                [Record::Entry(entry(FileType::Directory, "", "")), Record::Rename(source.into()), END]
            {
                super::super::record::write(&mut patch, record, &mut Vec::new()).unwrap();
            }
            assert!(holding::hold(&Root::open(&tree).unwrap(), &mut patch.as_slice()).is_err());
            assert!(outer.path().join("secret").exists());
        }
    }

    #[test]
    fn no_record_reaches_outside_the_tree() {
        let outer = tempfile::tempdir().unwrap();
        let secret = outer.path().join("secret");
        std::fs::write(&secret, "outside").unwrap();
        std::fs::create_dir(outer.path().join("tree")).unwrap();
        let root = Root::open(&outer.path().join("tree")).unwrap();
        let exit = || Record::Entry(entry(FileType::Symlink, "exit", outer.path().to_str().unwrap()));
        let hard_link = |target: &str| {
            Record::Entry(Entry { name: "link".into(), target: target.into(), ..Entry::default() })
        };
        for (records, is_refused) in [
            (vec![Record::Remove("../secret".into())], true),
            (vec![Record::Entry(entry(FileType::Directory, "..", ""))], true),
            (vec![exit(), Record::Entry(entry(FileType::RegularFile, "exit/secret", ""))], true),
            (vec![exit(), hard_link("./exit/secret")], true),
            (vec![hard_link("../secret")], true),
            (
                vec![
                    exit(),
                    Record::Entry(entry(FileType::Directory, "exit", "")),
                    Record::Remove("secret".into()),
                    END,
                ],
                false,
            ),
        ] {
            let mut applier = Applier::new(&root).unwrap();
            applier.feed(Record::Entry(entry(FileType::Directory, "", ""))).unwrap();
            let result = records.into_iter().try_for_each(|record| applier.feed(record).map(drop));
            assert_eq!(result.is_err(), is_refused, "{result:?}");
            assert_eq!(std::fs::read_to_string(&secret).unwrap(), "outside");
            assert!(!outer.path().join("tree/link").exists());
        }
    }
}
