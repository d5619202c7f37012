//! Errors of certificates, keys and enrollment.

use std::{io, path::PathBuf};

/// A failure to read, create or obtain credentials. Messages never contain key material.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A file cannot be read or written.
    #[error("cannot access {}: {error}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The OS error.
        error: io::Error,
    },
    /// A certificate, key, token or name is not usable.
    #[error("{0}")]
    Invalid(String),
    /// The cluster does not accept the credentials.
    #[error("{0}")]
    Refused(String),
    /// No manager could serve the request.
    #[error("{0}")]
    Unavailable(String),
}

impl PkiError {
    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::Invalid(text.into())
    }
}

impl From<rcgen::Error> for PkiError {
    fn from(error: rcgen::Error) -> Self {
        Self::Invalid(format!("cannot create a certificate: {error}"))
    }
}
