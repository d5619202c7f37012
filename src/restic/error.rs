//! Turns what restic prints into an error that says what to do.

use std::fmt;

const FULL: &[&str] =
    &["no space left", "quota exceeded", "storage backend has reached", "insufficient storage"];
const DENIED: &[&str] = &["access denied", "access key", "signature", "forbidden", "token has expired"];
const READ_ONLY: &[&str] = &["read-only file system", "permission denied", "operation not permitted"];
const UNREACHABLE: &[&str] =
    &["connection refused", "no such host", "no route to host", "unreachable", "timeout"];
const DAMAGED: &[&str] = &[
    "ciphertext",
    "not found in",
    "does not exist",
    "no such file",
    "invalid data",
    "damaged",
    "contains errors",
];

/// A failure of restic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Its class.
    pub kind: ErrorKind,
    /// What failed, and what to do about it.
    pub message: String,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The target is reachable, and has no repository.
    Missing,
    /// Another process has locked the repository, or has just changed it.
    Locked,
    /// Anything else.
    Other,
}

impl Error {
    pub(crate) fn other(message: impl Into<String>) -> Self {
        Self { kind: ErrorKind::Other, message: message.into() }
    }

    /// The error of a command that has failed with these last lines on its standard error.
    pub(crate) fn of_output(command: &str, target: &str, lines: &[String]) -> Self {
        let text = lines.join("\n").to_lowercase();
        let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
        // Old versions ask whether there is a repository after any failure to read its configuration.
        let is_absent = has(&["no such file or directory", "key does not exist", "bucket does not exist"]);
        if is_absent && has(&["is there a repository", "stat(<config"]) {
            let message = format!("there is no repository at {target}");
            return Self { kind: ErrorKind::Missing, message };
        }
        // An interrupted run has only the line that interrupted it.
        if let [line] = lines
            && is_contention(line)
        {
            let message =
                format!("another process is changing the repository {target}: {}; try again", cause(lines));
            return Self { kind: ErrorKind::Locked, message };
        }
        if has(&["already locked"]) {
            let message = format!(
                "another process has locked the repository {target}: try again later; the lock of a lost machine \
                 outside this cluster expires after half an hour"
            );
            return Self { kind: ErrorKind::Locked, message };
        }
        if has(&["wrong password"]) {
            return Self::other(format!(
                "the password does not open the repository {target}: check its secret, and undo any rotation of it"
            ));
        }
        let remedies = [
            (FULL, "; free some space"),
            (UNREACHABLE, "; check that the node can reach the target"),
            (DENIED, "; check the credentials"),
            (READ_ONLY, "; make the target writable"),
            (DAMAGED, "; the repository may be damaged: run restic check --read-data"),
        ];
        let advice = remedies.iter().find(|(words, _)| has(words)).map_or("", |(_, advice)| advice);
        Self::other(format!("restic {command} failed on {target}: {}{advice}", cause(lines)))
    }
}

/// The line that says most. A count of errors comes after the errors themselves.
fn cause(lines: &[String]) -> &str {
    let is_summary = |line: &str| {
        ["There were", "Is there a repository", "at least one source file"]
            .iter()
            .any(|words| line.contains(words))
    };
    let telling =
        || lines.iter().map(|line| line.trim()).filter(|line| !line.is_empty() && !is_summary(line));
    let fatal = telling().find_map(|line| line.strip_prefix("Fatal: "));
    let line = fatal.or_else(|| telling().next()).unwrap_or("it printed no reason");
    retried_failure(line).unwrap_or(line)
}

/// The reason in a line such as `Stat(<config/>) returned error, retrying after 1.2s: REASON`.
pub(crate) fn retried_failure(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("returned error, retrying after ")?;
    rest.split_once(": ").map(|(_, reason)| reason)
}

/// Whether restic retries reading a lock or a snapshot that another process has removed since it was listed. Version 0.14
/// goes on for a minute, while a new run would not even list it.
pub(crate) fn is_contention(line: &str) -> bool {
    let is_gone = |reason: &str| {
        ["does not exist", "no such file", "unexpected EOF"].iter().any(|words| reason.contains(words))
    };
    let is_removable = line.contains("Load(<lock/") || line.contains("Load(<snapshot/");
    is_removable && retried_failure(line).is_some_and(is_gone)
}

/// Whether the target has responded, and would respond to a retry in the same way.
pub(crate) fn is_refusal(reason: &str) -> bool {
    let reason = reason.to_lowercase();
    [FULL, DENIED, READ_ONLY].concat().iter().any(|words| reason.contains(words))
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_that_has_vanished_is_no_damage() {
        let kind = |file: &str| {
            let line = format!(
                "Load(<{file}/1a>, 0, 0) returned error, retrying after 552ms: The specified key does not exist."
            );
            Error::of_output("cat", "T", &[line]).kind
        };
        assert_eq!(
            [kind("lock"), kind("snapshot"), kind("data")],
            [ErrorKind::Locked, ErrorKind::Locked, ErrorKind::Other]
        );
    }

    #[test]
    fn only_a_target_that_responds_can_lack_a_repository() {
        let of = |reason: &str| {
            let lines = [
                &format!("Fatal: unable to open config file: Stat: {reason}"),
                "Is there a repository at the following location?",
                "T",
            ];
            Error::of_output("cat", "T", &lines.map(str::to_owned))
        };
        assert_eq!(of("The specified key does not exist.").kind, ErrorKind::Missing);
        assert_eq!(of("Access Denied.").kind, ErrorKind::Other);
        let refused = of("dial tcp 10.0.0.9:9000: connect: connection refused");
        assert_eq!(refused.kind, ErrorKind::Other);
        assert!(
            refused.message.ends_with("connection refused; check that the node can reach the target"),
            "{refused}"
        );
    }
}
