//! Reads process logs. See `shim/log.rs` for the format.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use prost::bytes::Bytes;
use quorate_wire::status::ApiError;
use tokio::sync::mpsc;

use super::{ProcessRuntime, observe};
use crate::fault::Fault;
use crate::observed::Observed;
use crate::shim::log::{OUTPUT, base_of, numbered};
use crate::streams::{LogItem, LogLine, LogRead, MAX_PIECE, bad_cursor, failed, no_log};
use crate::unit::Unit;

/// Polling interval when following.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Read buffer size.
const CHUNK: u64 = 256 * 1024;
/// The longest record that a shim writes. Longer data is split.
const MAX_RECORD: usize = MAX_PIECE + 64;

/// The result of one read.
#[derive(Debug, Default)]
struct Chunk {
    lines: Vec<LogLine>,
    /// The offset after these lines.
    next: u64,
    /// Whether unread data was rotated away.
    lost: bool,
    /// Whether there is an output file at all.
    exists: bool,
}

impl ProcessRuntime {
    pub(super) async fn read_logs(
        &self,
        unit: &Unit,
        read: &LogRead,
        sink: &mpsc::Sender<LogItem>,
    ) -> Result<(), ApiError> {
        let dir = self.dirs.of(unit);
        if dir.unit().map_err(|fault| failed(&fault))?.as_ref() != Some(unit) {
            return Err(no_log(unit));
        }
        let mut at = match read.cursor.as_str() {
            "" => None,
            cursor => Some(parse(cursor).ok_or_else(|| bad_cursor(cursor))?),
        };
        loop {
            // Check before reading, so that the final output is not missed.
            let runs =
                !matches!(observe(&dir), Ok(Observed::Created | Observed::Exited(_) | Observed::Absent));
            loop {
                let path = dir.path().join(OUTPUT);
                let chunk = tokio::task::spawn_blocking(move || chunk(&path, at)).await;
                let chunk = chunk.unwrap_or_else(|error| Err(io::Error::other(error)));
                let chunk = chunk.map_err(|error| {
                    failed(&Fault::transient(format!("cannot read the output of {unit}: {error}")))
                })?;
                let caught_up = at == Some(chunk.next) || !chunk.exists;
                at = chunk.exists.then_some(chunk.next).or(at);
                let lost = chunk.lost.then(|| LogItem::Notice("older lines were rotated away".to_owned()));
                for item in lost.into_iter().chain(chunk.lines.into_iter().map(LogItem::Line)) {
                    if sink.send(item).await.is_err() {
                        return Ok(());
                    }
                }
                if caught_up {
                    break;
                }
            }
            if !read.follow || !runs {
                return Ok(());
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }
}

fn parse(cursor: &str) -> Option<u64> {
    cursor.strip_prefix('p')?.parse().ok()
}

/// Reads from offset `at`, or from the oldest byte.
fn chunk(path: &Path, at: Option<u64>) -> io::Result<Chunk> {
    let files = files(path)?;
    let Some(oldest) = files.keys().next().copied() else { return Ok(Chunk::default()) };
    let here =
        at.and_then(|at| files.range(..=at).next_back().filter(|(base, (_, size))| at <= *base + size));
    let mut lost = at.is_some() && here.is_none();
    let (mut base, mut start) = here.map_or((oldest, oldest), |(base, _)| (*base, at.unwrap_or(*base)));
    if let Some((_, size)) = files.get(&base)
        && start == base + size
        && let Some(next) = files.range(base + 1..).next()
    {
        lost |= *next.0 > start;
        base = *next.0;
        start = *next.0;
    }
    let Some((file, size)) = files.get(&base) else { return Ok(Chunk::default()) };
    let is_last = files.range(base + 1..).next().is_none();
    let mut bytes = Vec::new();
    let mut file = file;
    file.seek(SeekFrom::Start(start - base))?;
    file.take(CHUNK.min(base + size - start)).read_to_end(&mut bytes)?;
    let whole = start + bytes.len() as u64 == base + size && !is_last;
    let modified = file.metadata()?.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let modified = modified.unwrap_or_default().as_millis();
    let mut lines = Vec::new();
    let mut next = start;
    for record in bytes.split_inclusive(|byte| *byte == b'\n') {
        let ended = record.ends_with(b"\n");
        if !ended && !whole && record.len() < MAX_RECORD {
            break;
        }
        let first = next == base;
        next += record.len() as u64;
        let text = record.strip_suffix(b"\n").unwrap_or(record);
        if !(first && text.starts_with(b"@")) {
            lines.extend(pieces(text, u64::try_from(modified).unwrap_or(u64::MAX), next));
        }
    }
    Ok(Chunk { lines, next, lost, exists: true })
}

/// Opens the log files, keyed by base offset, with their sizes. Going from newest to oldest means that a
/// concurrent rotation cannot hide a file.
fn files(path: &Path) -> io::Result<BTreeMap<u64, (File, u64)>> {
    let mut files = BTreeMap::new();
    let mut gap = false;
    for number in 0.. {
        match File::open(numbered(path, number)) {
            Ok(file) => {
                gap = false;
                let size = file.metadata()?.len();
                // A file being created has no header yet.
                if size > 0 {
                    files.insert(base_of(&file).unwrap_or(0), (file, size));
                }
            }
            // A rotation leaves one number unused for a moment.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !gap => gap = true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            Err(error) => return Err(error),
        }
    }
    Ok(files)
}

/// Parses a record into pieces of bounded size. A record without a header gets the file's modification time.
fn pieces(record: &[u8], modified: u64, next: u64) -> Vec<LogLine> {
    let (millis, stderr, unfinished, data) = head(record).unwrap_or((modified, false, false, record));
    let time = (
        i64::try_from(millis / 1_000).unwrap_or(i64::MAX),
        i32::try_from(millis % 1_000).unwrap_or(0) * 1_000_000,
    );
    let count = data.len().div_ceil(MAX_PIECE).max(1);
    let piece = |index: usize| {
        let end = data.len().min((index + 1) * MAX_PIECE);
        LogLine {
            time,
            stderr,
            data: Bytes::copy_from_slice(&data[index * MAX_PIECE..end]),
            unfinished: unfinished || index + 1 < count,
            cursor: format!("p{next}"),
        }
    };
    (0..count).map(piece).collect()
}

fn head(record: &[u8]) -> Option<(u64, bool, bool, &[u8])> {
    let mut parts = record.splitn(3, |byte| *byte == b' ');
    let millis = std::str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    let (stderr, unfinished) = match parts.next()? {
        b"o" => (false, false),
        b"e" => (true, false),
        b"O" => (false, true),
        b"E" => (true, true),
        _ => return None,
    };
    Some((millis, stderr, unfinished, parts.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// All from a position on.
    fn rest(path: &Path, mut at: Option<u64>) -> Vec<LogLine> {
        let mut all = Vec::new();
        loop {
            let chunk = chunk(path, at).unwrap();
            all.extend(chunk.lines);
            if at.replace(chunk.next) == Some(chunk.next) {
                return all;
            }
        }
    }

    fn write(path: &Path, sizes: &[usize]) -> Vec<String> {
        let mut base = 0;
        let mut all = Vec::new();
        for (index, size) in sizes.iter().enumerate() {
            let number = u32::try_from(sizes.len() - 1 - index).unwrap();
            let mut text = format!("@{base}\n");
            for line in 0..*size {
                all.push(format!("line {index}.{line}"));
                text.push_str(&format!("{} o {}\n", 1_000 + line, all.last().unwrap()));
            }
            std::fs::write(numbered(path, number), &text).unwrap();
            base += text.len();
        }
        all
    }

    proptest! {
        #[test]
        fn reading_on_from_any_line_repeats_and_loses_nothing(sizes in prop::collection::vec(0_usize..6, 1..5)) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(OUTPUT);
            let written = write(&path, &sizes);
            let text = |lines: &[LogLine]| {
                lines.iter().map(|line| String::from_utf8(line.data.to_vec()).unwrap()).collect::<Vec<_>>()
            };
            let all = rest(&path, None);
            prop_assert_eq!(text(&all), written);
            for (index, line) in all.iter().enumerate() {
                prop_assert_eq!(rest(&path, parse(&line.cursor)), &all[index + 1..]);
            }
        }
    }

    #[test]
    fn rotation_loss_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(OUTPUT);
        std::fs::write(&path, "@1000\n5 e x\n").unwrap();
        let read = chunk(&path, Some(10)).unwrap();
        assert!(read.lost);
        assert_eq!((read.lines[0].stderr, read.lines[0].time, read.next), (true, (0, 5_000_000), 1_012));
        assert!(!chunk(&path, Some(1_012)).unwrap().lost);
        std::fs::write(numbered(&path, 2), "@0\n4 o y\n").unwrap();
        assert_eq!(
            [3, 9].map(|at| chunk(&path, Some(at)).unwrap().lost),
            [false, true],
            "a file in between is gone"
        );
    }

    #[test]
    fn half_a_record_waits_and_a_line_without_head_has_the_files_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(OUTPUT);
        std::fs::write(&path, "@0\nold text\n7 o ha").unwrap();
        let lines = rest(&path, None);
        assert_eq!(lines.len(), 1);
        assert_eq!(lines[0].data.as_ref(), b"old text");
        assert!(lines[0].time.0 > 1_500_000_000);
    }
}
