//! `NodeService`.

mod leader_fields;
mod maintenance;
mod volumes;

use std::sync::Arc;

use quorate_model::{Name, Node, NodeId, Selector, TaskId};
use quorate_state::{State, network::FailingTunnels};
use quorate_wire::{
    api::{
        self as pb, ByteBudget, Page,
        node_service_client::NodeServiceClient,
        node_service_server::{NodeService, NodeServiceServer},
    },
    common::duration,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::can_see_task,
    agents::dispatcher::Dispatcher,
    api::{Context, common::written::on_leader},
    core::{Core, pages::choices, routing::Router},
    request::{
        MAX_RESPONSE_BYTES, invalid,
        leader::{LeaderRequest, writes},
        name,
    },
};

/// Implements `NodeService`.
#[derive(Clone)]
pub(super) struct NodeApi {
    core: Core,
    router: Router,
    dispatcher: Dispatcher,
}

pub(super) fn server(context: &Context<'_>) -> NodeServiceServer<NodeApi> {
    let api = NodeApi {
        core: context.core.clone(),
        router: context.router.clone(),
        dispatcher: context.dispatcher.clone(),
    };
    NodeServiceServer::new(api).accept_compressed(Gzip)
}

writes!(CordonNodeRequest, DrainNodeRequest, LabelNodeRequest, RemoveNodeRequest);
impl LeaderRequest for pb::ListUsageRequest {}

impl NodeApi {
    /// Converts a node, adding the fields that only the leader tracks.
    fn node(&self, view: &State, node: &Node, tunnels: &FailingTunnels<'_>) -> pb::Node {
        let mut reported = pb::node(view, node);
        if let Some(leading) = self.dispatcher.leading() {
            reported.last_heard = Some(duration(leading.liveness.quiet(node.id)));
            reported.orphans =
                u32::try_from(self.dispatcher.heartbeats().orphans(node.id)).unwrap_or(u32::MAX);
            reported.warnings = self.dispatcher.heartbeats().warnings(node.id);
            if leading.liveness.is_suspected(node.id) {
                reported.warnings.push("suspected: its lease has expired".to_owned());
            }
        }
        reported.warnings.extend(tunnels.warning(node.id));
        reported
    }

    /// The usage that agents reported to this leader.
    fn usage(&self, request: &pb::ListUsageRequest) -> Result<pb::ListUsageResponse, ApiError> {
        let view = self.core.node.view();
        if self.dispatcher.leading().is_none() {
            return Err(self.core.no_leader());
        }
        if !request.node.is_empty() {
            let wanted = name("node", &request.node)?;
            view.node_named(&wanted).ok_or_else(|| not_found(&wanted))?;
        }
        let connected = self.dispatcher.connected().into_iter().filter_map(|id| view.node(id));
        let wanted = connected.filter(|node| request.node.is_empty() || node.name.as_str() == request.node);
        let reported = wanted.map(|node| {
            let mut reported = self.dispatcher.heartbeats().of(node.id);
            reported.progress.retain(|task| can_see_task(&view, TaskId(task.task_id)));
            if let Some(usage) = &mut reported.usage {
                usage.tasks.retain(|task| can_see_task(&view, TaskId(task.task_id)));
            }
            pb::NamedUsage {
                node: node.name.to_string(),
                usage: reported.usage,
                progress: reported.progress,
                admin_address: reported.admin_address,
            }
        });
        let mut nodes: Vec<pb::NamedUsage> = reported.collect();
        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        let nodes_without_tasks = fit_usage(&mut nodes, ByteBudget::default());
        Ok(pb::ListUsageResponse { meta: Some(self.core.meta(&view)), nodes, nodes_without_tasks })
    }
}

/// Removes the tasks of the nodes that exceed the budget, and returns how many nodes those are.
fn fit_usage(nodes: &mut [pb::NamedUsage], mut budget: ByteBudget) -> u32 {
    let mut reduced = 0;
    for node in nodes {
        if !budget.admit(node) {
            node.progress.clear();
            node.usage.iter_mut().for_each(|usage| usage.tasks.clear());
            reduced += 1;
        }
    }
    reduced
}

impl NodeApi {
    async fn list(
        &self,
        request: pb::ListNodesRequest,
        page: &Page,
    ) -> Result<pb::ListNodesResponse, ApiError> {
        let selector = Selector::parse("selector", &request.selector).map_err(invalid)?;
        let statuses = choices("statuses", &request.statuses, pb::NodeStatus::Unspecified)?;
        let after = page.key(|key| key.parse::<u32>().ok())?;
        let first = NodeId(after.map_or(0, |after| after.saturating_add(1)));
        let pages = self.router.pages();
        let view = pages.view(page, request.read.as_ref()).await?;
        let wanted = |node: &&Arc<Node>| {
            (statuses.is_empty() || statuses.contains(&pb::node_status(node.status)))
                && (selector.is_empty() || selector.matches(&node.all_labels()))
        };
        let tunnels = view.failing_tunnels();
        let rest = view.nodes_from(first).filter(wanted);
        let (mut nodes, next_page_token) = pages.cut(
            &view,
            rest,
            page,
            |node| node.id.0.to_string(),
            |node| Some(self.node(&view, node, &tunnels)),
        );
        self.add_leader_fields(request.read.as_ref(), &mut nodes).await;
        Ok(pb::ListNodesResponse { meta: Some(self.core.meta(&view)), nodes, next_page_token })
    }
}

pub(super) fn not_found(node: &Name) -> ApiError {
    ApiError::new(Reason::NodeNotFound, format!("there is no node {node}")).with("node", node.as_str())
}

#[quorate_service_macro::service]
impl NodeService for NodeApi {
    async fn list_usage(
        &self,
        request: Request<pb::ListUsageRequest>,
    ) -> Result<Response<pb::ListUsageResponse>, Status> {
        let local = |request: pb::ListUsageRequest| async move { self.usage(&request) };
        let forward = |channel, request| async move {
            NodeServiceClient::new(channel)
                .max_decoding_message_size(MAX_RESPONSE_BYTES)
                .list_usage(request)
                .await
        };
        self.router.write(request, local, forward).await
    }

    async fn cordon_node(
        &self,
        request: Request<pb::CordonNodeRequest>,
    ) -> Result<Response<pb::CordonNodeResponse>, Status> {
        on_leader!(self.cordon(request), NodeServiceClient::cordon_node)
    }

    async fn drain_node(
        &self,
        request: Request<pb::DrainNodeRequest>,
    ) -> Result<Response<pb::DrainNodeResponse>, Status> {
        on_leader!(self.drain(request), NodeServiceClient::drain_node)
    }

    async fn plan_drain(
        &self,
        request: Request<pb::PlanDrainRequest>,
    ) -> Result<Response<pb::PlanDrainResponse>, Status> {
        Ok(Response::new(self.drain_plan(request.into_inner()).await?))
    }

    async fn label_node(
        &self,
        request: Request<pb::LabelNodeRequest>,
    ) -> Result<Response<pb::LabelNodeResponse>, Status> {
        on_leader!(self.label(request), NodeServiceClient::label_node)
    }

    async fn remove_node(
        &self,
        request: Request<pb::RemoveNodeRequest>,
    ) -> Result<Response<pb::RemoveNodeResponse>, Status> {
        on_leader!(self.remove(request), NodeServiceClient::remove_node)
    }

    async fn get_node(
        &self,
        request: Request<pb::GetNodeRequest>,
    ) -> Result<Response<pb::GetNodeResponse>, Status> {
        let request = request.into_inner();
        let wanted = name("name", &request.name)?;
        let view = self.core.view(request.read.as_ref()).await?;
        let node = view.node_named(&wanted).ok_or_else(|| not_found(&wanted))?;
        let mut node = self.node(&view, node, &view.failing_tunnels());
        self.add_leader_fields(request.read.as_ref(), std::slice::from_mut(&mut node)).await;
        Ok(Response::new(pb::GetNodeResponse { meta: Some(self.core.meta(&view)), node: Some(node) }))
    }

    async fn list_nodes(
        &self,
        request: Request<pb::ListNodesRequest>,
    ) -> Result<Response<pb::ListNodesResponse>, Status> {
        let asked = request.get_ref();
        let statuses = format!("{:?}", asked.statuses);
        let page = Page::of(&["nodes", &asked.selector, &statuses], asked.page_size, &asked.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                NodeServiceClient::new(channel)
                    .max_decoding_message_size(MAX_RESPONSE_BYTES)
                    .list_nodes(request)
                    .await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        Ok(Response::new(self.list(request.into_inner(), &page).await?))
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::common::{NodeUsage, TaskUsage};

    use super::*;

    #[test]
    fn usage_that_does_not_fit_keeps_the_totals_of_every_node() {
        let tasks = vec![TaskUsage { task_id: 1, ..TaskUsage::default() }; 100];
        let usage = NodeUsage { cpu_millis: 7, tasks, ..NodeUsage::default() };
        let mut nodes = vec![pb::NamedUsage { usage: Some(usage), ..pb::NamedUsage::default() }; 3];
        assert_eq!(fit_usage(&mut nodes, ByteBudget::new(1000)), 1);
        let kept = nodes.iter().flat_map(|node| &node.usage).map(|one| (one.cpu_millis, one.tasks.len()));
        assert_eq!(kept.collect::<Vec<_>>(), [(7, 100), (7, 100), (7, 0)]);
    }
}
