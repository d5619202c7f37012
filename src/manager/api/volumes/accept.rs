//! Accepts the content of a volume whose data has vanished.

use quorate_state::pb::{VolumeAccept, volume_operation::Action};
use quorate_wire::{api as pb, status::ApiError};

use super::{VolumeApi, volume_key};
use crate::api::common::written;

impl VolumeApi {
    pub(super) async fn accept(
        &self,
        request: pb::AcceptVolumeRequest,
    ) -> Result<pb::AcceptVolumeResponse, ApiError> {
        let (namespace, name) = volume_key(&self.core.node.view(), &request.namespace, &request.name)?;
        let command = Action::Accept(VolumeAccept { namespace, name }).into();
        let revision = written::commit(&self.core, &request.request_id, command).await?;
        Ok(pb::AcceptVolumeResponse { meta: Some(self.core.meta(&self.core.node.view())), revision })
    }
}
