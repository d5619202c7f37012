//! Errors, and how names appear in them.

use std::{fmt, io};

use rustix::io::Errno;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why an archive could not be packed or unpacked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The class of the failure.
    pub kind: ErrorKind,
    /// What failed, on which entry, and what to do about it.
    pub message: String,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The path or its parent does not exist.
    NotFound,
    /// The input is damaged, incomplete, unsafe or in an unsupported format.
    InvalidArchive,
    /// The tree does not allow it: a file in place of a directory, a read-only mount, a missing permission.
    Conflict,
    /// The file system or a quota is full.
    NoSpace,
    /// Another process changed a file so that it cannot be copied.
    Changed,
    /// The caller's input or output failed. The message is that error's text.
    Stream,
    /// Any other failure of the file system.
    Io,
}

impl Error {
    /// `problem` completes a sentence that starts with the name.
    pub(crate) fn about(kind: ErrorKind, name: &[u8], problem: impl fmt::Display) -> Self {
        Self { kind, message: format!("{} {problem}", quote(name)) }
    }

    pub(crate) fn invalid(problem: impl fmt::Display) -> Self {
        Self { kind: ErrorKind::InvalidArchive, message: format!("invalid archive: {problem}") }
    }

    pub(crate) fn invalid_entry(name: &[u8], problem: impl fmt::Display) -> Self {
        Self::invalid(format_args!("{} {problem}", quote(name)))
    }

    pub(crate) fn stream(error: io::Error) -> Self {
        Self { kind: ErrorKind::Stream, message: error.to_string() }
    }

    pub(crate) fn system(action: &str, name: &[u8], error: impl Into<io::Error>) -> Self {
        let error = error.into();
        let (kind, advice) = match Errno::from_io_error(&error) {
            Some(Errno::NOENT) => (ErrorKind::NotFound, "; check the path"),
            Some(Errno::NOSPC | Errno::DQUOT) => (ErrorKind::NoSpace, "; free some space and try again"),
            Some(Errno::ACCESS | Errno::PERM) => {
                (ErrorKind::Conflict, "; check the permissions (NFS needs no_root_squash)")
            }
            Some(Errno::ROFS) => (ErrorKind::Conflict, "; choose a writable destination"),
            Some(
                Errno::NOTDIR | Errno::ISDIR | Errno::EXIST | Errno::LOOP | Errno::XDEV | Errno::NAMETOOLONG,
            ) => (ErrorKind::Conflict, "; check the path"),
            Some(Errno::MFILE) => (ErrorKind::Io, "; raise the limit on open files"),
            _ => (ErrorKind::Io, ""),
        };
        Self { kind, message: format!("cannot {action} {}: {error}{advice}", quote(name)) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

/// Turns the failure of a system call into "cannot ACTION NAME: …".
pub(crate) trait Context<T> {
    fn context(self, action: &str, name: &[u8]) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: &str, name: &[u8]) -> Result<T> {
        self.map_err(|error| Error::system(action, name, error))
    }
}

/// Makes an untrusted name safe to print. A long one loses its middle.
pub(crate) fn quote(name: &[u8]) -> String {
    const KEPT: usize = 80;
    if name.len() <= 2 * KEPT {
        return format!("\"{}\"", escape(name));
    }
    format!("\"{}…{}\"", escape(&name[..KEPT]), escape(&name[name.len() - KEPT..]))
}

fn escape(bytes: &[u8]) -> String {
    bytes
        .utf8_chunks()
        .map(|chunk| format!("{}{}", chunk.valid().escape_debug(), chunk.invalid().escape_ascii()))
        .collect()
}
