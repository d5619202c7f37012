//! The error for a spec that some managers are too old for.

use quorate_model::{ClusterVersion, JobSpec};

use crate::{ApiError, Reason};

/// Checks that every manager, given by its name and the newest version it supports, knows the fields of `spec`.
///
/// # Errors
/// `CLUSTER_TOO_OLD`, naming the fields and the managers to upgrade.
pub fn check_managers_support<'a>(
    spec: &JobSpec,
    cluster: ClusterVersion,
    managers: impl IntoIterator<Item = (&'a str, ClusterVersion)>,
) -> Result<(), ApiError> {
    let needs = spec.required_version();
    let mut outdated: Vec<&str> =
        managers.into_iter().filter(|(_, supports)| *supports < needs).map(|(name, _)| name).collect();
    if needs <= cluster || outdated.is_empty() {
        return Ok(());
    }
    outdated.sort_unstable();
    let noun = if outdated.len() == 1 { "manager" } else { "managers" };
    // After a restore, a manager that has not rejoined may be gone for good.
    let message = format!(
        "job {}/{} needs cluster version {needs} for {}, but the cluster is at version {cluster}: upgrade or remove {noun} {}",
        spec.namespace,
        spec.name,
        spec.newest_fields(),
        outdated.join(", "),
    );
    Err(ApiError::new(Reason::ClusterTooOld, message)
        .with("needs", needs)
        .with("version", cluster)
        .with("managers", outdated.join(",")))
}
