//! Estimates the space that patches take on the disk of a copy, before they change it.

use std::fs::File;
use std::io::Read;

use rustix::fs::{SeekFrom, seek};

use super::record::{Block, Depth, Entry, Reader, Record};
use super::release::is_name;
use super::{BLOCK_SIZE, PAGE_SIZE, holding, top, usage_of};
use crate::error::{Context, Error, Result};
use crate::node::{Node, Status};
use crate::root::Root;

/// The share of a name in its directory.
const NAME_BYTES: u64 = 64;

/// How much a tree grows by patches that are applied one after the other.
#[derive(Debug, Default)]
pub struct Demand {
    growth: i128,
    peak: i128,
}

/// What the tree has for an open entry of a patch.
enum Existing {
    Nothing,
    Directory(Node),
    File(File),
}

/// The bytes that one patch takes and frees.
#[derive(Default)]
struct Balance {
    taken: u64,
    freed: u64,
    /// What counts as freed at its old name, but stays.
    renamed: u64,
}

impl Demand {
    /// The most by which the tree exceeds its present size at any time.
    #[must_use]
    pub fn peak_bytes(&self) -> u64 {
        u64::try_from(self.peak).unwrap_or(u64::MAX)
    }

    /// Adds the next patch. The tree has none of them yet, so data that several of them write counts more than once.
    pub fn add(&mut self, root: &Root, patch: &mut dyn Read) -> Result<(), Error> {
        let mut reader = Reader::new(patch);
        let mut depth = Depth::default();
        let mut balance = Balance::default();
        let mut open = Vec::new();
        let mut source = None;
        loop {
            let record = reader.next_record()?;
            if depth.follow(&record)? {
                break;
            }
            let parent = match open.last() {
                Some(Existing::Directory(parent)) => Some(parent),
                _ => None,
            };
            match record {
                Record::Entry(_) if open.is_empty() => open.push(Existing::Directory(top(root)?)),
                Record::Entry(entry) if entry.opens() => {
                    let existing = balance.enter(parent, &entry, source.take())?;
                    open.push(existing);
                }
                Record::Entry(_) => {}
                Record::Remove(name) => balance.free(parent, &name)?,
                Record::Rename(path) => source = Some(balance.rename(root, &path)?),
                Record::Block(block) => balance.write(open.last(), &block, BLOCK_SIZE),
                Record::Page(page) => balance.write(open.last(), &page, PAGE_SIZE),
                Record::End(_) => drop(open.pop()),
            }
        }
        // Space is released before any is taken.
        self.growth += i128::from(balance.taken) - i128::from(balance.freed.saturating_sub(balance.renamed));
        self.peak = self.peak.max(self.growth);
        Ok(())
    }
}

impl Balance {
    fn free(&mut self, parent: Option<&Node>, name: &[u8]) -> Result<()> {
        if let Some(parent) = parent.filter(|_| is_name(name)) {
            self.freed = self.freed.saturating_add(usage_of(parent, name, 0)?);
        }
        Ok(())
    }

    fn rename(&mut self, root: &Root, path: &[u8]) -> Result<Existing> {
        self.taken += 2 * NAME_BYTES;
        // An earlier patch may create it.
        let Ok((parent, name)) = holding::locate(root, path) else { return Ok(Existing::Nothing) };
        self.renamed = self.renamed.saturating_add(usage_of(&parent, name, 0)?);
        existing(&parent, name)
    }

    fn enter(&mut self, parent: Option<&Node>, entry: &Entry, source: Option<Existing>) -> Result<Existing> {
        let name = entry.name.as_slice();
        let found = parent.filter(|_| is_name(name)).map(|parent| Status::find(parent, name));
        let found = found.transpose().context("inspect", name)?.flatten();
        let kept = found.filter(|found| source.is_none() && entry.keeps(found.file_type));
        let Some((parent, kept)) = parent.zip(kept) else {
            self.free(parent, name)?;
            self.taken += if entry.file_type().is_dir() { PAGE_SIZE } else { NAME_BYTES };
            return Ok(source.unwrap_or(Existing::Nothing));
        };
        if kept.file_type.is_file() && entry.size < kept.size {
            self.freed = self.freed.saturating_add(usage_of(parent, name, 0)?.saturating_sub(entry.size));
        }
        existing(parent, name)
    }

    fn write(&mut self, open: Option<&Existing>, block: &Block, unit: u64) {
        let offset = block.index.saturating_mul(unit);
        let has_data = |file: &File, offset| seek(file, SeekFrom::Data(offset)) == Ok(offset);
        let pages = (0..block.bytes.len() as u64).step_by(PAGE_SIZE as usize);
        let new_pages = pages.filter(|page| match open {
            Some(Existing::File(file)) => !has_data(file, offset.saturating_add(*page)),
            _ => true,
        });
        self.taken += new_pages.count() as u64 * PAGE_SIZE;
    }
}

fn existing(parent: &Node, name: &[u8]) -> Result<Existing> {
    let Ok(node) = Node::open(parent, name) else { return Ok(Existing::Nothing) };
    let file_type = node.status().context("inspect", name)?.file_type;
    if file_type.is_file() {
        return Ok(Existing::File(node.open_for_reading().context("open", name)?.into()));
    }
    Ok(if file_type.is_dir() { Existing::Directory(node) } else { Existing::Nothing })
}
