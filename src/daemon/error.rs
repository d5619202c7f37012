//! Why a daemon, or an operation on a node, failed.

use std::fmt;

use quorate_jobfile::document::{Problem, Problems};

/// The class of an error. The executable derives its exit code from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The operation was attempted, and failed.
    Failed,
    /// A flag is missing.
    Usage,
    /// A setting or a file is invalid.
    Invalid,
    /// There is no node.
    NotFound,
    /// The machine's current state forbids the operation.
    Conflict,
    /// A network path does not work.
    Unreachable,
}

/// An error, with what the operator can do about it.
#[derive(Debug)]
pub struct Error {
    /// The class of the error.
    pub kind: ErrorKind,
    /// One sentence: what, where, why. Empty if `problems` say it all.
    pub message: String,
    /// Suggested next steps, the most useful first.
    pub hints: Vec<String>,
    /// Errors located in the configuration.
    pub problems: Vec<Problem>,
    /// Further errors of the same operation.
    pub others: Vec<Error>,
}

impl Error {
    fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message, hints: Vec::new(), problems: Vec::new(), others: Vec::new() }
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, message.into())
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, message.into())
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message.into())
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, message.into())
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Conflict, message.into())
    }

    pub(crate) fn unreachable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unreachable, message.into())
    }

    /// Appends a hint.
    pub(crate) fn hint(mut self, line: impl Into<String>) -> Self {
        self.hints.push(line.into());
        self
    }

    /// Prepends a hint.
    pub(crate) fn first_hint(mut self, line: impl Into<String>) -> Self {
        self.hints.insert(0, line.into());
        self
    }

    /// The first error, with the rest attached to it.
    pub(crate) fn of_all(errors: Vec<Self>) -> Option<Self> {
        let mut errors = errors.into_iter();
        let mut first = errors.next()?;
        first.others.extend(errors);
        Some(first)
    }
}

impl From<Problems> for Error {
    fn from(problems: Problems) -> Self {
        Self { problems: problems.0, ..Self::invalid("") }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.problems.iter().try_for_each(|problem| write!(f, "\n{problem}"))
    }
}

impl std::error::Error for Error {}
