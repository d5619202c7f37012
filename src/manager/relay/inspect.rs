//! Asks a task's agent for the processes, the image or the resource usage of a container.

use quorate_wire::{
    agent::{InspectOrder, relay_order::Order, relay_request::Body},
    api as pb,
    status::{ApiError, Reason},
};

use super::{Placed, RESPONSE_TIMEOUT, Relays, node_permit, placed, running, select::check_container};
use crate::{access, request::lookup::find_task};

impl Relays {
    /// Serves `ListProcesses` on the leader.
    pub(crate) async fn list_processes(
        &self,
        request: pb::ListProcessesRequest,
    ) -> Result<pb::ListProcessesResponse, ApiError> {
        self.on_duty().await?;
        let (placed, meta) = {
            let view = self.core.view(None).await?;
            let placed = running(&view, &request.task)?;
            // The slot may have a newer task than the one that was authorized.
            view.spec_of(&placed.task).map_or(Ok(()), |spec| access::check_spec(&view, spec))?;
            check_container(&view, &placed.task, &request.container)?;
            (placed, Some(self.core.meta(&view)))
        };
        let order = InspectOrder { task_id: placed.task.id.0, container: request.container };
        match self.inspect(&placed, Order::Processes(order)).await? {
            Some(Body::Processes(list)) => Ok(pb::ListProcessesResponse { meta, list: Some(list) }),
            _ => Err(no_response(&placed)),
        }
    }

    /// Serves `GetContainerImage` on the leader.
    pub(crate) async fn container_image(
        &self,
        request: pb::GetContainerImageRequest,
    ) -> Result<pb::GetContainerImageResponse, ApiError> {
        self.on_duty().await?;
        let (placed, meta) = {
            let view = self.core.view(None).await?;
            let placed = placed(&view, find_task(&view, &request.task)?)?;
            check_container(&view, &placed.task, &request.container)?;
            (placed, Some(self.core.meta(&view)))
        };
        let order = InspectOrder { task_id: placed.task.id.0, container: request.container };
        match self.inspect(&placed, Order::ContainerImage(order)).await? {
            Some(Body::ContainerImage(image)) => {
                Ok(pb::GetContainerImageResponse { meta, image: Some(image) })
            }
            _ => Err(no_response(&placed)),
        }
    }

    /// Serves `GetContainerStats` on the leader.
    pub(crate) async fn container_stats(
        &self,
        request: pb::GetContainerStatsRequest,
    ) -> Result<pb::GetContainerStatsResponse, ApiError> {
        self.on_duty().await?;
        let (placed, meta) = {
            let view = self.core.view(None).await?;
            let placed = running(&view, &request.task)?;
            check_container(&view, &placed.task, &request.container)?;
            (placed, Some(self.core.meta(&view)))
        };
        let order = InspectOrder { task_id: placed.task.id.0, container: request.container };
        match self.inspect(&placed, Order::ContainerStats(order)).await? {
            Some(Body::ContainerStats(stats)) => {
                Ok(pb::GetContainerStatsResponse { meta, stats: Some(stats) })
            }
            _ => Err(no_response(&placed)),
        }
    }

    /// The agent's response, or `None` if it gives none in time.
    async fn inspect(&self, placed: &Placed, order: Order) -> Result<Option<Body>, ApiError> {
        let caller = access::caller_key();
        let _permit = self.permit()?;
        let _on_node = node_permit(&self.node_commands, caller.as_deref(), &placed.name, "commands")?;
        let call = async { self.dispatcher.open_relay(placed.node, &placed.name, order).await?.hear().await };
        // The agent has to dial back first, and then waits for its engine.
        tokio::time::timeout(self.core.at_most(RESPONSE_TIMEOUT * 2), call).await.unwrap_or(Ok(None))
    }
}

fn no_response(placed: &Placed) -> ApiError {
    let text = format!("the agent of node {} did not respond", placed.name);
    ApiError::new(Reason::AgentUnreachable, text).with("node", &placed.name)
}
