//! `QuotaService`

use std::collections::BTreeSet;

use quorate_model::Name;
use quorate_state::{
    Command,
    pb::{QuotaRecord, QuotaSet, quota_operation::Action},
    quota::MAX_QUOTAS,
};
use quorate_wire::{
    api::{
        self as pb, namespace,
        quota_service_client::QuotaServiceClient,
        quota_service_server::{QuotaService, QuotaServiceServer},
    },
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    access::principal,
    api::Context,
    core::{Core, routing::Router},
    request::{idempotency_key, leader::writes},
};

/// Implements `QuotaService`.
pub(super) struct QuotaApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> QuotaServiceServer<QuotaApi> {
    let api = QuotaApi { core: context.core.clone(), router: context.router.clone() };
    QuotaServiceServer::new(api).accept_compressed(Gzip)
}

writes!(SetQuotaRequest, DeleteQuotaRequest);

impl QuotaApi {
    /// Returns the revision of the write.
    async fn write(&self, request_id: &str, action: Action) -> Result<u64, ApiError> {
        let bytes = action.encoded_len();
        let command = Command::from(action);
        let key = idempotency_key(request_id, &command)?;
        let written = Box::pin(self.core.proposer.submit(principal(), key, command, bytes)).await;
        Ok(written.map_err(|error| self.core.write_failed(error))?.revision.0)
    }

    async fn set(&self, request: pb::SetQuotaRequest) -> Result<pb::SetQuotaResponse, ApiError> {
        let namespace = namespace(&request.namespace)?;
        let change =
            QuotaSet { namespace: namespace.to_string(), limits: request.limits, remove: request.remove };
        quorate_state::quota::validate(&change)?;
        let revision = self.write(&request.request_id, Action::Set(change)).await?;
        let view = self.core.node.view();
        let (quota, _) = pb::namespace_usage(&view, &namespace);
        let caps = Some(pb::namespace_caps(&view, &namespace));
        Ok(pb::SetQuotaResponse { meta: Some(self.core.meta(&view)), quota: Some(quota), revision, caps })
    }

    async fn delete(&self, request: pb::DeleteQuotaRequest) -> Result<pb::DeleteQuotaResponse, ApiError> {
        let action = Action::Delete(namespace(&request.namespace)?.to_string());
        let revision = self.write(&request.request_id, action).await?;
        Ok(pb::DeleteQuotaResponse { meta: Some(self.core.meta(&self.core.node.view())), revision })
    }
}

#[quorate_service_macro::service]
impl QuotaService for QuotaApi {
    async fn set_quota(
        &self,
        request: Request<pb::SetQuotaRequest>,
    ) -> Result<Response<pb::SetQuotaResponse>, Status> {
        let forward = async |channel, request| QuotaServiceClient::new(channel).set_quota(request).await;
        self.router.write(request, |body| self.set(body), forward).await
    }

    async fn delete_quota(
        &self,
        request: Request<pb::DeleteQuotaRequest>,
    ) -> Result<Response<pb::DeleteQuotaResponse>, Status> {
        let forward = async |channel, request| QuotaServiceClient::new(channel).delete_quota(request).await;
        self.router.write(request, |body| self.delete(body), forward).await
    }

    async fn get_quota(
        &self,
        request: Request<pb::GetQuotaRequest>,
    ) -> Result<Response<pb::GetQuotaResponse>, Status> {
        let body = request.into_inner();
        let namespace = namespace(&body.namespace)?;
        let view = self.core.view(body.read.as_ref()).await?;
        let (quota, jobs) = pb::namespace_usage(&view, &namespace);
        Ok(Response::new(pb::GetQuotaResponse {
            meta: Some(self.core.meta(&view)),
            quota: Some(quota),
            jobs,
            caps: Some(pb::namespace_caps(&view, &namespace)),
        }))
    }

    async fn list_quotas(
        &self,
        request: Request<pb::ListQuotasRequest>,
    ) -> Result<Response<pb::ListQuotasResponse>, Status> {
        let body = request.into_inner();
        let only = (!body.namespace.is_empty()).then(|| namespace(&body.namespace)).transpose()?;
        let view = self.core.view(body.read.as_ref()).await?;
        let records: Vec<&QuotaRecord> = match &only {
            Some(namespace) => view.quota(namespace.as_str()).into_iter().collect(),
            None => view.list("").collect(),
        };
        let namespaces: BTreeSet<Name> = match only {
            Some(namespace) => [namespace].into(),
            None => {
                let names = view.namespaces().chain(records.iter().map(|record| record.namespace.as_str()));
                names.filter_map(|name| name.parse().ok()).collect()
            }
        };
        Ok(Response::new(pb::ListQuotasResponse {
            meta: Some(self.core.meta(&view)),
            quotas: records.into_iter().map(|record| pb::quota(&view, record)).collect(),
            caps: namespaces.iter().take(MAX_QUOTAS).map(|name| pb::namespace_caps(&view, name)).collect(),
            default_caps: pb::default_caps(),
        }))
    }
}
