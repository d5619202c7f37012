//! Pulls images ahead of a move, so that the tasks neither wait for them nor stop for one that is missing.

use quorate_model::{Epoch, RuntimeKind, image::namespace_of};
use quorate_runtime::{Owner, Unit, Work};
use quorate_wire::agent::{AssignedTask, PullOrder};
use quorate_wire::status::{ApiError, Reason};

use super::Relays;

impl Relays {
    pub(super) async fn pull(&self, order: PullOrder) -> Result<(), ApiError> {
        let Some(runtime) = self.core.runtimes.get(RuntimeKind::Docker) else { return Ok(()) };
        let owner = Owner { cluster: self.core.ledger.read().cluster.clone(), node: self.node.clone() };
        let epoch = Epoch(self.core.ledger.read().fence.epoch);
        for assignment in order.tasks {
            let task = AssignedTask::try_from(assignment)
                .map_err(|invalid| ApiError::invalid(Reason::ArgumentInvalid, "the task", invalid))?;
            let Some(workload) = &task.workload else { continue };
            for (container, spec) in &workload.spec.containers {
                // The node gets secrets and uploads only for its own tasks.
                let is_upload = spec.image.as_deref().and_then(namespace_of).is_some();
                let needs_secret = spec.options.image_pull.is_some();
                if spec.runtime != RuntimeKind::Docker || is_upload || needs_secret {
                    continue;
                }
                let unit = Unit {
                    owner: owner.clone(),
                    epoch,
                    task: task.id,
                    container: container.clone(),
                    namespace: task.namespace.clone(),
                    job: task.job.clone(),
                    version: task.version,
                    slot: task.slot,
                };
                let work = Box::new(Work::new(unit, workload));
                runtime
                    .pull(&work)
                    .await
                    .map_err(|fault| ApiError::new(Reason::TransferFailed, fault.message))?;
            }
        }
        Ok(())
    }
}
