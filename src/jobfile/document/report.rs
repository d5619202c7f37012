//! Collects the errors or warnings of one file.

use super::{Problem, Problems, Source, Span};

/// Bounds the output, and the work spent on a file that is wrong throughout.
const MAX_PROBLEMS: usize = 100;

/// Messages and their positions.
#[derive(Clone, Debug, Default)]
pub struct Report(Vec<(Span, String)>);

impl Report {
    /// A report with one message.
    pub fn of(at: Span, message: impl Into<String>) -> Self {
        Self(vec![(at, message.into())])
    }

    /// Adds a message, unless the report is full.
    pub fn push(&mut self, at: Span, message: impl Into<String>) {
        if !self.is_full() {
            self.0.push((at, message.into()));
        }
    }

    /// Whether there are no messages.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of messages.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether further messages are dropped.
    pub(crate) fn is_full(&self) -> bool {
        self.0.len() >= MAX_PROBLEMS
    }

    /// The messages in the order they were added.
    pub(crate) fn problems(&self) -> &[(Span, String)] {
        &self.0
    }

    /// Appends to each message the hint for its position, if there is one.
    pub(crate) fn annotate(&mut self, hint: impl Fn(Span) -> Option<String>) {
        for (at, message) in &mut self.0 {
            if let Some(hint) = hint(*at) {
                message.push_str(&format!(" ({hint})"));
            }
        }
    }

    /// The messages in source order, without duplicates.
    pub fn into_problems(mut self, source: &Source) -> Problems {
        let notice = format!("only the first {MAX_PROBLEMS} problems are shown");
        let notice = self.is_full().then(|| Problem::of_file(&source.name, notice));
        self.0.sort();
        self.0.dedup();
        Problems(
            self.0.into_iter().map(|(at, message)| Problem::at(source, at, message)).chain(notice).collect(),
        )
    }
}
