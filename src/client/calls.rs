//! One method per call of the API.

use futures::future::BoxFuture;
use quorate_wire::api;
use quorate_wire::api::admin_service_client::AdminServiceClient;
use quorate_wire::api::audit_service_client::AuditServiceClient;
use quorate_wire::api::auth_service_client::AuthServiceClient;
use quorate_wire::api::batch_service_client::BatchServiceClient;
use quorate_wire::api::ca_service_client::CaServiceClient;
use quorate_wire::api::cluster_service_client::ClusterServiceClient;
use quorate_wire::api::config_service_client::ConfigServiceClient;
use quorate_wire::api::container_service_client::ContainerServiceClient;
use quorate_wire::api::deployment_service_client::DeploymentServiceClient;
use quorate_wire::api::dns_service_client::DnsServiceClient;
use quorate_wire::api::floating_address_service_client::FloatingAddressServiceClient;
use quorate_wire::api::gateway_service_client::GatewayServiceClient;
use quorate_wire::api::image_service_client::ImageServiceClient;
use quorate_wire::api::job_file_service_client::JobFileServiceClient;
use quorate_wire::api::job_service_client::JobServiceClient;
use quorate_wire::api::keyring_service_client::KeyringServiceClient;
use quorate_wire::api::network_service_client::NetworkServiceClient;
use quorate_wire::api::node_service_client::NodeServiceClient;
use quorate_wire::api::notification_service_client::NotificationServiceClient;
use quorate_wire::api::preemption_service_client::PreemptionServiceClient;
use quorate_wire::api::quota_service_client::QuotaServiceClient;
use quorate_wire::api::raft_service_client::RaftServiceClient;
use quorate_wire::api::scheduling_service_client::SchedulingServiceClient;
use quorate_wire::api::secret_service_client::SecretServiceClient;
use quorate_wire::api::source_service_client::SourceServiceClient;
use quorate_wire::api::stack_service_client::StackServiceClient;
use quorate_wire::api::task_service_client::TaskServiceClient;
use quorate_wire::api::volume_service_client::VolumeServiceClient;

use crate::client::Kind;
use crate::{Client, ClientError};

/// The maximum size of a response: a full page of jobs with large specs.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

// The futures are boxed, so that each call is compiled here and not again in every crate that makes it.
macro_rules! calls {
    ($($(#[$doc:meta])* $kind:ident $name:ident($request:ident) -> $response:ident, $service:ident;)+) => {
        impl Client {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// [`ClientError`], after all retries that make sense within the deadline.
                pub fn $name(&self, request: api::$request) -> BoxFuture<'_, Result<api::$response, ClientError>> {
                    Box::pin(async move {
                        let request = calls!(@prepare $kind self request);
                        self.call(stringify!($name), Kind::$kind, request, |channel, request| async move {
                            $service::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES).$name(request).await
                        })
                        .await
                    })
                }
            )+
        }

        $(calls!(@request $kind $request);)+
    };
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
    (@request Write RestartJobRequest) => {
        impl ApiRequest for api::RestartJobRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn asks_registry(&self) -> bool {
                self.pull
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
    (@request Read PlanStackRequest) => {
        impl ApiRequest for api::PlanStackRequest {
            fn simulates_losses(&self) -> bool {
                true
            }

            fn asks_registry(&self) -> bool {
                true
            }
        }
    };
    (@request Write RollbackStackRequest) => {
        impl ApiRequest for api::RollbackStackRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn asks_registry(&self) -> bool {
                true
            }
        }
    };
    (@request Write UpdateStackImagesRequest) => {
        impl ApiRequest for api::UpdateStackImagesRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn asks_registry(&self) -> bool {
                true
            }
        }
    };
    (@request Write ApplyStackRequest) => {
        impl ApiRequest for api::ApplyStackRequest {
            fn simulates_losses(&self) -> bool {
                true
            }

            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn asks_registry(&self) -> bool {
                true
            }
        }
    };
    (@request Write RestoreVolumeRequest) => {
        impl ApiRequest for api::RestoreVolumeRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn reads_backups(&self) -> bool {
                true
            }
        }
    };
    (@request Ask ListVolumeBackupsRequest) => {
        impl ApiRequest for api::ListVolumeBackupsRequest {
            fn reads_backups(&self) -> bool {
                true
            }
        }
    };
    (@request Write RestoreStackRequest) => {
        impl ApiRequest for api::RestoreStackRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn asks_registry(&self) -> bool {
                self.spec.is_some() && !self.validate_only
            }

            fn reads_backups(&self) -> bool {
                true
            }
        }
    };
    (@request Ask ListStackBackupsRequest) => {
        impl ApiRequest for api::ListStackBackupsRequest {
            fn reads_backups(&self) -> bool {
                true
            }
        }
    };
    (@request Write SetDnsZoneRequest) => {
        impl ApiRequest for api::SetDnsZoneRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn asks_dns_provider(&self) -> bool {
                true
            }
        }
    };
    (@request Write AddFloatingAddressRequest) => {
        impl ApiRequest for api::AddFloatingAddressRequest {
            fn request_id(&self) -> Option<&str> {
                Some(&self.request_id)
            }

            fn is_relayed(&self) -> bool {
                true
            }
        }
    };
    (@request Ask ListProcessesRequest) => { calls!(@relayed ListProcessesRequest); };
    (@request Ask GetContainerImageRequest) => { calls!(@relayed GetContainerImageRequest); };
    (@request Ask GetContainerStatsRequest) => { calls!(@relayed GetContainerStatsRequest); };
    (@request Ask CallAdminRouteRequest) => { calls!(@relayed CallAdminRouteRequest); };
    (@request Ask TestNotificationTargetRequest) => { calls!(@relayed TestNotificationTargetRequest); };
    (@request Read CheckStackRequest) => { calls!(@simulated CheckStackRequest); };
    (@request Read CheckClusterRequest) => { calls!(@simulated CheckClusterRequest); };
    (@simulated $request:ident) => {
        impl ApiRequest for api::$request {
            fn simulates_losses(&self) -> bool {
                true
            }
        }
    };
    (@relayed $request:ident) => {
        impl ApiRequest for api::$request {
            fn is_relayed(&self) -> bool {
                true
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
pub(crate) trait ApiRequest: Send + Sync {
    /// The request id of a write.
    fn request_id(&self) -> Option<&str> {
        None
    }

    /// Whether the managers may have to query an image registry before responding.
    fn asks_registry(&self) -> bool {
        false
    }

    /// Whether the leader calls a DNS provider before responding.
    fn asks_dns_provider(&self) -> bool {
        false
    }

    /// Whether the leader waits for a node or a webhook before responding.
    fn is_relayed(&self) -> bool {
        false
    }

    /// Whether a manager may simulate the loss of every machine before responding.
    fn simulates_losses(&self) -> bool {
        false
    }

    /// Whether a node has to read a backup target before the managers respond.
    fn reads_backups(&self) -> bool {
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
    /// Converts the text of a job file into specs.
    Ask parse_job_file(ParseJobFileRequest) -> ParseJobFileResponse, JobFileServiceClient;
    /// Converts the text of a Compose file into a stack, and plans it.
    Ask plan_compose_file(PlanComposeFileRequest) -> PlanComposeFileResponse, JobFileServiceClient;
    /// Returns a job as a job file.
    Read export_job(ExportJobRequest) -> ExportJobResponse, JobFileServiceClient;
    /// Returns the leader's view of the managers' progress.
    Ask get_replication(GetReplicationRequest) -> GetReplicationResponse, RaftServiceClient;
    /// Previews the effect of applying a stack.
    Read plan_stack(PlanStackRequest) -> PlanStackResponse, StackServiceClient;
    /// Returns a stack's health, conditions and services.
    Read get_stack(GetStackRequest) -> GetStackResponse, StackServiceClient;
    /// Reports what the loss of each machine would do to a stack.
    Read check_stack(CheckStackRequest) -> CheckStackResponse, StackServiceClient;
    /// Lists one page of stacks with their health.
    Read list_stacks(ListStacksRequest) -> ListStacksResponse, StackServiceClient;
    /// Lists the cluster's verdict on each job.
    Read list_job_health(ListJobHealthRequest) -> ListJobHealthResponse, StackServiceClient;
    /// Says what to delete, and in which order, to remove or prune a stack.
    Read plan_stack_removal(PlanStackRemovalRequest) -> PlanStackRemovalResponse, StackServiceClient;
    /// Validates a stack and writes the objects that differ. An empty `request_id` is filled in.
    Write apply_stack(ApplyStackRequest) -> ApplyStackResponse, StackServiceClient;
    /// Lists the revisions of a stack, newest first.
    Read list_stack_revisions(ListStackRevisionsRequest) -> ListStackRevisionsResponse, StackServiceClient;
    /// Returns one revision of a stack.
    Read get_stack_revision(GetStackRevisionRequest) -> GetStackRevisionResponse, StackServiceClient;
    /// Restores an earlier revision of a stack. An empty `request_id` is filled in.
    Write rollback_stack(RollbackStackRequest) -> RollbackStackResponse, StackServiceClient;
    /// Stops services of a stack. An empty `request_id` is filled in.
    Write stop_stack(StopStackRequest) -> StopStackResponse, StackServiceClient;
    /// Starts services of a stack. An empty `request_id` is filled in.
    Write start_stack(StartStackRequest) -> StartStackResponse, StackServiceClient;
    /// Restarts services of a stack, one replica at a time. An empty `request_id` is filled in.
    Write restart_stack(RestartStackRequest) -> RestartStackResponse, StackServiceClient;
    /// Kills or signals services of a stack. An empty `request_id` is filled in.
    Write kill_stack(KillStackRequest) -> KillStackResponse, StackServiceClient;
    /// Sets the replica counts of services of a stack. An empty `request_id` is filled in.
    Write scale_stack(ScaleStackRequest) -> ScaleStackResponse, StackServiceClient;
    /// Freezes services of a stack. An empty `request_id` is filled in.
    Write pause_stack(PauseStackRequest) -> PauseStackResponse, StackServiceClient;
    /// Resumes paused services of a stack. An empty `request_id` is filled in.
    Write unpause_stack(UnpauseStackRequest) -> UnpauseStackResponse, StackServiceClient;
    /// Looks on the nodes for a project of Docker Compose that a stack would replace.
    Ask get_stack_takeover(GetStackTakeoverRequest) -> GetStackTakeoverResponse, StackServiceClient;
    /// Calls off a stack's running operations and updates. An empty `request_id` is filled in.
    Write cancel_stack(CancelStackRequest) -> CancelStackResponse, StackServiceClient;
    /// Removes a stack, or some of its services. An empty `request_id` is filled in.
    Write remove_stack(RemoveStackRequest) -> RemoveStackResponse, StackServiceClient;
    /// Removes stopped services of a stack. An empty `request_id` is filled in.
    Write remove_stack_services(RemoveStackServicesRequest) -> RemoveStackServicesResponse, StackServiceClient;
    /// Returns an operation on a stack. Its `wait` lasts at most as long as one attempt, so repeat the call while it runs.
    Read get_stack_operation(GetStackOperationRequest) -> GetStackOperationResponse, StackServiceClient;
    /// Starts to back up the volumes and paths of a stack. An empty `request_id` is filled in.
    Write backup_stack(BackupStackRequest) -> BackupStackResponse, StackServiceClient;
    /// Lists the backups of a stack in its targets.
    Ask list_stack_backups(ListStackBackupsRequest) -> ListStackBackupsResponse, StackServiceClient;
    /// Starts to restore the volumes and paths of a stack, and can deploy it. An empty `request_id` is filled in.
    Write restore_stack(RestoreStackRequest) -> RestoreStackResponse, StackServiceClient;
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
    /// Lists the processes of a task's container.
    Ask list_processes(ListProcessesRequest) -> ListProcessesResponse, ContainerServiceClient;
    /// Describes the image of a task's container.
    Ask get_container_image(GetContainerImageRequest) -> GetContainerImageResponse, ContainerServiceClient;
    /// Measures the resource usage of a running container.
    Ask get_container_stats(GetContainerStatsRequest) -> GetContainerStatsResponse, ContainerServiceClient;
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
    /// Describes the caller.
    Ask who_am_i(WhoAmIRequest) -> WhoAmIResponse, AuthServiceClient;
    /// Reports whether the caller has a permission.
    Ask check_access(CheckAccessRequest) -> CheckAccessResponse, AuthServiceClient;
    /// Creates a bearer token with at most the caller's own permissions.
    Write create_token(CreateTokenRequest) -> CreateTokenResponse, AuthServiceClient;
    /// Lists all tokens.
    Read list_tokens(ListTokensRequest) -> ListTokensResponse, AuthServiceClient;
    /// Deletes a token and ends its open streams.
    Write revoke_token(RevokeTokenRequest) -> RevokeTokenResponse, AuthServiceClient;
    /// Creates or replaces a policy.
    Write apply_policy(ApplyPolicyRequest) -> ApplyPolicyResponse, AuthServiceClient;
    /// Lists all policies, including the built-in ones.
    Read list_policies(ListPoliciesRequest) -> ListPoliciesResponse, AuthServiceClient;
    /// Deletes a policy that no credential uses.
    Write delete_policy(DeletePolicyRequest) -> DeletePolicyResponse, AuthServiceClient;
    /// Lists retained events.
    Read list_audit_events(ListAuditEventsRequest) -> ListAuditEventsResponse, AuditServiceClient;
    /// Calls an admin route.
    Ask call_admin_route(CallAdminRouteRequest) -> CallAdminRouteResponse, AdminServiceClient;
    /// Returns the root certificates and the progress of a rotation.
    Read get_ca(GetCaRequest) -> GetCaResponse, CaServiceClient;
    /// Replaces the CA's key and root certificate, and revokes all join tokens.
    Write rotate_ca(RotateCaRequest) -> RotateCaResponse, CaServiceClient;
    /// Issues a client certificate to a user.
    Write issue_certificate(IssueCertificateRequest) -> IssueCertificateResponse, CaServiceClient;
    /// Lists the nodes and users that hold a certificate.
    Read list_certificates(ListCertificatesRequest) -> ListCertificatesResponse, CaServiceClient;
    /// Revokes a user's or an agent's certificate and closes its connections.
    Write revoke_certificate(RevokeCertificateRequest) -> RevokeCertificateResponse, CaServiceClient;
    /// Creates a token with which machines join the cluster.
    Write create_join_token(CreateJoinTokenRequest) -> CreateJoinTokenResponse, CaServiceClient;
    /// Lists the join tokens that have not expired.
    Read list_join_tokens(ListJoinTokensRequest) -> ListJoinTokensResponse, CaServiceClient;
    /// Revokes a join token.
    Write revoke_join_token(RevokeJoinTokenRequest) -> RevokeJoinTokenResponse, CaServiceClient;
    /// Promotes an agent or demotes a manager.
    Write set_node_role(SetNodeRoleRequest) -> SetNodeRoleResponse, CaServiceClient;
    /// Creates a network.
    Write create_network(CreateNetworkRequest) -> CreateNetworkResponse, NetworkServiceClient;
    /// Returns a network and the jobs that use it.
    Read get_network(GetNetworkRequest) -> GetNetworkResponse, NetworkServiceClient;
    /// Lists networks by namespace and name.
    Read list_networks(ListNetworksRequest) -> ListNetworksResponse, NetworkServiceClient;
    /// Deletes a network that no job uses.
    Write delete_network(DeleteNetworkRequest) -> DeleteNetworkResponse, NetworkServiceClient;
    /// Returns a job's addresses, ports, routes and endpoints.
    Read get_service(GetServiceRequest) -> GetServiceResponse, NetworkServiceClient;
    /// Lists services by namespace and name.
    Read list_services(ListServicesRequest) -> ListServicesResponse, NetworkServiceClient;
    /// Returns the cluster's network settings and the nodes of the data plane.
    Read get_network_settings(GetNetworkSettingsRequest) -> GetNetworkSettingsResponse, NetworkServiceClient;
    /// Enables networking or changes its settings.
    Write update_network_settings(UpdateNetworkSettingsRequest) -> UpdateNetworkSettingsResponse, NetworkServiceClient;
    /// Returns whether preemption is on.
    Read get_preemption(GetPreemptionRequest) -> GetPreemptionResponse, PreemptionServiceClient;
    /// Turns preemption on or off.
    Write update_preemption(UpdatePreemptionRequest) -> UpdatePreemptionResponse, PreemptionServiceClient;
    /// Returns one deployment.
    Read get_deployment(GetDeploymentRequest) -> GetDeploymentResponse, DeploymentServiceClient;
    /// Lists the retained deployments, grouped by job and ordered by version.
    Read list_deployments(ListDeploymentsRequest) -> ListDeploymentsResponse, DeploymentServiceClient;
    /// Promotes, pauses, resumes or rolls back a job's latest deployment.
    Write control_deployment(ControlDeploymentRequest) -> ControlDeploymentResponse, DeploymentServiceClient;
    /// Ranks the nodes for a task.
    Read explain_task(ExplainTaskRequest) -> ExplainTaskResponse, SchedulingServiceClient;
    /// Simulates the loss of nodes or zones.
    Read plan_outage(PlanOutageRequest) -> PlanOutageResponse, SchedulingServiceClient;
    /// Reports what the loss of each machine and each zone would do to all jobs.
    Read check_cluster(CheckClusterRequest) -> CheckClusterResponse, SchedulingServiceClient;
    /// Suggests moves that even out services.
    Read plan_rebalance(PlanRebalanceRequest) -> PlanRebalanceResponse, SchedulingServiceClient;
    /// Lists the latest rebalance of each job.
    Read list_rebalances(ListRebalancesRequest) -> ListRebalancesResponse, SchedulingServiceClient;
    /// Starts or cancels rebalances.
    Write control_rebalance(ControlRebalanceRequest) -> ControlRebalanceResponse, SchedulingServiceClient;
    /// Lists the retained versions of a job, newest first.
    Read list_job_versions(ListJobVersionsRequest) -> ListJobVersionsResponse, JobServiceClient;
    /// Compares two retained versions of a job.
    Read diff_job_versions(DiffJobVersionsRequest) -> DiffJobVersionsResponse, JobServiceClient;
    /// Submits the spec of an earlier version as a new version.
    Write revert_job(RevertJobRequest) -> RevertJobResponse, JobServiceClient;
    /// Replaces all tasks of a job through a deployment, or runs a batch again.
    Write restart_job(RestartJobRequest) -> RestartJobResponse, JobServiceClient;
    /// Starts a run of a periodic or parameterized job.
    Write dispatch_job(DispatchJobRequest) -> DispatchJobResponse, BatchServiceClient;
    /// Pauses or resumes the schedule of a periodic job.
    Write pause_job(PauseJobRequest) -> PauseJobResponse, BatchServiceClient;
    /// Lists one page of a job's runs.
    Read list_runs(ListRunsRequest) -> ListRunsResponse, BatchServiceClient;
    /// Returns the ACME settings and the certificates of routed hosts.
    Read get_gateway(GetGatewayRequest) -> GetGatewayResponse, GatewayServiceClient;
    /// Changes the ACME settings, or renews a certificate.
    Write update_gateway(UpdateGatewayRequest) -> UpdateGatewayResponse, GatewayServiceClient;
    /// Adds a floating address.
    Write add_floating_address(AddFloatingAddressRequest) -> AddFloatingAddressResponse, FloatingAddressServiceClient;
    /// Lists the floating addresses and their holders.
    Read list_floating_addresses(ListFloatingAddressesRequest) -> ListFloatingAddressesResponse, FloatingAddressServiceClient;
    /// Removes a floating address.
    Write remove_floating_address(RemoveFloatingAddressRequest) -> RemoveFloatingAddressResponse, FloatingAddressServiceClient;
    /// Returns the notification targets and the open alerts.
    Read get_notifications(GetNotificationsRequest) -> GetNotificationsResponse, NotificationServiceClient;
    /// Lists the problems that the cluster has had, newest first.
    Read list_incidents(ListIncidentsRequest) -> ListIncidentsResponse, NotificationServiceClient;
    /// Creates or replaces a notification target.
    Write set_notification_target(SetNotificationTargetRequest) -> SetNotificationTargetResponse, NotificationServiceClient;
    /// Deletes a notification target.
    Write delete_notification_target(DeleteNotificationTargetRequest) -> DeleteNotificationTargetResponse, NotificationServiceClient;
    /// Sends a test message to a notification target.
    Ask test_notification_target(TestNotificationTargetRequest) -> TestNotificationTargetResponse, NotificationServiceClient;
    /// Adds a Git repository for a stack to follow.
    Write create_source(CreateSourceRequest) -> CreateSourceResponse, SourceServiceClient;
    /// Replaces the settings of a source.
    Write update_source(UpdateSourceRequest) -> UpdateSourceResponse, SourceServiceClient;
    /// Returns a source with its recent runs.
    Read get_source(GetSourceRequest) -> GetSourceResponse, SourceServiceClient;
    /// Lists sources.
    Read list_sources(ListSourcesRequest) -> ListSourcesResponse, SourceServiceClient;
    /// Has a source deploy its newest commit.
    Write sync_source(SyncSourceRequest) -> SyncSourceResponse, SourceServiceClient;
    /// Lets a source deploy a commit that awaits approval.
    Write approve_source(ApproveSourceRequest) -> ApproveSourceResponse, SourceServiceClient;
    /// Deploys the images that the tags of a stack point to now.
    Write update_stack_images(UpdateStackImagesRequest) -> UpdateStackImagesResponse, StackServiceClient;
    /// Stops a source from deploying.
    Write pause_source(PauseSourceRequest) -> PauseSourceResponse, SourceServiceClient;
    /// Lets a paused source deploy again.
    Write resume_source(ResumeSourceRequest) -> ResumeSourceResponse, SourceServiceClient;
    /// Deletes a source and its keys, but not its stack.
    Write delete_source(DeleteSourceRequest) -> DeleteSourceResponse, SourceServiceClient;
    /// Returns the DNS zones, and the records of the routed hosts in them.
    Read get_dns(GetDnsRequest) -> GetDnsResponse, DnsServiceClient;
    /// Adds or changes a DNS zone.
    Write set_dns_zone(SetDnsZoneRequest) -> SetDnsZoneResponse, DnsServiceClient;
    /// Forgets a DNS zone.
    Write delete_dns_zone(DeleteDnsZoneRequest) -> DeleteDnsZoneResponse, DnsServiceClient;
    /// Returns the state of the keyring on the responding manager.
    Read get_keyring(GetKeyringRequest) -> GetKeyringResponse, KeyringServiceClient;
    /// Returns the key that unlocks managers and restores backups.
    Read get_unlock_key(GetUnlockKeyRequest) -> GetUnlockKeyResponse, KeyringServiceClient;
    /// Turns autolock on or off, or rotates the unlock key.
    Write update_keyring(UpdateKeyringRequest) -> UpdateKeyringResponse, KeyringServiceClient;
    /// Unlocks the responding manager, which then unlocks the others.
    Ask unlock_keyring(UnlockKeyringRequest) -> UnlockKeyringResponse, KeyringServiceClient;
    /// Stops or resumes the placement of new tasks on a node.
    Write cordon_node(CordonNodeRequest) -> CordonNodeResponse, NodeServiceClient;
    /// Cordons a node and moves its tasks to other nodes, or cancels that.
    Write drain_node(DrainNodeRequest) -> DrainNodeResponse, NodeServiceClient;
    /// Reports what a drain does, or would do, with each active task of a node.
    Read plan_drain(PlanDrainRequest) -> PlanDrainResponse, NodeServiceClient;
    /// Sets and removes labels of a node.
    Write label_node(LabelNodeRequest) -> LabelNodeResponse, NodeServiceClient;
    /// Deletes a node that is down.
    Write remove_node(RemoveNodeRequest) -> RemoveNodeResponse, NodeServiceClient;
    /// Sets and removes limits of a namespace.
    Write set_quota(SetQuotaRequest) -> SetQuotaResponse, QuotaServiceClient;
    /// Returns the limits and usage of a namespace.
    Read get_quota(GetQuotaRequest) -> GetQuotaResponse, QuotaServiceClient;
    /// Lists quotas.
    Read list_quotas(ListQuotasRequest) -> ListQuotasResponse, QuotaServiceClient;
    /// Removes all limits of a namespace.
    Write delete_quota(DeleteQuotaRequest) -> DeleteQuotaResponse, QuotaServiceClient;
    /// Creates a volume.
    Write create_volume(CreateVolumeRequest) -> CreateVolumeResponse, VolumeServiceClient;
    /// Returns a volume.
    Read get_volume(GetVolumeRequest) -> GetVolumeResponse, VolumeServiceClient;
    /// Lists the deleted volumes whose data is still on a node.
    Read list_volume_deletions(ListVolumeDeletionsRequest) -> ListVolumeDeletionsResponse, VolumeServiceClient;
    /// Lists volumes by namespace and name.
    Read list_volumes(ListVolumesRequest) -> ListVolumesResponse, VolumeServiceClient;
    /// Deletes a volume and its data.
    Write delete_volume(DeleteVolumeRequest) -> DeleteVolumeResponse, VolumeServiceClient;
    /// Lists the storage classes of every node.
    Read list_storage_classes(ListStorageClassesRequest) -> ListStorageClassesResponse, VolumeServiceClient;
    /// Starts to move a volume and its tasks to another node.
    Write move_volume(MoveVolumeRequest) -> MoveVolumeResponse, VolumeServiceClient;
    /// Puts a copy in a volume's place.
    Write promote_volume(PromoteVolumeRequest) -> PromoteVolumeResponse, VolumeServiceClient;
    /// Starts to back up a volume.
    Write backup_volume(BackupVolumeRequest) -> BackupVolumeResponse, VolumeServiceClient;
    /// Lists the backups of a volume in its target.
    Ask list_volume_backups(ListVolumeBackupsRequest) -> ListVolumeBackupsResponse, VolumeServiceClient;
    /// Starts to restore a backup.
    Write restore_volume(RestoreVolumeRequest) -> RestoreVolumeResponse, VolumeServiceClient;
    /// Accepts the present content of a volume whose data has vanished. An empty `request_id` is filled in.
    Write accept_volume(AcceptVolumeRequest) -> AcceptVolumeResponse, VolumeServiceClient;
    /// Lists moves, backups and restores.
    Read list_volume_transfers(ListVolumeTransfersRequest) -> ListVolumeTransfersResponse, VolumeServiceClient;
    /// Cancels the move, backup or restore of a volume.
    Write cancel_volume_transfer(CancelVolumeTransferRequest) -> CancelVolumeTransferResponse, VolumeServiceClient;
    /// Creates or replaces a policy for backups and standby copies.
    Write set_volume_policy(SetVolumePolicyRequest) -> SetVolumePolicyResponse, VolumeServiceClient;
    /// Lists the policies for backups and standby copies.
    Read list_volume_policies(ListVolumePoliciesRequest) -> ListVolumePoliciesResponse, VolumeServiceClient;
    /// Deletes a policy for backups and standby copies.
    Write delete_volume_policy(DeleteVolumePolicyRequest) -> DeleteVolumePolicyResponse, VolumeServiceClient;
    /// Reports whether the cluster has an uploaded image.
    Ask check_image(CheckImageRequest) -> CheckImageResponse, ImageServiceClient;
    /// Has a node try a login at its registry.
    Ask check_registry_login(CheckRegistryLoginRequest) -> CheckRegistryLoginResponse, ImageServiceClient;
    /// Appends to a blob of an image. Safe to repeat.
    Ask upload_image_blob(UploadImageBlobRequest) -> UploadImageBlobResponse, ImageServiceClient;
    /// Registers an image whose blobs were uploaded.
    Write create_image(CreateImageRequest) -> CreateImageResponse, ImageServiceClient;
    /// Lists the copies of a namespace's images that nodes keep.
    Read list_image_copies(ListImageCopiesRequest) -> ListImageCopiesResponse, ImageServiceClient;
    /// Creates a secret at version 1.
    Write create_secret(CreateSecretRequest) -> CreateSecretResponse, SecretServiceClient;
    /// Adds a version and updates the running services that follow the secret.
    Write rotate_secret(RotateSecretRequest) -> RotateSecretResponse, SecretServiceClient;
    /// Returns a secret's versions and users.
    Read get_secret(GetSecretRequest) -> GetSecretResponse, SecretServiceClient;
    /// Lists secrets by namespace and name.
    Read list_secrets(ListSecretsRequest) -> ListSecretsResponse, SecretServiceClient;
    /// Deletes a secret that no job uses.
    Write delete_secret(DeleteSecretRequest) -> DeleteSecretResponse, SecretServiceClient;
    /// Creates a config at version 1.
    Write create_config(CreateConfigRequest) -> CreateConfigResponse, ConfigServiceClient;
    /// Adds a version and updates the running services that follow the config.
    Write rotate_config(RotateConfigRequest) -> RotateConfigResponse, ConfigServiceClient;
    /// Returns a config's versions and users.
    Read get_config(GetConfigRequest) -> GetConfigResponse, ConfigServiceClient;
    /// Lists configs by namespace and name.
    Read list_configs(ListConfigsRequest) -> ListConfigsResponse, ConfigServiceClient;
    /// Deletes a config that no job uses.
    Write delete_config(DeleteConfigRequest) -> DeleteConfigResponse, ConfigServiceClient;
}
