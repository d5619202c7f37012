//! Refuses a spec with fields that some manager does not support.
//!
//! The proposer and the state machine enforce the cluster version too. This check runs first, on the manager that receives
//! the request, because an older leader would drop the fields of a forwarded request without noticing.

use std::time::Duration;

use quorate_model::{ClusterVersion, JobSpec};
use quorate_state::Rejection;
use quorate_wire::{ApiError, api as pb};

use crate::core::Core;

/// How long to wait for the leader to raise the cluster version once every manager supports it.
const RAISE_TIMEOUT: Duration = Duration::from_secs(3);

/// # Errors
/// `CLUSTER_TOO_OLD`, or the error of a linearizable read.
pub(crate) async fn check(core: &Core, sent: Option<&pb::JobSpec>) -> Result<(), ApiError> {
    let current = || core.node.view().settings().version;
    if current() >= ClusterVersion::NEWEST {
        return Ok(());
    }
    // The leader reports a malformed spec.
    let Some(Ok(spec)) = sent.cloned().map(JobSpec::try_from) else { return Ok(()) };
    let needs = spec.required_version();
    if needs <= current() {
        return Ok(());
    }
    // This manager may only be lagging.
    let version = Box::pin(core.view(None)).await?.settings().version;
    let members = core.node.status().members;
    pb::check_managers_support(
        &spec,
        version,
        members.iter().map(|member| (member.name.as_str(), member.supports)),
    )?;
    let raised = tokio::time::timeout(RAISE_TIMEOUT, core.version_reached(needs)).await;
    raised.map_err(|_| Rejection::NeedsVersion { needs, version: current() }.into())
}
