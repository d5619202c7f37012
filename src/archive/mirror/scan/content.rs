//! Compares the blocks of a file with those at the cursor.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::{io, thread};

use rustix::fs::{Advice, SeekFrom, fadvise, seek};
use rustix::io::Errno;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::Scanner;
use crate::error::{Context, Error, Result};
use crate::mirror::record::{Block, Record};
use crate::mirror::written::Touched;
use crate::mirror::{BLOCK_SIZE, PAGE_SIZE};

const PAGE_HASH_BYTES: usize = 8;
/// From this size on, a file is worth several threads in a pause, and is not left in the page cache of a copy.
const LARGE_FILE: u64 = 16 << 20;
/// The blocks that threads hash between two reports of progress.
const WINDOW: u64 = 2048;
/// More would wait for the memory bus.
const MAX_THREADS: usize = 8;

type Hash = [u8; 16];

impl Scanner<'_> {
    /// Leaves the cursor at the end of the file.
    pub(in crate::mirror) fn content(
        &mut self,
        file: &File,
        size: u64,
        path: &[u8],
        is_known: bool,
    ) -> Result<()> {
        let is_large = size >= LARGE_FILE;
        let is_dense = || file.metadata().is_ok_and(|found| found.blocks() * 512 >= size / 2);
        if is_large && is_known && self.clones.is_some() && is_dense() {
            self.read_in_parallel(file, size, path)?;
        } else {
            self.read_from(0, file, size, path, is_known)?;
        }
        if is_large && self.options.written.is_some() {
            // Nothing reads a copy. The cache would also keep it in large folios, each of which one written page makes dirty.
            let _only_advice = fadvise(file, 0, None, Advice::DontNeed);
        }
        self.end_content(size, is_known)
    }

    /// Like [`Self::content`], but takes the blocks that no patch has written from the cursor.
    pub(super) fn touched_content(
        &mut self,
        file: &File,
        size: u64,
        path: &[u8],
        touched: &Touched,
    ) -> Result<()> {
        let _only_advice = fadvise(file, 0, None, Advice::Random);
        for &index in touched.blocks.range(..touched.resized_from) {
            self.keep_blocks_before(index)?;
            self.read(index, file, size, path, true)?;
            self.zero_before(index + 1, true)?;
        }
        self.keep_blocks_before(touched.resized_from)?;
        self.read_from(touched.resized_from, file, size, path, true)?;
        self.end_content(size, true)
    }

    fn keep_blocks_before(&mut self, end: u64) -> Result<()> {
        while let Some(block) = self.old_block(true, |old| old.index < end)? {
            self.new.push(Record::Block(block))?;
        }
        Ok(())
    }

    fn old_block(&mut self, is_known: bool, is_wanted: impl Fn(&Block) -> bool) -> Result<Option<Block>> {
        self.cursor(is_known).map_or(Ok(None), |cursor| cursor.block_if(is_wanted))
    }

    fn end_content(&mut self, size: u64, is_known: bool) -> Result<()> {
        self.zero_before(size.div_ceil(BLOCK_SIZE), is_known)?;
        // The rest lies beyond the new end.
        while self.old_block(is_known, |_| true)?.is_some() {}
        Ok(())
    }

    fn read_from(
        &mut self,
        mut index: u64,
        file: &File,
        size: u64,
        path: &[u8],
        is_known: bool,
    ) -> Result<()> {
        // Whether `index` may lie in a hole.
        let mut may_skip = size > BLOCK_SIZE;
        while index * BLOCK_SIZE < size {
            if std::mem::take(&mut may_skip) {
                index = next_data(file, index * BLOCK_SIZE, size).context("read", path)?;
                continue;
            }
            may_skip = !self.read(index, file, size, path, is_known)?;
            index += 1;
        }
        Ok(())
    }

    /// Uses the cores that the paused writers have left, and reads only the changed blocks again.
    fn read_in_parallel(&mut self, file: &File, size: u64, path: &[u8]) -> Result<()> {
        let needs_pages = self.keeps_page_hashes();
        for first in (0..size.div_ceil(BLOCK_SIZE)).step_by(WINDOW as usize) {
            for (index, hash) in (first..).zip(hash_window(file, size, first).context("read", path)?) {
                let Some(hash) = hash else { continue };
                self.zero_before(index, true)?;
                let is_equal = |old: &Block| {
                    old.index == index && old.bytes == hash && !(needs_pages && old.page_hashes.is_empty())
                };
                match self.old_block(true, is_equal)? {
                    Some(old) => self.new.push(Record::Block(old))?,
                    None => drop(self.read(index, file, size, path, true)?),
                }
            }
            (self.progress)(0).map_err(Error::stream)?;
        }
        Ok(())
    }

    /// Returns false for a block of zeros, which is left to [`Self::zero_before`].
    fn read(&mut self, index: u64, file: &File, size: u64, path: &[u8], is_known: bool) -> Result<bool> {
        let length = block_length(size, index);
        read_block(file, &mut self.buffer[..length], index * BLOCK_SIZE).context("read", path)?;
        (self.progress)(length as u64).map_err(Error::stream)?;
        if is_zero(&self.buffer[..length]) {
            return Ok(false);
        }
        self.block(index, length, is_known).map(|()| true)
    }

    fn keeps_page_hashes(&self) -> bool {
        self.options.sends_pages && self.is_own
    }

    /// Handles the block in the buffer, which is not all zeros.
    fn block(&mut self, index: u64, length: usize, is_known: bool) -> Result<()> {
        self.zero_before(index, is_known)?;
        let old = self.old_block(is_known, |old| old.index == index)?;
        // Most files never change, and need no hashes of pages.
        let needs_pages = is_known && self.keeps_page_hashes();
        let content = &self.buffer[..length];
        let hash = xxh3_128(content).to_le_bytes().to_vec();
        let is_equal = old.as_ref().is_some_and(|old| old.bytes == hash);
        let page_hashes = match &old {
            Some(old) if is_equal && !old.page_hashes.is_empty() => old.page_hashes.clone(),
            _ if needs_pages => pages(content).flat_map(|page| xxh3_64(page).to_le_bytes()).collect(),
            _ => Vec::new(),
        };
        if !is_equal {
            let changed =
                if needs_pages { changed_pages(content, &page_hashes, old.as_ref()) } else { Vec::new() };
            if changed.is_empty() || changed.len() == pages(content).len() {
                self.sink.push(|| Record::Block(Block::new(index, content.to_vec())))?;
            } else {
                let first_page = index * (BLOCK_SIZE / PAGE_SIZE);
                for (number, page) in changed {
                    self.sink.push(|| Record::Page(Block::new(first_page + number as u64, page.to_vec())))?;
                }
            }
        }
        self.new.push(Record::Block(Block { index, bytes: hash, page_hashes }))
    }

    /// Clears the blocks before `end` that had data and have not been seen to have any now.
    fn zero_before(&mut self, end: u64, is_known: bool) -> Result<()> {
        while let Some(old) = self.old_block(is_known, |old| old.index < end)? {
            self.sink.push(|| Record::Block(Block::new(old.index, Vec::new())))?;
        }
        Ok(())
    }
}

fn pages(block: &[u8]) -> std::slice::Chunks<'_, u8> {
    block.chunks(PAGE_SIZE as usize)
}

/// The pages that differ from `old`, or from zeros if there is none, with their numbers.
fn changed_pages<'a>(content: &'a [u8], hashes: &[u8], old: Option<&Block>) -> Vec<(usize, &'a [u8])> {
    let differs = |(number, page): &(usize, &[u8])| {
        let range = number * PAGE_HASH_BYTES..(number + 1) * PAGE_HASH_BYTES;
        old.map_or_else(|| !is_zero(page), |old| old.page_hashes.get(range.clone()) != hashes.get(range))
    };
    pages(content).enumerate().filter(differs).collect()
}

/// The hashes of the blocks from `first` on. A block of zeros has none.
fn hash_window(file: &File, size: u64, first: u64) -> io::Result<Vec<Option<Hash>>> {
    let mut hashes = vec![None; (size.div_ceil(BLOCK_SIZE) - first).min(WINDOW) as usize];
    let threads = thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    let share = hashes.len().div_ceil(threads);
    let hash_all = |hashes: &mut [Option<Hash>], first: u64| {
        let mut buffer = vec![0; BLOCK_SIZE as usize];
        for (index, hash) in (first..).zip(hashes) {
            let block = &mut buffer[..block_length(size, index)];
            read_block(file, block, index * BLOCK_SIZE)?;
            *hash = (!is_zero(block)).then(|| xxh3_128(block).to_le_bytes());
        }
        io::Result::Ok(())
    };
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for (hashes, first) in hashes.chunks_mut(share).zip((first..).step_by(share)) {
            workers.push(thread::Builder::new().spawn_scoped(scope, move || hash_all(hashes, first))?);
        }
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().map_err(|_| io::Error::other("a thread has panicked"))?)
    })?;
    Ok(hashes)
}

fn block_length(size: u64, index: u64) -> usize {
    (size - index * BLOCK_SIZE).min(BLOCK_SIZE) as usize
}

/// The first block from `offset` on that may have data.
fn next_data(file: &File, offset: u64, size: u64) -> Result<u64, Errno> {
    match seek(file, SeekFrom::Data(offset)) {
        Ok(data) => Ok(data.clamp(offset, size) / BLOCK_SIZE),
        Err(Errno::NXIO) => Ok(size.div_ceil(BLOCK_SIZE)),
        Err(Errno::INVAL | Errno::NOTSUP | Errno::NOTTY) => Ok(offset / BLOCK_SIZE),
        Err(error) => Err(error),
    }
}

/// What a file has lost since its size was read counts as zeros.
fn read_block(file: &File, block: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < block.len() {
        match file.read_at(&mut block[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    block[filled..].fill(0);
    Ok(())
}

fn is_zero(block: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK_SIZE as usize] = [0; BLOCK_SIZE as usize];
    block == &ZEROS[..block.len()]
}
