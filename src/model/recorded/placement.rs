//! The details of a placement failure that its [`Filter`](crate::Filter) does not tell apart.

use std::fmt::Display;

/// Why the constraint filter excludes a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConstraintCause {
    /// It lacks a device file.
    Device,
    /// It cannot run the image.
    Platform,
    /// The task is bound to another node.
    Pinned,
    /// A placement rule of the job.
    Rule,
}

impl ConstraintCause {
    /// Classifies a [`Reason::detail`](crate::Reason::detail).
    #[must_use]
    pub fn of(detail: &str) -> Self {
        let beginnings =
            [("device ", Self::Device), ("the image ", Self::Platform), ("the task", Self::Pinned)];
        let found = beginnings.into_iter().find(|(beginning, _)| detail.starts_with(beginning));
        found.map_or(Self::Rule, |(_, cause)| cause)
    }
}

/// See [`ConstraintCause::Device`].
#[must_use]
pub fn missing_device(path: &str) -> String {
    format!("device {path} is missing")
}

/// See [`ConstraintCause::Platform`].
#[must_use]
pub fn other_platforms(platforms: &[String]) -> String {
    format!("the image runs only on {}", platforms.join(", "))
}

/// [`ConstraintCause::Pinned`] for the task of a global job.
#[must_use]
pub fn pinned_to(node: &str) -> String {
    format!("the task belongs on {node}")
}

/// [`ConstraintCause::Pinned`] for a task with data.
#[must_use]
pub fn pinned_by_volume(node: &str) -> String {
    format!("the task's volume is on {node}")
}

/// Why the volume filter excludes a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeCause {
    /// The data is missing, because its restore has failed.
    RestoreFailed,
    /// The data is being restored.
    Restoring,
    /// The data is being moved.
    Moving,
    /// The node of a replica was removed, and the other replicas cannot replace its data yet.
    NotRebuildable,
    /// The node with the data was removed.
    HomeRemoved,
    /// The data is on another node.
    Elsewhere,
}

impl VolumeCause {
    /// Classifies a [`Reason::detail`](crate::Reason::detail). Of several causes in it, the first variant wins. `None` if the
    /// node only lacks room or a storage class.
    #[must_use]
    pub fn of(detail: &str) -> Option<Self> {
        let phrases = [
            ("the restore of ", Self::RestoreFailed),
            (" is being restored", Self::Restoring),
            (" is being moved", Self::Moving),
            ("cannot be rebuilt yet", Self::NotRebuildable),
            (", which was removed", Self::HomeRemoved),
            (" is on ", Self::Elsewhere),
        ];
        phrases.into_iter().find(|(phrase, _)| detail.contains(phrase)).map(|(_, cause)| cause)
    }
}

/// See [`VolumeCause::RestoreFailed`]. `data` is a path or `volume NAME`, here and below.
#[must_use]
pub fn restore_failed(data: impl Display) -> String {
    format!("the restore of {data} has failed")
}

/// See [`VolumeCause::Restoring`].
#[must_use]
pub fn restoring(data: impl Display) -> String {
    format!("{data} is being restored")
}

/// See [`VolumeCause::Moving`].
#[must_use]
pub fn moving(data: impl Display) -> String {
    format!("{data} is being moved")
}

/// See [`VolumeCause::Elsewhere`].
#[must_use]
pub fn elsewhere(data: impl Display, home: &str) -> String {
    format!("{data} is on {home}")
}

/// See [`VolumeCause::HomeRemoved`].
#[must_use]
pub fn home_removed(data: impl Display, home: &str) -> String {
    format!("{}, which was removed", elsewhere(data, home))
}

/// See [`VolumeCause::NotRebuildable`].
#[must_use]
pub fn not_rebuildable(data: impl Display, home: &str) -> String {
    format!("{}, and cannot be rebuilt yet", home_removed(data, home))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constraints_keep_their_released_wording() {
        use ConstraintCause::{Device, Pinned, Platform, Rule};
        for (written, released, cause) in [
            (missing_device("/dev/dri"), "device /dev/dri is missing", Device),
            (other_platforms(&["linux/arm64".into()]), "the image runs only on linux/arm64", Platform),
            (pinned_to("n1"), "the task belongs on n1", Pinned),
            (pinned_by_volume("n1"), "the task's volume is on n1", Pinned),
        ] {
            assert_eq!((written.as_str(), ConstraintCause::of(released)), (released, cause));
        }
        assert_eq!(ConstraintCause::of("node.labels.device == a is not satisfied"), Rule);
    }

    #[test]
    fn volumes_keep_their_released_wording() {
        use VolumeCause::{Elsewhere, HomeRemoved, Moving, NotRebuildable, RestoreFailed, Restoring};
        for (written, released, cause) in [
            (restore_failed("/srv"), "the restore of /srv has failed", RestoreFailed),
            (restoring("/srv"), "/srv is being restored", Restoring),
            (moving("/srv"), "/srv is being moved", Moving),
            (elsewhere("/srv", "n1"), "/srv is on n1", Elsewhere),
            (home_removed("/srv", "n1"), "/srv is on n1, which was removed", HomeRemoved),
            (
                not_rebuildable("/srv", "n1"),
                "/srv is on n1, which was removed, and cannot be rebuilt yet",
                NotRebuildable,
            ),
        ] {
            assert_eq!((written.as_str(), VolumeCause::of(released)), (released, Some(cause)));
        }
        assert_eq!(VolumeCause::of("has no storage class fast"), None);
    }
}
