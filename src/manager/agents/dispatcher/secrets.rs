//! Delivers secrets and configs to the node of a live task.

use std::collections::BTreeMap;

use quorate_model::{TaskId, batch::PAYLOAD_SOURCE, secret::DataKind};
use quorate_pki::Identity;
use quorate_wire::{
    agent::{
        FetchSecretsRequest, FetchSecretsResponse,
        secret_delivery_service_server::{SecretDeliveryService, SecretDeliveryServiceServer},
    },
    status::{ApiError, Reason},
};
use tonic::{Request, Response, Status};

use super::{Dispatcher, grants::Extent};
use crate::{access::certificate::speaks_for, keys};

impl Dispatcher {
    /// The delivery service, for the agent port.
    pub(crate) fn secret_service(&self) -> SecretDeliveryServiceServer<Self> {
        SecretDeliveryServiceServer::new(self.clone())
    }
}

#[quorate_service_macro::service]
impl SecretDeliveryService for Dispatcher {
    async fn fetch_secrets(
        &self,
        request: Request<FetchSecretsRequest>,
    ) -> Result<Response<FetchSecretsResponse>, Status> {
        let caller = request.extensions().get::<Identity>();
        let body = request.get_ref();
        speaks_for(caller, &body.node)?;
        // A stale view could show a task that has since been stopped.
        let view = self.core.view(None).await?;
        let id = TaskId(body.task_id);
        let node = quorate_state::volume::node(&view, &body.node).filter(|node| node.agent == body.agent_id);
        let spec = node.and_then(|node| self.entitlement(&view, node, id, Extent::Everything));
        let assigned = || {
            let spec = spec.as_ref()?;
            Some((&spec.namespace, &**spec.containers.get(body.container.as_str())?))
        };
        let (namespace, container) = assigned().ok_or_else(|| {
            ApiError::new(Reason::PermissionDenied, format!("{id} is not a live task of this node"))
        })?;
        let mut values = BTreeMap::new();
        for reference in container.references() {
            let value = keys::value(&self.core, &view, (namespace, container), &reference, caller)?;
            values.insert(reference.key(), value);
        }
        let payload = view.task(id).and_then(|task| view.run(task.job)?.payload.clone());
        values.extend(payload.map(|payload| (DataKind::Config.pin_key(PAYLOAD_SOURCE), payload)));
        Ok(Response::new(FetchSecretsResponse { values }))
    }
}
