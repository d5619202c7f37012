//! Renders an error or warning with its source line.

use std::fmt;

use super::{Source, Span};

/// How many characters of a line are shown.
const SHOWN: usize = 120;
/// A longer message quotes a huge value, and loses its middle.
const MAX_MESSAGE_BYTES: usize = 1000;

/// An error or warning about a file.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Problem {
    /// Name of the file, as the user gave it.
    pub file: String,
    /// Line from 1; 0 when it concerns the whole file.
    pub line: usize,
    /// Character in the line from 1; 0 when it concerns the whole file.
    pub column: usize,
    /// What is wrong and how to fix it.
    pub message: String,
    /// Whether this machine lacks something, so that the same file may load on another.
    #[serde(skip)]
    pub is_local: bool,
    /// The part of the line that is shown; empty when it concerns the whole file.
    #[serde(skip)]
    text: String,
    /// Characters to underline.
    #[serde(skip)]
    width: usize,
}

impl Problem {
    /// A problem with the whole file.
    pub fn of_file(file: &str, message: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line: 0,
            column: 0,
            message: shorten(message.into()),
            is_local: false,
            text: String::new(),
            width: 0,
        }
    }

    /// A problem at `span` of `source`.
    pub fn at(source: &Source, span: Span, message: impl Into<String>) -> Self {
        let text = source.text.as_str();
        let start = text.floor_char_boundary(span.start.min(text.len()));
        let line_start = text[..start].rfind('\n').map_or(0, |at| at + 1);
        let line = text[line_start..].lines().next().unwrap_or_default();
        let end = text.floor_char_boundary(span.end.min(line_start + line.len()));
        let within = text.get(start..end).unwrap_or_default();
        let column = text[line_start..start].chars().count() + 1;
        Self {
            file: source.name.clone(),
            line: text[..line_start].matches('\n').count() + 1,
            column,
            message: shorten(message.into()),
            is_local: false,
            // One long line can have thousands of problems.
            text: line.chars().skip(skipped(column)).take(SHOWN).collect(),
            width: within.chars().count().max(1),
        }
    }
}

/// How many characters of a line are left out, so that it is shown around `column`.
fn skipped(column: usize) -> usize {
    column.saturating_sub(SHOWN / 2)
}

fn shorten(mut message: String) -> String {
    if message.len() > MAX_MESSAGE_BYTES {
        let keep = MAX_MESSAGE_BYTES / 4;
        let middle = message.floor_char_boundary(keep)..message.floor_char_boundary(message.len() - keep);
        message.replace_range(middle, "…");
    }
    message
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line == 0 {
            return write!(f, "{}: {}", self.file, self.message);
        }
        write!(f, "{}:{}:{}: {}", self.file, self.line, self.column, self.message)?;
        let shown = self.text.replace(char::is_control, " ");
        let number = self.line.to_string();
        let gutter = " ".repeat(number.len());
        let lead = " ".repeat(self.column.saturating_sub(skipped(self.column) + 1));
        let carets = "^".repeat(self.width.min(SHOWN.saturating_sub(lead.len()).max(1)));
        write!(f, "\n  {gutter} |\n  {number} | {}\n  {gutter} | {lead}{carets}", shown.trim_end())
    }
}

/// The problems of one or more files, ordered by file and line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl From<Problem> for Problems {
    fn from(one: Problem) -> Self {
        Self(vec![one])
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, problem) in self.0.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{problem}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Format;

    fn source(text: &str) -> Source {
        Source { name: "web.yaml".into(), text: text.into(), format: Format::Yaml }
    }

    #[test]
    fn a_problem_shows_its_line_and_underlines_the_span() {
        let source = source("name: web\nimäge: x\n");
        let problem = Problem::at(&source, Span { start: 10, end: 16 }, "unknown field");
        assert_eq!(problem.to_string(), "web.yaml:2:1: unknown field\n    |\n  2 | imäge: x\n    | ^^^^^");
    }

    #[test]
    fn spans_are_clamped_to_one_line_of_the_text() {
        let source = source("a\nb");
        for (start, end, line, column) in [(3, 3, 2, 2), (99, 120, 2, 2), (0, 3, 1, 1)] {
            let problem = Problem::at(&source, Span { start, end }, "m");
            assert_eq!((problem.line, problem.column, problem.width), (line, column, 1), "{start}");
        }
    }

    #[test]
    fn a_long_line_is_cut_around_the_column() {
        let source = source(&"x".repeat(5_000));
        let text = Problem::at(&source, Span { start: 3_000, end: 3_500 }, "m").to_string();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "web.yaml:1:3001: m");
        assert!(lines.iter().all(|line| line.len() <= 130), "{text}");
        assert!(lines[3].ends_with(&"^".repeat(60)), "{text}");
    }

    #[test]
    fn a_problem_keeps_only_the_shown_part_of_its_line() {
        let problem = Problem::at(&source(&"x".repeat(5_000)), Span { start: 3_000, end: 3_001 }, "m");
        assert_eq!(problem.text.len(), SHOWN);
    }
}
