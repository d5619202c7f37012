//! Cordoning, draining, labeling and removing nodes.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_model::{Invalid, Node, protection::check_rate};
use quorate_orchestrator::{DrainStep, DrainTask, drain_report};
use quorate_state::{
    Command, Request, State,
    dns::{PUBLIC_ADDRESS_LABEL, parse_addresses},
    pb::{NodeCordon, NodeDrain, NodeLabel, NodeRemove, NodeUndrain, rollout_operation::Kind},
};
use quorate_wire::{
    api::{self as pb, DrainAction},
    common::ResponseMeta,
    status::{ApiError, Reason},
};

use super::{NodeApi, not_found, volumes};
use crate::{
    access::{can_see_task, can_see_volumes},
    agents::enrollment::departure,
    api::common::{dry_run, replayed, written},
    request::{idempotency_key, invalid, name},
};

/// The longest deadline of a drain.
const MAX_DEADLINE: Duration = Duration::from_secs(365 * 86_400);

/// The fields of a response to a write: metadata, node and revision.
type Edited = (Option<ResponseMeta>, Option<pb::Node>, u64);

/// Bounds the response to `PlanDrain`.
const MAX_VOLUMES: usize = 1000;

impl NodeApi {
    async fn edit(
        &self,
        node: &str,
        kind: Kind,
        request_id: &str,
        validate_only: bool,
    ) -> Result<Edited, ApiError> {
        let command = Command::from(kind);
        let idempotency = idempotency_key(request_id, &command)?;
        self.write(node, command, idempotency, validate_only).await
    }

    async fn write(
        &self,
        node: &str,
        command: Command,
        idempotency: Option<Request>,
        validate_only: bool,
    ) -> Result<Edited, ApiError> {
        let node = name("name", node)?;
        let view = self.core.view(None).await?;
        if replayed(&view, idempotency.as_ref()).is_none() {
            // Keeps oversized labels and messages out of the log.
            dry_run(&self.core, command.clone()).map_err(|error| error.with("node", node.as_str()))?;
        }
        let done = written::operation(&self.core, command, idempotency, validate_only).await?;
        let node =
            done.view.node_named(&node).map(|node| self.node(&done.view, node, &done.view.failing_tunnels()));
        Ok((Some(self.core.meta(&done.view)), node, done.revision))
    }

    pub(super) async fn cordon(
        &self,
        request: pb::CordonNodeRequest,
    ) -> Result<pb::CordonNodeResponse, ApiError> {
        let kind = Kind::Cordon(NodeCordon { node: request.name.clone(), cordoned: !request.cancel });
        let (meta, node, revision) =
            self.edit(&request.name, kind, &request.request_id, request.validate_only).await?;
        Ok(pb::CordonNodeResponse { meta, node, revision })
    }

    pub(super) async fn drain(
        &self,
        request: pb::DrainNodeRequest,
    ) -> Result<pb::DrainNodeResponse, ApiError> {
        let deadline = request.deadline.map(|sent| {
            let millis =
                u64::try_from(i128::from(sent.seconds) * 1000 + i128::from(sent.nanos).div_euclid(1_000_000));
            let millis = millis.ok().filter(|millis| Duration::from_millis(*millis) <= MAX_DEADLINE);
            millis.ok_or_else(|| invalid(Invalid::new("deadline", "must be from 0s to 365 days")))
        });
        let node = request.name.clone();
        let deadline_ms = deadline.transpose()?;
        check_rate("move_limit_rate", request.move_limit_rate).map_err(invalid)?;
        let kind = if request.cancel {
            Kind::Undrain(NodeUndrain { node })
        } else {
            Kind::Drain(NodeDrain {
                node,
                deadline_ms,
                message: request.message,
                ignore_global: request.ignore_global,
                move_volumes: request.move_volumes,
                move_limit_rate: if request.move_volumes { request.move_limit_rate } else { 0 },
            })
        };
        let (meta, node, revision) =
            self.edit(&request.name, kind, &request.request_id, request.validate_only).await?;
        Ok(pb::DrainNodeResponse { meta, node, revision })
    }

    pub(super) async fn label(
        &self,
        request: pb::LabelNodeRequest,
    ) -> Result<pb::LabelNodeResponse, ApiError> {
        if let Some(Err(why)) = request.set.get(PUBLIC_ADDRESS_LABEL).map(|value| parse_addresses(value)) {
            let message = format!("invalid label {PUBLIC_ADDRESS_LABEL}: {why}; give IP addresses, or none");
            return Err(ApiError::new(Reason::ArgumentInvalid, message));
        }
        let kind =
            Kind::Label(NodeLabel { node: request.name.clone(), set: request.set, remove: request.remove });
        let (meta, node, revision) =
            self.edit(&request.name, kind, &request.request_id, request.validate_only).await?;
        Ok(pb::LabelNodeResponse { meta, node, revision })
    }

    pub(super) async fn remove(
        &self,
        request: pb::RemoveNodeRequest,
    ) -> Result<pb::RemoveNodeResponse, ApiError> {
        let command =
            |force| Command::from(Kind::RemoveNode(NodeRemove { node: request.name.clone(), force }));
        // From what the caller sent, because a retry no longer finds the node.
        let idempotency = idempotency_key(&request.request_id, &command(request.force))?;
        let view = self.core.view(None).await?;
        let force = request.force || departure::has_left(&view, &request.name);
        let (meta, _, revision) =
            self.write(&request.name, command(force), idempotency, request.validate_only).await?;
        Ok(pb::RemoveNodeResponse { meta, revision })
    }

    pub(super) async fn drain_plan(
        &self,
        request: pb::PlanDrainRequest,
    ) -> Result<pb::PlanDrainResponse, ApiError> {
        let wanted = name("name", &request.name)?;
        let view = self.core.view(request.read.as_ref()).await?;
        let node = view.node_named(&wanted).ok_or_else(|| not_found(&wanted))?;
        let ignore_global =
            request.ignore_global || node.drain.as_ref().is_some_and(|drain| drain.ignore_global);
        let move_volumes =
            request.move_volumes || node.drain.as_ref().is_some_and(|drain| drain.move_volumes);
        let id = node.id;
        let now = self.core.clock.now();
        let plan = move |view: &State| {
            let mut tasks = drain_report(view, id, ignore_global);
            let volumes = volumes::plan(view, id, move_volumes, now, &mut tasks);
            (tasks, volumes)
        };
        let (report, mut volumes) = self.core.plans.compute(&view, None, plan).await?;
        volumes.retain(|volume| can_see_volumes(&volume.namespace));
        volumes.truncate(MAX_VOLUMES);
        let visible = report.into_iter().filter(|entry| can_see_task(&view, entry.task));
        let mut tasks: Vec<_> = visible.filter_map(|entry| drain_task(&view, entry)).collect();
        // Details quote users' constraints. They get half of the message, and the names the other half.
        let share = pb::MAX_ITEMS_BYTES / 2 / tasks.len().max(1);
        tasks.iter_mut().for_each(|task| pb::shorten(&mut task.detail, share));
        Ok(pb::PlanDrainResponse {
            meta: Some(self.core.meta(&view)),
            node: Some(self.node(&view, node, &view.failing_tunnels())),
            tasks,
            volumes,
            waits: drain_waits(&view, node, now),
        })
    }
}

/// What keeps a drain open besides its tasks and volumes, or would without its deadline.
fn drain_waits(view: &State, node: &Node, now: Timestamp) -> Vec<String> {
    let is_handing_over = view.address_handover_deadline(node).is_some_and(|deadline| now < deadline);
    let address = is_handing_over.then(|| "a floating address is moving to another node".to_owned());
    address.into_iter().chain(view.dns_visitors(node, now).iter().map(ToString::to_string)).collect()
}

fn drain_task(view: &State, entry: DrainTask) -> Option<pb::DrainTask> {
    let task = pb::task(view, view.task(entry.task)?);
    let replacement = entry.replacement.and_then(|id| view.task(id)).map(|task| pb::task(view, task));
    let (action, default) = match entry.step {
        DrainStep::Waiting | DrainStep::Replacing => (DrainAction::Move, ""),
        DrainStep::Stopping if replacement.is_some() => (DrainAction::Move, "stopping"),
        DrainStep::Stopping => (DrainAction::Stop, "stopping"),
        DrainStep::Finishing => (DrainAction::Finish, "runs until it ends or the deadline passes"),
        DrainStep::Global => (DrainAction::Stop, "stops after the other tasks have left"),
        DrainStep::Dispensable => (DrainAction::Stop, "the other replicas serve until the node returns"),
        DrainStep::Ignored => (DrainAction::Keep, ""),
        DrainStep::Blocked => (DrainAction::Blocked, ""),
    };
    let detail = match &replacement {
        Some(new) if entry.step == DrainStep::Replacing && !new.node.is_empty() => replacement_progress(new),
        _ if entry.reason.is_empty() => default.to_owned(),
        _ => entry.reason,
    };
    Some(pb::DrainTask {
        task: task.id,
        namespace: task.namespace,
        job: task.job,
        slot: task.slot,
        action: action.into(),
        detail,
        target_node: replacement.map(|task| task.node).unwrap_or_default(),
    })
}

fn replacement_progress(task: &pb::Task) -> String {
    let state = match [&task.reason, &task.health_output].into_iter().find(|text| !text.is_empty()) {
        _ if task.ready => "ready, waiting for minHealthy".to_owned(),
        Some(why) => format!("not ready: {why}"),
        None => "starting".to_owned(),
    };
    format!("replacement {} on {} is {state}", task.id, task.node)
}
