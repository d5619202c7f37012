//! The open directories from the base down to the current entry.
//!
//! A directory gets its attributes at once. Filling it disturbs its mtime and may need a wider mode, so both are saved
//! on entering and put back on leaving. Entries can thus come in any order, without a list of directories to fix later.

use std::collections::BTreeSet;

use rustix::fs::{self, Mode, Timespec};
use rustix::io::Errno;

use super::attributes;
use super::session::Session;
use crate::entry::Attributes;
use crate::error::{Context, Error, ErrorKind, Result, quote};
use crate::node::{InodeId, Node};
use crate::root::refuse_kernel_file_system;

const OWNER_ACCESS: u32 = 0o700;

pub(super) struct Cursor {
    base: Node,
    levels: Vec<Level>,
    /// The new directories whose parent existed before. All below them is new too.
    new_trees: BTreeSet<InodeId>,
}

struct Level {
    name: Vec<u8>,
    node: Node,
    /// `None` for a directory that existed before, whose attributes are left alone.
    saved: Option<Saved>,
}

struct Saved {
    mtime: Timespec,
    /// Set if the mode had to be widened.
    mode: Option<u32>,
}

impl Cursor {
    pub(super) fn new(base: Node, session: &mut Session) -> Result<Self> {
        if session.is_restore {
            // `syncfs` reports the write errors that happen after its descriptor was opened.
            session.durability.add_directory(base.open_for_reading(), b".")?;
        }
        Ok(Self { base, levels: Vec::new(), new_trees: BTreeSet::new() })
    }

    pub(super) fn base(&self) -> &Node {
        &self.base
    }

    pub(super) fn directory(&self) -> &Node {
        self.levels.last().map_or(&self.base, |level| &level.node)
    }

    /// Moves to the parent of `entry`, and creates the directories that are missing.
    pub(super) fn move_to(&mut self, parents: &[&[u8]], entry: &[u8], session: &mut Session) -> Result<()> {
        let shared = self.levels.iter().zip(parents).take_while(|(level, name)| level.name == **name).count();
        while self.levels.len() > shared {
            self.leave(session)?;
        }
        parents[shared..].iter().try_for_each(|name| self.enter(name, None, entry, session))
    }

    /// Enters a directory, creating it if necessary. Without attributes, it is only a parent of `entry`.
    pub(super) fn enter(
        &mut self,
        name: &[u8],
        attributes: Option<&Attributes>,
        entry: &[u8],
        session: &mut Session,
    ) -> Result<()> {
        let path = &self.path_of(name);
        let created = match fs::mkdirat(self.directory(), name, Mode::RWXU) {
            Ok(()) => true,
            Err(Errno::EXIST) => false,
            Err(error) => return Err(Error::system("create", path, error)),
        };
        let node = Node::open(self.directory(), name).context("open", path)?;
        let status = node.status().context("inspect", path)?;
        if status.file_type.is_symlink() && attributes.is_none() {
            let problem =
                format!("passes through the symlink {}; archive it under its real path", quote(path));
            return Err(Error::invalid_entry(entry, problem));
        }
        if !status.file_type.is_dir() {
            let problem =
                "is not a directory and cannot be replaced by one; remove it, or choose another destination";
            return Err(Error::about(ErrorKind::Conflict, path, problem));
        }
        refuse_kernel_file_system(&node, path)?;

        let is_parent_new = self.levels.last().map_or(session.is_restore, |level| level.saved.is_some());
        if created && !is_parent_new {
            self.new_trees.insert(status.id);
        }
        let is_new = is_parent_new || self.new_trees.contains(&status.id);
        match attributes {
            Some(attributes) if is_new => attributes::apply(&node, attributes, path, session)?,
            None if created => attributes::apply(&node, &attributes::implied(&status), path, session)?,
            _ => {}
        }
        let saved = is_new.then(|| save(&node, path, session)).transpose()?;
        self.levels.push(Level { name: name.to_vec(), node, saved });
        Ok(())
    }

    pub(super) fn finish(
        mut self,
        base_attributes: Option<&Attributes>,
        session: &mut Session,
    ) -> Result<()> {
        self.move_to(&[], b".", session)?;
        let opened = self.base.open_for_reading();
        if let Some(attributes) = base_attributes.filter(|_| session.is_restore) {
            attributes::apply(&self.base, attributes, b".", session)?;
        }
        session.durability.add_directory(opened, b".")
    }

    fn leave(&mut self, session: &mut Session) -> Result<()> {
        let Some(Level { name, node, saved }) = self.levels.pop() else {
            return Ok(());
        };
        let path = &self.path_of(&name);
        // The saved mode may forbid this.
        let opened = node.open_for_reading();
        if let Some(saved) = saved {
            session.tolerate(node.set_mtime(saved.mtime).context("set the mtime of", path))?;
            if let Some(mode) = saved.mode {
                session.tolerate(node.set_mode(mode).context("set the mode of", path))?;
            }
        }
        session.durability.add_directory(opened, path)
    }

    fn path_of(&self, name: &[u8]) -> Vec<u8> {
        let parents = self.levels.iter().map(|level| level.name.as_slice());
        parents.chain([name]).collect::<Vec<_>>().join(&b'/')
    }
}

fn save(directory: &Node, path: &[u8], session: &Session) -> Result<Saved> {
    let status = directory.status().context("inspect", path)?;
    let lacks_access = !session.is_root && status.mode & OWNER_ACCESS != OWNER_ACCESS;
    if lacks_access {
        directory.set_mode(status.mode | OWNER_ACCESS).context("set the mode of", path)?;
    }
    Ok(Saved { mtime: status.mtime, mode: lacks_access.then_some(status.mode) })
}
