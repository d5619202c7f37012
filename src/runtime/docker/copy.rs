//! Copies images between the engines of two nodes.
//!
//! An engine knows the digest of an image only from a pull. A copy therefore has a name that is derived from the digest, and
//! that belongs to one namespace like that of an upload. The copy of an image without a digest is named after its tag.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Mutex;

use bollard::Docker;
use bollard::models::ImageInspect;
use bollard::query_parameters::{ExportImageOptions, RemoveImageOptionsBuilder};
use futures::{StreamExt as _, TryStreamExt as _};
use prost::bytes::Bytes;
use quorate_base::pipe::{self, Piece};
use quorate_base::sync::lock;
use quorate_model::image::PREFIX;
use quorate_model::platform::Platform;
use quorate_model::registry::{copy_id, image_id};
use quorate_model::{ContainerSpec, Name};
use quorate_pki::Checksum;
use quorate_wire::agent::HeldImage;
use tokio::sync::mpsc;

use super::access::{Local, id_of};
use super::fault::Operation;
use super::pull::Layers;
use super::source::{ImageCopy, ImageRequest};
use super::uploaded::{LOAD_TIMEOUT, load};
use super::{DockerRuntime, repack};
use crate::fault::Fault;
use crate::interface::Chunks;

/// How many nodes are tried for one image.
const MAX_SOURCES: usize = 3;
/// The most configurations that are cached.
const MAX_CACHED: usize = 1024;

/// The digests of configurations by image ID. The containerd store shows them only in an archive.
#[derive(Debug, Default)]
pub(super) struct Configurations(Mutex<BTreeMap<String, String>>);

/// The last part of the name of a copy. No job has a dot in its name, so no upload has this one.
pub(super) fn base_name(image: &str, platform: &str) -> Option<String> {
    let id = Some(copy_id(image)).filter(|id| !id.starts_with(PREFIX))?;
    let mut checksum = Checksum::default();
    checksum.update(format!("{id} {}", Platform::parse(platform).architecture).as_bytes());
    Some(format!("image.copy:{}", checksum.hex()))
}

/// The name of a namespace's copy of an image. `None` for an upload.
pub(super) fn name(namespace: &Name, image: &str, platform: &str) -> Option<String> {
    Some(format!("{PREFIX}{namespace}/{}", base_name(image, platform)?))
}

/// Passes chunks to a thread until it has read enough. `count` gets the size of each.
async fn feed(
    mut chunks: Chunks,
    thread: mpsc::Sender<Piece>,
    mut count: impl FnMut(usize),
) -> Result<(), Fault> {
    while let Some(data) = chunks.try_next().await? {
        count(data.len());
        if thread.send(Piece::Data(data.into())).await.is_err() {
            return Ok(());
        }
    }
    let _has_ended = thread.send(Piece::End).await;
    Ok(())
}

async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Fault> {
    let done = tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.into()));
    done.map_err(|error| Fault::transient(error.to_string()))
}

fn archive_of(engine: &Docker, found: &ImageInspect, image: &str) -> Chunks {
    let image = image.to_owned();
    // The classic store writes the whole archive to its disk before it responds.
    let chunks =
        engine.clone().with_timeout(LOAD_TIMEOUT).export_image(id_of(found), None::<ExportImageOptions>);
    chunks.map_err(move |error| Operation::Export(&image).fault(&error)).boxed()
}

/// Verifies a copy on its way into the engine.
async fn receive(engine: &Docker, copy: ImageCopy, name: &str, layers: &Layers) -> Result<(), Fault> {
    let ImageCopy { node, configuration, chunks } = copy;
    let (to_thread, input) = pipe::reader();
    let (output, mut repacked) = pipe::writer();
    let (to_engine, archive) = mpsc::channel(2);
    let count = |bytes: usize| {
        let mut layers = lock(layers);
        let (done, total) = layers.entry(node.clone()).or_default();
        *done += bytes as u64;
        *total = *done;
    };
    let new_name = name.to_owned();
    let verify = on_thread(move || repack::repack(input, output, &configuration, &new_name));
    let forward = async move {
        // If the engine has stopped reading, its response says why.
        while let Some(data) = repacked.recv().await {
            let _closed = to_engine.send(Ok(Bytes::from(data))).await;
        }
        Ok(())
    };
    // In the order of cause and effect, so that the first failure is reported.
    let steps = futures::future::try_join4(
        feed(chunks, to_thread, count),
        verify,
        forward,
        load(engine, name, archive),
    );
    Box::pin(steps).await.map(drop)
}

impl DockerRuntime {
    /// Loads an image from another node. Returns whether there was one that has it.
    pub(super) async fn copy_from_cluster(
        &self,
        engine: &Docker,
        request: ImageRequest<'_>,
        platform: &str,
        layers: &Layers,
    ) -> Result<bool, Fault> {
        let name = name(&request.unit.namespace, request.reference, platform);
        let Some((source, name)) = self.image_source.as_deref().zip(name) else { return Ok(false) };
        let mut excluded = Vec::new();
        let mut result = Ok(false);
        while excluded.len() < MAX_SOURCES
            && let Some(copy) = source.copy(request, &excluded).await?
        {
            let node = copy.node.clone();
            let Err(fault) = receive(engine, copy, &name, layers).await else {
                tracing::info!(image = request.reference, node, "copied an image from another node");
                self.pulled.record(engine, &name, &BTreeSet::new()).await;
                return Ok(true);
            };
            result = Err(Fault::transient(format!("cannot copy it from node {node}: {fault}")));
            excluded.push(node);
        }
        result
    }

    /// A namespace's image with the engine's name for it, if the node has it.
    async fn held(
        &self,
        engine: &Docker,
        image: &HeldImage,
    ) -> Result<Option<(String, Box<ImageInspect>)>, Fault> {
        let namespace =
            Name::parse("namespace", &image.namespace).map_err(|why| Fault::permanent(why.to_string()))?;
        Ok(match self.find_image(engine, &namespace, (&image.image, &image.platform)).await? {
            (name, Local::Usable(found)) if super::image::has_platform(&found, &image.platform) => {
                Some((name, found))
            }
            _ => None,
        })
    }

    pub(super) async fn configuration_of(&self, image: &HeldImage) -> Result<Option<String>, Fault> {
        let engine = self.engine().await?;
        let Some((_, found)) = self.held(&engine, image).await? else { return Ok(None) };
        let id = id_of(&found);
        let is_incomplete = found.root_fs.is_none();
        if is_incomplete || image.image.starts_with(PREFIX) {
            return Ok(Some(String::new()));
        }
        if !self.host().has_containerd_store {
            return Ok(Some(id.trim_start_matches("sha256:").to_owned()));
        }
        let key = format!("{id} {}", image.platform);
        if let Some(known) = lock(&self.configurations.0).get(&key) {
            return Ok(Some(known.clone()));
        }
        let layers = found.root_fs.iter().flat_map(|root| root.layers.iter().flatten());
        let layers: Vec<String> =
            layers.map(|layer| layer.trim_start_matches("sha256:").to_owned()).collect();
        let architecture = found.architecture.clone().unwrap_or_default();
        let (to_thread, input) = pipe::reader();
        let search = on_thread(move || repack::find_configuration(input, &layers, &architecture));
        let read = feed(archive_of(&engine, &found, &image.image), to_thread, drop);
        let ((), configuration) = futures::future::try_join(read, search).await?;
        let mut cache = lock(&self.configurations.0);
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(key, configuration.clone());
        Ok(Some(configuration))
    }

    pub(super) async fn export(&self, image: &HeldImage) -> Result<Chunks, Fault> {
        let engine = self.engine().await?;
        let missing = || Fault::permanent("the image was removed from the node");
        let (_, found) = self.held(&engine, image).await?.ok_or_else(missing)?;
        Ok(archive_of(&engine, &found, &image.image))
    }

    pub(super) async fn release(&self, image: &HeldImage, needed: &[ContainerSpec]) {
        if let Ok(engine) = self.engine().await
            && let Ok(Some((name, _))) = self.held(&engine, image).await
        {
            // The tag may have moved, so its copy must not be found again even if a container still runs it.
            let is_copy_of_tag = name.starts_with(PREFIX) && image_id(&image.image).is_none();
            if is_copy_of_tag {
                let untag = RemoveImageOptionsBuilder::new().force(true).build();
                if let Err(error) = engine.remove_image(&name, Some(untag), None).await {
                    tracing::warn!(image = image.image, %error, "cannot remove the copy of the image");
                }
            }
            self.pulled.collect(&engine, needed, Some(&name)).await;
        }
    }
}
