//! `PreemptionService`.

use quorate_model::Invalid;
use quorate_wire::{
    api::{
        self as pb,
        preemption_service_client::PreemptionServiceClient,
        preemption_service_server::{PreemptionService, PreemptionServiceServer},
    },
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    api::{
        Context,
        common::written::{self, on_leader},
    },
    core::{Core, routing::Router},
    request::{idempotency_key, invalid, leader::writes},
};

/// Implements `PreemptionService`.
pub(super) struct PreemptionApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> PreemptionServiceServer<PreemptionApi> {
    let api = PreemptionApi { core: context.core.clone(), router: context.router.clone() };
    PreemptionServiceServer::new(api).accept_compressed(Gzip)
}

writes!(UpdatePreemptionRequest);

impl PreemptionApi {
    async fn update(
        &self,
        request: pb::UpdatePreemptionRequest,
    ) -> Result<pb::UpdatePreemptionResponse, ApiError> {
        let enabled = request
            .enabled
            .ok_or_else(|| invalid(Invalid::new("enabled", "is required: set it to true or false")))?;
        let command = quorate_state::preemption::configure(enabled);
        let idempotency = idempotency_key(&request.request_id, &command)?;
        let done = written::operation(&self.core, command, idempotency, request.validate_only).await?;
        let meta = Some(self.core.meta(&done.view));
        Ok(pb::UpdatePreemptionResponse { meta, enabled: Some(enabled), revision: done.revision })
    }
}

#[quorate_service_macro::service]
impl PreemptionService for PreemptionApi {
    async fn get_preemption(
        &self,
        request: Request<pb::GetPreemptionRequest>,
    ) -> Result<Response<pb::GetPreemptionResponse>, Status> {
        let view = self.core.view(request.get_ref().read.as_ref()).await?;
        let meta = Some(self.core.meta(&view));
        let enabled = Some(view.preemption_enabled());
        Ok(Response::new(pb::GetPreemptionResponse { meta, enabled }))
    }

    async fn update_preemption(
        &self,
        request: Request<pb::UpdatePreemptionRequest>,
    ) -> Result<Response<pb::UpdatePreemptionResponse>, Status> {
        on_leader!(self.update(request), PreemptionServiceClient::update_preemption)
    }
}
