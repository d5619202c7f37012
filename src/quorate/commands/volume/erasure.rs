//! Deletes volumes, and waits until their nodes have erased the data.

use quorate_client::ClientError;
use quorate_wire::api::{
    DeleteVolumeRequest, DeleteVolumeResponse, ListVolumeDeletionsRequest, VolumeDeletion,
};
use quorate_wire::status::Reason;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::cli::wait::display::Display;
use crate::cli::wait::{has_reason, poll};

const HINT: &str = "remove any container from outside the cluster that mounts the volume, or see the node's log; \
                    the node keeps trying";

/// A volume that the cluster has deleted.
pub(crate) struct Deleted {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Its lists of nodes are kept up to date while the command waits.
    pub(crate) response: DeleteVolumeResponse,
}

impl Deleted {
    /// Deletes a volume, or takes up an earlier deletion that has not finished.
    pub(crate) async fn request(
        context: &Context,
        request: DeleteVolumeRequest,
    ) -> Result<Self, ClientError> {
        let namespace = request.namespace.clone();
        let name = request.name.clone();
        match Box::pin(context.client.delete_volume(request)).await {
            Ok(response) => Ok(Self { namespace, name, response }),
            Err(error) if has_reason(&error, Reason::ResourceNotFound) => {
                let request = ListVolumeDeletionsRequest { namespace, volume: name, ..Default::default() };
                // A failure to look is no better an answer than the first one.
                unfinished(context, request).await.unwrap_or_default().pop().ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    fn update(&mut self, deletion: VolumeDeletion) {
        self.response.erasing_nodes = deletion.erasing_nodes;
        self.response.waiting_nodes = deletion.waiting_nodes;
    }

    /// Whether a node that is up still has its data. One that is down is not awaited.
    pub(crate) fn is_pending(&self) -> bool {
        !self.response.erasing_nodes.is_empty()
    }

    pub(crate) fn describe(&self) -> String {
        let nodes = self.response.erasing_nodes.join(", ");
        format!("volume {}/{} is deleted, but its data is still on {nodes}", self.namespace, self.name)
    }

    async fn refresh(&mut self, context: &Context) -> Result<(), Failure> {
        let namespace = self.namespace.clone();
        // Linearizable whatever --consistency says: a state from before the deletion would show nothing left to erase.
        let request =
            ListVolumeDeletionsRequest { namespace, volume: self.name.clone(), ..Default::default() };
        let mut listed = Box::pin(context.client.list_volume_deletions(request)).await?;
        self.update(listed.deletions.pop().unwrap_or_default());
        Ok(())
    }
}

/// The earlier deletions that are [pending](Deleted::is_pending).
pub(crate) async fn unfinished(
    context: &Context,
    request: ListVolumeDeletionsRequest,
) -> Result<Vec<Deleted>, ClientError> {
    let namespace = request.namespace.clone();
    let listed = Box::pin(context.client.list_volume_deletions(request)).await?;
    let volume = |deletion: VolumeDeletion| {
        let response = DeleteVolumeResponse { meta: listed.meta.clone(), ..Default::default() };
        let mut volume = Deleted { namespace: namespace.clone(), name: deletion.name.clone(), response };
        volume.update(deletion);
        volume
    };
    Ok(listed.deletions.iter().cloned().map(volume).filter(Deleted::is_pending).collect())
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
