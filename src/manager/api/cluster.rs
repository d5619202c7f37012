//! `ClusterService`. Status works without a leader. Membership changes are in [`members`].

pub(super) mod members;

use std::sync::{Arc, Mutex};

use quorate_base::tasks::TaskGroup;
use quorate_model::{NodeStatus, Revision, Term};
use quorate_raft::{RaftStatus, Role};
use quorate_state::{Request as IdempotencyKey, State};
use quorate_wire::{
    api::{
        self as pb,
        cluster_service_client::ClusterServiceClient,
        cluster_service_server::{ClusterService, ClusterServiceServer},
        raft_id,
    },
    common::duration,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    agents::{dispatcher::Dispatcher, liveness::node_names},
    api::Context,
    core::{Core, routing::Router, scans},
    request::leader::membership_changes,
};

/// Implements `ClusterService`.
#[derive(Clone)]
pub(super) struct ClusterApi {
    core: Core,
    router: Router,
    dispatcher: Dispatcher,
    /// The `host:port` of this manager's admin port.
    admin: String,
    /// The configured zone of this manager.
    zone: Option<String>,
    /// The last untargeted leadership transfer that was recorded as done but then failed.
    failed_transfer: Arc<Mutex<Option<IdempotencyKey>>>,
    /// The last transfer to a named manager, and the term that it ended.
    attempted_transfer: Arc<Mutex<Option<(IdempotencyKey, Term)>>>,
    /// Held by a membership change until its request ID is recorded.
    changing: Arc<tokio::sync::Mutex<()>>,
    calls: TaskGroup,
}

pub(super) fn server(context: &Context<'_>) -> ClusterServiceServer<ClusterApi> {
    let api = ClusterApi {
        core: context.core.clone(),
        router: context.router.clone(),
        dispatcher: context.dispatcher.clone(),
        admin: context.admin_address.clone(),
        zone: context.config.zone.clone(),
        failed_transfer: Arc::default(),
        attempted_transfer: Arc::default(),
        changing: Arc::default(),
        calls: context.calls.clone(),
    };
    ClusterServiceServer::new(api).accept_compressed(Gzip)
}

membership_changes!(
    AddManagerRequest,
    SetManagerRoleRequest,
    RemoveManagersRequest,
    ReplaceManagerRequest,
    TransferLeadershipRequest
);

impl ClusterApi {
    /// Says that this leader is waiting out a mass silence, if it is.
    fn hold_notice(&self, view: &State) -> Option<pb::ManagerNotice> {
        let liveness = self.dispatcher.leading()?.liveness;
        let hold = liveness.hold()?;
        let words = format!("{hold} (suspected: {})", node_names(view, &liveness.suspected()));
        Some(pb::ManagerNotice { manager: self.core.name.to_string(), words, ..pb::ManagerNotice::default() })
    }

    /// The Raft members, merged with their records in the state.
    pub(super) fn managers(&self, view: &State, status: &RaftStatus) -> Vec<pb::Manager> {
        let leader = self.core.node.leadership().borrow().leader.as_ref().map(|l| l.id);
        let name_of =
            |id| status.members.iter().find(|m| m.id == id).map(|m| m.name.clone()).unwrap_or_default();
        let own_name = self.core.meta(view).manager;
        let mut managers: Vec<pb::Manager> = status
            .members
            .iter()
            .map(|member| {
                let known = view.manager(member.id);
                let label = known.and_then(|m| view.node_named(&m.name)).and_then(|node| node.zone());
                let zone = label.or(self.zone.as_deref().filter(|_| member.name == own_name));
                let role = if member.voter { pb::ManagerRole::Voter } else { pb::ManagerRole::Learner };
                pb::Manager {
                    name: member.name.clone(),
                    raft_id: raft_id(member.id),
                    api_address: known.map_or_else(|| member.api_addr.clone(), |m| m.api_addr.clone()),
                    agent_address: known.map_or_else(|| member.agent_addr.clone(), |m| m.agent_addr.clone()),
                    raft_address: member.addr.clone(),
                    binary_version: known
                        .map_or_else(|| member.version.clone(), |m| m.binary_version.clone()),
                    role: role.into(),
                    leader: leader == Some(member.id),
                    matched_index: member.matched.map(|r| r.0),
                    to_vote: member.to_vote,
                    zone: zone.map(str::to_owned),
                    replaces: member.replaces.map(name_of).unwrap_or_default(),
                    last_answer: member.last_answer.map(duration),
                    gave_up: known
                        .and_then(|m| m.gave_up.as_ref())
                        .map(ToString::to_string)
                        .unwrap_or_default(),
                }
            })
            .collect();
        managers.sort_by(|a, b| a.name.cmp(&b.name));
        managers
    }
}

pub(super) fn raft_status(core: &Core, status: &RaftStatus) -> pb::RaftStatus {
    let state = match status.role {
        _ if status.removed => pb::ManagerState::Removed,
        Role::Leader if core.node.leadership().borrow().me => pb::ManagerState::Leader,
        Role::Candidate => pb::ManagerState::Candidate,
        Role::Learner if status.members.is_empty() => pb::ManagerState::Joining,
        Role::Leader | Role::Follower | Role::Learner | Role::Stopping => pb::ManagerState::Follower,
    };
    let index = |revision: Option<Revision>| revision.map_or(0, |r| r.0);
    let log = core.node.log_stats();
    pb::RaftStatus {
        state: state.into(),
        term: status.term.0,
        last_log_index: index(status.last_log),
        committed_index: index(status.committed),
        applied_index: index(status.applied),
        image_index: index(status.snapshot),
        purged_index: index(status.purged),
        last_flush: Some(duration(log.last_flush)),
        store_bytes: log.disk_bytes,
    }
}

#[quorate_service_macro::service]
impl ClusterService for ClusterApi {
    async fn get_cluster_status(
        &self,
        _request: Request<pb::GetClusterStatusRequest>,
    ) -> Result<Response<pb::GetClusterStatusResponse>, Status> {
        let view = self.core.node.view();
        let count_running = || view.tasks().filter(|t| t.is_up()).count();
        let running = scans::SUMMARIES.run(scans::is_large(&view), count_running).await;
        let status = self.core.node.status();
        let managers = self.managers(&view, &status);
        let voters = managers.iter().filter(|m| m.role() == pb::ManagerRole::Voter).count();
        let ready = view.nodes().filter(|n| n.status == NodeStatus::Ready).count();
        // Not inside the literal: the guard would live on while the notices borrow the same value, and a writer between
        // the two would block both.
        let impairment = *self.core.node.impairment().borrow();
        Ok(Response::new(pb::GetClusterStatusResponse {
            meta: Some(self.core.meta(&view)),
            raft: Some(raft_status(&self.core, &status)),
            quorum: if voters == 0 { 0 } else { voters as u32 / 2 + 1 },
            managers,
            epoch: view.epoch().0,
            cluster_version: view.settings().version.0,
            nodes_ready: ready as u32,
            nodes_total: view.nodes().count() as u32,
            tasks_running: running as u32,
            tasks_pending: view.unplaced_count() as u32,
            jobs: view.jobs().count() as u32,
            admin_address: self.admin.clone(),
            failure_tolerance: self.core.node.failure_tolerance().map(|count| count as u32),
            writes_stalled: impairment == Some(quorate_raft::Impairment::WritesStalled),
            divergences: super::raft_status::divergences(&self.core),
            notices: super::raft_status::notices(&self.core)
                .into_iter()
                .chain(self.hold_notice(&view))
                .collect(),
        }))
    }

    async fn list_managers(
        &self,
        request: Request<pb::ListManagersRequest>,
    ) -> Result<Response<pb::ListManagersResponse>, Status> {
        let view = self.core.view(request.into_inner().read.as_ref()).await?;
        let managers = self.managers(&view, &self.core.node.status());
        Ok(Response::new(pb::ListManagersResponse { meta: Some(self.core.meta(&view)), managers }))
    }

    async fn add_manager(
        &self,
        request: Request<pb::AddManagerRequest>,
    ) -> Result<Response<pb::AddManagerResponse>, Status> {
        let forward =
            |channel, request| async move { ClusterServiceClient::new(channel).add_manager(request).await };
        self.router
            .write(
                request,
                |request| self.uninterrupted(|api| async move { api.add(request).await }),
                forward,
            )
            .await
    }

    async fn set_manager_role(
        &self,
        request: Request<pb::SetManagerRoleRequest>,
    ) -> Result<Response<pb::SetManagerRoleResponse>, Status> {
        let forward = |channel, request| async move {
            ClusterServiceClient::new(channel).set_manager_role(request).await
        };
        self.router
            .write(
                request,
                |request| self.uninterrupted(|api| async move { api.set_role(request).await }),
                forward,
            )
            .await
    }

    async fn remove_managers(
        &self,
        request: Request<pb::RemoveManagersRequest>,
    ) -> Result<Response<pb::RemoveManagersResponse>, Status> {
        let forward = |channel, request| async move {
            ClusterServiceClient::new(channel).remove_managers(request).await
        };
        self.router
            .write(
                request,
                |request| self.uninterrupted(|api| async move { api.remove(request).await }),
                forward,
            )
            .await
    }

    async fn replace_manager(
        &self,
        request: Request<pb::ReplaceManagerRequest>,
    ) -> Result<Response<pb::ReplaceManagerResponse>, Status> {
        let forward = |channel, request| async move {
            ClusterServiceClient::new(channel).replace_manager(request).await
        };
        self.router
            .write(
                request,
                |request| self.uninterrupted(|api| async move { api.replace(request).await }),
                forward,
            )
            .await
    }

    async fn transfer_leadership(
        &self,
        request: Request<pb::TransferLeadershipRequest>,
    ) -> Result<Response<pb::TransferLeadershipResponse>, Status> {
        let forward = |channel, request| async move {
            ClusterServiceClient::new(channel).transfer_leadership(request).await
        };
        self.router
            .write(
                request,
                |request| self.uninterrupted(|api| async move { api.transfer(request).await }),
                forward,
            )
            .await
    }
}
