//! `PlanOutage`.

use std::{collections::BTreeSet, sync::Arc};

use prost::Message as _;
use quorate_model::{Invalid, JobId, NodeStatus, explain::abbreviate, task::cut};
use quorate_orchestrator::{Displaced, dry_run, pending_reason, plan_outage};
use quorate_state::State;
use quorate_wire::{
    api as pb,
    status::{ApiError, Reason},
};

use super::{MAX_LISTED, task_move};
use crate::{
    access::{authorize_step, can_see_task},
    api::{
        JobApi,
        jobs::{merged, settle_stop_signals},
        nodes::not_found,
    },
    request::{invalid, name},
};

const MAX_SPECS: usize = 100;

pub(super) async fn plan(
    api: &JobApi,
    request: pb::PlanOutageRequest,
) -> Result<pb::PlanOutageResponse, ApiError> {
    if request.specs.len() > MAX_SPECS {
        return Err(invalid(Invalid::new("specs", format!("too many jobs: at most {MAX_SPECS}"))));
    }
    let mut view = api.core.view(request.read.as_ref()).await?;
    let lost = lost_names(&view, &request)?;
    let mut out = pb::PlanOutageResponse { meta: Some(api.core.meta(&view)), ..Default::default() };
    count_voters(api, &view, &lost, &mut out);
    let mut submitted = BTreeSet::new();
    for spec in request.specs {
        submitted.insert(Box::pin(submit(api, &mut view, spec)).await?);
    }
    let nodes = view.nodes().filter(|node| lost.contains(node.name.as_str())).map(|node| node.id).collect();
    let now = api.core.clock.now();
    let mut outage =
        api.core.plans.compute(&view, None, move |view| plan_outage(view, &nodes, now)).await??;
    for task in view.unplaced() {
        if submitted.contains(&task.job) {
            outage
                .displaced
                .push(Displaced { task: task.clone(), outcome: Err(pending_reason(&view, task)) });
        } else {
            out.already_pending += 1;
        }
    }
    outage.displaced.sort_by_key(|one| one.outcome.is_ok());
    for Displaced { task, outcome } in outage.displaced {
        out.moved += u32::from(outcome.is_ok());
        out.unplaced += u32::from(outcome.is_err());
        if out.tasks.len() < MAX_LISTED && can_see_task(&view, task.id) {
            let preempted = view.node_of(&task).is_some_and(|node| !lost.contains(node.name.as_str()));
            let to = outcome.as_ref().ok().copied();
            let notes = preempted.then(|| "preempted".to_owned()).into_iter().chain(outcome.err());
            out.tasks.extend(task_move(&view, &task, to, Vec::from_iter(notes).join("; ")));
        }
    }
    if !outage.settled {
        out.warnings.push("the plan is incomplete: the simulation reached its round limit".to_owned());
    }
    Ok(pb::PlanOutageResponse {
        fits: out.unplaced == 0 && outage.settled,
        nodes: Vec::from_iter(lost),
        ..out
    })
}

/// The names of the nodes and managers that the request selects.
fn lost_names(view: &State, request: &pb::PlanOutageRequest) -> Result<BTreeSet<String>, ApiError> {
    let mut lost = BTreeSet::new();
    for text in &request.nodes {
        let node = name("nodes", text)?;
        if view.node_named(&node).is_none() && view.manager_named(node.as_str()).is_none() {
            return Err(not_found(&node));
        }
        lost.insert(node.to_string());
    }
    let known: BTreeSet<&str> = view.nodes().filter_map(|node| node.zone()).collect();
    let zones: BTreeSet<&str> = request.zones.iter().map(String::as_str).collect();
    if let Some(zone) = zones.difference(&known).next() {
        let advice = match abbreviate(&Vec::from_iter(known.iter().map(ToString::to_string))).as_str() {
            "" => "no node has the label zone".to_owned(),
            list => format!("the zones are {list}"),
        };
        return Err(ApiError::new(
            Reason::ResourceNotFound,
            format!("there is no zone {:?}: {advice}", cut(zone, 64)),
        ));
    }
    let members = view.nodes().filter(|node| node.zone().is_some_and(|zone| zones.contains(zone)));
    lost.extend(members.map(|node| node.name.to_string()));
    if lost.is_empty() {
        return Err(invalid(Invalid::new("nodes", "required: name at least one node or zone")));
    }
    Ok(lost)
}

/// A voter whose node is down already counts as lost too.
fn count_voters(api: &JobApi, view: &State, lost: &BTreeSet<String>, out: &mut pb::PlanOutageResponse) {
    for member in api.core.node.status().members.iter().filter(|member| member.voter) {
        let node = view.nodes().find(|node| node.name.as_str() == member.name);
        out.voters += 1;
        if lost.contains(&member.name) || node.is_some_and(|node| node.status == NodeStatus::Down) {
            out.voters_lost += 1;
        }
    }
    out.quorum_lost = out.voters_lost > 0 && 2 * out.voters_lost >= out.voters;
}

/// Rolls a job out in `view`, as `PlanJob` does.
async fn submit(api: &JobApi, view: &mut State, spec: pb::JobSpec) -> Result<JobId, ApiError> {
    let request = pb::PlanJobRequest { spec: Some(spec), ..Default::default() };
    authorize_step(view, "JobService/PlanJob", request.encode_to_vec(), "")?;
    let (mut spec, _) = merged(view, request.spec, &[])?;
    api.admit(view, &spec)?;
    let _unresolved = api.relays.pin(view, &mut spec).await;
    settle_stop_signals(view, &mut spec);
    let now = api.core.clock.now();
    let planned =
        api.core.plans.compute(view, None, move |view| dry_run(view, Arc::new(spec), now)).await??;
    *view = planned.state;
    Ok(planned.job)
}
