//! Moves and promotions, and the listing and cancelling of transfers.

use quorate_model::{
    protection::check_rate,
    volume::{MAX_ID, check_name},
};
use quorate_orchestrator::volumes::destination;
use quorate_state::{
    Command, Receipt, Request as Idempotency, Resource as _, State, Stored,
    pb::{MoveStart, TransferCancel, VolumePromote, volume_operation::Action},
    volume::{self, VolumeTransfer, groups::Group, moves, standby},
};
use quorate_wire::{
    api::{self as pb, Page, volume_service_client::VolumeServiceClient},
    common::ResponseMeta,
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use super::{VolumeApi, describer, key_prefix, volume_key};
use crate::{
    api::common::written,
    request::{MAX_RESPONSE_BYTES, idempotency_key, invalid, name},
};

/// The parts of a response about a transfer.
pub(super) struct Committed {
    pub(super) meta: Option<ResponseMeta>,
    pub(super) transfer: Option<VolumeTransfer>,
    pub(super) revision: u64,
}

impl VolumeApi {
    pub(super) async fn commit_transfer(
        &self,
        command: Command,
        key: Option<Idempotency>,
    ) -> Result<Committed, ApiError> {
        let done = Box::pin(written::operation(&self.core, command, key, false)).await?;
        let transfer = match &done.receipt {
            Receipt::Resource { key, .. } => done.view.get::<VolumeTransfer>(key).cloned(),
            _ => None,
        };
        Ok(Committed { meta: Some(self.core.meta(&done.view)), transfer, revision: done.revision })
    }

    pub(super) async fn start_move(
        &self,
        request: pb::MoveVolumeRequest,
    ) -> Result<pb::MoveVolumeResponse, ApiError> {
        let (namespace, volume) = volume_key(&self.core.node.view(), &request.namespace, &request.name)?;
        let node = name("node", &request.node)?.to_string();
        check_rate("limit_rate", request.limit_rate).map_err(invalid)?;
        let start =
            MoveStart { namespace, name: volume, node, limit_rate: request.limit_rate, conversion: None };
        require_room_for_tasks(&self.core.node.view(), &start)?;
        let command = Action::StartMove(start).into();
        let key = idempotency_key(&request.request_id, &command)?;
        let Committed { meta, transfer, revision } = self.commit_transfer(command, key).await?;
        Ok(pb::MoveVolumeResponse { meta, transfer, revision })
    }

    pub(super) async fn cancel(
        &self,
        request: pb::CancelVolumeTransferRequest,
    ) -> Result<pb::CancelVolumeTransferResponse, ApiError> {
        let (namespace, name) = volume_key(&self.core.node.view(), &request.namespace, &request.name)?;
        let command = Action::Cancel(TransferCancel { namespace, name }).into();
        let key = idempotency_key(&request.request_id, &command)?;
        let Committed { meta, transfer, revision } = self.commit_transfer(command, key).await?;
        Ok(pb::CancelVolumeTransferResponse { meta, transfer, revision })
    }

    pub(super) async fn promote(
        &self,
        request: pb::PromoteVolumeRequest,
    ) -> Result<pb::PromoteVolumeResponse, ApiError> {
        let (namespace, name) = volume_key(&self.core.node.view(), &request.namespace, &request.name)?;
        if !request.copy.is_empty() {
            check_name("copy", &request.copy, MAX_ID).map_err(invalid)?;
        }
        let promote =
            VolumePromote { namespace, name, copy: request.copy, force: request.force, automatic: false };
        require_runnable_tasks(&self.core.node.view(), &promote)?;
        let consequences = consequences(&self.core.node.view(), &promote);
        let command = Action::Promote(promote.clone()).into();
        let key = idempotency_key(&request.request_id, &command)?;
        let done = Box::pin(written::operation(&self.core, command, key, request.validate_only)).await?;
        let volume = done.view.volume(&promote.namespace, &promote.name).map(describer(&done.view));
        Ok(pb::PromoteVolumeResponse {
            meta: Some(self.core.meta(&done.view)),
            volume,
            revision: done.revision,
            ..consequences
        })
    }

    pub(super) async fn transfers(
        &self,
        request: Request<pb::ListVolumeTransfersRequest>,
    ) -> Result<Response<pb::ListVolumeTransfersResponse>, Status> {
        let body = request.get_ref();
        let prefix = key_prefix(&body.namespace)?;
        if !body.id.is_empty() {
            check_name("id", &body.id, 2 * MAX_ID).map_err(invalid)?;
        }
        let page = Page::of(&["transfers", &body.namespace, &body.id], body.page_size, &body.page_token)?;
        if let Some(owner) = self.router.page_owner(&request, &page)? {
            let forward = async |channel, request| {
                let mut client =
                    VolumeServiceClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
                client.list_volume_transfers(request).await
            };
            return self.router.forward_page(&owner, request.into_inner(), forward).await;
        }
        let after = page.key(|key| Some(key.to_owned()))?;
        let view = self.router.pages().view(&page, body.read.as_ref()).await?;
        let rest = view
            .scan(VolumeTransfer::KIND, &prefix, after.as_deref())
            .filter_map(Stored::downcast::<VolumeTransfer>);
        let rest = rest.filter(|transfer| body.id.is_empty() || transfer.id == body.id);
        let (transfers, next_page_token) =
            self.router.pages().cut(&view, rest, &page, |one| one.key(), |one| Some(one.clone()));
        Ok(Response::new(pb::ListVolumeTransfersResponse {
            meta: Some(self.core.meta(&view)),
            transfers,
            next_page_token,
        }))
    }
}

/// Refuses at once what would fail only after the copy. The state machine reports every other obstacle.
fn require_room_for_tasks(view: &State, start: &MoveStart) -> Result<(), ApiError> {
    let group = moves::movable_group(view, &start.namespace, &start.name).ok();
    let node = volume::node(view, &start.node).filter(|node| node.takes_tasks());
    let Some((group, node)) = group.zip(node) else { return Ok(()) };
    match destination::obstacle(view, &group, node) {
        Some(why) => Err(ApiError::new(Reason::WrongState, format!("node {} {why}", node.name))),
        None => Ok(()),
    }
}

/// Refuses to stop the tasks for a copy on a node where they cannot run.
fn require_runnable_tasks(view: &State, promote: &VolumePromote) -> Result<(), ApiError> {
    let planned = standby::plan(view, promote).unwrap_or_default();
    let node = planned.first().and_then(|(_, copy)| volume::node(view, copy.home()?));
    let Some(node) = node.filter(|_| !promote.force) else { return Ok(()) };
    let group = Group::containing(view, &promote.namespace, &promote.name);
    let Some(why) = destination::obstacle(view, &group, node) else { return Ok(()) };
    let text = format!("the copy is on node {}, which {why}: pass --force to promote it anyway", node.name);
    Err(ApiError::new(Reason::WrongState, text))
}

/// What a promotion gives up. Nothing if it will be refused, or is a retry.
fn consequences(view: &State, promote: &VolumePromote) -> pb::PromoteVolumeResponse {
    let planned = standby::plan(view, promote).unwrap_or_default();
    pb::PromoteVolumeResponse {
        copy_time: planned.first().and_then(|(_, copy)| pb::copy_time(copy)),
        kept: standby::kept_by(view, promote),
        unfenced_tasks: Group::containing(view, &promote.namespace, &promote.name).unfenced_tasks(view),
        lossless: standby::is_lossless(view, promote),
        ..pb::PromoteVolumeResponse::default()
    }
}
