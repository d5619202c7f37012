//! Loads images that users uploaded to the managers.
//!
//! The agent builds the archive itself, from verified blobs and a manifest with exactly one tag. Nothing that a user
//! uploads can therefore rename another image.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bollard::Docker;
use bollard::query_parameters::{ImportImageOptionsBuilder, TagImageOptionsBuilder};
use futures::TryStreamExt as _;
use prost::bytes::Bytes;
use quorate_base::sync::lock;
use quorate_model::image::{PREFIX, namespace_of};
use quorate_pki::Checksum;
use quorate_wire::agent::{DescribeImageRequest, ReadImageRequest};
use quorate_wire::common::ImageBlob;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::DockerRuntime;
use super::fault::Operation;
use super::image::Layers;
use crate::runtime::Unit;
use crate::step::Fault;
use crate::storage_client::StorageClient;

/// The engine responds only after it has read the whole archive. Each chunk has its own, shorter limit.
const LOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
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

fn fault(image: &str, status: &Status) -> Fault {
    let message = format!("cannot fetch {image}: {}", status.message());
    if status.code() == Code::NotFound { Fault::permanent(message) } else { Fault::unavailable(message) }
}

impl DockerRuntime {
    /// Fetches uploaded images through `client`.
    pub(crate) fn with_storage(self, client: Arc<StorageClient>) -> Self {
        Self { storage: Some(client), ..self }
    }

    /// Ensures that the engine has an uploaded image. Its tag never moves, so the pull policy does not apply.
    pub(super) async fn load_uploaded(
        &self,
        engine: &Docker,
        unit: &Unit,
        image: &str,
        layers: &Layers,
    ) -> Result<(), Fault> {
        if engine.inspect_image(image).await.is_ok() {
            return Ok(());
        }
        let client = self
            .storage
            .as_deref()
            .ok_or_else(|| Fault::permanent(format!("no manager can send {image}")))?;
        let (node, agent_id) = (client.node.clone(), client.agent_id.clone());
        let request =
            DescribeImageRequest { node, agent_id, task_id: unit.task.0, reference: image.to_owned() };
        let sent = request.clone();
        let described = client.call(|mut rpc| Box::pin(async move { rpc.describe_image(sent).await })).await;
        let blobs = described.map_err(|status| fault(image, &status))?.blobs;
        let (repository, tag) = image.split_once(':').unwrap_or_default();
        let id = format!("sha256:{}", blobs.first().map_or("", |config| &config.digest));
        // The engine that built the image needs only the tag.
        if engine
            .tag_image(&id, Some(TagImageOptionsBuilder::new().repo(repository).tag(tag).build()))
            .await
            .is_err()
        {
            let (sender, receiver) = mpsc::channel(2);
            let patient = engine.clone().with_timeout(LOAD_TIMEOUT);
            let options = ImportImageOptionsBuilder::new().quiet(true).build();
            let load = async {
                let reports = patient.import_image_stream(options, ReceiverStream::new(receiver), None);
                reports.try_collect::<Vec<_>>().await.map_err(|error| Operation::Pull(image).fault(&error))
            };
            tokio::try_join!(
                Box::pin(load),
                Box::pin(Archive { client, request, sender, layers }.write(&blobs))
            )?;
        }
        self.pulled.record(engine, image, &std::collections::BTreeSet::new()).await;
        Ok(())
    }
}

/// An archive in the format of `docker save`, on its way to the engine.
struct Archive<'a> {
    client: &'a StorageClient,
    request: DescribeImageRequest,
    sender: mpsc::Sender<io::Result<Bytes>>,
    layers: &'a Layers,
}

impl Archive<'_> {
    /// The manifest comes last, so that the engine loads nothing unless every blob was verified.
    async fn write(self, blobs: &[ImageBlob]) -> Result<(), Fault> {
        let (mut sizes, mut names) = (BTreeMap::new(), Vec::new());
        for blob in blobs {
            sizes.insert(blob.digest.clone(), (0, blob.size_bytes));
            names.push(blob.digest.as_str());
        }
        lock(self.layers).clone_from(&sizes);
        for (digest, (_, size)) in sizes {
            self.header(&digest, size).await?;
            self.content(&digest, size).await?;
            self.pad(size, 0).await;
        }
        let manifest = serde_json::json!([{
            "Config": names.first(), "Layers": names.get(1..), "RepoTags": [&self.request.reference],
        }]);
        let manifest = manifest.to_string();
        let size = manifest.len() as u64;
        self.header("manifest.json", size).await?;
        self.send(manifest.into()).await;
        self.pad(size, 2).await;
        Ok(())
    }

    async fn content(&self, digest: &str, size: u64) -> Result<(), Fault> {
        let (image, mut checksum, mut offset) = (&self.request.reference, Checksum::default(), 0);
        while offset < size {
            let read = ReadImageRequest {
                image: Some(self.request.clone()),
                digest: digest.to_owned(),
                offset,
                listing: String::new(),
            };
            let read = self.client.call(|mut rpc| Box::pin(async move { rpc.read_image(read).await })).await;
            let data = read.map_err(|status| fault(image, &status))?.data;
            if data.is_empty() || data.len() as u64 > size - offset {
                break;
            }
            checksum.update(&data);
            offset += data.len() as u64;
            lock(self.layers).insert(digest.to_owned(), (offset, size));
            self.send(data).await;
        }
        if offset != size || checksum.hex() != digest {
            let remedy = "delete that file from the leader's blobs directory";
            return Err(Fault::transient(format!(
                "cannot fetch {image}: blob {digest:.12} is damaged: {remedy}"
            )));
        }
        Ok(())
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
