//! `SchedulingService`.

mod explain;
mod outage;
mod rebalance;

use quorate_model::{NodeId, Task};
use quorate_state::State;
use quorate_wire::api::{
    self as pb,
    scheduling_service_client::SchedulingServiceClient,
    scheduling_service_server::{SchedulingService, SchedulingServiceServer},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    api::{Context, JobApi, common::written::on_leader},
    request::leader::writes,
    transport::intake::MAX_API_MESSAGE,
};

/// The most tasks or jobs that a plan lists.
const MAX_LISTED: usize = 1000;

pub(super) fn server(context: &Context<'_>) -> SchedulingServiceServer<JobApi> {
    let api = JobApi::new(context.core.clone(), context.router.clone(), context.relays.clone());
    SchedulingServiceServer::new(api).max_decoding_message_size(MAX_API_MESSAGE).accept_compressed(Gzip)
}

writes!(ControlRebalanceRequest);

fn node_name(view: &State, node: Option<NodeId>) -> String {
    node.and_then(|id| view.node(id)).map(|node| node.name.to_string()).unwrap_or_default()
}

fn task_move(view: &State, task: &Task, to: Option<NodeId>, detail: String) -> Option<pb::TaskMove> {
    let job = view.job(task.job)?;
    Some(pb::TaskMove {
        namespace: job.namespace.to_string(),
        job: job.name.to_string(),
        slot: task.slot.0,
        from_node: node_name(view, task.node),
        to_node: node_name(view, to),
        detail,
    })
}

#[quorate_service_macro::service]
impl SchedulingService for JobApi {
    async fn explain_task(
        &self,
        request: Request<pb::ExplainTaskRequest>,
    ) -> Result<Response<pb::ExplainTaskResponse>, Status> {
        Ok(Response::new(explain::explain(&self.core, request.into_inner()).await?))
    }

    async fn plan_outage(
        &self,
        request: Request<pb::PlanOutageRequest>,
    ) -> Result<Response<pb::PlanOutageResponse>, Status> {
        Ok(Response::new(outage::plan(self, request.into_inner()).await?))
    }

    async fn check_cluster(
        &self,
        request: Request<pb::CheckClusterRequest>,
    ) -> Result<Response<pb::CheckClusterResponse>, Status> {
        Ok(Response::new(super::survival::check_cluster(self, request).await?))
    }

    async fn plan_rebalance(
        &self,
        request: Request<pb::PlanRebalanceRequest>,
    ) -> Result<Response<pb::PlanRebalanceResponse>, Status> {
        Ok(Response::new(rebalance::plan(&self.core, request.into_inner()).await?))
    }

    async fn list_rebalances(
        &self,
        request: Request<pb::ListRebalancesRequest>,
    ) -> Result<Response<pb::ListRebalancesResponse>, Status> {
        Ok(Response::new(rebalance::list(&self.core, request.into_inner()).await?))
    }

    async fn control_rebalance(
        &self,
        request: Request<pb::ControlRebalanceRequest>,
    ) -> Result<Response<pb::ControlRebalanceResponse>, Status> {
        on_leader!(self.rebalance(request), SchedulingServiceClient::control_rebalance)
    }
}
