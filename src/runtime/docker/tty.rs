//! Recovers log entries from the unframed log stream of a container with a terminal.
//!
//! bollard splits that stream at newlines. An entry without one is therefore joined with the next entry, including the
//! next entry's timestamp. This happens to the 16 KiB parts of a long line, which all have the same timestamp, and to
//! an unterminated last line before a restart.

use std::ops::Range;

use bollard::container::LogOutput;

use super::inspect::unix_nanos;

/// The length of an entry's prefix. The engine pads timestamps to nine decimals.
const PREFIX: usize = "2026-01-01T00:00:00.000000000Z ".len();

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
