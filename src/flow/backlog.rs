//! The part of a byte stream that has not been acknowledged.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};

use crate::WINDOW_BYTES;

/// Bounds the memory that tiny chunks take.
const MAX_CHUNKS: usize = 4096;

/// Unacknowledged chunks by their offsets in a stream. Each has a tag, such as the output that it belongs to.
#[derive(Debug, Default)]
pub struct Backlog<T> {
    chunks: VecDeque<Chunk<T>>,
    end: u64,
}

#[derive(Debug)]
struct Chunk<T> {
    offset: u64,
    tag: T,
    data: Bytes,
}

impl<T> Chunk<T> {
    fn end(&self) -> u64 {
        self.offset.saturating_add(self.data.len() as u64)
    }

    /// How many of its bytes precede `offset`.
    fn bytes_before(&self, offset: u64) -> usize {
        usize::try_from(offset.saturating_sub(self.offset)).unwrap_or(usize::MAX).min(self.data.len())
    }
}

impl<T: Copy> Backlog<T> {
    /// An empty backlog of a stream that has reached `offset`.
    #[must_use]
    pub const fn at(offset: u64) -> Self {
        Self { chunks: VecDeque::new(), end: offset }
    }

    /// The offset of the first byte that has not been acknowledged.
    #[must_use]
    pub fn start(&self) -> u64 {
        self.chunks.front().map_or(self.end, |chunk| chunk.offset)
    }

    /// The offset after the last byte.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.end
    }

    /// Whether the sender must wait for an acknowledgement.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.end - self.start() >= WINDOW_BYTES || self.chunks.len() >= MAX_CHUNKS
    }

    /// Appends a chunk, even if the backlog is full.
    pub fn push(&mut self, tag: T, data: Bytes) {
        let chunk = Chunk { offset: self.end, tag, data };
        if chunk.end() > self.end {
            self.end = chunk.end();
            self.chunks.push_back(chunk);
        }
    }

    /// Drops everything before `offset`.
    pub fn acknowledge(&mut self, offset: u64) {
        let passed = self.chunks.partition_point(|chunk| chunk.end() <= offset);
        self.chunks.drain(..passed);
        if let Some(first) = self.chunks.front_mut() {
            first.data.advance(first.bytes_before(offset));
            first.offset = first.offset.max(offset);
        }
    }

    /// The rest of the chunk that contains `offset`, if the backlog has it.
    #[must_use]
    pub fn get(&self, offset: u64) -> Option<(T, Bytes)> {
        let index = self.chunks.partition_point(|chunk| chunk.end() <= offset);
        let chunk = self.chunks.get(index).filter(|chunk| chunk.offset <= offset)?;
        Some((chunk.tag, chunk.data.slice(chunk.bytes_before(offset)..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_can_be_read_again_until_they_are_acknowledged() {
        let mut backlog = Backlog::at(10);
        backlog.push('a', "abc".into());
        backlog.push('-', Bytes::new());
        backlog.push('b', "de".into());
        assert_eq!(backlog.get(11), Some(('a', "bc".into())));
        assert_eq!(backlog.get(13), Some(('b', "de".into())));
        assert_eq!([backlog.get(9), backlog.get(15)], [None, None]);

        backlog.acknowledge(12);
        backlog.acknowledge(3);
        assert_eq!((backlog.start(), backlog.get(11)), (12, None));
        assert_eq!(backlog.get(12), Some(('a', "c".into())));

        backlog.acknowledge(u64::MAX);
        assert_eq!((backlog.start(), backlog.end()), (15, 15));
    }

    #[test]
    fn it_fills_up_by_bytes_or_by_chunks() {
        for (size, count) in [(WINDOW_BYTES as usize / 4, 4), (1, MAX_CHUNKS)] {
            let mut backlog = Backlog::default();
            for _ in 0..count {
                assert!(!backlog.is_full());
                backlog.push((), vec![0; size].into());
            }
            assert!(backlog.is_full());
            backlog.acknowledge(1);
            assert!(!backlog.is_full());
        }
    }
}
