//! The write-ahead log and the records in it. The first byte selects a scenario, and the rest are its choices.

#![no_main]

// Included by path, because the public interface would open sled for every input.
#[expect(dead_code, reason = "the target rotates segments by itself")]
#[path = "../../../src/storage/journal.rs"]
mod journal;
#[expect(dead_code, reason = "the target only decodes")]
#[path = "../../../src/storage/record.rs"]
mod record;
#[expect(dead_code, reason = "the target's journal has no reserve")]
#[path = "../../../src/storage/reserve.rs"]
mod reserve;

/// What `journal` imports from its crate.
mod backend {
    pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

    #[derive(Debug, Clone, Default, PartialEq)]
    pub(crate) struct Batch {
        pub(crate) meta: Vec<Change>,
        pub(crate) log: Vec<Change>,
    }
}

use std::fs;
use std::path::PathBuf;

use backend::Batch;
use journal::{Journal, Position, Written};
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;
use quorate_fuzz::{scratch, within_memory};
use record::Record;

const MAX_MEMORY: usize = 4 << 20;
/// Enough for any history, so that the journal does not preallocate a megabyte for each input.
const FILE_BYTES: usize = 8 << 10;
const MAX_STEPS: usize = 24;

/// The synced batches, each with the position before it.
type History = Vec<(Position, Batch)>;

fuzz_target!(|data: &[u8]| {
    let Some((scenario, choices)) = data.split_first() else { return };
    let mut choices = Unstructured::new(choices);
    let _out_of_choices = match scenario % 4 {
        0 => intact(&mut choices),
        1 => damaged(&mut choices),
        2 => arbitrary_frames(&mut choices),
        _ => arbitrary_record(choices),
    };
});

fn paths() -> [PathBuf; 2] {
    ["journal.0", "journal.1"].map(|name| scratch().join(name))
}

fn store(files: &[Vec<u8>; 2]) {
    paths().iter().zip(files).for_each(|(path, content)| fs::write(path, content).unwrap());
}

fn open(checkpoint: Option<Position>) -> (Journal, Written) {
    within_memory(MAX_MEMORY, || Journal::open(scratch(), checkpoint)).unwrap()
}

/// A frame with a valid checksum.
fn frame(segment: u64, number: u32, before: u32, payload: &[u8]) -> Vec<u8> {
    let length = payload.len() as u32;
    let head =
        [&length.to_le_bytes()[..], &segment.to_le_bytes(), &number.to_le_bytes(), &before.to_le_bytes()];
    let head = head.concat();
    let checksum = crc32fast::hash(&[&head, payload].concat());
    [b"QJ01", &head[..], &checksum.to_le_bytes(), payload].concat()
}

/// Writes and rotates. Returns a checkpoint that the store could have reached, and the batches after it.
fn write(choices: &mut Unstructured<'_>, with_lookalikes: bool) -> Result<(Position, History)> {
    store(&[vec![0; FILE_BYTES], vec![0; FILE_BYTES]]);
    let (mut journal, _) = open(Some(Position::start_of(1)));
    let mut history = History::new();
    for step in 0..choices.int_in_range(0..=MAX_STEPS)? {
        let position = journal.position();
        if position.frames > 0 && choices.ratio(1, 4)? {
            journal.rotate();
            continue;
        }
        let mut value = vec![step as u8; choices.int_in_range(0..=63)?];
        // Users choose the bytes of values, and those of an old segment stay in the file.
        if with_lookalikes && choices.arbitrary()? {
            value.extend(frame(position.segment + 2, choices.int_in_range(0..=3)?, 0, &[]));
        }
        let change = (vec![step as u8], choices.ratio(7, 8)?.then_some(value));
        let mut batch = Batch::default();
        if choices.arbitrary()? { &mut batch.meta } else { &mut batch.log }.push(change);
        journal.add(&batch);
        journal.sync().unwrap();
        history.push((position, batch));
    }
    // Only the two newest segments may be needed.
    let end = journal.position();
    history.retain(|(position, _)| position.segment + 1 >= end.segment);
    let pending = history.split_off(choices.int_in_range(0..=history.len())?);
    Ok((pending.first().map_or(end, |(position, _)| *position), pending))
}

fn batches(history: History) -> Vec<Batch> {
    history.into_iter().map(|(_, batch)| batch).collect()
}

/// Exactly the batches after the checkpoint are replayed.
fn intact(choices: &mut Unstructured<'_>) -> Result<()> {
    let (checkpoint, pending) = write(choices, true)?;
    let (_, written) = open(Some(checkpoint));
    assert_eq!(written.gap, None);
    assert_eq!(written.batches, batches(pending));
    Ok(())
}

/// After any damage, what is replayed is a prefix of the batches after the checkpoint.
fn damaged(choices: &mut Unstructured<'_>) -> Result<()> {
    let (checkpoint, pending) = write(choices, false)?;
    let mut files = paths().map(|path| fs::read(path).unwrap());
    for _ in 0..choices.int_in_range(1..=4)? {
        damage(choices, &mut files)?;
    }
    store(&files);
    let (_, written) = open(Some(checkpoint));
    let expected = batches(pending);
    assert!(expected.starts_with(&written.batches), "{written:?} is not a prefix of {expected:?}");
    Ok(())
}

/// A fault of the device. It writes no bytes of the fuzzer's choice, because the fuzzer can solve a checksum.
fn damage(choices: &mut Unstructured<'_>, files: &mut [Vec<u8>; 2]) -> Result<()> {
    let file = &mut files[choices.int_in_range(0..=1)?];
    let start = choices.int_in_range(0..=1023)?.min(file.len());
    let end = (start + choices.int_in_range(1..=512)?).min(file.len());
    match choices.int_in_range(0..=3)? {
        0 => file.truncate(start),
        1 => file[start..end].fill(0),
        2 if start < end => file[start] ^= 1 << choices.int_in_range(0..=7)?,
        _ => file.copy_within(start..end, choices.int_in_range(0..=start)?),
    }
    Ok(())
}

/// Frames with valid checksums and any content cause no panic, and no segment number is reused.
fn arbitrary_frames(choices: &mut Unstructured<'_>) -> Result<()> {
    let mut files = [Vec::new(), Vec::new()];
    for file in &mut files {
        let segment = choices.arbitrary()?;
        for number in 0..choices.int_in_range(0..=3)? {
            file.extend(frame(segment, number, choices.int_in_range(0..=3)?, choices.arbitrary()?));
        }
        file.extend(choices.arbitrary::<&[u8]>()?);
    }
    store(&files);
    let checkpoint = Position { segment: choices.int_in_range(1..=4)?, frames: choices.int_in_range(0..=3)? };
    let checkpoint = choices.arbitrary::<bool>()?.then_some(checkpoint);
    let next = open(checkpoint).0.position();
    assert!(
        checkpoint.is_none_or(|at| next == at || next.segment > at.segment),
        "{next:?} after {checkpoint:?}"
    );
    Ok(())
}

/// A record that decodes can be encoded and decoded again.
fn arbitrary_record(mut choices: Unstructured<'_>) -> Result<()> {
    let key = record::key(choices.arbitrary()?, choices.arbitrary()?);
    let content = choices.take_rest();
    let value = [content, &crc32fast::hash(content).to_le_bytes()].concat();
    if let Ok(record) = within_memory(MAX_MEMORY, || Record::decode(&key, value.into())) {
        assert!(record.end() > record.first);
        assert_eq!(Record::decode(&key, record.encode().into()), Ok(record));
    }
    Ok(())
}
