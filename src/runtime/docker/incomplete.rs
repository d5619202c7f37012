//! Describes an image that the containerd store has pulled without one of its layer files.
//!
//! That store skips the download of a layer that it has unpacked from other bytes, as it does when it loads an archive
//! (moby issue 49784). The image runs, but the engine can neither describe nor export it.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerCreateBody, ImageConfig, ImageInspect};
use bollard::query_parameters::{CreateContainerOptions, InspectImageOptions, RemoveContainerOptionsBuilder};
use quorate_base::sync::lock;

use super::fault::is_status;

/// The most descriptions that are cached.
const MAX_CACHED: usize = 256;

/// Descriptions by a digest or an ID, whose content never changes.
static KNOWN: Mutex<BTreeMap<String, ImageInspect>> = Mutex::new(BTreeMap::new());

/// Like the engine's inspection, for any image that can run. An incomplete one has no `root_fs`.
pub(super) async fn inspect_image(engine: &Docker, reference: &str) -> Result<ImageInspect, Error> {
    match engine.inspect_image(reference, None::<InspectImageOptions>).await {
        // Its description lacks a field that the API requires.
        Err(Error::JsonDataError { .. }) => {}
        other => return other,
    }
    if let Some(known) = lock(&KNOWN).get(reference) {
        return Ok(known.clone());
    }
    #[expect(
        clippy::disallowed_methods,
        reason = "the container must be removed even if the caller is cancelled"
    )]
    let described = tokio::spawn(describe(engine.clone(), reference.to_owned())).await;
    let found = described.map_err(std::io::Error::from)??;
    if reference.contains("sha256:") {
        let mut known = lock(&KNOWN);
        if known.len() >= MAX_CACHED {
            known.clear();
        }
        known.insert(reference.to_owned(), found.clone());
    }
    Ok(found)
}

/// Reads the image's settings from a container that is never started.
async fn describe(engine: Docker, reference: String) -> Result<ImageInspect, Error> {
    let create = |cmd| {
        let body = ContainerCreateBody { image: Some(reference.clone()), cmd, ..Default::default() };
        engine.create_container(None::<CreateContainerOptions>, body)
    };
    let (created, has_command) = match create(None).await {
        Err(error) if is_status(&error, 400) => (create(Some(vec!["none".to_owned()])).await?, false),
        created => (created?, true),
    };
    let container = engine.inspect_container(&created.id, None).await;
    engine.remove_container(&created.id, Some(RemoveContainerOptionsBuilder::new().v(true).build())).await?;
    let container = container?;
    let mut config: ImageConfig =
        serde_json::from_value(serde_json::to_value(container.config.unwrap_or_default())?)?;
    config.cmd = config.cmd.filter(|_| has_command);
    let platform =
        container.image_manifest_descriptor.and_then(|manifest| manifest.platform).unwrap_or_default();
    Ok(ImageInspect {
        id: container.image,
        repo_digests: reference.contains('@').then(|| vec![reference.clone()]),
        config: Some(config),
        architecture: platform.architecture,
        variant: platform.variant,
        ..ImageInspect::default()
    })
}
