//! Sends an image to another node, and removes a spare one.

use std::sync::Arc;

use futures::TryStreamExt as _;
use quorate_model::RuntimeKind;
use quorate_runtime::Runtime;
use quorate_runtime::streams::{MAX_PIECE, failed};
use quorate_wire::agent::relay_request::Body;
use quorate_wire::agent::{HeldImage, RelayDone, RelayStarted};
use quorate_wire::status::{ApiError, Reason};

use super::{Ended, Outbound, Relays};

impl Relays {
    fn docker(&self) -> Result<Arc<dyn Runtime>, ApiError> {
        let missing =
            || ApiError::new(Reason::Unsupported, format!("node {} does not run Docker", self.node));
        self.core.runtimes.get(RuntimeKind::Docker).cloned().ok_or_else(missing)
    }

    pub(super) async fn export_image(&self, image: &HeldImage, outbound: &Outbound) -> Result<(), Ended> {
        let mut chunks = self.docker()?.export_image(image).await.map_err(|fault| failed(&fault))?;
        outbound.send(Body::Started(RelayStarted {})).await?;
        while let Some(data) = chunks.try_next().await.map_err(|fault| failed(&fault))? {
            for piece in data.chunks(MAX_PIECE) {
                outbound.send(Body::Stdout(data.slice_ref(piece))).await?;
            }
        }
        Ok(outbound.send(Body::Done(RelayDone {})).await?)
    }

    pub(super) async fn release_image(&self, image: &HeldImage, outbound: &Outbound) -> Result<(), Ended> {
        self.docker()?.release_image(image, &self.worker.needed_images()).await;
        Ok(outbound.send(Body::Done(RelayDone {})).await?)
    }
}
