//! The stack service of the fake manager, which has no stacks and judges the scripted job.

use quorate_base::sync::lock;
use quorate_base::{Clock, Timestamp};
use quorate_wire::api::stack_service_server::StackService;
use quorate_wire::api::*;
use quorate_wire::common::timestamp;
use quorate_wire::status::{ApiError, Reason};
use tonic::{Request, Response, Status};

use super::{Fake, State, WRITTEN, meta, unasked};

/// The verdict on the view that the next read gets. Its tasks count as up since it was first judged as converged.
fn health(state: &mut State) -> ListJobHealthResponse {
    let Some(Ok((revision, job))) = state.views.front().cloned() else {
        return ListJobHealthResponse { meta: Some(meta(WRITTEN)), ..Default::default() };
    };
    let now = Clock::system().monotonic();
    let is_up = job.converged && revision >= WRITTEN;
    let up_since = if is_up { *state.converged_at.get_or_insert(now) } else { now };
    let mut tasks = state.tasks.clone();
    for since in tasks.iter_mut().filter_map(|task| task.running_since.as_mut()) {
        *since = timestamp(Timestamp::EPOCH);
    }
    let (version, since_revision) = (job.version, job.revision);
    let judged =
        verdict::of_job((job, tasks), since_revision, Timestamp::EPOCH.saturating_add(now.since(up_since)));
    let status = Some(StackServiceStatus { version, ..judged.unwrap_or_default() });
    // The read of the job decides whether a view is too old, and only that read moves on to the next one.
    ListJobHealthResponse { meta: Some(meta(revision.max(WRITTEN))), status, ..Default::default() }
}

/// Implements the service, with these methods as unexpected calls.
macro_rules! stack_service {
    ($($method:ident($request:ident) -> $response:ty;)+) => {
        #[tonic::async_trait]
        impl StackService for Fake {
            type TakeOverStackStream = futures::stream::Empty<Result<TakeOverStackResponse, Status>>;

            async fn get_stack(&self, _: Request<GetStackRequest>) -> Result<Response<GetStackResponse>, Status> {
                Err(ApiError::new(Reason::ResourceNotFound, "there is no such stack").into())
            }

            async fn list_job_health(
                &self,
                _: Request<ListJobHealthRequest>,
            ) -> Result<Response<ListJobHealthResponse>, Status> {
                Ok(Response::new(health(&mut lock(&self.state))))
            }

            $(async fn $method(&self, _: Request<$request>) -> Result<Response<$response>, Status> {
                Err(unasked())
            })+
        }
    };
}

stack_service! {
    list_stacks(ListStacksRequest) -> ListStacksResponse;
    check_stack(CheckStackRequest) -> CheckStackResponse;
    plan_stack(PlanStackRequest) -> PlanStackResponse;
    apply_stack(ApplyStackRequest) -> ApplyStackResponse;
    get_stack_takeover(GetStackTakeoverRequest) -> GetStackTakeoverResponse;
    take_over_stack(TakeOverStackRequest) -> Self::TakeOverStackStream;
    list_stack_revisions(ListStackRevisionsRequest) -> ListStackRevisionsResponse;
    get_stack_revision(GetStackRevisionRequest) -> GetStackRevisionResponse;
    rollback_stack(RollbackStackRequest) -> RollbackStackResponse;
    update_stack_images(UpdateStackImagesRequest) -> UpdateStackImagesResponse;
    plan_stack_removal(PlanStackRemovalRequest) -> PlanStackRemovalResponse;
    stop_stack(StopStackRequest) -> StopStackResponse;
    start_stack(StartStackRequest) -> StartStackResponse;
    restart_stack(RestartStackRequest) -> RestartStackResponse;
    kill_stack(KillStackRequest) -> KillStackResponse;
    scale_stack(ScaleStackRequest) -> ScaleStackResponse;
    pause_stack(PauseStackRequest) -> PauseStackResponse;
    unpause_stack(UnpauseStackRequest) -> UnpauseStackResponse;
    cancel_stack(CancelStackRequest) -> CancelStackResponse;
    remove_stack(RemoveStackRequest) -> RemoveStackResponse;
    remove_stack_services(RemoveStackServicesRequest) -> RemoveStackServicesResponse;
    get_stack_operation(GetStackOperationRequest) -> GetStackOperationResponse;
    backup_stack(BackupStackRequest) -> BackupStackResponse;
    list_stack_backups(ListStackBackupsRequest) -> ListStackBackupsResponse;
    restore_stack(RestoreStackRequest) -> RestoreStackResponse;
}
