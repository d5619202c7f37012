//! Finds out whether an old tree has content that its successor on another machine lacks, and copies such a tree locally.
//!
//! Only content counts. After a power cut, a file can have data that is newer than its times.
//!
//! The old end sends batches of questions, and an empty batch to finish. A question names a path, a type and a length. Its response is
//! the digest of that much of the successor's file, so a file that has only grown since counts as present.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt as _;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, SeekFrom};
use rustix::io::Errno;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::listing::Listing;
use super::{disk_usage, holding, join, metadata, stored_name, top};
use crate::error::{Context, Error, ErrorKind, Result};
use crate::node::{Node, Status};
use crate::pack::links::Links;
use crate::root::{FinalSymlink, Root};
use crate::summary::Report;
use crate::{BUFFER_SIZE, MAX_DEPTH};

/// The responses to this many questions fit into any pipe, so neither end waits for the other to read.
const MAX_BATCH: usize = 256;
/// `MAX_DEPTH` names of the greatest length.
const MAX_PATH_BYTES: usize = (MAX_DEPTH + 1) * 256;
/// The unit in which zeros are left out of a digest. Both ends must agree on it.
const BLOCK_BYTES: u64 = 64 << 10;
/// The response for a path that is missing, shorter, or of another type.
const ABSENT: u128 = 0;

/// Gets the number of bytes that were read or written since its last call. An error ends the work.
pub type Progress<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

struct Question {
    path: Vec<u8>,
    is_symlink: bool,
    length: u64,
}

impl Question {
    fn write(&self, output: &mut dyn Write) -> io::Result<()> {
        output.write_all(&[u8::from(self.is_symlink)])?;
        output.write_all(&self.length.to_le_bytes())?;
        output.write_all(&(self.path.len() as u32).to_le_bytes())?;
        output.write_all(&self.path)
    }

    fn read(input: &mut dyn Read) -> Result<Self> {
        let is_symlink = read_array(input)? != [0];
        let length = u64::from_le_bytes(read_array(input)?);
        let mut path = vec![0; read_count(input, MAX_PATH_BYTES)?];
        input.read_exact(&mut path).map_err(Error::stream)?;
        Ok(Self { path, is_symlink, length })
    }

    fn digest_in(&self, root: &Root, progress: Progress<'_>) -> Result<u128> {
        let path = self.path.as_slice();
        let found = match root.single_file() {
            Some((directory, name)) if path == join(b".", &stored_name(name)) => {
                Node::open(directory, name).ok()
            }
            Some(_) => None,
            None => root.resolve(path, FinalSymlink::Keep).ok(),
        };
        let Some(node) = found else { return Ok(ABSENT) };
        let status = node.status().context("inspect", path)?;
        match status.file_type {
            FileType::Symlink if self.is_symlink => Ok(xxh3_128(&node.read_link().context("read", path)?)),
            FileType::RegularFile if !self.is_symlink && status.size >= self.length => {
                let file = File::from(node.open_for_reading().context("open", path)?);
                let mut hasher = Xxh3::new();
                let mut hash = |offset: u64, block: &[u8]| {
                    hasher.update(&offset.to_le_bytes());
                    hasher.update(block);
                    Ok(())
                };
                match read_blocks(&file, self.length, progress, &mut hash) {
                    // A container has truncated it meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(ABSENT),
                    result => result.map(|()| hasher.digest128()).context("read", path),
                }
            }
            _ => Ok(ABSENT),
        }
    }
}

fn read_array<const LENGTH: usize>(input: &mut dyn Read) -> Result<[u8; LENGTH]> {
    let mut bytes = [0; LENGTH];
    input.read_exact(&mut bytes).map_err(Error::stream)?;
    Ok(bytes)
}

fn read_count(input: &mut dyn Read, limit: usize) -> Result<usize> {
    let count = u32::from_le_bytes(read_array(input)?) as usize;
    if count > limit { Err(Error::invalid("the comparison of two trees is malformed")) } else { Ok(count) }
}

/// Visits the blocks within `length` that are not all zeros, each with its offset.
fn read_blocks(
    file: &File,
    length: u64,
    progress: Progress<'_>,
    visit: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; length.min(BLOCK_BYTES) as usize];
    let mut offset = 0;
    while offset < length {
        let block = &mut buffer[..(length - offset).min(BLOCK_BYTES) as usize];
        file.read_exact_at(block, offset)?;
        progress(block.len() as u64)?;
        let has_data = block.iter().any(|byte| *byte != 0);
        if has_data {
            visit(offset, block)?;
        }
        offset += BLOCK_BYTES;
        if !has_data {
            offset = match fs::seek(file, SeekFrom::Data(offset)) {
                Ok(data) => offset.max(data - data % BLOCK_BYTES),
                Err(Errno::NXIO) => length,
                Err(_) => offset,
            };
        }
    }
    Ok(())
}

fn too_deep(path: &[u8]) -> Error {
    Error::about(ErrorKind::Conflict, path, format!("is over {MAX_DEPTH} levels deep; move it higher"))
}

/// Visits everything below a directory that nothing changes.
fn walk(
    directory: &Node,
    path: &[u8],
    depth: usize,
    visit: &mut dyn FnMut(&[u8], &Status) -> Result<()>,
) -> Result<()> {
    let mut listing = Listing::open(directory, path)?;
    while let Some(name) = listing.next()? {
        let path = join(path, &name);
        if depth == MAX_DEPTH {
            return Err(too_deep(&path));
        }
        let node = Node::open(directory, &name).context("open", &path)?;
        let status = node.status().context("inspect", &path)?;
        visit(&path, &status)?;
        if status.file_type.is_dir() {
            walk(&node, &path, depth + 1, visit)?;
        }
    }
    Ok(())
}

/// The latest ctime below the top of a tree, in nanoseconds since the epoch.
pub fn last_change(root: &Root) -> Result<i128, Error> {
    let mut latest = 0;
    walk(&top(root)?, b".", 0, &mut |_, status| {
        latest =
            latest.max(i128::from(status.ctime.tv_sec) * 1_000_000_000 + i128::from(status.ctime.tv_nsec));
        Ok(())
    })?;
    Ok(latest)
}

/// Whether a tree has a file or symlink whose content the one for which the other end runs [`respond`] lacks.
pub fn has_own_content(
    old: &Root,
    input: &mut dyn Read,
    output: &mut dyn Write,
    progress: Progress<'_>,
) -> Result<bool, Error> {
    let mut differs = |batch: &[Question]| -> Result<bool> {
        send(batch, output)?;
        // Both ends read their files at the same time.
        let own = batch.iter().map(|one| one.digest_in(old, progress)).collect::<Result<Vec<_>>>()?;
        let mut differs = false;
        // Every response is read, because the mirror continues on this stream.
        for own in own {
            let theirs = u128::from_le_bytes(read_array(input)?);
            differs |= theirs == ABSENT || theirs != own;
        }
        Ok(differs)
    };
    let mut has_own = false;
    let mut batch = Vec::new();
    walk(&top(old)?, b".", 0, &mut |path, status| {
        let is_symlink = status.file_type.is_symlink();
        if !has_own && (is_symlink || status.file_type.is_file()) {
            batch.push(Question { path: path.to_vec(), is_symlink, length: status.size });
        }
        if batch.len() == MAX_BATCH {
            has_own = differs(&std::mem::take(&mut batch))?;
        }
        Ok(())
    })?;
    Ok(has_own || (!batch.is_empty() && differs(&batch)?))
}

/// Ends the other end's [`respond`], whether or not anything was compared.
pub fn finish(output: &mut dyn Write) -> Result<(), Error> {
    send(&[], output)
}

fn send(batch: &[Question], output: &mut dyn Write) -> Result<()> {
    output.write_all(&(batch.len() as u32).to_le_bytes()).map_err(Error::stream)?;
    batch.iter().try_for_each(|question| question.write(output)).map_err(Error::stream)?;
    output.flush().map_err(Error::stream)
}

/// Serves [`has_own_content`] from a tree that containers may be changing, until the other end calls [`finish`].
pub fn respond(
    successor: &Root,
    input: &mut dyn Read,
    output: &mut dyn Write,
    progress: Progress<'_>,
) -> Result<(), Error> {
    loop {
        let count = read_count(input, MAX_BATCH)?;
        if count == 0 {
            return Ok(());
        }
        let batch = (0..count).map(|_| Question::read(input)).collect::<Result<Vec<_>>>()?;
        for question in batch {
            output
                .write_all(&question.digest_in(successor, progress)?.to_le_bytes())
                .map_err(Error::stream)?;
        }
        output.flush().map_err(Error::stream)?;
    }
}

/// Replaces the content of `target` with the directories, files and symlinks of `old`.
///
/// A clone takes no space. Before the first file that cannot be cloned, `reserve` gets the size of `old`, and may refuse it.
/// `progress` gets the bytes that take up space.
pub fn copy(
    old: &Root,
    target: &Root,
    reserve: &dyn Fn(u64) -> io::Result<()>,
    progress: Progress<'_>,
) -> Result<(), Error> {
    let from = top(old)?;
    let to = top(target)?;
    let mut leftovers = Listing::open(&to, b".")?;
    while let Some(name) = leftovers.next()? {
        to.remove(&name).context("remove", &name)?;
    }
    let links = Links::default();
    let mut copier =
        Copier { old, target, reserve: Some(reserve), progress, links, buffer: vec![0; BUFFER_SIZE] };
    copier.entries(&from, &to, b".", 0)?;
    copier.metadata(&from, &to, b".")
}

struct Copier<'a> {
    old: &'a Root,
    target: &'a Root,
    /// Until it has been called.
    reserve: Option<&'a dyn Fn(u64) -> io::Result<()>>,
    progress: Progress<'a>,
    links: Links,
    buffer: Vec<u8>,
}

impl Copier<'_> {
    fn entries(&mut self, from: &Node, to: &Node, path: &[u8], depth: usize) -> Result<()> {
        let mut listing = Listing::open(from, path)?;
        while let Some(name) = listing.next()? {
            let path = join(path, &name);
            if depth == MAX_DEPTH {
                return Err(too_deep(&path));
            }
            let source = Node::open(from, &name).context("open", &path)?;
            let status = source.status().context("inspect", &path)?;
            match status.file_type {
                FileType::Directory => fs::mkdirat(to, name.as_slice(), Mode::RWXU).context("copy", &path)?,
                FileType::Symlink => {
                    let target = source.read_link().context("read", &path)?;
                    fs::symlinkat(target.as_slice(), to, name.as_slice()).context("copy", &path)?;
                }
                FileType::RegularFile => match self.links.visit(&path, &status, &mut Report::default()) {
                    Some(earlier) => self.link(&earlier, to, &name, &path)?,
                    None => self.file(&source, status.size, to, &name, &path)?,
                },
                _ => continue,
            }
            let copy = Node::open(to, &name).context("open", &path)?;
            if status.file_type.is_dir() {
                self.entries(&source, &copy, &path, depth + 1)?;
            }
            self.metadata(&source, &copy, &path)?;
        }
        Ok(())
    }

    fn link(&self, earlier: &[u8], directory: &Node, name: &[u8], path: &[u8]) -> Result<()> {
        let (parent, earlier) = holding::locate(self.target, earlier)?;
        fs::linkat(&parent, earlier, directory, name, AtFlags::empty()).context("link", path)
    }

    fn file(&mut self, source: &Node, size: u64, directory: &Node, name: &[u8], path: &[u8]) -> Result<()> {
        let source = File::from(source.open_for_reading().context("open", path)?);
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let copy = fs::openat(directory, name, flags, Mode::RUSR | Mode::WUSR).context("create", path)?;
        let copy = File::from(copy);
        (self.progress)(0).map_err(Error::stream)?;
        if fs::ioctl_ficlone(&copy, &source).is_ok() {
            return Ok(());
        }
        if let Some(reserve) = self.reserve.take() {
            reserve(disk_usage(self.old)?).map_err(Error::stream)?;
        }
        copy.set_len(size).context("resize", path)?;
        read_blocks(&source, size, self.progress, &mut |offset, block| copy.write_all_at(block, offset))
            .context("copy", path)
    }

    fn metadata(&mut self, source: &Node, copy: &Node, path: &[u8]) -> Result<()> {
        let status = source.status().context("inspect", path)?;
        let entry = metadata::read(source, &status, path, &mut self.buffer)?;
        metadata::write(copy, &entry, path, &mut self.buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;
    use std::path::Path;
    use std::process::Command;

    use super::*;

    fn shell(directory: &Path, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn differs(old: &Root, successor: &Root) -> bool {
        let (near, far) = UnixStream::pair().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| respond(successor, &mut &far, &mut &far, &mut |_| Ok(())).unwrap());
            let has_own = has_own_content(old, &mut &near, &mut &near, &mut |_| Ok(()));
            finish(&mut &near).unwrap();
            has_own.unwrap()
        })
    }

    #[test]
    fn content_that_the_successor_lacks_is_found_and_the_old_tree_is_copied_whole() {
        let start =
            "mkdir -p old/a/b old/many kept/leftover; cd old; seq 99999 >a/b/rows; seq 9 >log; ln -s log link
            seq 9 >app.db; seq 9 >app.db-wal; truncate -s 1G sparse; echo end >>sparse
            for n in $(seq 300); do echo $n >many/$n; done; cd ..; cp -a old new";
        let overwrite =
            "printf x | dd of=old/a/b/rows bs=1 seek=200000 conv=notrunc; touch -r new/a/b/rows old/a/b/rows";
        for (change, expected) in [
            (":", false),
            ("seq 9 >>new/log; echo later >new/other; touch new/app.db; mkfifo old/pipe", false),
            ("echo lost >>old/log; echo other >>new/log", true),
            (overwrite, true),
            ("echo lost >old/many/99; echo lost >old/a/new", true),
            ("echo lost >old/app.db-wal", true),
            ("ln -sf app.db old/link", true),
            ("rm new/log; mkfifo new/log", true),
            ("printf x | dd of=new/sparse bs=1 seek=9999999 conv=notrunc", true),
        ] {
            let node = tempfile::tempdir().unwrap();
            shell(node.path(), &format!("{start}; {change}"));
            let [old, new, kept] =
                ["old", "new", "kept"].map(|name| Root::open(&node.path().join(name)).unwrap());
            assert_eq!(differs(&old, &new), expected, "{change}");
            copy(&old, &kept, &|_| Ok(()), &mut |_| Ok(())).unwrap();
            shell(
                node.path(),
                "diff -r --no-dereference -x pipe -x sparse old kept; [ $(du -sk kept | cut -f1) -lt 4000 ]",
            );
            assert_eq!(shell(node.path(), "tail -c 4 kept/sparse"), "end\n");
        }
    }

    #[test]
    fn a_copy_asks_for_its_room_first_and_takes_no_more_for_hard_links() {
        // It has no reflinks.
        let node = tempfile::tempdir_in("/dev/shm").unwrap();
        shell(node.path(), "mkdir -p old/d new; head -c 3000000 /dev/urandom >old/d/a; ln old/d/a old/z");
        let [old, new] = ["old", "new"].map(|name| Root::open(&node.path().join(name)).unwrap());
        let refuse = |bytes: u64| Err(io::Error::other(format!("{} MB", bytes / 1_000_000)));
        assert_eq!(copy(&old, &new, &refuse, &mut |_| Ok(())).unwrap_err().message, "3 MB");
        assert_eq!(disk_usage(&new).unwrap(), 0);
        copy(&old, &new, &|_| Ok(()), &mut |_| Ok(())).unwrap();
        shell(node.path(), "diff -r old new; [ new/d/a -ef new/z ]");
    }

    #[test]
    fn a_single_file_is_compared_under_its_stored_name() {
        let node = tempfile::tempdir().unwrap();
        shell(node.path(), "mkdir old; seq 9 | tee old/db.quorate-file >db");
        let old = Root::open(&node.path().join("old")).unwrap();
        let successor = Root::open_file(&node.path().join("db")).unwrap();
        assert!(!differs(&old, &successor));
        shell(node.path(), "echo lost >>old/db.quorate-file");
        assert!(differs(&old, &successor));
    }
}
