//! Refuses a cluster from before [`ClusterVersion::FLOOR`], whose managers silently drop the fields that they do not know.
//!
//! No ordinary response shows a manager's version, so a client asks for the Raft status until it has seen the floor reached.

use std::sync::atomic::Ordering;

use futures::future::{BoxFuture, join};
use quorate_model::{BelowFloor, ClusterVersion};
use quorate_wire::api::raft_service_client::RaftServiceClient;
use quorate_wire::api::{GetRaftStatusRequest, GetRaftStatusResponse, RaftMember};
use quorate_wire::status::{ApiError, Reason};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::Client;
use crate::client::Kind;

/// Every release serves these calls alike. They show what is too old, save the state, and remove a manager that is gone.
const UNCHECKED_CALLS: [&str; 5] =
    ["get_cluster_status", "list_managers", "list_nodes", "remove_managers", "save_snapshot"];

/// When a call has the cluster's version checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    Never,
    /// While it is under way, which costs no round trip. For a call that changes nothing.
    Alongside,
    /// Before it is sent.
    First,
}

impl Check {
    pub(crate) fn of(call: &str, kind: Kind) -> Self {
        match kind {
            _ if UNCHECKED_CALLS.contains(&call) => Self::Never,
            Kind::Read | Kind::Stream | Kind::Download => Self::Alongside,
            Kind::Write | Kind::Ask => Self::First,
        }
    }
}

impl Client {
    /// The result of `call` on `channel`, unless the cluster is below the floor.
    pub(crate) async fn above_floor<T>(
        &self,
        channel: Channel,
        check: Check,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        if check == Check::First {
            self.check_floor(channel.clone()).await?;
        }
        let alongside =
            async { if check == Check::Alongside { self.check_floor(channel).await } else { Ok(()) } };
        let (checked, response) = join(alongside, call).await;
        checked.and(response)
    }

    fn check_floor(&self, channel: Channel) -> BoxFuture<'_, Result<(), Status>> {
        Box::pin(async move {
            if self.has_seen_floor().load(Ordering::Relaxed) {
                return Ok(());
            }
            let request = self.message(GetRaftStatusRequest::default());
            let status = match RaftServiceClient::new(channel).get_raft_status(request).await {
                Ok(response) => response.into_inner(),
                // Every manager serves this to every caller that it knows, so the call itself will be refused too.
                Err(error)
                    if matches!(
                        error.code(),
                        Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented
                    ) =>
                {
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            if ClusterVersion(status.cluster_version) >= ClusterVersion::FLOOR {
                self.has_seen_floor().store(true, Ordering::Relaxed);
            } else if has_old_manager(&status) {
                return Err(ApiError::new(Reason::ClusterTooOld, BelowFloor::Cluster.to_string()).into());
            }
            Ok(())
        })
    }
}

/// The cluster version alone does not tell: a new or restored cluster is below the floor until its leader has raised it.
fn has_old_manager(status: &GetRaftStatusResponse) -> bool {
    // Such a manager holds the call itself, and knows whether a member is old or only absent.
    if ClusterVersion(status.follows_version) > ClusterVersion::FLOOR {
        return false;
    }
    // A manager that was just upgraded is listed with its former version.
    let is_outdated = |member: &RaftMember| {
        member.raft_id == status.raft_id && member.binary_version != status.binary_version
    };
    // A manager that has not joined yet has version 0.
    let is_old = |member: &RaftMember| (1..ClusterVersion::FLOOR.0).contains(&member.follows_version);
    status.members.iter().any(|member| is_old(member) && !is_outdated(member))
}
