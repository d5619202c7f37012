//! One way in which a stack differs from what it declares.

use quorate_model::task::cut;
use quorate_state::access::Permission;

use super::{Service, Severity};

/// The longest message, in bytes.
const MAX_MESSAGE: usize = 1024;

/// A [`quorate_wire::api::StackCondition`], and who gets to know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// The name of the check that found it.
    pub kind: &'static str,
    /// How much it matters.
    pub severity: Severity,
    /// The service that it affects, if it is only one.
    pub service: String,
    /// The object that it is about.
    pub subject: String,
    /// The cause as a stable code.
    pub reason: String,
    /// The cause in words.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
    /// Whether it fails `compose up`.
    pub is_blocking: bool,
    /// Whether it raises no notification, because a user has asked for it or another alert covers it.
    pub is_quiet: bool,
    /// What a caller needs to see the subject, the message and the remedy.
    pub permission: Permission,
}

impl Condition {
    pub(super) fn new(
        severity: Severity,
        reason: &str,
        subject: impl Into<String>,
        message: impl AsRef<str>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            kind: "",
            severity,
            service: String::new(),
            subject: subject.into(),
            reason: reason.to_owned(),
            message: cut(message.as_ref(), MAX_MESSAGE).to_owned(),
            remedy: remedy.into(),
            is_blocking: false,
            is_quiet: false,
            permission: Permission::ReadJob,
        }
    }

    pub(super) fn of(self, service: &Service<'_>) -> Self {
        Self { service: service.name.to_owned(), ..self }
    }

    /// Sets the kind, unless a check has chosen a more specific one.
    pub(super) fn of_kind(self, kind: &'static str) -> Self {
        if self.kind.is_empty() { Self { kind, ..self } } else { self }
    }

    pub(crate) fn deserves_alert(&self) -> bool {
        self.severity >= Severity::Degraded && !self.is_quiet
    }

    pub(super) fn blocking(self) -> Self {
        Self { is_blocking: true, ..self }
    }

    pub(super) fn quiet(self) -> Self {
        Self { is_quiet: true, ..self }
    }

    pub(super) fn needs(self, permission: Permission) -> Self {
        Self { permission, ..self }
    }
}
