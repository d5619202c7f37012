//! Fetches what tasks need before they are assigned, so that no other task stops for one that cannot start.

use std::sync::Arc;
use std::time::Duration;

use quorate_model::{Epoch, RuntimeKind};
use quorate_runtime::{Fault, FaultClass, Owner, Runtime, Unit, Work};
use quorate_wire::agent::relay_request::Body;
use quorate_wire::agent::{
    AssignedTask, Assignment, CopyResult, HeldImage, PullFailure, PullOrder, PullPurpose,
};
use quorate_wire::status::{ApiError, Reason};

use super::link::Progress;
use super::{Ended, Outbound, Relays};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

impl Relays {
    pub(super) async fn pull(&self, order: PullOrder, outbound: &Outbound) -> Result<(), Ended> {
        let is_spare = match order.purpose() {
            PullPurpose::Run => false,
            PullPurpose::Keep => true,
            PullPurpose::Unspecified => {
                let message = "this agent does not support the purpose of the pull: upgrade it";
                return Err(ApiError::new(Reason::Unsupported, message).into());
            }
        };
        let containers = self.containers(order.tasks, is_spare)?;
        let progress = Progress::default();
        let work = async {
            let mut result = CopyResult::default();
            for work in &containers {
                if is_spare {
                    result = Box::pin(self.keep(work, &progress)).await?;
                } else {
                    Box::pin(self.prepare(work, &progress)).await?;
                }
            }
            Ok::<_, Fault>(result)
        };
        let result = tokio::select! {
            biased;
            result = work => result,
            end = progress.report(outbound) => return Err(end),
        };
        let result = match result {
            Ok(result) => result,
            Err(Fault { class, cause, message }) => {
                let permanent = class == FaultClass::Permanent;
                let throttled = class == FaultClass::Throttled;
                let stalled = cause == Some(quorate_runtime::FaultCause::PullStalled);
                let failure = PullFailure { reason: message, permanent, throttled, stalled };
                CopyResult { pull_failure: Some(failure), ..CopyResult::default() }
            }
        };
        Ok(outbound.send(Body::Copied(result)).await?)
    }

    /// The containers of an order's tasks. The images of those that are about to run are protected from now on.
    fn containers(&self, tasks: Vec<Assignment>, is_spare: bool) -> Result<Vec<Work>, ApiError> {
        let owner = Owner { cluster: self.core.ledger.read().cluster.clone(), node: self.node.clone() };
        let epoch = Epoch(self.core.ledger.read().fence.epoch);
        let mut all = Vec::new();
        for assignment in tasks {
            let task = AssignedTask::try_from(assignment)
                .map_err(|invalid| ApiError::invalid(Reason::ArgumentInvalid, "the task", invalid))?;
            let Some(workload) = &task.workload else { continue };
            for container in workload.spec.containers.keys() {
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
                if !is_spare {
                    self.core.prepared.protect(&unit, &workload.spec, self.core.clock.monotonic());
                }
                all.push(Work::new(unit, workload));
            }
        }
        Ok(all)
    }

    fn runtime_of(&self, work: &Work) -> Result<Arc<dyn Runtime>, Fault> {
        let kind = work.spec.runtime;
        let missing = || Fault::permanent(format!("this node does not have the runtime {}", kind.as_str()));
        self.core.runtimes.get(kind).cloned().ok_or_else(missing)
    }

    async fn prepare(&self, work: &Work, progress: &Progress) -> Result<(), Fault> {
        let runtime = self.runtime_of(work)?;
        self.pull_image(runtime.as_ref(), work, progress).await?;
        progress.begin("fetching project files", 0);
        Box::pin(self.core.fetch_files(work)).await?;
        progress.begin("checking secrets, mounts and devices", 0);
        self.core.secrets.check(work).await?;
        if let Some(volumes) = self.core.volumes.as_ref().filter(|_| work.spec.runtime == RuntimeKind::Docker)
        {
            // The tasks that are about to be replaced still run, and must not stop for one that would have to wait.
            Box::pin(volumes.require_sole_writer(work, &|_| true)).await?;
        }
        runtime.check(work).await
    }

    async fn keep(&self, work: &Work, progress: &Progress) -> Result<CopyResult, Fault> {
        let runtime = self.runtime_of(work)?;
        let image = HeldImage {
            namespace: work.unit.namespace.to_string(),
            image: work.spec.pinned_image(),
            platform: work.spec.platform().to_owned(),
        };
        if let Some(configuration) = runtime.image_configuration(&image).await? {
            return Ok(CopyResult { configuration, ..CopyResult::default() });
        }
        if self.core.prepared.is_short_of_space(self.core.clock.monotonic()) {
            return Err(Fault::transient("the node is short of disk space"));
        }
        self.pull_image(runtime.as_ref(), work, progress).await?;
        let configuration = runtime.image_configuration(&image).await?;
        let configuration =
            configuration.ok_or_else(|| Fault::permanent("the image is for another platform"))?;
        Ok(CopyResult { configuration, fetched: true, ..CopyResult::default() })
    }

    async fn pull_image(&self, runtime: &dyn Runtime, work: &Work, progress: &Progress) -> Result<(), Fault> {
        let image = work.spec.image.as_deref().unwrap_or_default();
        let mut pull = runtime.pull(work);
        loop {
            tokio::select! {
                biased;
                pulled = &mut pull => return pulled,
                () = self.core.clock.sleep(PROGRESS_INTERVAL) => {}
            }
            if let Some(now) = runtime.pulling(&work.spec) {
                progress.begin(&now.activity(image), now.total_bytes);
                progress.advance(now.done_bytes, None);
            }
        }
    }
}
