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

/// A cause that some caller handles differently from the others of its class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultCause {
    /// A registry has refused a pull for missing or wrong credentials.
    LoginRequired,
    /// A pull has made no progress until its time limit.
    PullStalled,
    /// The last update of a volume's copy is committed, and cannot be applied.
    UpdateStuck,
}

/// A failed runtime operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Fault {
    /// How to handle it.
    pub class: FaultClass,
    /// The cause, if it is one that callers ask for.
    pub cause: Option<FaultCause>,
    /// What failed and why, for users.
    pub message: String,
}

impl Fault {
    /// A fault without a particular cause.
    pub fn new(class: FaultClass, message: impl Into<String>) -> Self {
        Self { class, cause: None, message: message.into() }
    }

    /// The same fault with a cause.
    #[must_use]
    pub fn because(self, cause: FaultCause) -> Self {
        Self { cause: Some(cause), ..self }
    }

    /// See [`FaultClass::Unavailable`].
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(FaultClass::Unavailable, message)
    }

    /// See [`FaultClass::Throttled`].
    pub fn throttled(message: impl Into<String>) -> Self {
        Self::new(FaultClass::Throttled, message)
    }

    /// See [`FaultClass::Transient`].
    pub fn transient(message: impl Into<String>) -> Self {
        Self::new(FaultClass::Transient, message)
    }

    /// See [`FaultClass::Permanent`].
    pub fn permanent(message: impl Into<String>) -> Self {
        Self::new(FaultClass::Permanent, message)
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
