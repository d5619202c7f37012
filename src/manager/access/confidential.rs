//! Who may read the confidential values of jobs and the files of stacks.
//!
//! Whoever may write a namespace's jobs can read them from inside a task anyway.

use quorate_state::access::{Grants, Permission};
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use crate::access;

const NEEDED: Permission = Permission::WriteJob;

/// Whether `grants` allow reading the confidential values of a namespace.
pub(crate) fn are_visible(grants: &Grants, namespace: &str) -> bool {
    grants.allows(NEEDED, Some(namespace))
}

/// A job as the current caller may see it.
pub(crate) fn job(mut job: pb::Job) -> pb::Job {
    if !access::allows(NEEDED, Some(&job.namespace)) {
        pb::hide_values(&mut job);
    }
    job
}

/// A diff of a namespace's job as the current caller may see it.
pub(crate) fn diff(namespace: &str, mut diff: Vec<pb::FieldDiff>) -> Vec<pb::FieldDiff> {
    if !access::allows(NEEDED, Some(namespace)) {
        // The values of a diff are JSON.
        pb::hide_diff_values(&mut diff, &format!("\"{}\"", pb::HIDDEN));
    }
    diff
}

/// Checks that the current caller may read a config's value. Those of a `stack` are files of its project.
///
/// # Errors
/// `PERMISSION_DENIED`. A placeholder could be mistaken for the value, and written back.
pub(crate) fn check_config(namespace: &str, name: &str, stack: Option<&String>) -> Result<(), ApiError> {
    let Some(stack) = stack else { return Ok(()) };
    if [NEEDED, Permission::WriteConfig].into_iter().any(|one| access::allows(one, Some(namespace))) {
        return Ok(());
    }
    let text = format!(
        "config {namespace}/{name} is a file of stack {stack}: reading its value needs the permission {NEEDED} or \
         {} in namespace {namespace}",
        Permission::WriteConfig
    );
    Err(ApiError::new(Reason::PermissionDenied, text))
}
