//! The agent's client of the leader's `NodeStorageService`.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use prost::bytes::Bytes;
use quorate_base::sync::lock;
use quorate_pki::Security;
use quorate_runtime::Fault;
use quorate_runtime::docker::{ImageCopy, ImageRequest, ImageSource};
use quorate_runtime::secrets::RegistrySecret;
use quorate_wire::agent::node_storage_service_client::NodeStorageServiceClient;
use quorate_wire::agent::{
    CopyImageRequest, DescribeImageRequest, GetRegistryLoginRequest, ReadImageRequest,
};
use quorate_wire::common::ImageBlob;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::config::AgentConfig;
use crate::leader::{Route, SessionState};

/// The time limit of a call. It exceeds the leader's wait for new orders.
const TIMEOUT: Duration = Duration::from_secs(45);
/// A pull of a public image needs no manager, so it does not wait long for one.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit of a response. The orders for disks and an image's configuration are not sent in pages.
const MAX_BYTES: usize = 64 << 20;

/// Calls the manager that holds the agent's session.
#[derive(Debug)]
pub(crate) struct StorageClient {
    pub(crate) node: String,
    pub(crate) agent_id: String,
    security: Security,
    session: OnceLock<watch::Receiver<SessionState>>,
    connection: Mutex<Option<(Route, Channel)>>,
}

impl StorageClient {
    pub(crate) fn new(config: &AgentConfig, agent_id: &str) -> Self {
        Self {
            node: config.node.to_string(),
            agent_id: agent_id.to_owned(),
            security: config.security.clone(),
            session: OnceLock::new(),
            connection: Mutex::default(),
        }
    }

    /// Calls the manager of this session from now on.
    pub(crate) fn follow(&self, session: watch::Receiver<SessionState>) {
        let _already = self.session.set(session);
    }

    /// Waits for a session and makes one call, which fails if the session ends.
    pub(crate) async fn call<T>(
        &self,
        call: impl FnOnce(NodeStorageServiceClient<Channel>) -> BoxFuture<'static, Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        let mut session = self.session.get().ok_or_else(lost)?.clone();
        let attempt = async {
            let route =
                session.wait_for(|state| state.route().is_some()).await.ok().and_then(|state| state.route());
            let route = route.ok_or_else(lost)?;
            let client =
                NodeStorageServiceClient::new(self.channel(&route)?).max_decoding_message_size(MAX_BYTES);
            let moved =
                async { session.wait_for(|state| state.route().as_ref() != Some(&route)).await.is_ok() };
            tokio::select! {
                response = call(client) => response.map(Response::into_inner),
                _ = moved => Err(lost()),
            }
        };
        let result = tokio::time::timeout(TIMEOUT, attempt).await.unwrap_or_else(|_| Err(lost()));
        result.inspect_err(|_| *lock(&self.connection) = None)
    }

    fn image_request(&self, image: ImageRequest<'_>) -> DescribeImageRequest {
        DescribeImageRequest {
            node: self.node.clone(),
            agent_id: self.agent_id.clone(),
            task_id: image.unit.task.0,
            reference: image.reference.to_owned(),
        }
    }

    fn channel(&self, route: &Route) -> Result<Channel, Status> {
        let mut connection = lock(&self.connection);
        if let Some((_, channel)) = connection.as_ref().filter(|(known, _)| known == route) {
            return Ok(channel.clone());
        }
        let dialer = route.dialer(&self.security);
        let channel = dialer.map_err(|error| Status::unavailable(error.to_string()))?.connect_lazy();
        *connection = Some((route.clone(), channel.clone()));
        Ok(channel)
    }
}

impl ImageSource for StorageClient {
    fn describe<'a>(&'a self, image: ImageRequest<'a>) -> BoxFuture<'a, Result<Vec<ImageBlob>, Fault>> {
        let request = self.image_request(image);
        Box::pin(async move {
            let response =
                self.call(|mut rpc| Box::pin(async move { rpc.describe_image(request).await })).await;
            Ok(response.map_err(|status| fetch_fault(image.reference, &status))?.blobs)
        })
    }

    fn read<'a>(
        &'a self,
        image: ImageRequest<'a>,
        digest: &'a str,
        offset: u64,
    ) -> BoxFuture<'a, Result<Bytes, Fault>> {
        let request = ReadImageRequest {
            image: Some(self.image_request(image)),
            digest: digest.to_owned(),
            offset,
            listing: String::new(),
        };
        Box::pin(async move {
            let response = self.call(|mut rpc| Box::pin(async move { rpc.read_image(request).await })).await;
            Ok(response.map_err(|status| fetch_fault(image.reference, &status))?.data)
        })
    }

    fn login<'a>(&'a self, image: ImageRequest<'a>) -> BoxFuture<'a, Result<Option<RegistrySecret>, Fault>> {
        let container = image.unit.container.to_string();
        let request = GetRegistryLoginRequest { image: Some(self.image_request(image)), container };
        Box::pin(async move {
            let call = self.call(|mut rpc| Box::pin(async move { rpc.get_registry_login(request).await }));
            match tokio::time::timeout(LOGIN_TIMEOUT, call).await.unwrap_or_else(|_| Err(lost())) {
                Ok(response) => Ok(RegistrySecret::new(&response.login)),
                Err(status) => {
                    Err(Fault::unavailable(format!("waiting for the registry login: {}", status.message())))
                }
            }
        })
    }

    fn copy<'a>(
        &'a self,
        image: ImageRequest<'a>,
        excluded: &'a [String],
    ) -> BoxFuture<'a, Result<Option<ImageCopy>, Fault>> {
        let request = CopyImageRequest {
            image: Some(self.image_request(image)),
            container: image.unit.container.to_string(),
            excluded_nodes: excluded.to_vec(),
        };
        let broken = |status: Status| Fault::transient(status.message());
        Box::pin(async move {
            let opened = self.call(|mut rpc| Box::pin(async move { rpc.copy_image(request).await })).await;
            let mut messages = opened.map_err(broken)?;
            let Some(first) = messages.message().await.map_err(broken)? else { return Ok(None) };
            let chunks = messages.map_ok(|message| message.data).map_err(broken).boxed();
            Ok(Some(ImageCopy { node: first.node, configuration: first.configuration, chunks }))
        })
    }
}

fn lost() -> Status {
    Status::unavailable("no manager responded")
}

fn fetch_fault(image: &str, status: &Status) -> Fault {
    let message = format!("cannot fetch {image}: {}", status.message());
    if status.code() == Code::NotFound { Fault::permanent(message) } else { Fault::unavailable(message) }
}
