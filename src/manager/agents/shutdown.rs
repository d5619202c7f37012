//! Records that a node has stopped its tasks for a shutdown, and reports what it must wait for.

use quorate_base::Timestamp;
use quorate_model::Node;
use quorate_orchestrator::volumes::{Moment, standby::last_changes};
use quorate_state::{
    Actor, State,
    pb::{ShutdownReport, volume_operation::Action},
    volume::standby::shutdown,
};
use quorate_wire::{
    agent::ReportShutdownResponse,
    status::{ApiError, Reason},
};

use crate::core::Core;

/// The agent repeats this call until nothing is pending. The leader's duty makes the copies.
pub(super) async fn report(
    core: &Core,
    view: &State,
    node: &Node,
    incarnation: u64,
) -> Result<ReportShutdownResponse, ApiError> {
    let name = node.name.as_str();
    if !shutdown::is_announced(node) {
        return Err(ApiError::new(Reason::WrongState, "the node's shutdown is not recorded yet"));
    }
    if shutdown::of_node(view, name).is_none_or(|known| known.incarnation != incarnation) {
        let report = Action::ReportShutdown(ShutdownReport { node: name.to_owned(), incarnation });
        Box::pin(core.submit_operation(Actor::Agent(node.name.clone()), None, report.into())).await?;
    }
    let view = core.view(None).await?;
    let at = Moment { now: view.planning_time(core.clock.now()), takeover: Timestamp::EPOCH };
    let changes = last_changes(&view, name, at);
    let count = |volumes: usize| u32::try_from(volumes).unwrap_or(u32::MAX);
    Ok(ReportShutdownResponse { pending: count(changes.pending), unsent: count(changes.unsent) })
}
