//! Phrases in the errors that a node relays, and in the rejections that the state keeps for retries.

use std::fmt::Display;

/// A cause that an error has no reason code for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phrase {
    /// A registry has refused a node for too many requests.
    RateLimited,
    /// The last pass of a copy did not fit into the pause of its writers.
    PauseTooShort,
    /// A machine cannot join under its name.
    NodeNameTaken,
}

impl Phrase {
    fn as_str(self) -> &'static str {
        match self {
            Self::RateLimited => "its registry's rate limit is reached",
            Self::PauseTooShort => "raise maxPause",
            Self::NodeNameTaken => "already has a node named",
        }
    }

    /// Whether an error has this cause.
    #[must_use]
    pub fn is_in(self, message: &str) -> bool {
        message.contains(self.as_str())
    }
}

impl Display for Phrase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

const QUOTA_OF: &str = " the quota of namespace ";
const NAMESPACE: &str = "namespace ";

/// How the rejection of a job by a quota begins.
#[must_use]
pub fn quota_exceeded(job: impl Display, namespace: impl Display) -> String {
    format!("job {job} exceeds{QUOTA_OF}{namespace}")
}

/// How the rejection by a cap begins.
#[must_use]
pub fn cap_exceeded(namespace: &str, cap: &str) -> String {
    format!("{NAMESPACE}{namespace} would exceed its cap on {cap}")
}

/// The namespace in a [`quota_exceeded`] or a [`cap_exceeded`].
#[must_use]
pub fn exceeding_namespace(message: &str) -> Option<&str> {
    let after_quota = message.split_once(QUOTA_OF).map(|(_, rest)| rest);
    after_quota.or_else(|| message.strip_prefix(NAMESPACE))?.split(' ').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_releases_are_understood() {
        for (phrase, released) in [
            (
                Phrase::RateLimited,
                "image a:1: its registry's rate limit is reached; a login or a mirror may raise it",
            ),
            (
                Phrase::PauseTooShort,
                "not copied within a pause of 5s: raise maxPause, or choose a quieter time",
            ),
            (Phrase::NodeNameTaken, "the cluster already has a node named n1; choose another name"),
        ] {
            assert!(phrase.is_in(released) && !phrase.is_in("the disk is full"), "{phrase}");
        }
        for (written, released) in [
            (quota_exceeded("web", "shop"), "job web exceeds the quota of namespace shop"),
            (cap_exceeded("shop", "jobs"), "namespace shop would exceed its cap on jobs"),
        ] {
            assert_eq!((written.as_str(), exceeding_namespace(released)), (released, Some("shop")));
        }
    }
}
