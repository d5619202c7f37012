//! Removes unused images, but only those that this agent brought to the node or a source built there.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::{ListImagesOptions, RemoveImageOptionsBuilder};
use quorate_base::durable;
use quorate_model::ContainerSpec;
use quorate_model::image::{BUILD_CACHE_TAG, PREFIX};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::fault::is_status;
use super::incomplete::inspect_image;
use super::{DockerRuntime, platform};
use crate::unit::Unit;

/// A newer build may not have been uploaded yet.
const MIN_BUILD_AGE_SECONDS: u64 = 3600;

/// The images that this agent pulled.
#[derive(Debug, Default)]
pub(super) struct PulledImages {
    file: Option<PathBuf>,
    images: Mutex<BTreeSet<Pulled>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Pulled {
    reference: String,
    id: String,
}

impl Pulled {
    fn is_among(&self, names: &BTreeSet<String>) -> bool {
        let base_name = self.reference.rsplit('/').next().filter(|_| self.reference.starts_with(PREFIX));
        names.contains(&self.reference) || base_name.is_some_and(|name| names.contains(name))
    }
}

fn names(specs: &[ContainerSpec]) -> BTreeSet<String> {
    specs.iter().flat_map(platform::possible_names).collect()
}

impl DockerRuntime {
    /// Removes the tags that keep the builds of sources cached, and with them the layers that nothing else uses.
    pub(super) async fn collect_build_caches(&self, engine: &Docker) {
        let newest = (self.clock.now().as_millis() / 1000).saturating_sub(MIN_BUILD_AGE_SECONDS);
        let mut images = engine.list_images(None::<ListImagesOptions>).await.unwrap_or_default();
        images.retain(|image| u64::try_from(image.created).unwrap_or(0) <= newest);
        for name in images.into_iter().flat_map(|image| image.repo_tags).collect::<Vec<_>>() {
            let is_cache = name.starts_with(PREFIX) && name.rsplit(':').next() == Some(BUILD_CACHE_TAG);
            let options = Some(RemoveImageOptionsBuilder::new().build());
            if is_cache && let Err(error) = engine.remove_image(&name, options, None).await {
                tracing::debug!(image = name, %error, "cannot remove the build cache");
            }
        }
    }

    /// Removes a container that has ended, if it holds an image that this agent brought and no longer needs.
    pub(super) async fn remove_for_space(&self, unit: &Unit, needed: &[ContainerSpec]) {
        let Ok(engine) = self.engine().await else { return };
        let Ok(container) = engine.inspect_container(&self.names.of(unit), None).await else { return };
        let needed = names(needed);
        let is_unneeded = {
            let images = self.pulled.images.lock().await;
            let mut own =
                images.iter().filter(|image| container.image.as_ref() == Some(&image.id)).peekable();
            own.peek().is_some() && own.all(|image| !image.is_among(&needed))
        };
        let has_ended = container.state.is_some_and(|state| state.running == Some(false));
        if is_unneeded && has_ended && self.delete(unit).await.is_ok() {
            tracing::info!(%unit, "removed an old container to free the disk space of its image");
        }
    }
}

/// The IDs of the engine's images.
pub(super) async fn image_ids(engine: &Docker) -> Option<BTreeSet<String>> {
    // With the containerd store, a listing can fail while other images are being changed.
    const ATTEMPTS: usize = 3;
    for _ in 0..ATTEMPTS {
        match engine.list_images(None::<ListImagesOptions>).await {
            Ok(images) => return Some(images.into_iter().map(|image| image.id).collect()),
            Err(error) => tracing::debug!(%error, "cannot list images"),
        }
    }
    None
}

impl PulledImages {
    /// Reads the list. If it is lost, its images are never collected.
    pub(super) fn open(file: PathBuf) -> Self {
        let images = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file: Some(file), images: Mutex::new(images.unwrap_or_default()) }
    }

    /// Records a pull, unless someone else had put the image on the node `before`.
    pub(super) async fn record(&self, engine: &Docker, reference: &str, before: &BTreeSet<String>) {
        let Some(id) = inspect_image(engine, reference).await.ok().and_then(|image| image.id) else { return };
        let mut images = self.images.lock().await;
        let ours = !before.contains(&id) || images.iter().any(|image| image.id == id);
        if ours && images.insert(Pulled { reference: reference.to_owned(), id }) {
            self.save(&images).await;
        }
    }

    /// Whether this agent brought the image with this ID.
    pub(super) async fn contains(&self, id: &str) -> bool {
        self.images.lock().await.iter().any(|image| image.id == id)
    }

    /// Whether this agent pulled the image with this ID under this tag, with or without a digest.
    pub(super) async fn came_from(&self, tag: &str, id: &str) -> bool {
        let images = self.images.lock().await;
        images.iter().any(|image| image.id == id && image.reference.split('@').next() == Some(tag))
    }

    /// Removes the recorded images that neither `needed` nor a container uses: all of them, or `only` one.
    pub(super) async fn collect(&self, engine: &Docker, needed: &[ContainerSpec], only: Option<&str>) {
        let needed = names(needed);
        let mut candidates = self.images.lock().await.clone();
        candidates.retain(|image| only.is_none_or(|only| image.reference == only));
        for image in candidates {
            match remove(engine, &image, &needed).await {
                Ok(false) => {}
                Err(error) if !is_status(&error, 404) => {
                    tracing::debug!(image = image.reference, %error, "cannot remove the image");
                }
                Ok(true) | Err(_) => {
                    let mut images = self.images.lock().await;
                    images.remove(&image);
                    self.save(&images).await;
                }
            }
        }
    }

    async fn save(&self, images: &BTreeSet<Pulled>) {
        let (Some(file), Ok(bytes)) = (self.file.clone(), serde_json::to_vec(images)) else { return };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || durable::replace(&file, &bytes)).await {
            tracing::warn!(%error, "cannot write the list of pulled images");
        }
    }
}

/// Returns whether the image was removed. Without `force`, the engine keeps one that has a container or another tag.
async fn remove(engine: &Docker, image: &Pulled, needed: &BTreeSet<String>) -> Result<bool, Error> {
    let tags = inspect_image(engine, &image.id).await?.repo_tags.unwrap_or_default();
    let current = match inspect_image(engine, &image.reference).await {
        Ok(found) => found.id.as_ref() == Some(&image.id),
        Err(error) if is_status(&error, 404) => false,
        Err(error) => return Err(error),
    };
    let name = match current {
        true if !image.is_among(needed) => &image.reference,
        // The tag has moved to a newer image.
        false if tags.is_empty() => &image.id,
        _ => return Ok(false),
    };
    // On the node that built an uploaded image, its untagged parents hold the layers.
    let keeps_parents = !image.reference.starts_with(PREFIX);
    engine
        .remove_image(name, Some(RemoveImageOptionsBuilder::new().noprune(keeps_parents).build()), None)
        .await?;
    tracing::info!(image = image.reference, "removed an unused image");
    Ok(true)
}
