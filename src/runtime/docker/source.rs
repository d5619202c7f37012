//! What the runtime asks the cluster about images.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use prost::bytes::Bytes;
use quorate_wire::common::ImageBlob;

use super::DockerRuntime;
use crate::fault::Fault;
use crate::interface::Chunks;
use crate::secrets::RegistrySecret;
use crate::unit::Unit;

/// An image, and the container that entitles the node to it.
#[derive(Debug, Clone, Copy)]
pub struct ImageRequest<'a> {
    /// The container that runs the image.
    pub unit: &'a Unit,
    /// The image's reference, with its digest if it has one.
    pub reference: &'a str,
}

/// An image on its way from another node.
pub struct ImageCopy {
    /// That node.
    pub node: String,
    /// The SHA-256 that the image's configuration must have.
    pub configuration: String,
    /// The archive.
    pub chunks: Chunks,
}

/// The cluster, as a source of images and logins. The runtime verifies what it reads.
pub trait ImageSource: Send + Sync + fmt::Debug {
    /// Lists the blobs of an uploaded image: its configuration, then its layers.
    fn describe<'a>(&'a self, image: ImageRequest<'a>) -> BoxFuture<'a, Result<Vec<ImageBlob>, Fault>>;

    /// Reads a piece of such a blob, starting at `offset`.
    fn read<'a>(
        &'a self,
        image: ImageRequest<'a>,
        digest: &'a str,
        offset: u64,
    ) -> BoxFuture<'a, Result<Bytes, Fault>>;

    /// The current login of the job or its namespace for the image's registry, if there is one.
    fn login<'a>(&'a self, image: ImageRequest<'a>) -> BoxFuture<'a, Result<Option<RegistrySecret>, Fault>>;

    /// Begins to read the image from a node that is not `excluded`. `None` if no such node has it.
    fn copy<'a>(
        &'a self,
        image: ImageRequest<'a>,
        excluded: &'a [String],
    ) -> BoxFuture<'a, Result<Option<ImageCopy>, Fault>>;
}

impl DockerRuntime {
    /// Asks `source` for uploaded images, logins and the copies of other nodes.
    #[must_use]
    pub fn with_image_source(self, source: Arc<dyn ImageSource>) -> Self {
        Self { image_source: Some(source), ..self }
    }
}
