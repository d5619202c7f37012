//! `ExplainTask`.

use quorate_orchestrator::{NodeReport, explain_task};
use quorate_wire::{api as pb, status::ApiError};

use super::node_name;
use crate::{
    api::nodes::not_found,
    core::Core,
    request::{lookup::find_task, name},
};

pub(super) async fn explain(
    core: &Core,
    request: pb::ExplainTaskRequest,
) -> Result<pb::ExplainTaskResponse, ApiError> {
    let wanted = (!request.node.is_empty()).then(|| name("node", &request.node)).transpose()?;
    let view = core.view(request.read.as_ref()).await?;
    let task = find_task(&view, &request.task)?;
    let node = wanted.map(|name| view.node_named(&name).map(|node| node.id).ok_or_else(|| not_found(&name)));
    let node = node.transpose()?;
    let copy = task.clone();
    let report = core.plans.compute(&view, None, move |view| explain_task(view, &copy, node)).await?;
    let verdict = |one: NodeReport| pb::NodeVerdict {
        node: node_name(&view, Some(one.node)),
        current: task.node == Some(one.node),
        rank: one.rank.unwrap_or(0),
        reason: one.reason,
        scores: Vec::from_iter(one.scores.into_iter().map(|score| pb::NodeScore {
            criterion: score.name.to_owned(),
            value: score.value,
            detail: score.detail,
        })),
    };
    Ok(pb::ExplainTaskResponse {
        meta: Some(core.meta(&view)),
        task: Some(pb::task(&view, &task)),
        summary: report.summary,
        nodes_evaluated: report.evaluated,
        nodes_feasible: report.feasible,
        nodes: report.nodes.into_iter().map(verdict).collect(),
    })
}
