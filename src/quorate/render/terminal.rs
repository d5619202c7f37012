//! Keeps users' text from acting on the terminal.
//!
//! Everything that the CLI prints goes through [`sanitize`], except the raw output of tasks and configs.

use std::fmt::Write as _;
use std::sync::LazyLock;

use quorate_base::rand::Rng;
use unicode_width::UnicodeWidthStr as _;

/// Precedes the CLI's own color sequences until they are printed. It is random, so no user's text contains it.
static OWN_COLOR: LazyLock<String> = LazyLock::new(|| format!("\0{:016x}", Rng::from_entropy().next_u64()));

const CSI: &str = "\x1b[";
const RESET: &str = "\x1b[0m";

/// Colors `text` in a way that survives [`sanitize`].
pub(super) fn colored(code: &str, text: &str) -> String {
    let own = OWN_COLOR.as_str();
    format!("{own}{CSI}{code}m{text}{own}{RESET}")
}

/// Whether a character can control a terminal or reorder what it shows.
pub(crate) fn is_unsafe(c: char) -> bool {
    let is_bidirectional_control = matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let is_line_separator = matches!(c, '\u{2028}' | '\u{2029}');
    (c.is_control() && !matches!(c, '\n' | '\t')) || is_bidirectional_control || is_line_separator
}

/// Writes unsafe characters as `\u001b`, and keeps the CLI's own colors. JSON keeps its meaning, because it can have
/// such characters only in strings.
pub(crate) fn sanitize(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for (color, plain) in segments(text) {
        out.push_str(color);
        push_escaped(&mut out, plain);
    }
    out
}

/// The number of terminal cells, not counting colors.
pub(super) fn width(text: &str) -> usize {
    segments(text).map(|(_, plain)| plain.width()).sum()
}

/// Splits a text into the CLI's own color sequences, each with the text after it. The first has no sequence.
fn segments(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split(OWN_COLOR.as_str()).enumerate().map(|(index, part)| {
        let sequence = control_sequence(part).filter(|_| index > 0);
        part.split_at(sequence.map_or(0, str::len))
    })
}

/// A line of a task's log for a terminal. It keeps its colors, but cannot move the cursor or color later lines.
pub(crate) fn log_line(data: &[u8]) -> String {
    let text = String::from_utf8_lossy(data);
    let mut rest = text.trim_end_matches('\r');
    let mut out = String::with_capacity(rest.len());
    let mut has_colors = false;
    while let Some(c) = rest.chars().next() {
        let sequence = control_sequence(rest);
        let (head, tail) = rest.split_at(sequence.map_or(c.len_utf8(), str::len));
        match sequence {
            Some(color) if is_color(color) => {
                out.push_str(color);
                has_colors = true;
            }
            // Programs erase lines and move the cursor so often that showing it would bury their text.
            Some(_) => {}
            None if c == '\r' => out.push(' '),
            None => push_escaped(&mut out, head),
        }
        rest = tail;
    }
    if has_colors {
        out.push_str(RESET);
    }
    out
}

/// The complete control sequence that `text` starts with.
fn control_sequence(text: &str) -> Option<&str> {
    let last = text.strip_prefix(CSI)?.trim_start_matches(|c| matches!(c, ' '..='?'));
    let tail = last.strip_prefix(|c| matches!(c, '@'..='~'))?;
    text.get(..text.len() - tail.len())
}

fn is_color(sequence: &str) -> bool {
    let parameters = sequence.strip_circumfix(CSI, 'm');
    parameters.is_some_and(|parameters| parameters.chars().all(|c| matches!(c, '0'..=';')))
}

fn push_escaped(out: &mut String, text: &str) {
    for c in text.chars() {
        if is_unsafe(c) {
            // Writing to a string cannot fail.
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_colors_reach_the_terminal() {
        let text = colored("31", "a\x1b[31mb\x1b]0;title\x07\r\u{7f}\u{9b}\u{202e}\té\n");
        assert_eq!(
            sanitize(&text),
            "\x1b[31ma\\u001b[31mb\\u001b]0;title\\u0007\\u000d\\u007f\\u009b\\u202e\té\n\x1b[0m"
        );
        assert_eq!(sanitize("\x1b[31m"), "\\u001b[31m");
        assert_eq!(width(&colored("1;31", "down")), 4);
    }

    #[test]
    fn a_log_line_keeps_its_colors_and_nothing_else() {
        for (line, shown) in [
            (&b"plain\ttext\r"[..], "plain\ttext"),
            (b"\x1b[1;38;5;9mred\x1b[K", "\x1b[1;38;5;9mred\x1b[0m"),
            (b"a\x1b[2J\x1b[?1049h\x1b[>4;2mb\rc", "ab c"),
            (b"\x1b]52;c;eA==\x07", "\\u001b]52;c;eA==\\u0007"),
            (b"\xc2\x9b2J\x9b\x1b[3", "\\u009b2J\u{fffd}\\u001b[3"),
        ] {
            assert_eq!(log_line(line), shown);
        }
    }
}
