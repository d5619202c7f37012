//! Removes unused images, but only those that this agent brought to the node.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::{ListImagesOptions, RemoveImageOptionsBuilder};
use quorate_base::durable;
use quorate_model::ContainerSpec;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::fault::is_status;
use super::platform;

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
        let Some(id) = engine.inspect_image(reference).await.ok().and_then(|image| image.id) else { return };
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

    /// Removes the recorded images that neither `needed` nor a container uses.
    pub(super) async fn collect(&self, engine: &Docker, needed: &[ContainerSpec]) {
        let needed: BTreeSet<String> = needed.iter().flat_map(platform::possible_names).collect();
        let candidates = self.images.lock().await.clone();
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
    let tags = engine.inspect_image(&image.id).await?.repo_tags.unwrap_or_default();
    let current = match engine.inspect_image(&image.reference).await {
        Ok(found) => found.id.as_ref() == Some(&image.id),
        Err(error) if is_status(&error, 404) => false,
        Err(error) => return Err(error),
    };
    let name = match current {
        true if !needed.contains(&image.reference) => &image.reference,
        // The tag has moved to a newer image.
        false if tags.is_empty() => &image.id,
        _ => return Ok(false),
    };
    engine.remove_image(name, Some(RemoveImageOptionsBuilder::new().noprune(true).build()), None).await?;
    tracing::info!(image = image.reference, "removed an unused image to free disk space");
    Ok(true)
}
