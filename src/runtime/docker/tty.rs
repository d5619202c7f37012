//! Recovers log entries from the unframed log stream of a container with a terminal.
//!
//! That stream is first split at newlines. An entry without one is therefore joined with the next entry, including the
//! next entry's timestamp. This happens to the 16 KiB parts of a long line, which all have the same timestamp, and to
//! an unterminated last line before a restart.

use std::ops::Range;

use bollard::container::LogOutput;
use futures::{Stream, StreamExt as _, stream};
use prost::bytes::BytesMut;

use super::inspect::unix_nanos;

/// The length of an entry's prefix. The engine pads timestamps to nine decimals.
const PREFIX: usize = "2026-01-01T00:00:00.000000000Z ".len();

/// Regroups a terminal's output, which arrives in chunks of any size, into lines. Framed output passes unchanged.
pub(super) fn lines<E>(
    chunks: impl Stream<Item = Result<LogOutput, E>>,
) -> impl Stream<Item = Result<LogOutput, E>> {
    let mut unfinished = BytesMut::new();
    let then_the_end = chunks.map(Some).chain(stream::iter([None]));
    then_the_end.flat_map(move |chunk| {
        let mut lines = Vec::new();
        match chunk {
            Some(Ok(LogOutput::Console { message })) => {
                for part in message.split_inclusive(|byte| *byte == b'\n') {
                    unfinished.extend_from_slice(part);
                    if part.ends_with(b"\n") {
                        lines.push(Ok(LogOutput::Console { message: unfinished.split().freeze() }));
                    }
                }
            }
            Some(other) => lines.push(other),
            None if unfinished.is_empty() => {}
            None => lines.push(Ok(LogOutput::Console { message: unfinished.split().freeze() })),
        }
        stream::iter(lines)
    })
}

/// Splits `output` into entries. `run` spans the container's latest start to the present, in Unix nanoseconds.
pub(super) fn split(output: LogOutput, run: Range<u64>) -> Vec<LogOutput> {
    let LogOutput::Console { mut message } = output else { return vec![output] };
    let mut entries = Vec::new();
    while let Some(at) = next_entry(&message, &run) {
        entries.push(LogOutput::Console { message: message.split_to(at) });
    }
    entries.push(LogOutput::Console { message });
    entries
}

/// The offset of the second entry. A program's own log timestamps do not match: they predate the entry they are in.
fn next_entry(line: &[u8], run: &Range<u64>) -> Option<usize> {
    let (prefix, data) = line.split_at_checked(PREFIX)?;
    let time = timestamp(prefix)?;
    let is_boundary = |next: u64| next == time || (time < run.start && (time..run.end).contains(&next));
    data.windows(PREFIX).position(|window| timestamp(window).is_some_and(is_boundary)).map(|at| PREFIX + at)
}

fn timestamp(prefix: &[u8]) -> Option<u64> {
    let [text @ .., b' '] = prefix else { return None };
    unix_nanos(std::str::from_utf8(text).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_do_not_depend_on_how_the_output_arrives() {
        let expected = ["one\r\n", "\r\n", "two\r\n", "unfinished"];
        let output = expected.concat();
        for size in 1..=output.len() {
            let chunk = |bytes: &[u8]| Ok::<_, ()>(LogOutput::Console { message: bytes.to_vec().into() });
            let found = lines(stream::iter(output.as_bytes().chunks(size).map(chunk)));
            let found: Vec<String> = found.map(|line| line.unwrap().to_string()).collect().await;
            assert_eq!(found, expected, "chunks of {size} bytes");
        }
    }

    #[test]
    fn joined_entries_are_split_and_a_programs_timestamps_are_kept() {
        let at = |nanos: u64, text: &str| format!("1970-01-01T00:00:00.{nanos:09}Z {text}");
        for entries in [
            vec![at(60, "a"), at(60, "long"), at(60, "line\r\n")],
            vec![at(10, "first run"), at(20, "second run"), at(60, "third run\r\n")],
            vec![at(10, &at(9, "logged at\r\n"))],
            vec![at(10, &at(900, "expires\r\n"))],
            vec![at(60, &at(70, "deadline\r\n"))],
            vec![at(60, "9999999999999999999-1-1T0:0:0Z \r\n")],
            vec!["short".to_owned()],
        ] {
            let found = split(LogOutput::Console { message: entries.concat().into() }, 50..100);
            assert_eq!(found.iter().map(ToString::to_string).collect::<Vec<_>>(), entries);
        }
    }
}
