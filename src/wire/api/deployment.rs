//! Deployments as clients see them.

use quorate_base::time::Timestamp;
use quorate_model::TaskId;
use quorate_state::{Stored, pb::Deployment};

use crate::{common::timestamp, generated::api as pb};

/// Converts a stored resource, if it is a deployment.
#[must_use]
pub fn deployment(stored: &Stored) -> Option<pb::Deployment> {
    let record: &Deployment = stored.downcast()?;
    let progress = record.progress.clone().unwrap_or_default();
    let time = |millis| Some(timestamp(Timestamp::from_millis(millis)));
    Some(pb::Deployment {
        namespace: record.namespace.clone(),
        job: record.job.clone(),
        version: record.version,
        previous_version: record.from_version,
        // The API uses the stored numbers.
        status: record.status,
        reason: if record.reason.is_empty() { progress.waiting } else { record.reason.clone() },
        desired: progress.desired,
        healthy: if progress.canaries > 0 && !record.promoted {
            progress.healthy_canaries
        } else {
            progress.healthy
        },
        failed: progress.failed,
        canaries: progress.canaries,
        promoted: record.promoted,
        failed_task: record.failed_task.map(|id| TaskId(id).to_string()).unwrap_or_default(),
        rollback_of: record.rollback_of,
        create_time: time(record.started_ms),
        update_time: time(record.updated_ms),
        revision: stored.changed.0,
        automatic: quorate_state::rollout::is_automatic_rollback(record),
        unplaceable: progress.unplaceable,
        refresh: match &record.refresh {
            None => pb::RefreshPhase::Unspecified,
            Some(refresh) if refresh.finished => pb::RefreshPhase::Finished,
            Some(_) => pb::RefreshPhase::Replacing,
        }
        .into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_have_the_stored_numbers() {
        for number in 0..32 {
            let stored =
                quorate_state::pb::DeploymentStatus::try_from(number).ok().map(|one| one.as_str_name());
            assert_eq!(pb::DeploymentStatus::try_from(number).ok().map(|one| one.as_str_name()), stored);
        }
    }
}
