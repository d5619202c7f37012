//! Failures of runtime operations.

/// What an operation's failure means for the task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultClass {
    /// The runtime is unreachable. Retry without using the restart policy.
    Unavailable,
    /// A registry limits the rate of pulls. Retry after a long wait, without using the restart policy.
    Throttled,
    /// Retry according to the restart policy.
    Transient,
    /// Retrying cannot help, so the task ends.
    Permanent,
}

/// A failed runtime operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Fault {
    /// How to handle it.
    pub class: FaultClass,
    /// What failed and why, for users.
    pub message: String,
}

impl Fault {
    /// See [`FaultClass::Unavailable`].
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Unavailable, message: message.into() }
    }

    /// See [`FaultClass::Throttled`].
    pub fn throttled(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Throttled, message: message.into() }
    }

    /// See [`FaultClass::Transient`].
    pub fn transient(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Transient, message: message.into() }
    }

    /// See [`FaultClass::Permanent`].
    pub fn permanent(message: impl Into<String>) -> Self {
        Self { class: FaultClass::Permanent, message: message.into() }
    }
}

/// The message of an error's root cause. That of a connection error itself is as vague as "transport error".
pub fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
