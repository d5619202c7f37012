//! Deletes volumes, and waits until their nodes have erased the data.

use quorate_client::ClientError;
use quorate_wire::api::{DeleteVolumeRequest, DeleteVolumeResponse, GetVolumeDeletionRequest};
use quorate_wire::status::Reason;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::display::Display;
use crate::cli::wait::{has_reason, poll};

const HINT: &str = "the node keeps trying, and its log says why it cannot; \
                    a container from outside the cluster may have the volume mounted";

/// A volume that the cluster has deleted.
pub(crate) struct Deleted {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Its lists of nodes are kept up to date while the command waits.
    pub(crate) response: DeleteVolumeResponse,
}

impl Deleted {
    pub(crate) async fn request(
        context: &Context,
        request: DeleteVolumeRequest,
    ) -> Result<Self, ClientError> {
        let namespace = request.namespace.clone();
        let name = request.name.clone();
        let response = Box::pin(context.client.delete_volume(request)).await?;
        Ok(Self { namespace, name, response })
    }

    /// Whether a node that is up still has its data. One that is down is not awaited.
    pub(crate) fn is_pending(&self) -> bool {
        !self.response.erasing_nodes.is_empty()
    }

    fn describe(&self) -> String {
        let nodes = self.response.erasing_nodes.join(", ");
        format!("volume {}/{} is deleted, but its data is still on {nodes}", self.namespace, self.name)
    }

    async fn refresh(&mut self, context: &Context) -> Result<(), Failure> {
        // Whatever --consistency says: a state from before the deletion would show nothing left to erase.
        let request = GetVolumeDeletionRequest {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            read: None,
        };
        match Box::pin(context.client.get_volume_deletion(request)).await {
            Ok(deletion) => {
                self.response.erasing_nodes = deletion.erasing_nodes;
                self.response.waiting_nodes = deletion.waiting_nodes;
                Ok(())
            }
            // A manager that is not upgraded yet. Another one may get the next call.
            Err(error) if has_reason(&error, Reason::Unsupported) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Waits until none of the volumes is pending, or the command's time limit has passed.
pub(crate) async fn wait(context: &Context, volumes: &mut [Deleted]) -> Result<(), Failure> {
    let mut display = Display::new(context);
    for volume in volumes.iter().filter(|volume| volume.is_pending()) {
        display.note(context, &format!("{}; waiting", volume.describe()));
    }
    let waited = poll::until(context, Some(context.wait_timeout()), "data to be erased", HINT, async || {
        for volume in volumes.iter_mut().filter(|volume| volume.is_pending()) {
            volume.refresh(context).await?;
        }
        Ok((!volumes.iter().any(Deleted::is_pending)).then_some(()))
    })
    .await;
    let pending = volumes.iter().filter(|volume| volume.is_pending());
    waited.map_err(|failure| pending.fold(failure, |failure, volume| failure.detail(volume.describe())))
}
