//! Cluster information carried by responses.

use std::any::Any;

use quorate_wire::api;
use quorate_wire::common::ResponseMeta;
use tonic::Streaming;

/// A response from which the client can learn about the cluster.
pub(crate) trait ApiResponse: Any + Send {
    /// The response metadata.
    fn meta(&self) -> Option<&ResponseMeta>;

    /// The managers that the response lists.
    fn managers(&self) -> &[api::Manager] {
        &[]
    }
}

macro_rules! responses {
    ($($name:ident),+) => {
        $(impl ApiResponse for api::$name {
            fn meta(&self) -> Option<&ResponseMeta> {
                self.meta.as_ref()
            }
        })+
    };
}

responses!(
    DeleteConfigResponse,
    ListConfigsResponse,
    GetConfigResponse,
    RotateConfigResponse,
    CreateConfigResponse,
    CreateVolumeResponse,
    GetVolumeResponse,
    ListVolumeDeletionsResponse,
    ListVolumesResponse,
    DeleteVolumeResponse,
    MoveVolumeResponse,
    PromoteVolumeResponse,
    BackupVolumeResponse,
    ListVolumeBackupsResponse,
    RestoreVolumeResponse,
    AcceptVolumeResponse,
    ListVolumeTransfersResponse,
    CancelVolumeTransferResponse,
    SetVolumePolicyResponse,
    ListVolumePoliciesResponse,
    DeleteVolumePolicyResponse,
    SetQuotaResponse,
    GetQuotaResponse,
    ListQuotasResponse,
    DeleteQuotaResponse,
    ListStorageClassesResponse,
    CheckImageResponse,
    CheckRegistryLoginResponse,
    ListImageCopiesResponse,
    UploadImageBlobResponse,
    CreateImageResponse,
    DeleteSecretResponse,
    ListSecretsResponse,
    GetSecretResponse,
    RotateSecretResponse,
    CreateSecretResponse,
    RemoveNodeResponse,
    LabelNodeResponse,
    PlanDrainResponse,
    ExplainTaskResponse,
    PlanOutageResponse,
    CheckClusterResponse,
    CheckStackResponse,
    PlanRebalanceResponse,
    ListRebalancesResponse,
    ControlRebalanceResponse,
    DrainNodeResponse,
    CordonNodeResponse,
    AddFloatingAddressResponse,
    ListFloatingAddressesResponse,
    RemoveFloatingAddressResponse,
    GetGatewayResponse,
    UpdateGatewayResponse,
    GetNotificationsResponse,
    ListIncidentsResponse,
    SetNotificationTargetResponse,
    DeleteNotificationTargetResponse,
    TestNotificationTargetResponse,
    CreateSourceResponse,
    UpdateSourceResponse,
    GetSourceResponse,
    ListSourcesResponse,
    SyncSourceResponse,
    ApproveSourceResponse,
    UpdateStackImagesResponse,
    PauseSourceResponse,
    ResumeSourceResponse,
    DeleteSourceResponse,
    GetDnsResponse,
    SetDnsZoneResponse,
    DeleteDnsZoneResponse,
    UnlockKeyringResponse,
    UpdateKeyringResponse,
    GetUnlockKeyResponse,
    GetKeyringResponse,
    RestartJobResponse,
    DispatchJobResponse,
    PauseJobResponse,
    RevertJobResponse,
    DiffJobVersionsResponse,
    ListJobVersionsResponse,
    ControlDeploymentResponse,
    ListDeploymentsResponse,
    ListRunsResponse,
    GetDeploymentResponse,
    CreateNetworkResponse,
    GetNetworkResponse,
    ListNetworksResponse,
    DeleteNetworkResponse,
    GetServiceResponse,
    ListServicesResponse,
    GetNetworkSettingsResponse,
    UpdateNetworkSettingsResponse,
    GetPreemptionResponse,
    UpdatePreemptionResponse,
    SetNodeRoleResponse,
    RevokeJoinTokenResponse,
    ListJoinTokensResponse,
    CreateJoinTokenResponse,
    RevokeCertificateResponse,
    ListCertificatesResponse,
    IssueCertificateResponse,
    RotateCaResponse,
    GetCaResponse,
    CallAdminRouteResponse,
    ListAuditEventsResponse,
    DeletePolicyResponse,
    ListPoliciesResponse,
    ApplyPolicyResponse,
    RevokeTokenResponse,
    ListTokensResponse,
    CreateTokenResponse,
    CheckAccessResponse,
    WhoAmIResponse,
    ApplyJobResponse,
    GetJobResponse,
    ListJobsResponse,
    ScaleJobResponse,
    DeleteJobResponse,
    PlanJobResponse,
    PlanStackResponse,
    GetStackResponse,
    ListStacksResponse,
    ListJobHealthResponse,
    PlanStackRemovalResponse,
    ApplyStackResponse,
    ListStackRevisionsResponse,
    GetStackRevisionResponse,
    RollbackStackResponse,
    BackupStackResponse,
    ListStackBackupsResponse,
    RestoreStackResponse,
    StopStackResponse,
    StartStackResponse,
    RestartStackResponse,
    KillStackResponse,
    ScaleStackResponse,
    PauseStackResponse,
    UnpauseStackResponse,
    CancelStackResponse,
    GetStackTakeoverResponse,
    RemoveStackResponse,
    RemoveStackServicesResponse,
    GetStackOperationResponse,
    ParseJobFileResponse,
    PlanComposeFileResponse,
    ExportJobResponse,
    GetReplicationResponse,
    GetTaskResponse,
    ListTasksResponse,
    StopTaskResponse,
    RestartTaskResponse,
    SignalTaskResponse,
    ListProcessesResponse,
    GetContainerImageResponse,
    GetContainerStatsResponse,
    GetNodeResponse,
    ListNodesResponse,
    ListUsageResponse,
    TransferLeadershipResponse,
    ListLogEntriesResponse,
    GetRaftStatusResponse,
    MarkStateResponse
);

/// A stream carries its metadata in its messages.
impl<T: 'static> ApiResponse for Streaming<T> {
    fn meta(&self) -> Option<&ResponseMeta> {
        None
    }
}

macro_rules! lists {
    ($($name:ident),+) => {
        $(impl ApiResponse for api::$name {
            fn meta(&self) -> Option<&ResponseMeta> {
                self.meta.as_ref()
            }

            fn managers(&self) -> &[api::Manager] {
                &self.managers
            }
        })+
    };
}

lists!(
    GetClusterStatusResponse,
    ListManagersResponse,
    AddManagerResponse,
    SetManagerRoleResponse,
    RemoveManagersResponse,
    ReplaceManagerResponse
);
