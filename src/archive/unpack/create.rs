//! Creates the entries that are not directories.

use std::fs::File;
use std::os::unix::fs::FileExt;

use rustix::fs::{self, AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::session::Session;
use super::staged::{Staged, Target};
use super::{attributes, durability};
use crate::entry::{Attributes, Layout, Special};
use crate::error::{Context, Error, Result, quote};
use crate::format::Reader;
use crate::node::Node;
use crate::root::refuse_kernel_file_system;

pub(super) fn file(
    target: Target,
    layout: &Layout,
    attributes: &Attributes,
    reader: &mut Reader,
    session: &mut Session,
) -> Result<()> {
    let path = target.path;
    let staged = Staged::new(target, FileType::RegularFile, session)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let fd =
        fs::openat(target.parent, staged.name(), flags, Mode::RUSR | Mode::WUSR).context("create", path)?;
    let file = File::from(fd);
    if layout.is_sparse() {
        file.set_len(layout.size).context("write", path)?;
    }
    for (offset, length) in layout.chunks(session.buffer.len()) {
        let chunk = &mut session.buffer[..length];
        reader.read_data(chunk)?;
        file.write_all_at(chunk, offset).context("write", path)?;
    }
    let node = Node::from_fd(file.into());
    attributes::apply(&node, attributes, path, session)?;
    if target.is_in_use(session)? {
        durability::sync_now(&node).context("sync", path)?;
    } else {
        session.durability.add(&node).context("sync", path)?;
    }
    staged.commit()
}

pub(super) fn symlink(
    target: Target,
    link: &[u8],
    attributes: &Attributes,
    session: &mut Session,
) -> Result<()> {
    let staged = Staged::new(target, FileType::Symlink, session)?;
    fs::symlinkat(link, target.parent, staged.name()).context("create", target.path)?;
    attributes::apply(&staged.open(FileType::Symlink)?, attributes, target.path, session)?;
    staged.commit()
}

pub(super) fn special(
    target: Target,
    special: Special,
    attributes: &Attributes,
    session: &mut Session,
) -> Result<()> {
    let staged = Staged::new(target, special.file_type, session)?;
    match target.parent.create_special(staged.name(), special) {
        Err(error @ (Errno::PERM | Errno::NOTSUP | Errno::INVAL | Errno::NOSYS)) => {
            session.skipped_special = true;
            return session.tolerate(Err(Error::system("create the special file", target.path, error)));
        }
        result => result.context("create", target.path)?,
    }
    attributes::apply(&staged.open(special.file_type)?, attributes, target.path, session)?;
    staged.commit()
}

/// `source` holds the components of the existing name, below `base`.
pub(super) fn hard_link(target: Target, base: &Node, source: &[&[u8]], session: &mut Session) -> Result<()> {
    let path = target.path;
    let refuse = |problem| {
        let source = quote(&source.join(&b'/'));
        Error::invalid_entry(path, format!("links to {source}, which {problem}; create the archive again"))
    };
    let (&name, parents) = source.split_last().ok_or_else(|| refuse("is a directory"))?;
    let mut parent = None;
    for component in parents {
        let node =
            find(parent.as_ref().unwrap_or(base), component, path)?.ok_or_else(|| refuse("is missing"))?;
        if !node.status().context("inspect", path)?.file_type.is_dir() {
            return Err(refuse("passes through a symlink or a file"));
        }
        parent = Some(node);
    }
    let parent = parent.as_ref().unwrap_or(base);
    let Some(node) = find(parent, name, path)? else {
        if !session.skipped_special {
            return Err(refuse("is missing"));
        }
        session.report.warn_about(path, "was skipped, because it links to an entry that was not created");
        return Ok(());
    };
    let file_type = node.status().context("inspect", path)?.file_type;
    if file_type.is_dir() {
        return Err(refuse("is a directory"));
    }
    let staged = Staged::new(target, file_type, session)?;
    fs::linkat(parent, name, target.parent, staged.name(), AtFlags::empty())
        .context("create the hard link", path)?;
    if file_type.is_file() && target.is_in_use(session)? {
        node.open_for_reading().and_then(durability::sync_now).context("sync", path)?;
    }
    staged.commit()
}

fn find(parent: &Node, name: &[u8], link: &[u8]) -> Result<Option<Node>> {
    let node = match Node::open(parent, name) {
        Err(Errno::NOENT) => return Ok(None),
        result => result.context("open the target of", link)?,
    };
    refuse_kernel_file_system(&node, link)?;
    Ok(Some(node))
}
