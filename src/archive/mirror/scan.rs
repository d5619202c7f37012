//! Walks a tree beside its last manifest.
//!
//! The new manifest always describes what the patch produces, even if a file changes while it is read. A later scan then finds
//! the difference, and one of a tree at rest leaves none.

mod content;
mod marks;
mod options;
mod renames;
mod sink;

use std::fs::File;
use std::io::{self, Write};

use rustix::fs::FileType;
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};

use self::marks::Marks;
use self::options::MIN_TRACKED_ENTRIES;
pub use self::options::{OpenFiles, Options, Scope};
use self::renames::Renames;
use self::sink::Sink;
use super::capture::Clones;
use super::listing::Listing;
use super::manifest::{Builder, Cursor, Manifest};
use super::record::{END, Entry, Record, Stamp, malformed};
use super::{join, metadata, stored_name, top};
use crate::error::{Context, Error, ErrorKind, Result};
use crate::node::{Node, Status};
use crate::pack::links::Links;
use crate::root::{Root, refuse_kernel_file_system};
use crate::summary::Report;
use crate::{BUFFER_SIZE, MAX_DEPTH};

/// A manifest that is spread over more scratch files is written anew, though not during a capture.
const MAX_SHARED_FILES: usize = 16;

/// The inputs of a scan.
pub struct Scan<'a> {
    /// The tree.
    pub root: &'a Root,
    /// What the patch starts from. `None` stands for an empty tree.
    pub previous: Option<&'a Manifest>,
    /// An empty file for the new manifest.
    pub storage: File,
    /// In seconds since the epoch, a time before the last [`super::sync`] began. A file that has changed since then can change
    /// again without a new ctime, within one tick of the clock or through a memory mapping, so the next scan reads it anyway.
    pub settled_before: i64,
    /// Gets the number of bytes that were read since its last call. An error ends the scan.
    pub progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
}

/// Where the changes go.
pub enum Output<'a> {
    /// Only the manifest is wanted.
    None,
    /// A stream for [`super::apply()`].
    Patch(&'a mut dyn Write),
    /// A tree that equals the previous manifest, and that nothing else changes.
    Tree(&'a Root),
}

/// Describes a tree, and sends what differs from the previous manifest to `output`. Sockets are left out.
pub fn scan(scan: Scan<'_>, output: Output<'_>) -> Result<Manifest, Error> {
    scan_with(scan, Options::default(), output)
}

/// Like [`scan()`], with less work.
pub fn scan_with(scan: Scan<'_>, options: Options<'_>, output: Output<'_>) -> Result<Manifest, Error> {
    Scanner::run(scan, options, output, None)
}

#[derive(Clone, Copy)]
struct Place<'a> {
    depth: usize,
    /// Whether the previous manifest has it too, with the cursor inside it.
    is_known: bool,
    /// What is visited below it, unless that is everything.
    marks: Option<&'a Marks>,
}

/// A regular file that is being described.
struct Found<'a> {
    parent: &'a Node,
    node: &'a Node,
    status: &'a Status,
    path: &'a [u8],
}

pub(super) struct Scanner<'a> {
    old: Option<Cursor<'a>>,
    /// Whether the previous manifest was made from this tree.
    is_own: bool,
    new: Builder,
    may_share: bool,
    sink: Sink<'a>,
    options: Options<'a>,
    /// Set for a capture.
    clones: Option<&'a mut Clones>,
    renames: Option<Renames<'a>>,
    links: Links,
    /// The device of the root, until an entry has another.
    only_device: Option<u64>,
    buffer: Vec<u8>,
    settled_before: i64,
    progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
}

impl<'a> Scanner<'a> {
    fn new<'b: 'a>(
        storage: File,
        options: Options<'a>,
        output: Output<'b>,
        progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<Self> {
        Ok(Self {
            old: None,
            is_own: true,
            new: Builder::new(storage),
            may_share: true,
            sink: Sink::new(output)?,
            options,
            clones: None,
            renames: None,
            links: Links::default(),
            only_device: None,
            buffer: vec![0; BUFFER_SIZE],
            settled_before: 0,
            progress,
        })
    }

    pub(super) fn run(
        scan: Scan<'_>,
        options: Options<'_>,
        output: Output<'_>,
        clones: Option<&mut Clones>,
    ) -> Result<Manifest> {
        let Scan { root, previous, storage, settled_before, progress } = scan;
        let directory = match root.single_file() {
            Some(_) => None,
            None => Some(top(root)?),
        };
        let device =
            directory.as_ref().map(Node::status).transpose().context("inspect", b".")?.map(|one| one.id.0);
        let (position, marks) = match directory.as_ref().zip(device) {
            Some((directory, device)) => options.scope.select(directory, device, previous)?,
            None => (None, None),
        };
        let (old, old_root) = previous.map(Cursor::open).transpose()?.unzip();
        let own = previous.filter(|previous| previous.is_own);
        let mut scanner = Scanner::new(storage, options, output, &mut *progress)?;
        scanner.old = old;
        scanner.is_own = own.is_some();
        scanner.may_share = clones.is_some() || own.is_some_and(|own| own.file_count() <= MAX_SHARED_FILES);
        scanner.clones = clones;
        scanner.renames = own.filter(|_| options.finds_renames).map(|own| Renames::new(own, marks.as_ref()));
        scanner.only_device = device;
        scanner.settled_before = settled_before;
        if let Some(directory) = &directory {
            // Only now, so that a change after this is among the next ones.
            let status = directory.status().context("inspect", b".")?;
            let entry = metadata::read(directory, &status, b".", &mut scanner.buffer)?;
            let place = Place::of(&status, old_root.as_ref(), 0, marks.as_ref());
            scanner.directory(directory, &status, entry, b".", place)?;
        } else if let Some((directory, name)) = root.single_file() {
            scanner.single_file(directory, name, old_root.is_some())?;
        }
        // The changes of another file system are not recorded.
        let is_trackable = scanner.only_device.is_some();
        let mut manifest = scanner.finish()?;
        manifest.position =
            position.filter(|_| is_trackable && manifest.entry_count() >= MIN_TRACKED_ENTRIES);
        Ok(manifest)
    }

    /// A scanner that completes the manifest of a capture.
    pub(super) fn resume<'b: 'a>(
        captured: &'a Manifest,
        storage: File,
        sends_pages: bool,
        output: Output<'b>,
        progress: &'a mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<Self> {
        let options = Options { sends_pages, ..Options::default() };
        Ok(Self { old: Some(Cursor::at(captured, 0)), ..Self::new(storage, options, output, progress)? })
    }

    pub(super) fn finish(self) -> Result<Manifest> {
        self.new.finish()
    }

    /// Passes on a record of a capture's patch.
    pub(super) fn send(&mut self, record: Record) -> Result<()> {
        let bytes =
            if let Record::Block(block) | Record::Page(block) = &record { block.bytes.len() } else { 0 };
        (self.progress)(bytes as u64).map_err(Error::stream)?;
        self.sink.push(|| record)
    }

    /// Copies a capture's manifest up to its end, or into the next deferred file, whose size is then returned.
    pub(super) fn copy_manifest(&mut self) -> Result<Option<u64>> {
        let cursor = self.old.as_mut().ok_or_else(malformed)?;
        while !self.new.is_complete() {
            if self.new.share(cursor, |segment| !segment.has_deferred)? {
                continue;
            }
            match cursor.take()? {
                Record::Entry(entry) if entry.is_deferred => {
                    let size = entry.size;
                    self.new.push(Record::Entry(Entry { is_deferred: false, ..entry }))?;
                    return Ok(Some(size));
                }
                record => self.new.push(record)?,
            }
        }
        Ok(None)
    }

    fn cursor(&mut self, is_known: bool) -> Option<&mut Cursor<'a>> {
        self.old.as_mut().filter(|_| is_known)
    }

    /// Passes over an entry of the previous manifest, whose files may turn up under other names.
    fn skip(&mut self, old: Option<&Entry>) -> Result<()> {
        let Some(cursor) = self.old.as_mut().filter(|_| old.is_some_and(Entry::opens)) else { return Ok(()) };
        let Some(renames) = &mut self.renames else { return cursor.close(|_| ()) };
        renames.release(cursor.path());
        cursor.close(|path| renames.release(path))
    }

    fn remove(&mut self, old: Option<Entry>) -> Result<()> {
        self.skip(old.as_ref())?;
        old.map_or(Ok(()), |old| self.sink.push(|| Record::Remove(old.name)))
    }

    /// Removes the entries of the previous manifest that come before `name`, and returns the one with that name.
    fn catch_up(&mut self, name: Option<&[u8]>, is_known: bool) -> Result<Option<Entry>> {
        while let Some(old) = self.cursor(is_known).map_or(Ok(None), |cursor| cursor.entry_up_to(name))? {
            if Some(old.name.as_slice()) == name {
                return Ok(Some(old));
            }
            self.remove(Some(old))?;
        }
        Ok(None)
    }

    /// Keeps what the open file or directory has in the previous manifest, up to `name` or else up to its end.
    fn keep_until(&mut self, name: Option<&[u8]>) -> Result<()> {
        self.old.as_mut().ok_or_else(malformed)?.carry_over(name, &mut self.new, self.may_share)
    }

    fn leave(&mut self, is_known: bool) -> Result<()> {
        self.cursor(is_known).map_or(Ok(()), |cursor| cursor.close(|_| ()))?;
        self.new.push(END)
    }

    fn end(&mut self, is_known: bool) -> Result<()> {
        self.sink.push(|| END)?;
        self.leave(is_known)
    }

    fn directory(
        &mut self,
        node: &Node,
        status: &Status,
        entry: Entry,
        path: &[u8],
        place: Place<'_>,
    ) -> Result<()> {
        refuse_kernel_file_system(node, path)?;
        self.sink.push(|| Record::Entry(entry.clone()))?;
        self.new.push(Record::Entry(located(entry, status)))?;
        if let Some(marks) = place.marks {
            for (name, marks) in &marks.children {
                self.keep_until(Some(name))?;
                self.visit(node, name, path, Place { marks: marks.selection(), ..place })?;
            }
            self.keep_until(None)?;
        } else {
            let mut listing = Listing::open(node, path)?;
            while let Some(name) = listing.next()? {
                self.visit(node, &name, path, place)?;
            }
            self.catch_up(None, place.is_known)?;
        }
        self.end(place.is_known)
    }

    /// Describes a name in the directory at `path`. `place` is that of the directory, with the marks of the name.
    fn visit(&mut self, parent: &Node, name: &[u8], path: &[u8], place: Place<'_>) -> Result<()> {
        (self.progress)(0).map_err(Error::stream)?;
        let old = self.catch_up(Some(name), place.is_known)?;
        let path = join(path, name);
        if place.depth == MAX_DEPTH {
            let problem = format!("is over {MAX_DEPTH} levels deep; move it higher");
            return Err(Error::about(ErrorKind::Conflict, &path, problem));
        }
        self.child(parent, name, name.to_vec(), &path, old, place)
    }

    /// Describes a file as the only entry of a directory that never changes.
    fn single_file(&mut self, directory: &Node, name: &[u8], is_known: bool) -> Result<()> {
        refuse_kernel_file_system(directory, name)?;
        let mode = FileType::Directory.as_raw_mode() | 0o700;
        let top = Entry { mode, uid: geteuid().as_raw(), gid: getegid().as_raw(), ..Entry::default() };
        self.sink.push(|| Record::Entry(top.clone()))?;
        self.new.push(Record::Entry(top))?;
        // Its path in the manifest is not the one that messages name.
        self.renames = None;
        let stored = stored_name(name);
        let old = self.catch_up(Some(&stored), is_known)?;
        self.child(
            directory,
            name,
            stored,
            &join(b".", name),
            old,
            Place { depth: 0, is_known, marks: None },
        )?;
        self.catch_up(None, is_known)?;
        self.end(is_known)
    }

    /// Describes the entry `source` of `parent` under `name`.
    fn child(
        &mut self,
        parent: &Node,
        source: &[u8],
        name: Vec<u8>,
        path: &[u8],
        mut old: Option<Entry>,
        place: Place<'_>,
    ) -> Result<()> {
        if self.renames.as_ref().is_some_and(|renames| renames.is_taken(path)) {
            self.skip(old.take().as_ref())?;
        }
        // Most files are unchanged and have one name, which a single call shows.
        if let Some(known) = old.as_ref().filter(|old| old.stamp.is_some())
            && let Some(status) = Status::find(parent, source).context("inspect", path)?
            && status.links == 1
            && self.only_device.is_none_or(|device| device == status.id.0)
            && self.is_unchanged(known, &status)
        {
            return self.carry_over(known.clone());
        }
        let node = match Node::open(parent, source) {
            Err(Errno::NOENT) => return self.remove(old),
            result => result.context("open", path)?,
        };
        let status = node.status().context("inspect", path)?;
        if matches!(status.file_type, FileType::Socket | FileType::Unknown) {
            return self.remove(old);
        }
        self.only_device = self.only_device.filter(|device| *device == status.id.0);
        if let Some(target) = self.links.visit(path, &status, &mut Report::default()) {
            self.skip(old.as_ref())?;
            let link = Entry { name, target, ..Entry::default() };
            // Sent even if it is unchanged, because its target may have been replaced.
            self.sink.push(|| Record::Entry(link.clone()))?;
            return self.new.push(Record::Entry(located(link, &status)));
        }
        if let Some(known) = old.as_ref().filter(|old| self.is_unchanged(old, &status)) {
            return self.carry_over(known.clone());
        }

        let entry = Entry { name, ..metadata::read(&node, &status, path, &mut self.buffer)? };
        match status.file_type {
            FileType::Directory => {
                let place = Place::of(&status, old.as_ref(), place.depth + 1, place.marks);
                if !place.is_known {
                    self.skip(old.as_ref())?;
                }
                self.directory(&node, &status, entry, path, place)
            }
            FileType::RegularFile => {
                self.file(&Found { parent, node: &node, status: &status, path }, entry, old)
            }
            _ => {
                self.skip(old.as_ref())?;
                if let Some(old) = &mut old {
                    old.make_portable();
                }
                if old.as_ref() != Some(&entry) {
                    self.sink.push(|| Record::Entry(entry.clone()))?;
                }
                self.new.push(Record::Entry(located(entry, &status)))
            }
        }
    }

    fn is_unchanged(&self, old: &Entry, status: &Status) -> bool {
        let needs_reading = old.is_inferred && self.options.scope.is_thorough();
        let was_written = self.options.written.is_some_and(|written| written.get(status.id).is_some());
        old.stamp == Some(stamp(status)) && !needs_reading && !was_written
    }

    /// Takes a regular file from the previous manifest.
    fn carry_over(&mut self, entry: Entry) -> Result<()> {
        self.new.push(Record::Entry(entry))?;
        self.keep_until(None)?;
        self.leave(true)
    }

    /// Chooses the old file that this one is compared with.
    fn file(&mut self, found: &Found<'_>, entry: Entry, old: Option<Entry>) -> Result<()> {
        let inode = found.status.id.1;
        let old_file = old.as_ref().filter(|old| old.file_type().is_file());
        let is_other_inode = old_file.is_none_or(|old| old.inode != inode);
        let Some(renames) = self.renames.as_mut().filter(|_| is_other_inode) else {
            if old_file.is_none() {
                self.skip(old.as_ref())?;
            }
            return self.compare(found, entry, old_file);
        };
        let source = if entry.size > 0 { renames.take(found.path, &entry, inode)? } else { None };
        // A much smaller file is more likely the successor of a rotated log than a new version.
        let base = old_file.filter(|old| source.is_none() && entry.size >= old.size / 2);
        if base.is_none() {
            self.skip(old.as_ref())?;
        }
        let Some(mut source) = source else { return self.compare(found, entry, base) };
        self.sink.push(|| Record::Rename(source.path.clone()))?;
        std::mem::swap(self.old.as_mut().ok_or_else(malformed)?, &mut source.cursor);
        self.compare(found, entry, Some(&source.entry))?;
        std::mem::swap(self.old.as_mut().ok_or_else(malformed)?, &mut source.cursor);
        if let Some(renames) = &mut self.renames {
            renames.put_back(source);
        }
        Ok(())
    }

    /// The cursor is inside `base`, if there is one.
    fn compare(&mut self, found: &Found<'_>, entry: Entry, base: Option<&Entry>) -> Result<()> {
        let Found { parent, node, status, path } = *found;
        let size = entry.size;
        let is_known = base.is_some();
        let sent = Entry { in_place: is_known, ..entry.clone() };
        let entry = located(entry, status);
        // Only its directory was renamed.
        if let Some(base) = base.filter(|base| self.is_unchanged(base, status)) {
            self.sink.push(|| Record::Entry(sent))?;
            self.sink.push(|| END)?;
            return self.carry_over(Entry { stamp: base.stamp, is_inferred: base.is_inferred, ..entry });
        }
        let file = File::from(node.open_for_reading().context("open", path)?);
        let is_deferred = self.clones.as_mut().is_some_and(|clones| clones.defer(parent, &file, path, size));
        let written = self.options.written.filter(|_| base.is_some_and(|base| base.inode == status.id.1));
        let touched =
            written.and_then(|written| written.get(status.id)).filter(|touched| touched.spares_any(size));
        let is_inferred = touched.is_some();
        let is_settled = is_inferred || status.ctime.tv_sec < self.settled_before;
        let stamp = is_settled.then(|| stamp(status));
        self.sink.push(|| Record::Entry(Entry { is_deferred, ..sent }))?;
        self.new.push(Record::Entry(Entry { stamp, is_deferred, is_inferred, ..entry }))?;
        match touched {
            _ if is_deferred && is_known => self.keep_until(None)?,
            _ if is_deferred => {}
            Some(touched) => self.touched_content(&file, size, path, touched)?,
            None => self.content(&file, size, path, is_known)?,
        }
        self.end(is_known)
    }
}

impl<'a> Place<'a> {
    /// Marks hold only for the directory that the previous manifest has, and not for another of its name.
    fn of(status: &Status, old: Option<&Entry>, depth: usize, marks: Option<&'a Marks>) -> Self {
        let old = old.filter(|old| old.file_type().is_dir());
        let is_same = old.is_some_and(|old| old.inode == status.id.1);
        Self { depth, is_known: old.is_some(), marks: marks.filter(|_| is_same) }
    }
}

/// Adds what relates an entry to the recorded changes.
fn located(entry: Entry, status: &Status) -> Entry {
    Entry { inode: status.id.1, is_linked: status.links > 1 && !status.file_type.is_dir(), ..entry }
}

fn stamp(status: &Status) -> Stamp {
    Stamp { inode: status.id.1, ctime_seconds: status.ctime.tv_sec, ctime_nanos: status.ctime.tv_nsec as u32 }
}
