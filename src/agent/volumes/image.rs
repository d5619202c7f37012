//! The volumes that images declare with `VOLUME`. The engine creates them, and the leader decides which to keep.

use std::collections::BTreeSet;

use quorate_model::{Mount, Volume, VolumeOptions};
use quorate_runtime::{Fault, Owner, Work};
use quorate_wire::agent::ImageVolume;

use super::Volumes;

impl Volumes {
    /// Mounts the slot's image volumes where the container's image still declares them. Returns whether the engine will
    /// create a further one that the leader must hear of.
    pub(crate) async fn inherit(&self, work: &mut Work) -> Result<bool, Fault> {
        let wanted = work.sandbox.image_volumes.clone();
        // A container that is created again gets the volumes of its earlier self.
        let own = self.all().into_iter().filter_map(|held| held.volume.image);
        let mut names: BTreeSet<String> =
            own.filter(|image| image.task_id == work.unit.task.0).map(|image| image.engine_name).collect();
        names.extend(wanted.iter().flat_map(|wanted| wanted.names.clone()));
        if wanted.is_none() && names.is_empty() {
            return Ok(false);
        }
        let mut paths = self.ask(Box::pin(self.engine.declared_volumes(work))).await?;
        paths.retain(|path| work.spec.mounts.iter().all(|mount| mount.target.trim_end_matches('/') != path));
        let exclusive = !wanted.is_some_and(|wanted| wanted.may_overlap);
        for name in names {
            let is_unused = |image: &ImageVolume| {
                image.container != work.unit.container.as_str() || !paths.contains(&image.path)
            };
            let image = || self.get(&name).and_then(|held| held.volume.image);
            if paths.is_empty() || image().as_ref().is_some_and(is_unused) {
                continue;
            }
            Box::pin(self.attach(&name, &work.unit, 0, exclusive))
                .await
                .map_err(|fault| Fault { message: format!("a volume of the image: {fault}"), ..fault })?;
            let Some(image) = image().filter(|image| !is_unused(image)) else { continue };
            paths.retain(|path| *path != image.path);
            let key = work.unused_volume_key()?;
            work.volumes
                .insert(key.clone(), Volume::Named { source: name, options: VolumeOptions::default() });
            work.spec.mounts.push(Mount { volume: key, target: image.path, read_only: false });
        }
        Ok(!paths.is_empty())
    }

    /// The user and group that the container is going to run as, unless that is root.
    pub(crate) async fn unprivileged_user(&self, work: &Work) -> Result<Option<(u32, u32)>, Fault> {
        self.ask(Box::pin(self.engine.unprivileged_user(work))).await
    }

    /// Reports the image volumes of a new container to the leader.
    pub(crate) fn report_image_volumes(&self) {
        self.reports_asked.send_modify(|asked| *asked += 1);
    }

    /// Reports the image volumes of a new container, and waits until those that the leader keeps are recorded here. Until
    /// then they would be removed with the container.
    pub(crate) async fn record_image_volumes(&self) -> Result<(), Fault> {
        if self.refresh_orders().await {
            return Ok(());
        }
        Err(Fault::unavailable("waiting for the managers to record the volumes of the image"))
    }

    /// Reports at once. Returns whether the leader has responded in time, and its orders have been carried out.
    pub(super) async fn refresh_orders(&self) -> bool {
        self.report_image_volumes();
        let request = *self.reports_asked.borrow();
        let mut done = self.reports_done.subscribe();
        let recorded = async { done.wait_for(|done| *done >= request).await.map(drop) };
        tokio::time::timeout(super::ORDER_WAIT, recorded).await.is_ok()
    }

    /// The anonymous volumes of the node's containers that are no cluster volumes.
    pub(super) async fn unclaimed(&self, owner: &Owner) -> Vec<ImageVolume> {
        // The next report tries again.
        let mut found = self.ask(Box::pin(self.engine.anonymous_volumes(owner))).await.unwrap_or_default();
        found.retain(|one| self.get(&one.engine_name).is_none());
        found
    }
}
