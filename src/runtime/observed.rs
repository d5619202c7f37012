//! Container state as observed by a runtime.

use std::sync::Arc;

use quorate_base::Timestamp;

/// The observed state of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Observed {
    /// It does not exist.
    Absent,
    /// Created, never started.
    Created,
    /// Running.
    Running {
        /// The container ID, or `pid:start time`.
        instance: Arc<str>,
        /// The start time, if known.
        since: Option<Timestamp>,
    },
    /// Ended.
    Exited(Exit),
}

/// How a container ended.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exit {
    /// The exit code, if known: 128 + n for signal n.
    pub code: Option<i32>,
    /// Additional detail, such as an OOM kill.
    pub detail: String,
    /// What ended it.
    pub cause: Cause,
}

/// What ended a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Cause {
    /// It exited normally, or the cause is unknown.
    #[default]
    Itself,
    /// A signal, by its number.
    Signal(i32),
    /// The OOM killer.
    OutOfMemory,
}

impl Exit {
    /// Whether it counts as a failure.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        self.code != Some(0)
    }

    /// An exit with an unknown code.
    pub(super) fn unseen(detail: &str) -> Self {
        Self { detail: detail.to_owned(), ..Self::default() }
    }

    /// A description for users.
    pub(super) fn text(&self) -> String {
        match (self.code, self.detail.as_str()) {
            (Some(code), "") => format!("exit {code}"),
            (Some(code), detail) => format!("exit {code} ({detail})"),
            (None, "") => "ended, exit code unknown".to_owned(),
            (None, detail) => detail.to_owned(),
        }
    }
}
