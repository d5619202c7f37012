//! The tags that say how far a snapshot can be trusted. They are a storage format.

use std::collections::BTreeSet;

/// Marks a snapshot that was to be read back. That has failed or has not ended, unless another snapshot confirms it.
pub const UNVERIFIED: &str = "unverified";
const CONFIRMS: &str = "confirms=";
const EMPTY: &str = "empty=";
const REFILLED: &str = "refilled=";
const CLUSTER: &str = "cluster=";

/// Marks the snapshot that takes the place of an unverified one, which has been read back.
pub(crate) fn confirms(id: &str) -> String {
    format!("{CONFIRMS}{id}")
}

/// The ID of the snapshot that this one confirms, or the start of it.
pub(crate) fn confirmed_id(tags: &[String]) -> Option<&str> {
    values(tags, CONFIRMS).find(|id| !id.is_empty())
}

/// Marks a top-level directory that has no files, or has lost them.
#[must_use]
pub fn empty(directory: &str) -> String {
    format!("{EMPTY}{directory}")
}

/// The directories that are marked as [`empty`].
#[must_use]
pub fn empty_directories(tags: &[String]) -> BTreeSet<&str> {
    values(tags, EMPTY).collect()
}

/// Marks an [`empty`] directory that has new files in place of those that it has lost.
#[must_use]
pub fn refilled(directory: &str) -> String {
    format!("{REFILLED}{directory}")
}

/// Names the cluster that has made a snapshot.
#[must_use]
pub fn cluster(id: &str) -> String {
    format!("{CLUSTER}{id}")
}

/// The ID of that cluster. The backups of volumes that release 0.3 made have none.
#[must_use]
pub fn cluster_id(tags: &[String]) -> Option<&str> {
    values(tags, CLUSTER).next()
}

/// Whether a snapshot is marked as [`UNVERIFIED`].
#[must_use]
pub fn is_unverified(tags: &[String]) -> bool {
    tags.iter().any(|tag| tag == UNVERIFIED)
}

fn values<'a>(tags: &'a [String], prefix: &'static str) -> impl Iterator<Item = &'a str> {
    tags.iter().filter_map(move |tag| tag.strip_prefix(prefix))
}
