//! One method per call of the API.

use quorate_wire::api;
use quorate_wire::api::cluster_service_client::ClusterServiceClient;
use quorate_wire::api::job_service_client::JobServiceClient;
use quorate_wire::api::node_service_client::NodeServiceClient;
use quorate_wire::api::raft_service_client::RaftServiceClient;
use quorate_wire::api::task_service_client::TaskServiceClient;

use crate::client::Kind;
use crate::{Client, ClientError};

/// The maximum size of a response: a full page of jobs with large specs.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

macro_rules! calls {
    ($($(#[$doc:meta])* $kind:ident $name:ident($request:ident) -> $response:ident, $service:ident;)+) => {
        impl Client {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// [`ClientError`], after all retries that make sense within the deadline.
                pub async fn $name(&self, request: api::$request) -> Result<api::$response, ClientError> {
                    let request = calls!(@prepare $kind self request);
                    let checked = calls!(@check $request self request);
                    checked.as_ref().unwrap_or(self).call(stringify!($name), Kind::$kind, request, |channel, request| async move {
                        $service::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES).$name(request).await
                    })
                    .await
                }
            )+
        }

        $(calls!(@request $kind $request);)+
    };
    (@check ApplyJobRequest $client:ident $request:ident) => { $client.check_support($request.spec.as_ref()).await? };
    (@check PlanJobRequest $client:ident $request:ident) => { $client.check_support($request.spec.as_ref()).await? };
    (@check $other:ident $client:ident $request:ident) => { None::<Client> };
    (@prepare Write $client:ident $request:ident) => {{
        let mut request = $request;
        request.request_id = $client.request_id(&request.request_id)?;
        request
    }};
    (@prepare Read $client:ident $request:ident) => {{
        let mut request = $request;
        $client.read_own_writes(request.read.as_mut());
        request
    }};
    (@prepare Ask $client:ident $request:ident) => { $request };
    (@request Write ApplyJobRequest) => {
        impl ApiRequest for api::ApplyJobRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn asks_registry(&self) -> bool {
                !self.validate_only && self.spec.as_ref().is_some_and(names_tags)
            }
        }
    };
    (@request Read PlanJobRequest) => {
        impl ApiRequest for api::PlanJobRequest {
            fn asks_registry(&self) -> bool {
                self.spec.as_ref().is_some_and(names_tags)
            }
        }
    };
    (@request Write $request:ident) => {
        impl ApiRequest for api::$request {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }
        }
    };
    (@request Read $request:ident) => {
        impl ApiRequest for api::$request {}
    };
    (@request Ask $request:ident) => {
        impl ApiRequest for api::$request {}
    };
}

/// What all requests have in common.
pub(crate) trait ApiRequest: Clone {
    /// The request id of a write.
    fn request_id(&self) -> Option<&str> {
        None
    }

    /// Whether the managers may have to query an image registry before responding.
    fn asks_registry(&self) -> bool {
        false
    }
}

/// Whether the job has image tags that must be resolved to digests.
fn names_tags(spec: &api::JobSpec) -> bool {
    spec.containers
        .values()
        .any(|one| !one.image.is_empty() && one.digest.is_empty() && !one.image.contains('@'))
}

calls! {
    /// Creates a job or replaces its specification. An empty `request_id` is filled in.
    Write apply_job(ApplyJobRequest) -> ApplyJobResponse, JobServiceClient;
    /// Returns one job.
    Read get_job(GetJobRequest) -> GetJobResponse, JobServiceClient;
    /// Returns a page of jobs.
    Read list_jobs(ListJobsRequest) -> ListJobsResponse, JobServiceClient;
    /// Sets the replicas of a service. An empty `request_id` is filled in.
    Write scale_job(ScaleJobRequest) -> ScaleJobResponse, JobServiceClient;
    /// Stops a job and, with `purge`, deletes it. An empty `request_id` is filled in.
    Write delete_job(DeleteJobRequest) -> DeleteJobResponse, JobServiceClient;
    /// Previews the effect of applying a spec.
    Read plan_job(PlanJobRequest) -> PlanJobResponse, JobServiceClient;
    /// Returns one task.
    Read get_task(GetTaskRequest) -> GetTaskResponse, TaskServiceClient;
    /// Returns a page of tasks.
    Read list_tasks(ListTasksRequest) -> ListTasksResponse, TaskServiceClient;
    /// Stops a task; its job gets another one. An empty `request_id` is filled in.
    Write stop_task(StopTaskRequest) -> StopTaskResponse, TaskServiceClient;
    /// Restarts a task in place. An empty `request_id` is filled in.
    Write restart_task(RestartTaskRequest) -> RestartTaskResponse, TaskServiceClient;
    /// Sends a signal to a task's main process. An empty `request_id` is filled in.
    Write signal_task(SignalTaskRequest) -> SignalTaskResponse, TaskServiceClient;
    /// Returns one node.
    Read get_node(GetNodeRequest) -> GetNodeResponse, NodeServiceClient;
    /// Returns a page of nodes.
    Read list_nodes(ListNodesRequest) -> ListNodesResponse, NodeServiceClient;
    /// Returns the current resource usage of nodes and their tasks.
    Ask list_usage(ListUsageRequest) -> ListUsageResponse, NodeServiceClient;
    /// Returns what one manager knows of the cluster. [`Client::cluster_status_each`] asks all of them.
    Ask get_cluster_status(GetClusterStatusRequest) -> GetClusterStatusResponse, ClusterServiceClient;
    /// Returns a part of one manager's log.
    Ask list_log_entries(ListLogEntriesRequest) -> ListLogEntriesResponse, RaftServiceClient;
    /// Makes every manager compute its state digest. Safe to repeat.
    Ask mark_state(MarkStateRequest) -> MarkStateResponse, RaftServiceClient;
    /// Returns the managers.
    Read list_managers(ListManagersRequest) -> ListManagersResponse, ClusterServiceClient;
    /// Adds a manager to the cluster. An empty `request_id` is filled in.
    Write add_manager(AddManagerRequest) -> AddManagerResponse, ClusterServiceClient;
    /// Makes managers voters or learners. An empty `request_id` is filled in.
    Write set_manager_role(SetManagerRoleRequest) -> SetManagerRoleResponse, ClusterServiceClient;
    /// Removes managers from the cluster. An empty `request_id` is filled in.
    Write remove_managers(RemoveManagersRequest) -> RemoveManagersResponse, ClusterServiceClient;
    /// Replaces a manager with a new one. An empty `request_id` is filled in.
    Write replace_manager(ReplaceManagerRequest) -> ReplaceManagerResponse, ClusterServiceClient;
    /// Hands leadership to another manager. An empty `request_id` is filled in.
    Write transfer_leadership(TransferLeadershipRequest) -> TransferLeadershipResponse, ClusterServiceClient;
}
