//! Has a node fetch what a job version needs, before it has a task of it.

use std::sync::Arc;

use quorate_model::{JobSpec, JobVersion, Node, Slot, TaskState};
use quorate_state::volume::transfers::clip;
use quorate_wire::{
    agent::{Assignment, CopyResult, PullFailure, PullOrder, PullPurpose, TaskSpec, relay_order::Order},
    status::{ApiError, Reason},
};

use super::copies::{Copies, Progress};
use crate::agents::dispatcher::grants::Extent;

/// A task that does not exist yet.
pub(crate) struct Upcoming {
    pub(crate) spec: Arc<JobSpec>,
    pub(crate) version: JobVersion,
    pub(crate) slot: Slot,
}

/// The error of a pull that another attempt would not help.
pub(crate) fn transfer_error(node: &str, failure: &PullFailure) -> ApiError {
    let is_final = failure.permanent || failure.throttled;
    let reason = if is_final { Reason::TransferFailed } else { Reason::WrongState };
    ApiError::new(reason, format!("node {node}: {}", failure.reason))
}

impl Copies {
    /// The result has the failure that the node reports, fit for the log.
    ///
    /// # Errors
    /// The node gave no result.
    pub(crate) async fn pull(
        &self,
        node: &Node,
        task: &Upcoming,
        purpose: PullPurpose,
        progress: &Progress,
    ) -> Result<CopyResult, ApiError> {
        let extent = if purpose == PullPurpose::Run { Extent::Everything } else { Extent::Images };
        let grant = self.dispatcher.grant(node.id, task.spec.clone(), extent);
        let assignment = Assignment {
            task_id: grant.id.0,
            namespace: task.spec.namespace.to_string(),
            job: task.spec.name.to_string(),
            job_version: task.version.0,
            slot: task.slot.0,
            desired_state: TaskState::Running.number().into(),
            observed_state: TaskState::Assigned.number().into(),
            spec: Some(TaskSpec::from(&*task.spec)),
            ..Assignment::default()
        };
        let order = Order::Pull(PullOrder { tasks: vec![assignment], purpose: purpose.into() });
        let mut result = self.order(node.name.as_str(), order, progress).await?;
        result.pull_failure.iter_mut().for_each(|failure| failure.reason = clip(&failure.reason));
        Ok(result)
    }
}
