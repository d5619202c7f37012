//! Loads images that users uploaded to the managers.
//!
//! The agent builds the archive itself, from verified blobs and a manifest with exactly one tag. Nothing that a user
//! uploads can therefore rename another image.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bollard::Docker;
use bollard::query_parameters::{ImportImageOptionsBuilder, TagImageOptionsBuilder};
use futures::TryStreamExt as _;
use prost::bytes::Bytes;
use quorate_base::sync::lock;
use quorate_model::image::{PREFIX, layers_named_in, namespace_of};
use quorate_pki::Checksum;
use quorate_wire::common::ImageBlob;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::DockerRuntime;
use super::access::{id_of, inspect};
use super::fault::Operation;
use super::layer::Unpacked;
use super::pull::Layers;
use super::source::{ImageRequest, ImageSource};
use crate::fault::Fault;
use crate::timeout::within;
use crate::unit::Unit;

/// The engine responds only after it has read the whole archive. Each chunk has its own, shorter limit.
pub(super) const LOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// How long a task waits for the managers to confirm an image that this agent has loaded before.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// A tag of this length that starts an image's ID identifies the image.
const ID_TAG_LENGTH: usize = 16;
/// The configuration is read into memory.
pub(super) const MAX_CONFIGURATION_BYTES: u64 = 16 << 20;
/// The unit of a tar archive.
const BLOCK: u64 = 512;

/// Whether `image` comes from the managers.
///
/// # Errors
/// It belongs to another namespace than the task.
pub(super) fn is_uploaded(image: &str, unit: &Unit) -> Result<bool, Fault> {
    if image.starts_with(PREFIX) && namespace_of(image).as_ref() != Some(&unit.namespace) {
        return Err(Fault::permanent(format!(
            "{image} is not an uploaded image of namespace {}",
            unit.namespace
        )));
    }
    Ok(image.starts_with(PREFIX))
}

fn malformed(image: &str) -> Fault {
    Fault::permanent(format!(
        "{image} lacks the layers that its configuration names: build and upload it again"
    ))
}

fn damaged(image: &str, digest: &str) -> Fault {
    let remedy = "delete that file from the leader's blobs directory";
    Fault::transient(format!("cannot fetch {image}: blob {digest:.12} is damaged: {remedy}"))
}

/// The digests of the layers that an image's configuration names.
async fn named_layers(
    source: &dyn ImageSource,
    image: ImageRequest<'_>,
    configuration: &ImageBlob,
) -> Result<Vec<String>, Fault> {
    if configuration.size_bytes > MAX_CONFIGURATION_BYTES {
        return Err(Fault::permanent(format!(
            "the configuration of {} is larger than 16 MiB",
            image.reference
        )));
    }
    let mut content = Vec::new();
    while (content.len() as u64) < configuration.size_bytes {
        let data = source.read(image, &configuration.digest, content.len() as u64).await?;
        if data.is_empty() {
            break;
        }
        content.extend_from_slice(&data);
    }
    let mut checksum = Checksum::default();
    checksum.update(&content);
    if checksum.hex() != configuration.digest {
        return Err(damaged(image.reference, &configuration.digest));
    }
    layers_named_in(&content).ok_or_else(|| malformed(image.reference))
}

/// Adds a piece of a compressed layer. `None` if it cannot be unpacked.
async fn unpack(so_far: Option<Unpacked>, data: Bytes) -> Option<Unpacked> {
    let update = move || so_far.map_or_else(|| Unpacked::new(&data), Ok)?.update(&data);
    tokio::task::spawn_blocking(update).await.ok()?.ok()
}

/// Has the engine load an archive of `image`.
pub(super) async fn load(
    engine: &Docker,
    image: &str,
    archive: mpsc::Receiver<io::Result<Bytes>>,
) -> Result<(), Fault> {
    let patient = engine.clone().with_timeout(LOAD_TIMEOUT);
    let options = ImportImageOptionsBuilder::new().quiet(true).build();
    let reports = patient.import_image_stream(options, ReceiverStream::new(archive), None);
    reports.try_collect::<Vec<_>>().await.map(drop).map_err(|error| Operation::Pull(image).fault(&error))
}

impl DockerRuntime {
    /// Ensures that the engine has an uploaded image. Its tag never moves, so the pull policy does not apply.
    pub(super) async fn load_uploaded(
        &self,
        engine: &Docker,
        unit: &Unit,
        image: &str,
        layers: &Layers,
    ) -> Result<(), Fault> {
        let (repository, tag) = image.split_once(':').unwrap_or_default();
        let local = inspect(engine, image).await?;
        let local_id = local.as_ref().map_or("", id_of);
        if tag.len() >= ID_TAG_LENGTH && local_id.starts_with(&format!("sha256:{tag}")) {
            return Ok(());
        }
        let source = self
            .image_source
            .as_deref()
            .ok_or_else(|| Fault::permanent(format!("no manager can send {image}")))?;
        let request = ImageRequest { unit, reference: image };
        let describe = source.describe(request);
        let is_own = self.pulled.contains(local_id).await;
        let blobs = if is_own {
            // A restart must not depend on the managers.
            let Some(Ok(blobs)) = within(&self.clock, CONFIRM_TIMEOUT, describe).await else {
                return Ok(());
            };
            blobs
        } else {
            describe.await?
        };
        let (configuration, uploaded) = blobs.split_first().ok_or_else(|| malformed(image))?;
        let id = format!("sha256:{}", configuration.digest);
        if local_id == id {
            return Ok(());
        }
        let named = named_layers(source, request, configuration).await?;
        if named.len() != uploaded.len() {
            return Err(malformed(image));
        }
        // With the containerd store, an image's ID is not the digest of its configuration.
        let local_layers = local.and_then(|local| local.root_fs?.layers).unwrap_or_default();
        if is_own
            && local_layers.iter().map(|layer| layer.trim_start_matches("sha256:")).eq(&named)
            && self.host().has_containerd_store
        {
            return Ok(());
        }
        // The engine that built the image needs only the tag, provided that the namespace has the same layers.
        let has_layers = uploaded.iter().map(|blob| &blob.digest).eq(&named);
        let options = TagImageOptionsBuilder::new().repo(repository).tag(tag).build();
        if !has_layers || engine.tag_image(&id, Some(options)).await.is_err() {
            let (sender, receiver) = mpsc::channel(2);
            tokio::try_join!(
                Box::pin(load(engine, image, receiver)),
                Box::pin(Archive { source, request, sender, layers }.write(&blobs, &named))
            )?;
        }
        self.pulled.record(engine, image, &std::collections::BTreeSet::new()).await;
        Ok(())
    }
}

/// An archive in the format of `docker save`, on its way to the engine.
struct Archive<'a> {
    source: &'a dyn ImageSource,
    request: ImageRequest<'a>,
    sender: mpsc::Sender<io::Result<Bytes>>,
    layers: &'a Layers,
}

impl Archive<'_> {
    /// The manifest comes last, so that the engine loads nothing unless every blob was verified.
    async fn write(self, blobs: &[ImageBlob], named: &[String]) -> Result<(), Fault> {
        let mut sizes = BTreeMap::new();
        let mut names = Vec::new();
        for blob in blobs {
            sizes.insert(blob.digest.clone(), (0, blob.size_bytes));
            names.push(blob.digest.as_str());
        }
        lock(self.layers).clone_from(&sizes);
        for (digest, (_, size)) in sizes {
            self.header(&digest, size).await?;
            let layers = blobs.iter().skip(1).zip(named);
            let wanted: Vec<&String> =
                layers.filter(|(blob, _)| blob.digest == digest).map(|(_, id)| id).collect();
            let actual = self.content(&digest, size, wanted.iter().any(|id| **id != digest)).await?;
            if wanted.iter().any(|id| **id != actual) {
                return Err(malformed(self.request.reference));
            }
            self.pad(size, 0).await;
        }
        let manifest = serde_json::json!([{
            "Config": names.first(), "Layers": names.get(1..), "RepoTags": [self.request.reference],
        }]);
        let manifest = manifest.to_string();
        let size = manifest.len() as u64;
        self.header("manifest.json", size).await?;
        self.send(manifest.into()).await;
        self.pad(size, 2).await;
        Ok(())
    }

    /// Sends a blob, and returns the digest of its uncompressed content.
    async fn content(&self, digest: &str, size: u64, is_compressed: bool) -> Result<String, Fault> {
        let mut unpacked = None;
        let image = self.request.reference;
        let mut checksum = Checksum::default();
        let mut offset = 0;
        while offset < size {
            let data = self.source.read(self.request, digest, offset).await?;
            if data.is_empty() || data.len() as u64 > size - offset {
                break;
            }
            checksum.update(&data);
            offset += data.len() as u64;
            lock(self.layers).insert(digest.to_owned(), (offset, size));
            if is_compressed {
                unpacked = Some(unpack(unpacked, data.clone()).await.ok_or_else(|| malformed(image))?);
            }
            self.send(data).await;
        }
        if offset != size || checksum.hex() != digest {
            return Err(damaged(image, digest));
        }
        Ok(unpacked.map_or_else(|| digest.to_owned(), |unpacked| unpacked.hex()))
    }

    async fn header(&self, name: &str, size: u64) -> Result<(), Fault> {
        let mut header = tar::Header::new_gnu();
        header.set_path(name).map_err(|error| Fault::permanent(format!("invalid blob name: {error}")))?;
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(size);
        header.set_mode(0o644);
        header.set_cksum();
        self.send(Bytes::copy_from_slice(header.as_bytes())).await;
        Ok(())
    }

    /// Fills the last block of an entry, and adds `blocks` empty ones.
    async fn pad(&self, size: u64, blocks: u64) {
        if let Ok(length @ 1..) = usize::try_from(size.next_multiple_of(BLOCK) - size + blocks * BLOCK) {
            self.send(vec![0; length].into()).await;
        }
    }

    async fn send(&self, data: Bytes) {
        // If the engine has stopped reading, its response says why.
        let _closed = self.sender.send(Ok(data)).await;
    }
}
