//! Collects errors and diagnostics, and bounds the work spent on one project.

use std::collections::BTreeSet;
use std::fmt;

use quorate_jobfile::document::{Problem, Problems};

use crate::tree::Node;

const MAX_ERRORS: usize = 100;
const MAX_DIAGNOSTICS: usize = 2000;
/// How much memory files, aliases, variables, `extends` and port ranges may expand to.
const MAX_EXPANDED_BYTES: usize = 32 << 20;

/// How much a diagnostic matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The key is honoured in a way that the user should know about.
    Note,
    /// The key is honoured, but the result may not be what the user wants.
    Warning,
    /// The key is not honoured, or only in part.
    Unsupported,
}

impl Level {
    /// The lower-case name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Unsupported => "unsupported",
        }
    }
}

/// A remark about a project that can be deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// How much it matters.
    pub level: Level,
    /// The key that it is about, such as `services.web.mac_address`.
    pub key: String,
    /// Its position, and a message with the key and the consequence.
    pub problem: Problem,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.problem {
            Problem { file, line: 0, message, .. } => write!(f, "{file}: {message}"),
            Problem { file, line, column, message, .. } => write!(f, "{file}:{line}:{column}: {message}"),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    errors: Vec<Problem>,
    diagnostics: Vec<Diagnostic>,
    seen: BTreeSet<(String, String)>,
    expanded: usize,
}

impl Report {
    pub(crate) fn error(&mut self, at: &Node, message: impl Into<String>) {
        if !self.is_full() {
            self.errors.push(at.origin.problem(message));
        }
    }

    pub(crate) fn extend(&mut self, problems: Problems) {
        self.errors.extend(problems.0.into_iter().take(MAX_ERRORS.saturating_sub(self.errors.len())));
    }

    /// Whether further errors are dropped.
    pub(crate) fn is_full(&self) -> bool {
        self.errors.len() >= MAX_ERRORS || self.expanded > MAX_EXPANDED_BYTES
    }

    pub(crate) fn note(&mut self, at: &Node, message: impl Into<String>) {
        self.add(Level::Note, at, message.into());
    }

    pub(crate) fn warn(&mut self, at: &Node, message: impl Into<String>) {
        self.add(Level::Warning, at, message.into());
    }

    pub(crate) fn unsupported(&mut self, at: &Node, consequence: impl Into<String>) {
        self.add(Level::Unsupported, at, consequence.into());
    }

    /// Warns only at the first place that has this message.
    pub(crate) fn warn_once(&mut self, at: &Node, message: String) {
        if self.seen.insert(("*".to_owned(), message.clone())) {
            self.warn(at, message);
        }
    }

    fn add(&mut self, level: Level, at: &Node, message: String) {
        let key = at.origin.key().to_owned();
        if self.diagnostics.len() >= MAX_DIAGNOSTICS {
            self.error(at, format!("{message} (after {MAX_DIAGNOSTICS} other warnings)"));
        } else if self.seen.insert((key.clone(), message.clone())) {
            self.diagnostics.push(Diagnostic { level, key, problem: at.origin.problem(message) });
        }
    }

    /// Accounts for `bytes` of memory. If this returns false, there is an error and the caller must not use them.
    pub(crate) fn afford(&mut self, at: &Node, bytes: usize) -> bool {
        let total = self.expanded.saturating_add(bytes);
        if total > MAX_EXPANDED_BYTES {
            self.error(at, "the project expands to more than 32 MiB: reduce its aliases, variables or files");
        }
        self.expanded = total;
        total <= MAX_EXPANDED_BYTES
    }

    /// The errors so far, in source order.
    pub(crate) fn check(&mut self) -> Result<(), Problems> {
        self.errors.sort_by_cached_key(|error| (error.file.clone(), error.line, error.column));
        self.errors.dedup();
        if self.errors.is_empty() { Ok(()) } else { Err(Problems(self.errors.clone())) }
    }

    pub(crate) fn finish(mut self, strict: bool) -> Result<Vec<Diagnostic>, Problems> {
        for diagnostic in self.diagnostics.iter().filter(|one| strict && one.level == Level::Unsupported) {
            let mut problem = diagnostic.problem.clone();
            problem.message.push_str(" (unsupported, and refused by --strict)");
            self.errors.push(problem);
        }
        self.check()?;
        self.diagnostics.sort_by_cached_key(|one| (one.problem.file.clone(), one.problem.line));
        Ok(self.diagnostics)
    }
}
