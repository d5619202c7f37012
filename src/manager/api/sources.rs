//! `SourceService`.

mod settings;

use quorate_model::{Invalid, Name};
use quorate_orchestrator::source::{Detail, describe};
use quorate_state::{
    State,
    pb::{SourceApprove, SourceDelete, SourcePause, SourceRecord, SourceResume, SourceSync},
    source::{self, Action},
};
use quorate_wire::{
    api::{
        self as pb,
        source_service_client::SourceServiceClient,
        source_service_server::{SourceService, SourceServiceServer},
    },
    common::ResponseMeta,
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

use crate::{
    api::{
        Context,
        common::written::{self, on_leader},
    },
    core::{Core, routing::Router},
    keys,
    request::{self, invalid, leader::writes},
};

pub(super) struct SourceApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> SourceServiceServer<SourceApi> {
    let api = SourceApi { core: context.core.clone(), router: context.router.clone() };
    SourceServiceServer::new(api).accept_compressed(Gzip)
}

writes!(CreateSourceRequest, UpdateSourceRequest, DeleteSourceRequest);
writes!(ApproveSourceRequest, SyncSourceRequest, PauseSourceRequest, ResumeSourceRequest);

/// The source that a request names.
struct Target {
    namespace: Name,
    name: Name,
}

impl Target {
    fn parse(namespace: &str, name: &str) -> Result<Self, ApiError> {
        Ok(Self { namespace: pb::namespace(namespace)?, name: request::name("name", name)? })
    }

    fn find<'a>(&self, view: &'a State) -> Result<&'a SourceRecord, ApiError> {
        Ok(source::find(view, self.namespace.as_str(), self.name.as_str())?)
    }

    fn command(&self, action: Action) -> quorate_state::Command {
        source::command(self.namespace.as_str(), self.name.as_str(), action)
    }
}

impl SourceApi {
    /// Commits an action without arguments, and returns the source as it is then.
    async fn control(
        &self,
        target: Target,
        request_id: &str,
        action: Action,
    ) -> Result<(ResponseMeta, pb::Source), ApiError> {
        Box::pin(written::commit(&self.core, request_id, target.command(action))).await?;
        let view = self.core.node.view();
        Ok((self.core.meta(&view), describe(&view, target.find(&view)?, Detail::Runs)))
    }

    async fn sync(&self, request: pb::SyncSourceRequest) -> Result<pb::SyncSourceResponse, ApiError> {
        let target = Target::parse(&request.namespace, &request.name)?;
        let (meta, source) = self.control(target, &request.request_id, Action::Sync(SourceSync {})).await?;
        Ok(pb::SyncSourceResponse { meta: Some(meta), source: Some(source) })
    }

    async fn approve(
        &self,
        request: pb::ApproveSourceRequest,
    ) -> Result<pb::ApproveSourceResponse, ApiError> {
        let target = Target::parse(&request.namespace, &request.name)?;
        let approve = Action::Approve(SourceApprove { run: request.run });
        let (meta, source) = self.control(target, &request.request_id, approve).await?;
        Ok(pb::ApproveSourceResponse { meta: Some(meta), source: Some(source) })
    }

    async fn pause(&self, request: pb::PauseSourceRequest) -> Result<pb::PauseSourceResponse, ApiError> {
        let target = Target::parse(&request.namespace, &request.name)?;
        let (meta, source) = self.control(target, &request.request_id, Action::Pause(SourcePause {})).await?;
        Ok(pb::PauseSourceResponse { meta: Some(meta), source: Some(source) })
    }

    async fn resume(&self, request: pb::ResumeSourceRequest) -> Result<pb::ResumeSourceResponse, ApiError> {
        let target = Target::parse(&request.namespace, &request.name)?;
        let (meta, source) =
            self.control(target, &request.request_id, Action::Resume(SourceResume {})).await?;
        Ok(pb::ResumeSourceResponse { meta: Some(meta), source: Some(source) })
    }

    async fn delete(&self, request: pb::DeleteSourceRequest) -> Result<pb::DeleteSourceResponse, ApiError> {
        let target = Target::parse(&request.namespace, &request.name)?;
        written::commit(&self.core, &request.request_id, target.command(Action::Delete(SourceDelete {})))
            .await?;
        Ok(pb::DeleteSourceResponse { meta: Some(self.core.meta(&self.core.node.view())) })
    }
}

#[quorate_service_macro::service]
impl SourceService for SourceApi {
    async fn get_source(
        &self,
        request: Request<pb::GetSourceRequest>,
    ) -> Result<Response<pb::GetSourceResponse>, Status> {
        let request = request.into_inner();
        let target = Target::parse(&request.namespace, &request.name)?;
        let view = self.core.view(request.read.as_ref()).await?;
        let detail = if request.include_logs { Detail::Logs } else { Detail::Runs };
        let source = Some(describe(&view, target.find(&view)?, detail));
        Ok(Response::new(pb::GetSourceResponse { meta: Some(self.core.meta(&view)), source }))
    }

    async fn list_sources(
        &self,
        request: Request<pb::ListSourcesRequest>,
    ) -> Result<Response<pb::ListSourcesResponse>, Status> {
        let request = request.into_inner();
        let namespace =
            (!request.namespace.is_empty()).then(|| pb::namespace(&request.namespace)).transpose()?;
        let view = self.core.view(request.read.as_ref()).await?;
        let records = view.sources(namespace.as_ref().map(Name::as_str));
        let sources = records.map(|record| describe(&view, record, Detail::Summary)).collect();
        let response = pb::ListSourcesResponse { meta: Some(self.core.meta(&view)), sources };
        if prost::Message::encoded_len(&response) > pb::MAX_ITEMS_BYTES {
            let why = "the sources do not fit in one response: list one namespace at a time";
            return Err(invalid(Invalid::new("namespace", why)).into());
        }
        Ok(Response::new(response))
    }

    async fn create_source(
        &self,
        request: Request<pb::CreateSourceRequest>,
    ) -> Result<Response<pb::CreateSourceResponse>, Status> {
        keys::require_private(&self.core, None)?;
        on_leader!(self.create(request), SourceServiceClient::create_source)
    }

    async fn update_source(
        &self,
        request: Request<pb::UpdateSourceRequest>,
    ) -> Result<Response<pb::UpdateSourceResponse>, Status> {
        keys::require_private(&self.core, None)?;
        on_leader!(self.update(request), SourceServiceClient::update_source)
    }

    async fn sync_source(
        &self,
        request: Request<pb::SyncSourceRequest>,
    ) -> Result<Response<pb::SyncSourceResponse>, Status> {
        on_leader!(self.sync(request), SourceServiceClient::sync_source)
    }

    async fn approve_source(
        &self,
        request: Request<pb::ApproveSourceRequest>,
    ) -> Result<Response<pb::ApproveSourceResponse>, Status> {
        on_leader!(self.approve(request), SourceServiceClient::approve_source)
    }

    async fn pause_source(
        &self,
        request: Request<pb::PauseSourceRequest>,
    ) -> Result<Response<pb::PauseSourceResponse>, Status> {
        on_leader!(self.pause(request), SourceServiceClient::pause_source)
    }

    async fn resume_source(
        &self,
        request: Request<pb::ResumeSourceRequest>,
    ) -> Result<Response<pb::ResumeSourceResponse>, Status> {
        on_leader!(self.resume(request), SourceServiceClient::resume_source)
    }

    async fn delete_source(
        &self,
        request: Request<pb::DeleteSourceRequest>,
    ) -> Result<Response<pb::DeleteSourceResponse>, Status> {
        on_leader!(self.delete(request), SourceServiceClient::delete_source)
    }
}
