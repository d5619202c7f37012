//! The services of `quorate.api.v1`.

mod batch;
mod cluster;
pub(crate) mod confidential;
mod deployments;
mod job_files;
mod jobs;
pub(crate) mod members;
mod networks;
mod nodes;
mod output;
pub(crate) mod pages;
mod plan;
mod preemption;
mod quotas;
mod raft;
mod relays;
mod scheduling;
mod slots;
mod snapshot;
mod stacks;
mod task_ref;
mod tasks;
pub(crate) mod version_gate;
mod watch;
mod written;

pub(crate) use batch::BatchApi;
pub use cluster::ClusterApi;
pub use deployments::DeploymentApi;
pub(crate) use job_files::JobFileApi;
pub use jobs::JobApi;
pub(crate) use networks::NetworkApi;
pub use nodes::NodeApi;
pub(crate) use preemption::PreemptionApi;
pub(crate) use quotas::QuotaApi;
pub use raft::RaftApi;
pub(crate) use relays::Relays;
pub(crate) use snapshot::SnapshotApi;
pub(crate) use task_ref::find_task;
pub use tasks::TaskApi;
pub(crate) use watch::{WatchApi, WatchServer};

use std::sync::Arc;

use quorate_base::id::RequestId;
use quorate_model::{Invalid, Name};
use quorate_state::{
    Actor, Command, Envelope, Receipt, Rejection, Request, RequestRecord, State, pb::AuditContext,
};
use quorate_telemetry::metrics;
use quorate_wire::status::{ApiError, Reason};

use crate::core::Core;

/// Maximum size of a forwarded response. Managers of earlier releases do not split pages by size.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The actor recorded for API writes: the current caller.
pub(crate) fn principal() -> Actor {
    crate::access::actor()
}

pub(crate) fn name(path: &str, text: &str) -> Result<Name, ApiError> {
    Name::parse(path, text).map_err(invalid)
}

pub(crate) fn invalid(one: Invalid) -> ApiError {
    ApiError::invalid(Reason::ArgumentInvalid, "the request", one.into())
}

/// A request that only the leader can serve.
pub(crate) trait LeaderRequest: Clone {
    /// The request ID, or an empty string if there is none.
    fn request_id(&self) -> &str {
        ""
    }

    /// Whether the leader may step down while serving this request and still respond.
    fn may_depose(&self) -> bool {
        false
    }

    /// Whether the state machine deduplicates this request, which makes resending it safe.
    fn is_idempotent(&self) -> bool {
        !self.request_id().is_empty()
    }
}

macro_rules! writes {
    ($($request:ident)+; may depose: $may_depose:literal) => {
        $(impl LeaderRequest for quorate_wire::api::$request {
            fn request_id(&self) -> &str {
                &self.request_id
            }

            fn may_depose(&self) -> bool {
                $may_depose
            }

            /// Membership changes are not committed atomically with their request IDs.
            fn is_idempotent(&self) -> bool {
                !$may_depose && !self.request_id.is_empty()
            }
        })+
    };
}

writes! {
    ApplyJobRequest ScaleJobRequest DeleteJobRequest StopTaskRequest RestartTaskRequest RecordAuditEventRequest
    CreateTokenRequest RevokeTokenRequest ApplyPolicyRequest DeletePolicyRequest RotateCaRequest
    IssueCertificateRequest RevokeCertificateRequest CreateJoinTokenRequest RevokeJoinTokenRequest
    ControlDeploymentRequest RevertJobRequest RestartJobRequest UpdateKeyringRequest CordonNodeRequest
    DispatchJobRequest PauseJobRequest
    CreateNetworkRequest DeleteNetworkRequest UpdateNetworkSettingsRequest UpdatePreemptionRequest ControlRebalanceRequest SetQuotaRequest DeleteQuotaRequest
    DrainNodeRequest LabelNodeRequest RemoveNodeRequest CreateSecretRequest RotateSecretRequest DeleteSecretRequest
    UpdateGatewayRequest CreateVolumeRequest DeleteVolumeRequest CreateImageRequest
    CreateConfigRequest RotateConfigRequest ApplyStackRequest DeleteConfigRequest;
    may depose: false
}
writes! {
    AddManagerRequest SetManagerRoleRequest RemoveManagersRequest ReplaceManagerRequest TransferLeadershipRequest
    SetNodeRoleRequest;
    may depose: true
}

impl LeaderRequest for quorate_wire::api::SignalTaskRequest {
    fn request_id(&self) -> &str {
        &self.request_id
    }

    /// Signal delivery happens outside the log.
    fn is_idempotent(&self) -> bool {
        false
    }
}
impl LeaderRequest for quorate_wire::api::PlanJobRequest {}
impl LeaderRequest for quorate_wire::api::PlanStackRequest {}
impl LeaderRequest for quorate_wire::api::ListUsageRequest {}
impl LeaderRequest for quorate_wire::api::MarkStateRequest {}
impl LeaderRequest for quorate_wire::api::GetReplicationRequest {}

/// The idempotency key (request ID and command hash) of a write, if it has a request ID.
pub(crate) fn idempotency_key(request_id: &str, command: &Command) -> Result<Option<Request>, ApiError> {
    request_hash_of(request_id, || quorate_wire::store::fingerprint(command))
}

/// Builds an idempotency key with a custom hash, for commands that differ from what the caller sent.
pub(crate) fn request_hash_of(
    request_id: &str,
    fingerprint: impl FnOnce() -> u64,
) -> Result<Option<Request>, ApiError> {
    if request_id.is_empty() {
        return Ok(None);
    }
    let id = RequestId::new(request_id).map_err(|e| invalid(Invalid::new("request_id", e.to_string())))?;
    Ok(Some(Request { id, fingerprint: fingerprint() }))
}

/// The recorded result of an earlier attempt with the same idempotency key.
pub(crate) fn replayed(
    view: &State,
    idempotency: Option<&Request>,
) -> Option<Result<Arc<RequestRecord>, Rejection>> {
    let answer = view.replay(&principal(), idempotency?)?;
    if answer.is_ok() {
        crate::access::already_audited();
        metrics::api_idempotent_replays(1);
    }
    Some(answer)
}

/// Applies a command to a copy of the state, without writing anything or consuming a request ID.
///
/// # Errors
/// The state machine's rejection.
pub(crate) fn dry_run(core: &Core, command: Command) -> Result<(State, Receipt), ApiError> {
    let mut copy = core.node.view();
    let receipt = apply_to(&mut copy, core.clock.now(), command)?;
    Ok((copy, receipt))
}

/// Applies one of several commands of a dry run.
fn apply_to(copy: &mut State, now: quorate_base::Timestamp, command: Command) -> Result<Receipt, ApiError> {
    let at = copy.applied();
    let envelope = Envelope {
        proposed_at: now,
        fence: None,
        actor: principal(),
        request: None,
        trace: None,
        // It tells the state machine which caps apply.
        audit: crate::access::is_confined()
            .then(|| Arc::new(AuditContext { confined: true, ..Default::default() })),
        command,
    };
    Ok(quorate_state::apply(copy, at, &envelope).outcome?)
}
