//! `SecretService` and `ConfigService`, which differ only in their message types and in whether a read has the value.

mod objects;

use quorate_model::{secret::DataKind, stack::STACK_LABEL};
use quorate_state::{pb::secret_operation::Action, secret::DataId};
use quorate_wire::{
    api::{
        self as pb, Page,
        config_service_client::ConfigServiceClient,
        config_service_server::{ConfigService, ConfigServiceServer},
        secret_service_client::SecretServiceClient,
        secret_service_server::{SecretService, SecretServiceServer},
    },
    status::ApiError,
};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};

pub(super) use self::objects::of_stack;
use self::objects::{Write, Written, checked};
use crate::{
    access::confidential,
    api::Context,
    core::{Core, routing::Router},
    request::{MAX_RESPONSE_BYTES, leader::writes},
};

/// Implements `SecretService` and `ConfigService`.
pub(super) struct SecretApi {
    core: Core,
    router: Router,
}

pub(super) fn server(context: &Context<'_>) -> SecretServiceServer<SecretApi> {
    let api = SecretApi { core: context.core.clone(), router: context.router.clone() };
    SecretServiceServer::new(api).accept_compressed(Gzip)
}

writes!(CreateSecretRequest, RotateSecretRequest, DeleteSecretRequest);

pub(super) fn config_server(context: &Context<'_>) -> ConfigServiceServer<SecretApi> {
    let api = SecretApi { core: context.core.clone(), router: context.router.clone() };
    ConfigServiceServer::new(api).accept_compressed(Gzip)
}

writes!(CreateConfigRequest, RotateConfigRequest, DeleteConfigRequest);

impl SecretApi {
    async fn secret(&self, request: pb::GetSecretRequest) -> Result<pb::GetSecretResponse, ApiError> {
        let id = DataId { kind: DataKind::Secret, namespace: &request.namespace, name: &request.name };
        let (view, secret) = self.get(id, request.read.as_ref()).await?;
        Ok(pb::GetSecretResponse { meta: Some(self.core.meta(&view)), secret })
    }

    async fn config(&self, request: pb::GetConfigRequest) -> Result<pb::GetConfigResponse, ApiError> {
        let id =
            checked(DataId { kind: DataKind::Config, namespace: &request.namespace, name: &request.name })?;
        let (view, config) = self.get(id, request.read.as_ref()).await?;
        confidential::check_config(id.namespace, id.name, id.record(&view)?.labels.get(STACK_LABEL))?;
        let version = id.version(&view, Some(request.version).filter(|version| *version > 0))?;
        let value = version.content.clone().unwrap_or_default().data;
        Ok(pb::GetConfigResponse { meta: Some(self.core.meta(&view)), config, value })
    }
}

macro_rules! service {
    (
        $service:ident, $client:ident, $kind:expr, $one:ident, $many:ident;
        $create:ident($Create:ident) -> $Created:ident;
        $rotate:ident($Rotate:ident) -> $Rotated:ident;
        $delete:ident($Delete:ident) -> $Deleted:ident;
        $get:ident($Get:ident) -> $Got:ident;
        $list:ident($List:ident) -> $Listed:ident;
    ) => {
        #[quorate_service_macro::service]
        impl $service for SecretApi {
            async fn $create(&self, request: Request<pb::$Create>) -> Result<Response<pb::$Created>, Status> {
                self.admit($kind)?;
                let local = |pb::$Create { namespace, name, value, labels, request_id }| async move {
                    let write = Write { namespace, name, value, labels, request_id };
                    let Written { meta, object, revision, .. } =
                        self.write($kind, Action::Create, write).await?;
                    Ok(pb::$Created { meta, $one: object, revision })
                };
                let forward = async |channel, request| $client::new(channel).$create(request).await;
                self.router.write(request, local, forward).await
            }

            async fn $rotate(&self, request: Request<pb::$Rotate>) -> Result<Response<pb::$Rotated>, Status> {
                self.admit($kind)?;
                let local = |pb::$Rotate { namespace, name, value, labels, request_id }| async move {
                    let write = Write { namespace, name, value, labels, request_id };
                    let Written { meta, object, revision, unchanged, updated_jobs } =
                        self.write($kind, Action::Rotate, write).await?;
                    Ok(pb::$Rotated { meta, $one: object, revision, unchanged, updated_jobs })
                };
                let forward = async |channel, request| $client::new(channel).$rotate(request).await;
                self.router.write(request, local, forward).await
            }

            async fn $delete(&self, request: Request<pb::$Delete>) -> Result<Response<pb::$Deleted>, Status> {
                let local = |body: pb::$Delete| async move {
                    let id = DataId { kind: $kind, namespace: &body.namespace, name: &body.name };
                    let revision = self.delete(id, &body.request_id).await?;
                    Ok(pb::$Deleted { meta: Some(self.core.meta(&self.core.node.view())), revision })
                };
                let forward = async |channel, request| $client::new(channel).$delete(request).await;
                self.router.write(request, local, forward).await
            }

            async fn $get(&self, request: Request<pb::$Get>) -> Result<Response<pb::$Got>, Status> {
                Ok(Response::new(self.$one(request.into_inner()).await?))
            }

            async fn $list(&self, request: Request<pb::$List>) -> Result<Response<pb::$Listed>, Status> {
                let body = request.get_ref();
                let filter = (body.namespace.as_str(), body.selector.as_str());
                let page =
                    Page::of(&[stringify!($many), filter.0, filter.1], body.page_size, &body.page_token)?;
                if let Some(owner) = self.router.page_owner(&request, &page)? {
                    let forward = async |channel, request| {
                        $client::new(channel)
                            .max_decoding_message_size(MAX_RESPONSE_BYTES)
                            .$list(request)
                            .await
                    };
                    return self.router.forward_page(&owner, request.into_inner(), forward).await;
                }
                let (meta, $many, next_page_token) =
                    self.list($kind, filter, &page, body.read.as_ref()).await?;
                Ok(Response::new(pb::$Listed { meta: Some(meta), $many, next_page_token }))
            }
        }
    };
}

service! {
    SecretService, SecretServiceClient, DataKind::Secret, secret, secrets;
    create_secret(CreateSecretRequest) -> CreateSecretResponse;
    rotate_secret(RotateSecretRequest) -> RotateSecretResponse;
    delete_secret(DeleteSecretRequest) -> DeleteSecretResponse;
    get_secret(GetSecretRequest) -> GetSecretResponse;
    list_secrets(ListSecretsRequest) -> ListSecretsResponse;
}

service! {
    ConfigService, ConfigServiceClient, DataKind::Config, config, configs;
    create_config(CreateConfigRequest) -> CreateConfigResponse;
    rotate_config(RotateConfigRequest) -> RotateConfigResponse;
    delete_config(DeleteConfigRequest) -> DeleteConfigResponse;
    get_config(GetConfigRequest) -> GetConfigResponse;
    list_configs(ListConfigsRequest) -> ListConfigsResponse;
}
