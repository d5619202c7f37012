//! `StackService`.

mod backups;
mod commit;
mod draft;
mod fingerprints;
mod images;
mod input;
mod job_health;
mod operations;
mod origin;
mod prepare;
mod preview;
mod removal;
mod revisions;
mod rollback;
mod sources;
mod status;
mod survey;
mod takeover;
mod update_images;

use futures::FutureExt as _;
use quorate_model::{BelowFloor, job::SERVICE_LABEL};
use quorate_wire::{
    api::{
        self as pb,
        stack_service_client::StackServiceClient,
        stack_service_server::{StackService, StackServiceServer},
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip, metadata::MetadataMap};

use crate::{
    api::{
        Context, JobApi,
        common::{version_gate, written::with_request_id},
    },
    keys,
    request::{
        MAX_RESPONSE_BYTES, has_user_agent_below_floor,
        leader::{LeaderRequest, writes},
        output::ResponseStream,
    },
    transport::intake::MAX_API_MESSAGE,
};

pub(super) fn server(context: &Context<'_>) -> StackServiceServer<JobApi> {
    let api = JobApi::new(context.core.clone(), context.router.clone(), context.relays.clone());
    StackServiceServer::new(api).max_decoding_message_size(MAX_API_MESSAGE).accept_compressed(Gzip)
}

writes!(ApplyStackRequest, RollbackStackRequest, BackupStackRequest, RestoreStackRequest);
writes!(UpdateStackImagesRequest);
impl LeaderRequest for pb::PlanStackRequest {}

impl LeaderRequest for pb::GetStackTakeoverRequest {
    fn is_idempotent(&self) -> bool {
        true
    }
}

impl LeaderRequest for pb::ListStackBackupsRequest {
    fn is_idempotent(&self) -> bool {
        true
    }
}

impl JobApi {
    /// The checks that must pass before a stack is forwarded to the leader.
    async fn admit_stack(
        &self,
        metadata: &MetadataMap,
        spec: Option<&pb::StackSpec>,
    ) -> Result<(), ApiError> {
        if spec.is_some_and(|spec| is_converted_below_floor(metadata, spec)) {
            // An older client takes `UNSUPPORTED` and `CLUSTER_TOO_OLD` for a reason to try another way.
            return Err(ApiError::new(Reason::WrongState, BelowFloor::Client.to_string()));
        }
        if spec.is_some_and(|spec| !spec.secrets.is_empty()) {
            keys::require_private(&self.core, None)?;
        }
        for job in spec.map(|spec| spec.jobs.as_slice()).unwrap_or_default() {
            version_gate::check(&self.core, Some(job)).await?;
        }
        Ok(())
    }
}

/// Whether a release below the version floor has converted the stack from Compose files. Its jobs would replace the tasks
/// of unchanged services.
fn is_converted_below_floor(metadata: &MetadataMap, spec: &pb::StackSpec) -> bool {
    let is_converted = spec.jobs.iter().any(|job| job.labels.contains_key(SERVICE_LABEL));
    // A third-party program may pass on what `PlanComposeFile` has returned, which has one of these.
    let has_newer_fields = !spec.fingerprints.is_empty() || spec.base_revision.is_some();
    has_user_agent_below_floor(metadata) && is_converted && !has_newer_fields
}

#[quorate_service_macro::service]
impl StackService for JobApi {
    type TakeOverStackStream = ResponseStream<pb::TakeOverStackResponse>;

    async fn get_stack(
        &self,
        request: Request<pb::GetStackRequest>,
    ) -> Result<Response<pb::GetStackResponse>, Status> {
        Ok(Response::new(status::get(&self.core, request.into_inner()).await?))
    }

    async fn list_stacks(
        &self,
        request: Request<pb::ListStacksRequest>,
    ) -> Result<Response<pb::ListStacksResponse>, Status> {
        status::list(&self.core, &self.router, request).await
    }

    async fn list_job_health(
        &self,
        request: Request<pb::ListJobHealthRequest>,
    ) -> Result<Response<pb::ListJobHealthResponse>, Status> {
        Ok(Response::new(job_health::list(&self.core, request.into_inner()).await?))
    }

    async fn check_stack(
        &self,
        request: Request<pb::CheckStackRequest>,
    ) -> Result<Response<pb::CheckStackResponse>, Status> {
        Ok(Response::new(super::survival::check_stack(self, request).await?))
    }

    async fn plan_stack(
        &self,
        request: Request<pb::PlanStackRequest>,
    ) -> Result<Response<pb::PlanStackResponse>, Status> {
        self.admit_stack(request.metadata(), request.get_ref().spec.as_ref()).await?;
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .plan_stack(request)
                .await
        };
        self.router.write(request, |body| self.plan_whole(body).boxed(), forward).await
    }

    async fn get_stack_takeover(
        &self,
        request: Request<pb::GetStackTakeoverRequest>,
    ) -> Result<Response<pb::GetStackTakeoverResponse>, Status> {
        let forward =
            async |channel, request| StackServiceClient::new(channel).get_stack_takeover(request).await;
        self.router.write(request, |body| self.get_takeover(body).boxed(), forward).await
    }

    async fn take_over_stack(
        &self,
        request: Request<pb::TakeOverStackRequest>,
    ) -> Result<Response<Self::TakeOverStackStream>, Status> {
        self.admit_stack(request.metadata(), request.get_ref().spec.as_ref()).await?;
        Box::pin(self.relays.take_over(request, |body| self.check_takeover_step(body).boxed())).await
    }

    async fn stop_stack(
        &self,
        request: Request<pb::StopStackRequest>,
    ) -> Result<Response<pb::StopStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn start_stack(
        &self,
        request: Request<pb::StartStackRequest>,
    ) -> Result<Response<pb::StartStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn restart_stack(
        &self,
        request: Request<pb::RestartStackRequest>,
    ) -> Result<Response<pb::RestartStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn kill_stack(
        &self,
        request: Request<pb::KillStackRequest>,
    ) -> Result<Response<pb::KillStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn scale_stack(
        &self,
        request: Request<pb::ScaleStackRequest>,
    ) -> Result<Response<pb::ScaleStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn pause_stack(
        &self,
        request: Request<pb::PauseStackRequest>,
    ) -> Result<Response<pb::PauseStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn unpause_stack(
        &self,
        request: Request<pb::UnpauseStackRequest>,
    ) -> Result<Response<pb::UnpauseStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn cancel_stack(
        &self,
        request: Request<pb::CancelStackRequest>,
    ) -> Result<Response<pb::CancelStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn remove_stack(
        &self,
        request: Request<pb::RemoveStackRequest>,
    ) -> Result<Response<pb::RemoveStackResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn remove_stack_services(
        &self,
        request: Request<pb::RemoveStackServicesRequest>,
    ) -> Result<Response<pb::RemoveStackServicesResponse>, Status> {
        operations::serve(self, request).await
    }

    async fn get_stack_operation(
        &self,
        request: Request<pb::GetStackOperationRequest>,
    ) -> Result<Response<pb::GetStackOperationResponse>, Status> {
        Ok(Response::new(operations::get(&self.core, request.into_inner()).await?))
    }

    async fn plan_stack_removal(
        &self,
        request: Request<pb::PlanStackRemovalRequest>,
    ) -> Result<Response<pb::PlanStackRemovalResponse>, Status> {
        Ok(Response::new(removal::plan(&self.core, request.into_inner()).await?))
    }

    async fn list_stack_revisions(
        &self,
        request: Request<pb::ListStackRevisionsRequest>,
    ) -> Result<Response<pb::ListStackRevisionsResponse>, Status> {
        Ok(Response::new(revisions::list(&self.core, request.into_inner()).await?))
    }

    async fn get_stack_revision(
        &self,
        request: Request<pb::GetStackRevisionRequest>,
    ) -> Result<Response<pb::GetStackRevisionResponse>, Status> {
        Ok(Response::new(revisions::get(&self.core, request.into_inner()).await?))
    }

    async fn rollback_stack(
        &self,
        request: Request<pb::RollbackStackRequest>,
    ) -> Result<Response<pb::RollbackStackResponse>, Status> {
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .rollback_stack(request)
                .await
        };
        let id = request.get_ref().request_id.clone();
        self.router
            .write(request, |body| self.roll_back(body).boxed(), forward)
            .await
            .map_err(with_request_id(id))
    }

    async fn update_stack_images(
        &self,
        request: Request<pb::UpdateStackImagesRequest>,
    ) -> Result<Response<pb::UpdateStackImagesResponse>, Status> {
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .update_stack_images(request)
                .await
        };
        let id = request.get_ref().request_id.clone();
        self.router
            .write(request, |body| self.update_images(body).boxed(), forward)
            .await
            .map_err(with_request_id(id))
    }

    async fn backup_stack(
        &self,
        request: Request<pb::BackupStackRequest>,
    ) -> Result<Response<pb::BackupStackResponse>, Status> {
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .backup_stack(request)
                .await
        };
        let id = request.get_ref().request_id.clone();
        self.router
            .write(request, |body| self.back_up_whole(body).boxed(), forward)
            .await
            .map_err(with_request_id(id))
    }

    async fn list_stack_backups(
        &self,
        request: Request<pb::ListStackBackupsRequest>,
    ) -> Result<Response<pb::ListStackBackupsResponse>, Status> {
        self.admit_stack(request.metadata(), request.get_ref().spec.as_ref()).await?;
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .list_stack_backups(request)
                .await
        };
        self.router.write(request, |body| self.backups_of_whole(body).boxed(), forward).await
    }

    async fn restore_stack(
        &self,
        request: Request<pb::RestoreStackRequest>,
    ) -> Result<Response<pb::RestoreStackResponse>, Status> {
        self.admit_stack(request.metadata(), request.get_ref().spec.as_ref()).await?;
        let forward = async |channel, request| {
            StackServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .restore_stack(request)
                .await
        };
        let id = request.get_ref().request_id.clone();
        self.router
            .write(request, |body| self.restore_whole(body).boxed(), forward)
            .await
            .map_err(with_request_id(id))
    }

    async fn apply_stack(
        &self,
        request: Request<pb::ApplyStackRequest>,
    ) -> Result<Response<pb::ApplyStackResponse>, Status> {
        self.admit_stack(request.metadata(), request.get_ref().spec.as_ref()).await?;
        let forward = async |channel, request| StackServiceClient::new(channel).apply_stack(request).await;
        let id = request.get_ref().request_id.clone();
        self.router
            .write(request, |body| self.apply_whole(body).boxed(), forward)
            .await
            .map_err(with_request_id(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stack_that_an_older_release_has_converted_is_refused() {
        let is_refused = |user_agent: &str, spec: &pb::StackSpec| {
            let mut metadata = MetadataMap::new();
            metadata.insert("user-agent", user_agent.parse().unwrap());
            is_converted_below_floor(&metadata, spec)
        };
        let mut spec = pb::StackSpec { jobs: vec![pb::JobSpec::default()], ..Default::default() };
        assert!(!is_refused("tonic/0.14.9", &spec), "a program's own jobs");

        spec.jobs[0].labels.insert(SERVICE_LABEL.to_owned(), "web".to_owned());
        assert!(is_refused("tonic/0.14.9", &spec));
        for other in ["tonic/0.14.12", "grpc-go/1.70.0", "deployer tonic/0.14.9"] {
            assert!(!is_refused(other, &spec), "{other}");
        }

        assert!(!is_refused("tonic/0.14.9", &pb::StackSpec { base_revision: Some(1), ..spec.clone() }));
        spec.fingerprints.entry("web".to_owned()).or_default();
        assert!(!is_refused("tonic/0.14.9", &spec));
    }
}
