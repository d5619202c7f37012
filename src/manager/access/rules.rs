//! The rule of every API method: what it needs, and how it is audited.

mod sources;

use bytes::Bytes;
use prost::{DecodeError, Message as _};
use quorate_model::secret::DataKind::{Config, Secret};
use quorate_state::{
    State,
    access::{Grants, Permission::*, backups, policy},
    volume::{VolumePolicy, groups::Group, policies},
};
use quorate_wire::{
    api::{self as pb, exec_request, removal::Scope, upload_files_request},
    status::{ApiError, Reason},
};

use super::{
    caller::{Caller, find_token},
    check::{Audit, Check, Verdict},
};

pub(crate) const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
/// The methods that need no credentials: load balancers check health, and the schema is public.
pub(crate) const PUBLIC: [&str; 4] = [
    HEALTH_CHECK,
    "/grpc.health.v1.Health/Watch",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];

/// The rule of one method.
#[derive(Clone, Copy)]
pub(crate) struct Rule {
    pub(crate) method: &'static str,
    audit: Audit,
    check: fn(&mut Check<'_>, Bytes) -> Result<(), DecodeError>,
}

impl Rule {
    /// Decides on a request, given its first message.
    pub(crate) fn evaluate(&self, view: &State, caller: &Caller, message: &Bytes) -> Verdict {
        let mut check = Check::new(view, caller, self.audit);
        if let Err(error) = (self.check)(&mut check, message.clone()) {
            check.require(Err(ApiError::new(
                Reason::ArgumentInvalid,
                format!("invalid request message: {error}"),
            )));
        }
        check.verdict
    }
}

/// The requests as rules decode them.
mod requests {
    pub(super) use quorate_wire::api::*;

    /// Only the fields that its rule reads, so that a spec is not decoded twice.
    #[derive(prost::Message)]
    pub(super) struct ApplyJobRequest {
        #[prost(message, required, tag = "1")]
        pub(super) spec: JobKey,
        #[prost(bool, tag = "4")]
        pub(super) validate_only: bool,
    }

    /// The start of a `JobSpec`.
    #[derive(prost::Message)]
    pub(super) struct JobKey {
        #[prost(string, tag = "1")]
        pub(super) namespace: String,
        #[prost(string, tag = "2")]
        pub(super) name: String,
    }
}

macro_rules! rules {
    (|$c:ident, $r:ident| $($service:ident { $($audit:ident $method:ident($request:ident) => $check:expr;)+ })+) => {
        /// The rule of the method at `path`.
        pub(crate) fn rule(path: &str) -> Option<Rule> {
            match path.strip_prefix("/quorate.api.v1.")? {
                $($(concat!(stringify!($service), "/", stringify!($method)) => Some(Rule {
                    method: stringify!($method),
                    audit: Audit::$audit,
                    check: |$c, message| {
                        #[allow(unused_variables, reason = "some rules do not depend on the request")]
                        let $r = requests::$request::decode(message)?;
                        $check;
                        Ok(())
                    },
                }),)+)+
                _ => None,
            }
        }

        #[cfg(test)]
        const REQUESTS: &[(&str, &str)] = &[$($((stringify!($method), stringify!($request)),)+)+];
    };
}

// A spec that a request submits or restores is checked by its handler, once masks and versions are resolved.
rules! { |c, r|
    JobService {
        Once ApplyJob(ApplyJobRequest) => c.object(&r.spec.namespace, &r.spec.name).needs(WriteJob).controls_job()
            .dry_run(r.validate_only);
        // A plan sends the job's registry credentials to the registry that it names.
        No PlanJob(PlanJobRequest) => plan(c, r.spec.as_ref());
        No GetJob(GetJobRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
        No ListJobs(ListJobsRequest) => c.listing(&r.namespace, "").needs(ReadJob);
        No ListJobVersions(ListJobVersionsRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
        No DiffJobVersions(DiffJobVersionsRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
        Once ScaleJob(ScaleJobRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).controls_job()
            .detail(format!("replicas {}", r.replicas)).dry_run(r.validate_only);
        Once RevertJob(RevertJobRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).controls_job()
            .detail(format!("to version {}", r.version)).dry_run(r.validate_only);
        Once RestartJob(RestartJobRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).controls_job()
            .detail(flag("pull", r.pull)).dry_run(r.validate_only);
        Once DeleteJob(DeleteJobRequest) => c.object(&r.namespace, &r.name).needs(DeleteJob)
            .detail(flag("purge", r.purge)).dry_run(r.validate_only);
    }
    BatchService {
        Once DispatchJob(DispatchJobRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).controls_job()
            .dry_run(r.validate_only);
        Once PauseJob(PauseJobRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).controls_job()
            .detail(flag("resume", r.resume)).dry_run(r.validate_only);
        No ListRuns(ListRunsRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
    }
    JobFileService {
        No ParseJobFile(ParseJobFileRequest) => c.object(&r.namespace, "").needs(WriteJob);
        // The handler checks the namespace that the file names, and each object as PlanStack does.
        No PlanComposeFile(PlanComposeFileRequest) => c.object(&r.namespace, "").needs(WriteJob).needs(ReadJob);
        No ExportJob(ExportJobRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
    }
    StackService {
        // The handlers of these three check each volume against the rule of the call for that volume.
        Once BackupStack(BackupStackRequest) => c.object(&r.namespace, &r.name).needs(ExportVolume).needs(ReadJob)
            .detail(flag("init", r.init)).dry_run(r.validate_only);
        No ListStackBackups(ListStackBackupsRequest) => c.object(&r.namespace, &r.name).needs(ReadVolume).needs(ReadJob);
        Once RestoreStack(RestoreStackRequest) => c.object(&r.namespace, &r.name).needs(ExportVolume).needs(ImportVolume)
            .needs(WriteVolume).needs(WriteTask).needs(ReadJob).dry_run(r.validate_only);
        // The handlers hide the details that need further permissions.
        No GetStack(GetStackRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
        No ListStacks(ListStacksRequest) => c.listing(&r.namespace, "").needs(ReadJob);
        No ListJobHealth(ListJobHealthRequest) => c.listing(&r.namespace, "").needs(ReadJob);
        No CheckStack(CheckStackRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
        // The handler checks each object against the rule of its own method.
        No PlanStack(PlanStackRequest) => stack(c, r.spec.unwrap_or_default());
        Once ApplyStack(ApplyStackRequest) => stack(c, r.spec.unwrap_or_default());
        Once RollbackStack(RollbackStackRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).needs(ReadJob)
            .detail(flag(&format!("to revision {}", r.number), r.number != 0)).dry_run(r.validate_only);
        Once UpdateStackImages(UpdateStackImagesRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).needs(ReadJob)
            .dry_run(r.validate_only);
        No ListStackRevisions(ListStackRevisionsRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
        Around GetStackRevision(GetStackRevisionRequest) => stack_revision(c, &r);
        No PlanStackRemoval(PlanStackRemovalRequest) => stack_removal(c, &r);
        // The handler checks each step against the rule of the call that it stands for.
        Once StopStack(StopStackRequest) => c.object(&r.namespace, &r.name).needs(DeleteJob).needs(ReadJob)
            .detail(r.services.join(" ")).dry_run(r.validate_only);
        Once StartStack(StartStackRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).needs(ReadJob)
            .detail(r.services.join(" ")).dry_run(r.validate_only);
        Once RestartStack(RestartStackRequest) => c.object(&r.namespace, &r.name).needs(WriteTask).needs(ReadJob)
            .detail(r.services.join(" ")).dry_run(r.validate_only);
        Once KillStack(KillStackRequest) => c.object(&r.namespace, &r.name).needs(WriteTask).needs(ReadJob)
            .detail(format!("{} {}", r.signal, r.services.join(" ")).trim()).dry_run(r.validate_only);
        Once ScaleStack(ScaleStackRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).needs(ReadJob)
            .detail(serde_json::to_string(&r.replicas).unwrap_or_default()).dry_run(r.validate_only);
        Once PauseStack(PauseStackRequest) => c.object(&r.namespace, &r.name).needs(WriteTask).needs(ReadJob)
            .detail(r.services.join(" ")).dry_run(r.validate_only);
        Once UnpauseStack(UnpauseStackRequest) => c.object(&r.namespace, &r.name).needs(WriteTask).needs(ReadJob)
            .detail(r.services.join(" ")).dry_run(r.validate_only);
        Once CancelStack(CancelStackRequest) => c.object(&r.namespace, &r.name).needs(WriteJob).needs(ReadJob)
            .dry_run(r.validate_only);
        Once RemoveStack(RemoveStackRequest) => remove_stack(c, r);
        Once RemoveStackServices(RemoveStackServicesRequest) => remove_stack_services(c, &r);
        // The handler asks no node for a caller who may not use their paths.
        No GetStackTakeover(GetStackTakeoverRequest) => stack(c, r.spec.unwrap_or_default());
        Around TakeOverStack(TakeOverStackRequest) => take_over_stack(c, r);
        No GetStackOperation(GetStackOperationRequest) => c.object(&r.namespace, &r.name).needs(ReadJob);
    }
    SourceService {
        Once CreateSource(CreateSourceRequest) => sources::configure(c, &r.namespace, &r.name, r.settings, r.options);
        Once UpdateSource(UpdateSourceRequest) => sources::configure(c, &r.namespace, &r.name, r.settings, r.options);
        No GetSource(GetSourceRequest) => sources::get(c, &r);
        No ListSources(ListSourcesRequest) => c.listing(&r.namespace, "").needs(ReadSource);
        Once SyncSource(SyncSourceRequest) => sources::controls(c.object(&r.namespace, &r.name).needs(WriteSource));
        Once ApproveSource(ApproveSourceRequest) => sources::controls(c.object(&r.namespace, &r.name).needs(WriteSource)
            .detail(format!("run {}", r.run)));
        Once PauseSource(PauseSourceRequest) => c.object(&r.namespace, &r.name).needs(WriteSource);
        Once ResumeSource(ResumeSourceRequest) => sources::controls(c.object(&r.namespace, &r.name).needs(WriteSource));
        Once DeleteSource(DeleteSourceRequest) => sources::controls(c.object(&r.namespace, &r.name).needs(DeleteSource));
    }
    DeploymentService {
        No GetDeployment(GetDeploymentRequest) => c.object(&r.namespace, &r.job).needs(ReadDeployment);
        No ListDeployments(ListDeploymentsRequest) => c.listing(&r.namespace, &r.job).needs(ReadDeployment);
        Once ControlDeployment(ControlDeploymentRequest) => c.object(&r.namespace, &r.job).needs(WriteDeployment)
            .controls_job().detail(word(r.action().as_str_name())).dry_run(r.validate_only);
    }
    TaskService {
        No GetTask(GetTaskRequest) => c.task(&r.id, ReadTask);
        No ListTasks(ListTasksRequest) => c.listing(&r.namespace, &r.job).needs(ReadTask);
        Once StopTask(StopTaskRequest) => c.task(&r.id, WriteTask).dry_run(r.validate_only);
        Once RestartTask(RestartTaskRequest) => c.task(&r.id, WriteTask).dry_run(r.validate_only);
        Once SignalTask(SignalTaskRequest) => c.task(&r.id, WriteTask).detail(&r.signal).dry_run(r.validate_only);
        No ReadLogs(ReadLogsRequest) => match r.task.as_str() {
            "" => c.object(&r.namespace, &r.job).needs(ReadLog),
            task => c.task(task, ReadLog),
        };
        Around Exec(ExecRequest) => exec(c, &r);
        Around Attach(AttachRequest) => attach(c, &r);
        Around ForwardPort(ForwardPortRequest) => forward_port(c, &r);
    }
    ContainerService {
        // Command lines can contain secrets, which a command in the task could read too.
        No ListProcesses(ListProcessesRequest) => c.task(&r.task, ExecTask);
        No GetContainerImage(GetContainerImageRequest) => c.task(&r.task, ReadTask);
        No GetContainerStats(GetContainerStatsRequest) => c.task(&r.task, ReadTask);
    }
    SchedulingService {
        No ExplainTask(ExplainTaskRequest) => c.task(&r.task, ReadTask).needs(ReadNode);
        // The handler checks each spec as a PlanJob, and leaves out the tasks that the caller may not read.
        No PlanOutage(PlanOutageRequest) => c.needs(ReadNode);
        // The handler leaves out the jobs that the caller may not read.
        No CheckCluster(CheckClusterRequest) => match r.namespace.as_str() {
            "" => c.needs(ReadNode),
            namespace => c.object(namespace, "").needs(ReadJob),
        };
        No PlanRebalance(PlanRebalanceRequest) => c.listing(&r.namespace, &r.job).needs(ReadTask).needs(ReadNode);
        No ListRebalances(ListRebalancesRequest) => c.listing(&r.namespace, &r.job).needs(ReadTask);
        Once ControlRebalance(ControlRebalanceRequest) => c.listing(&r.namespace, &r.job).needs(WriteTask)
            .detail(flag("cancel", r.cancel)).dry_run(r.validate_only);
    }
    WatchService {
        No Watch(WatchRequest) => watch(c, &r);
    }
    SecretService {
        Once CreateSecret(CreateSecretRequest) => c.object(&r.namespace, &r.name).needs(WriteSecret)
            .controls_users_of(Secret, &r.name);
        Once RotateSecret(RotateSecretRequest) => c.object(&r.namespace, &r.name).needs(WriteSecret)
            .controls_users_of(Secret, &r.name);
        No GetSecret(GetSecretRequest) => c.object(&r.namespace, &r.name).needs(ReadSecret);
        No ListSecrets(ListSecretsRequest) => c.listing(&r.namespace, "").needs(ReadSecret);
        Once DeleteSecret(DeleteSecretRequest) => c.object(&r.namespace, &r.name).needs(DeleteSecret);
    }
    ConfigService {
        Once CreateConfig(CreateConfigRequest) => c.object(&r.namespace, &r.name).needs(WriteConfig)
            .controls_users_of(Config, &r.name);
        Once RotateConfig(RotateConfigRequest) => c.object(&r.namespace, &r.name).needs(WriteConfig)
            .controls_users_of(Config, &r.name);
        No GetConfig(GetConfigRequest) => c.object(&r.namespace, &r.name).needs(ReadConfig);
        No ListConfigs(ListConfigsRequest) => c.listing(&r.namespace, "").needs(ReadConfig);
        Once DeleteConfig(DeleteConfigRequest) => c.object(&r.namespace, &r.name).needs(DeleteConfig);
    }
    FloatingAddressService {
        Once AddFloatingAddress(AddFloatingAddressRequest) => c.target(&r.address).needs(WriteCluster);
        No ListFloatingAddresses(ListFloatingAddressesRequest) => c.needs(ReadCluster);
        Once RemoveFloatingAddress(RemoveFloatingAddressRequest) => c.target(&r.address).needs(WriteCluster);
    }
    NetworkService {
        Once CreateNetwork(CreateNetworkRequest) => c.object(&r.namespace, &r.name).needs(WriteNetwork)
            .detail(flag("internal", r.internal)).dry_run(r.validate_only);
        No GetNetwork(GetNetworkRequest) => c.object(&r.namespace, &r.name).needs(ReadNetwork);
        No ListNetworks(ListNetworksRequest) => c.listing(&r.namespace, "").needs(ReadNetwork);
        Once DeleteNetwork(DeleteNetworkRequest) => c.object(&r.namespace, &r.name).needs(DeleteNetwork)
            .dry_run(r.validate_only);
        No GetService(GetServiceRequest) => c.object(&r.namespace, &r.name).needs(ReadNetwork);
        No ListServices(ListServicesRequest) => c.listing(&r.namespace, "").needs(ReadNetwork);
        No GetNetworkSettings(GetNetworkSettingsRequest) => c.needs(ReadCluster);
        Once UpdateNetworkSettings(UpdateNetworkSettingsRequest) => c.needs(WriteCluster)
            .detail(serde_json::to_string(&r.settings).unwrap_or_default()).dry_run(r.validate_only);
    }
    PreemptionService {
        No GetPreemption(GetPreemptionRequest) => c.needs(ReadCluster);
        Once UpdatePreemption(UpdatePreemptionRequest) => c.needs(WriteCluster)
            .detail(format!("enabled={}", r.enabled())).dry_run(r.validate_only);
    }
    VolumeService {
        Once CreateVolume(CreateVolumeRequest) => create_volume(c, &r);
        No GetVolume(GetVolumeRequest) => c.object(&r.namespace, &r.name).needs(ReadVolume);
        No ListVolumeDeletions(ListVolumeDeletionsRequest) => c.object(&r.namespace, &r.volume).needs(ReadVolume);
        No ListVolumes(ListVolumesRequest) => c.listing(&r.namespace, "").needs(ReadVolume);
        Once DeleteVolume(DeleteVolumeRequest) => c.object(&r.namespace, &r.name).needs(DeleteVolume)
            .reaches_paths(&r.name).detail(flag("force", r.force));
        No ListStorageClasses(ListStorageClassesRequest) => c.needs(ReadNode);
        Once MoveVolume(MoveVolumeRequest) => c.object(&r.namespace, &r.name).needs(WriteVolume).needs(WriteTask)
            .reaches_paths(&r.name).detail(format!("to {}", r.node));
        Once PromoteVolume(PromoteVolumeRequest) => promote_volume(c, &r);
        Once AcceptVolume(AcceptVolumeRequest) => c.object(&r.namespace, &r.name).needs(WriteVolume).needs(WriteTask)
            .reaches_paths(&r.name);
        Once BackupVolume(BackupVolumeRequest) => c.object(&r.namespace, &r.name).needs(ExportVolume)
            .reaches_paths(&r.name).detail(flag("init", r.init));
        No ListVolumeBackups(ListVolumeBackupsRequest) => c.object(&r.namespace, &r.name).needs(ReadVolume);
        Once RestoreVolume(RestoreVolumeRequest) => restore_volume(c, &r);
        No ListVolumeTransfers(ListVolumeTransfersRequest) => c.listing(&r.namespace, "").needs(ReadVolume);
        Once CancelVolumeTransfer(CancelVolumeTransferRequest) => c.object(&r.namespace, &r.name).needs(WriteVolume)
            .needs(WriteTask);
        Once SetVolumePolicy(SetVolumePolicyRequest) => volume_policy(c, &r.policy.unwrap_or_default());
        No ListVolumePolicies(ListVolumePoliciesRequest) => c.listing(&r.namespace, "").needs(ReadVolume);
        Once DeleteVolumePolicy(DeleteVolumePolicyRequest) => volume_policy(c,
            &VolumePolicy { namespace: r.namespace, stack: r.stack, volume: r.volume, ..Default::default() });
    }
    TransferService {
        Around DownloadFiles(DownloadFilesRequest) => download(c, &r.source.unwrap_or_default());
        Around UploadFiles(UploadFilesRequest) => upload(c, r);
    }
    QuotaService {
        // No permission within a namespace is enough to change its quota.
        Once SetQuota(SetQuotaRequest) => c.object(&r.namespace, "quota").needs(WriteCluster)
            .detail(quorate_state::quota::describe(&r.limits, &r.remove));
        No GetQuota(GetQuotaRequest) => c.object(&r.namespace, "").needs(ReadJob);
        No ListQuotas(ListQuotasRequest) => c.listing(&r.namespace, "").needs(ReadJob);
        Once DeleteQuota(DeleteQuotaRequest) => c.object(&r.namespace, "quota").needs(WriteCluster);
    }
    ImageService {
        No CheckImage(CheckImageRequest) => c.object(&r.namespace, &r.reference).needs(WriteJob);
        No CheckRegistryLogin(CheckRegistryLoginRequest) => c.object(&r.namespace, &r.registry).needs(WriteJob);
        No ListImageCopies(ListImageCopiesRequest) => c.object(&r.namespace, "").needs(ReadJob);
        No UploadImageBlob(UploadImageBlobRequest) => c.object(&r.namespace, "").needs(WriteJob);
        Once CreateImage(CreateImageRequest) => c.object(&r.namespace, &r.reference).needs(WriteJob);
    }
    NodeService {
        No GetNode(GetNodeRequest) => c.needs(ReadNode);
        No ListNodes(ListNodesRequest) => c.needs(ReadNode);
        // These two handlers leave out the tasks that the caller may not read.
        No ListUsage(ListUsageRequest) => c.needs(ReadNode);
        No PlanDrain(PlanDrainRequest) => c.needs(ReadNode);
        Once CordonNode(CordonNodeRequest) => c.target(&r.name).needs(WriteNode)
            .detail(flag("uncordon", r.cancel)).dry_run(r.validate_only);
        Once DrainNode(DrainNodeRequest) => c.target(&r.name).needs(WriteNode)
            .detail([flag("undrain", r.cancel), flag("move volumes", r.move_volumes)].concat()).dry_run(r.validate_only);
        Once LabelNode(LabelNodeRequest) => c.target(&r.name).needs(WriteNode).detail(labels(&r)).dry_run(r.validate_only);
        Once RemoveNode(RemoveNodeRequest) => c.target(&r.name).needs(DeleteNode)
            .detail(flag("force", r.force)).dry_run(r.validate_only);
    }
    ClusterService {
        No GetClusterStatus(GetClusterStatusRequest) => c.needs(ReadCluster);
        // Every client discovers the managers.
        No ListManagers(ListManagersRequest) => c.anyone();
        Around AddManager(AddManagerRequest) => c.target(&r.address).needs(WriteCluster)
            .detail(flag("learner", r.learner)).dry_run(r.validate_only);
        Around SetManagerRole(SetManagerRoleRequest) => c.target(&r.names.join(" ")).needs(WriteCluster)
            .detail(word(r.role().as_str_name())).dry_run(r.validate_only);
        Around RemoveManagers(RemoveManagersRequest) => c.target(&r.names.join(" ")).needs(WriteCluster)
            .dry_run(r.validate_only);
        Around ReplaceManager(ReplaceManagerRequest) => c.target(&r.name).needs(WriteCluster)
            .detail(format!("with {}", r.replacement)).dry_run(r.validate_only);
        Around TransferLeadership(TransferLeadershipRequest) => c.target(&r.name).needs(WriteCluster)
            .dry_run(r.validate_only);
    }
    RaftService {
        // Every client checks the managers' versions before it submits a job.
        No GetRaftStatus(GetRaftStatusRequest) => c.anyone();
        No GetReplication(GetReplicationRequest) => c.needs(ReadCluster);
        // The log shows who changed what in every namespace.
        No ListLogEntries(ListLogEntriesRequest) => c.needs(ReadAudit);
        Once MarkState(MarkStateRequest) => c.needs(WriteDebug);
        No ListStateDigests(ListStateDigestsRequest) => c.needs(ReadCluster);
    }
    SnapshotService {
        Once SaveSnapshot(SaveSnapshotRequest) => c.needs(ReadSnapshot);
    }
    CaService {
        No GetCa(GetCaRequest) => c.anyone();
        Once RotateCa(RotateCaRequest) => c.admin();
        Once IssueCertificate(IssueCertificateRequest) => c.target(&r.name).admin().detail(r.policies.join(" "));
        No ListCertificates(ListCertificatesRequest) => c.needs(ReadToken);
        Once RevokeCertificate(RevokeCertificateRequest) => c.target(identifier(&r.id)).admin();
        Once CreateJoinToken(CreateJoinTokenRequest) => c.target(&r.node).admin().detail(word(r.role().as_str_name()));
        No ListJoinTokens(ListJoinTokensRequest) => c.needs(ReadToken);
        Once RevokeJoinToken(RevokeJoinTokenRequest) => c.target(identifier(&r.id)).admin();
        Around SetNodeRole(SetNodeRoleRequest) => c.target(&r.name).admin().detail(word(r.role().as_str_name()));
    }
    GatewayService {
        No GetGateway(GetGatewayRequest) => c.listing(&r.namespace, "").needs(ReadJob);
        Once UpdateGateway(UpdateGatewayRequest) => c.target(&r.renew_host).needs(WriteCluster);
    }
    NotificationService {
        // A target receives the alerts of every namespace, and makes the leader call any address.
        No GetNotifications(GetNotificationsRequest) => c.admin();
        No ListIncidents(ListIncidentsRequest) => c.admin();
        Once SetNotificationTarget(SetNotificationTargetRequest) => c.target(valid_name(&r.name)).admin();
        Once DeleteNotificationTarget(DeleteNotificationTargetRequest) => c.target(valid_name(&r.name)).admin();
        Once TestNotificationTarget(TestNotificationTargetRequest) => c.target(valid_name(&r.name)).admin();
        No GetManagerCheckup(GetManagerCheckupRequest) => c.needs(ReadCluster);
    }
    DnsService {
        No GetDns(GetDnsRequest) => c.listing(&r.namespace, "").needs(ReadJob);
        // A grant lets a namespace obtain certificates for the whole domain.
        Once SetDnsZone(SetDnsZoneRequest) => c.target(&r.name).admin().detail(grants(&r));
        Once DeleteDnsZone(DeleteDnsZoneRequest) => c.target(&r.name).admin();
    }
    KeyringService {
        No GetKeyring(GetKeyringRequest) => c.needs(ReadCluster);
        Once GetUnlockKey(GetUnlockKeyRequest) => c.admin();
        Once UpdateKeyring(UpdateKeyringRequest) => c.admin().detail(keyring(&r));
        Once UnlockKeyring(UnlockKeyringRequest) => c.admin();
    }
    AuthService {
        No WhoAmI(WhoAmIRequest) => c.anyone();
        No CheckAccess(CheckAccessRequest) => c.anyone();
        Once CreateToken(CreateTokenRequest) => create_token(c, &r);
        No ListTokens(ListTokensRequest) => c.needs(ReadToken);
        Once RevokeToken(RevokeTokenRequest) => revoke_token(c, &r.name);
        Once ApplyPolicy(ApplyPolicyRequest) => apply_policy(c, r.policy.unwrap_or_default());
        No ListPolicies(ListPoliciesRequest) => c.needs(ReadPolicy);
        Once DeletePolicy(DeletePolicyRequest) => holds_policies(c.target(&r.name).needs(DeletePolicy), &[r.name]);
    }
    AuditService {
        No ListAuditEvents(ListAuditEventsRequest) => c.needs(ReadAudit);
        No RecordAuditEvent(RecordAuditEventRequest) => c.manager();
    }
    AdminService {
        Once CallAdminRoute(CallAdminRouteRequest) => match r.method.as_str() {
            "" | "GET" => c.needs(ReadDebug).dry_run(true),
            method => c.target(&[r.manager, r.node].concat()).needs(WriteDebug)
                .detail(format!("{method} {} {}", r.path, r.body)),
        };
    }
}

fn stack(check: &mut Check<'_>, spec: pb::StackSpec) {
    check.object(&spec.namespace, &spec.name).needs(WriteJob).needs(ReadJob);
}

/// It stops containers from outside the cluster, and reads and writes their data.
fn take_over_stack(check: &mut Check<'_>, request: pb::TakeOverStackRequest) {
    let detail = format!("{} on {}", request.step().as_str_name(), request.node);
    stack(check, request.spec.unwrap_or_default());
    check.needs(WriteVolume).needs(ImportVolume).needs(ExportVolume).needs(UseHostMount).detail(detail);
}

/// Source files are as confidential as secrets, which only a caller who can give them to a job can see.
fn stack_revision(check: &mut Check<'_>, request: &pb::GetStackRevisionRequest) {
    check.object(&request.namespace, &request.name).needs(ReadJob).dry_run(!request.include_sources);
    if request.include_sources {
        check.needs(UseSecret).needs(UseConfig).needs(WriteJob).detail("source files");
    }
}

/// The plan shows what listings would, so it needs their permissions and no others.
fn stack_removal(check: &mut Check<'_>, request: &pb::PlanStackRemovalRequest) {
    let scope = Scope::of(request);
    check.object(&request.namespace, &request.stack);
    if scope.has_jobs() {
        check.needs(ReadJob);
    }
    if scope.has_resources() {
        check.needs(ReadSecret).needs(ReadConfig).needs(ReadNetwork);
    }
    if scope.has_volumes() {
        check.needs(ReadVolume);
    }
}

/// It reports what its plan would show.
fn remove_stack(check: &mut Check<'_>, request: pb::RemoveStackRequest) {
    let pb::RemoveStackRequest { namespace, name, services, volumes, directories, validate_only, .. } =
        request;
    let detail = [flag("volumes ", volumes), flag("directories ", directories), &services.join(" ")].concat();
    stack_removal(
        check,
        &pb::PlanStackRemovalRequest { namespace, stack: name, services, ..Default::default() },
    );
    check.needs(DeleteJob).detail(detail.trim()).dry_run(validate_only);
}

fn remove_stack_services(check: &mut Check<'_>, request: &pb::RemoveStackServicesRequest) {
    check.object(&request.namespace, &request.name).needs(DeleteJob).needs(ReadJob);
    if request.volumes {
        check.needs(ReadVolume);
    }
    let detail = [flag("with volumes ", request.volumes), &request.services.join(" ")].concat();
    check.detail(detail.trim()).dry_run(request.validate_only);
}

fn plan(check: &mut Check<'_>, spec: Option<&pb::JobSpec>) {
    let (namespace, name) = spec.map_or(("", ""), |spec| (spec.namespace.as_str(), spec.name.as_str()));
    check.object(namespace, name).needs(WriteJob).controls_job();
}

/// Arguments and variables may hold passwords, so only the program is audited.
fn exec(check: &mut Check<'_>, request: &pb::ExecRequest) {
    let Some(exec_request::Body::Start(start)) = &request.body else {
        check.needs(ExecTask);
        return;
    };
    let program =
        start.command.first().and_then(|program| program.split([' ', '=']).next()).unwrap_or_default();
    let arguments = start.command.len().saturating_sub(1);
    let user = flag(", user ", !start.user.is_empty());
    let modes = [(", tty", start.tty), (", detached", start.detach), (", privileged", start.privileged)];
    let modes = modes.map(|(text, is_set)| flag(text, is_set)).concat();
    let detail = format!("{program} (arguments: {arguments}{user}{}{modes})", start.user);
    let detail = if start.main_process { "attached to the main process".to_owned() } else { detail };
    check.task(&start.task, ExecTask).detail(detail);
    if start.privileged {
        check.needs(UseHostPrivileged);
    }
}

/// The standard input of a shell is as good as a command.
fn attach(check: &mut Check<'_>, request: &pb::AttachRequest) {
    match &request.body {
        Some(pb::attach_request::Body::Start(start)) => {
            check.object(&start.namespace, &start.job).needs(ExecTask).controls_job()
        }
        _ => check.needs(ExecTask),
    };
}

fn forward_port(check: &mut Check<'_>, request: &pb::ForwardPortRequest) {
    match &request.body {
        Some(pb::forward_port_request::Body::Start(start)) => check
            .task(&start.task, ForwardTask)
            .detail(format!("port {}", start.port))
            .dry_run(start.validate_only),
        _ => check.needs(ForwardTask),
    };
}

/// A filter on a task matches only that task, and one on a namespace matches no node or manager.
fn watch(check: &mut Check<'_>, request: &pb::WatchRequest) {
    use pb::ObjectKind::{Deployment, Job, Manager, Node, Task, Unspecified};
    let everywhere = request.namespace.is_empty() && request.job.is_empty();
    if everywhere && !request.task.is_empty() {
        check.task(&request.task, ReadTask);
        return;
    }
    check.listing(&request.namespace, &request.job);
    let defaults = [Job, Task, Node, Manager].into_iter().filter(|_| request.kinds.is_empty());
    for kind in request.kinds().chain(defaults).collect::<std::collections::BTreeSet<_>>() {
        check.needs(match kind {
            Job => ReadJob,
            Task => ReadTask,
            Deployment => ReadDeployment,
            pb::ObjectKind::Network | pb::ObjectKind::Service => ReadNetwork,
            pb::ObjectKind::Volume => ReadVolume,
            Node if everywhere => ReadNode,
            Manager if everywhere => ReadCluster,
            Node | Manager | Unspecified => continue,
        });
    }
}

fn create_volume(check: &mut Check<'_>, request: &pb::CreateVolumeRequest) {
    check.object(&request.namespace, &request.name).needs(WriteVolume);
    if !matches!(request.driver.as_str(), "" | "local") || !request.driver_options.is_empty() {
        check.needs(UseHostDriver);
    }
}

/// Replacing the data of a volume restarts its tasks on what the caller has chosen.
fn replaces_data(check: &mut Check<'_>, name: &str) {
    check.needs(WriteVolume).needs(WriteTask).needs(ImportVolume);
    if check.verdict.error.is_none() {
        let group = Group::containing(check.view, &check.verdict.context.namespace, name);
        group.names().for_each(|member| _ = check.writes_volume(member));
    }
}

fn promote_volume(check: &mut Check<'_>, request: &pb::PromoteVolumeRequest) {
    check
        .object(&request.namespace, &request.name)
        .needs(WriteVolume)
        .needs(WriteTask)
        .reaches_paths(&request.name)
        .reaches_paths(&request.copy)
        .dry_run(request.validate_only);
    if !request.copy.is_empty() {
        // The copy loses its own name.
        check.needs(DeleteVolume);
        replaces_data(check, &request.name);
    }
    check.detail(format!("{} {}", request.copy, flag("force", request.force)).trim());
}

fn restore_volume(check: &mut Check<'_>, request: &pb::RestoreVolumeRequest) {
    check.object(&request.namespace, &request.name).needs(ExportVolume).reaches_paths(&request.name);
    let backup = if request.backup_id.is_empty() { "newest" } else { &request.backup_id };
    let (name, place) = match request.new_name.as_str() {
        "" => (request.name.as_str(), "in place".to_owned()),
        name => (name, format!("to {name}")),
    };
    replaces_data(check, name);
    check.detail(format!("backup {backup} {place}"));
}

/// A policy decides where the data of volumes goes, and whether it is protected at all.
fn volume_policy(check: &mut Check<'_>, policy: &VolumePolicy) {
    let VolumePolicy { namespace, stack, volume, backup, cluster_state, .. } = policy;
    check.object(namespace, &[stack.as_str(), volume].concat()).needs(WriteVolume).needs(ExportVolume);
    for (permission, _) in
        backup.as_ref().map(|options| backups::of_options(check.view, options)).unwrap_or_default()
    {
        check.needs(permission);
    }
    let replaced = policies::of_namespace(check.view, &check.verdict.context.namespace)
        .filter(|_| stack.is_empty() && volume.is_empty());
    if *cluster_state || replaced.is_some_and(|old| old.cluster_state) {
        check.admin();
    }
    // A target that is refused for containing credentials must not be audited with them.
    let target = backup.as_ref().map(|backup| backup.target.as_str()).filter(|target| !target.contains('@'));
    check.detail(format!("{} {}", target.unwrap_or_default(), flag("cluster state", *cluster_state)).trim());
}

/// Copying reaches whatever a command in the task could. The handler refuses a request that names several places.
fn download(check: &mut Check<'_>, source: &pb::FileLocation) {
    if !source.task.is_empty() {
        check.task(&source.task, ExecTask).detail(&source.path);
    } else if !source.docker_volume.is_empty() {
        // It may belong to any namespace, or stand for any path on the node.
        check.object(&source.namespace, &source.docker_volume).needs(ExportVolume).needs(UseHostMount);
        check.detail(format!("Docker volume {}", source.path).trim_end());
    } else {
        check.object(&source.namespace, &source.volume).needs(ExportVolume).reaches_paths(&source.volume);
        check.detail(format!("volume {}", source.path).trim_end());
    }
}

fn upload(check: &mut Check<'_>, request: pb::UploadFilesRequest) {
    let Some(upload_files_request::Body::Start(start)) = request.body else {
        check.needs(ImportVolume);
        return;
    };
    let pb::FileLocation { task, namespace, volume, path, .. } = start.destination.unwrap_or_default();
    if task.is_empty() {
        check.object(&namespace, &volume).needs(ImportVolume).reaches_paths(&volume).writes_volume(&volume);
        check.detail(format!("volume {}{path}", flag("import", start.whole_volume)).trim_end());
    } else {
        check.task(&task, ExecTask).detail(path);
    }
}

fn create_token(check: &mut Check<'_>, request: &pb::CreateTokenRequest) {
    check.target(identifier(&request.name)).needs(WriteToken).detail(request.policies.join(" "));
    if request.rate_limit != 0 {
        check.admin();
    }
    // A policy that is unknown here could be created before the token is.
    match policy::check_bindings(check.view, &request.policies) {
        Ok(()) => holds_policies(check, &request.policies),
        Err(rejection) => _ = check.require(Err(rejection.into())),
    }
}

fn revoke_token(check: &mut Check<'_>, name: &str) {
    check.target(identifier(name)).needs(DeleteToken);
    if let Some(token) = find_token(check.view, name) {
        holds_policies(check.target(&token.name), &token.policies);
    }
}

fn apply_policy(check: &mut Check<'_>, policy: pb::Policy) {
    check.target(&policy.name).needs(WritePolicy);
    // The handler reports an invalid policy.
    let Ok(policy) = policy::accept(policy) else { return };
    let describe = |rule: &pb::PolicyRule| {
        let scope = flag(" in ", !rule.namespaces.is_empty());
        format!("{} {}{scope}{}", rule.verbs.join(","), rule.resources.join(","), rule.namespaces.join(","))
    };
    check
        .holds(&Grants::of(&policy.rules))
        .detail(policy.rules.iter().map(describe).collect::<Vec<_>>().join("; "));
    holds_policies(check, &[policy.name]);
}

fn holds_policies(check: &mut Check<'_>, bindings: &[String]) {
    let grants = check.view.grants(bindings);
    check.holds(&grants);
}

/// Hides text that is too long for a name or ID: it is probably a token in the wrong place.
pub(crate) fn identifier(text: &str) -> &str {
    if text.len() <= quorate_model::name::MAX_NAME { text } else { "(not shown)" }
}

/// Hides text that is no name: it is probably a URL in the wrong place, and those contain tokens.
fn valid_name(text: &str) -> &str {
    if text.parse::<quorate_model::Name>().is_ok() { text } else { "(not shown)" }
}

fn grants(request: &pb::SetDnsZoneRequest) -> String {
    let lists = [("grant", &request.grant), ("revoke", &request.revoke), ("take over", &request.take_over)];
    let given = lists.iter().filter(|(_, names)| !names.is_empty());
    Vec::from_iter(given.map(|(verb, names)| format!("{verb} {}", names.join(",")))).join(", ")
}

fn flag(text: &str, set: bool) -> &str {
    if set { text } else { "" }
}

/// The last word of an enum value's name.
fn word(name: &str) -> String {
    name.rsplit('_').next().unwrap_or_default().to_ascii_lowercase()
}

fn labels(request: &pb::LabelNodeRequest) -> String {
    let set = request.set.iter().map(|(key, value)| format!("{key}={value}"));
    set.chain(request.remove.iter().map(|key| format!("{key}-"))).collect::<Vec<_>>().join(" ")
}

fn keyring(request: &pb::UpdateKeyringRequest) -> String {
    let autolock = request.autolock.map(|on| if on { "autolock on" } else { "autolock off" });
    let rotate = request.rotate_unlock_key.then_some("rotate the unlock key");
    autolock.into_iter().chain(rotate).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use quorate_base::{Rng, Timestamp};
    use quorate_methods::METHODS;

    use super::*;
    use crate::access::caller::Credential;

    #[test]
    fn every_method_has_a_rule_that_decodes_its_own_request() {
        for method in METHODS {
            assert!(rule(method.path).is_some(), "{} has no access rule", method.path);
        }
        assert_eq!(REQUESTS.len(), METHODS.len());
        for (method, request) in REQUESTS {
            assert_eq!(*request, format!("{method}Request"));
        }
    }

    #[test]
    fn the_partial_apply_request_reads_the_same_fields_as_the_whole() {
        let spec =
            pb::JobSpec { namespace: "shop".into(), name: "web".into(), priority: 3, ..Default::default() };
        let whole = pb::ApplyJobRequest { spec: Some(spec), validate_only: true, ..Default::default() };
        let part = requests::ApplyJobRequest::decode(&whole.encode_to_vec()[..]).unwrap();
        assert_eq!((&*part.spec.namespace, &*part.spec.name, part.validate_only), ("shop", "web", true));
    }

    #[test]
    fn no_fuzzed_request_is_allowed_without_permissions() {
        let view = State::new();
        let mut rng = Rng::seeded(3);
        let anonymous =
            Credential::None.resolve(([127, 0, 0, 1], 1).into(), &view, Timestamp::EPOCH).unwrap();
        let nobody = Caller { grants: Grants::default(), ..anonymous };
        let texts = ["", "default", "t1", "a/b[0]", "b[", "/[", "*", "GET", "é\u{1b}", "\n\u{2}t1"];
        // A watch that can match nothing needs no permission.
        let open = ["ListManagers", "GetRaftStatus", "GetCa", "WhoAmI", "CheckAccess", "Watch"];
        for rule in METHODS.iter().filter_map(|method| rule(method.path)) {
            for _ in 0..200 {
                let mut message = Vec::new();
                for _ in 0..rng.below(4) {
                    let text = (*rng.pick(&texts).unwrap()).to_owned();
                    prost::encoding::string::encode(rng.between(1, 6) as u32, &text, &mut message);
                }
                message.extend(rng.chance(0.1).then(|| rng.bytes::<2>()).into_iter().flatten());
                let verdict = rule.evaluate(&view, &nobody, &message.clone().into());
                assert!(
                    verdict.error.is_some() || open.contains(&rule.method),
                    "{}: {message:?}",
                    rule.method
                );
                assert!(!(verdict.context.target + &verdict.context.detail).contains(char::is_control));
            }
        }
    }
}
