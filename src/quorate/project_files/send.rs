//! Uploads the blobs of a tree that the leader lacks.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use prost::bytes::Bytes;
use quorate_client::Client;
use quorate_model::image::CHUNK_BYTES;
use quorate_wire::api::{CheckImageRequest, CreateImageRequest, UploadImageBlobRequest};
use quorate_wire::common::ImageBlob;

use super::Tree;
use super::pack::{self, Blobs, LARGE_BYTES};
use super::scan::{changed, has_digest};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::images::{ATTEMPTS, is_stored};

/// One round sends the listings, and one or two the packs.
const ROUNDS: usize = 4;

/// Where the bytes of a blob are.
enum Content {
    Memory(Bytes),
    File(PathBuf),
}

impl Content {
    fn chunk(&self, offset: u64, size: u64) -> Result<Bytes, Failure> {
        let length = (size - offset).min(CHUNK_BYTES as u64) as usize;
        match self {
            Self::Memory(bytes) => Ok(bytes.slice(offset as usize..offset as usize + length)),
            Self::File(path) => {
                let mut chunk = vec![0; length];
                let read = File::open(path).and_then(|file| file.read_exact_at(&mut chunk, offset));
                read.map(|()| chunk.into()).map_err(|_| Failure::new(exit::INVALID, changed(path)))
            }
        }
    }
}

/// Returns when a majority of the managers have the tree as `version`. `progress` gets the bytes sent and those to send.
pub(crate) async fn send(
    client: &Client,
    namespace: &str,
    version: &str,
    tree: &Tree,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<(), Failure> {
    let upload = CheckImageRequest {
        namespace: namespace.to_owned(),
        reference: version.to_owned(),
        ..CheckImageRequest::default()
    };
    if Box::pin(is_stored(client, &upload)).await? {
        return Ok(());
    }
    let blobs = pack::divide(tree).map_err(|why| Failure::new(exit::INVALID, why))?;
    let listings: Vec<ImageBlob> = blobs.listings.iter().map(|(blob, _)| blob.clone()).collect();
    let question = CheckImageRequest { listings: listings.clone(), ..upload.clone() };
    let create = CreateImageRequest {
        namespace: namespace.to_owned(),
        reference: version.to_owned(),
        blobs: listings,
        request_id: String::new(),
        files: true,
    };
    let mut failure =
        Failure::new(exit::UNAVAILABLE, "the leader kept changing during the upload: try again");
    for _ in 0..ATTEMPTS {
        for _ in 0..ROUNDS {
            let missing = BTreeSet::from_iter(client.check_image(question.clone()).await?.missing);
            if missing.is_empty() {
                break;
            }
            Box::pin(send_missing(client, namespace, tree, &blobs, &missing, progress)).await?;
        }
        if let Err(error) = client.create_image(create.clone()).await {
            failure = error.into();
        } else if Box::pin(is_stored(client, &upload)).await? {
            return Ok(());
        }
    }
    Err(failure)
}

async fn send_missing(
    client: &Client,
    namespace: &str,
    tree: &Tree,
    blobs: &Blobs,
    missing: &BTreeSet<String>,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<(), Failure> {
    for (blob, bytes) in blobs.listings.iter().filter(|(blob, _)| missing.contains(&blob.digest)) {
        send_blob(client, namespace, blob, &Content::Memory(bytes.clone()), &mut |_| {}).await?;
    }
    let packs: Vec<_> = blobs.packs.iter().filter(|(digest, _)| missing.contains(*digest)).collect();
    let total = packs.iter().map(|(_, (size, _))| size).sum();
    let mut done = 0;
    for (digest, (size_bytes, range)) in packs {
        let content = match &tree.entries[range.clone()] {
            [file] if *size_bytes >= LARGE_BYTES && !tree.recent.contains_key(&file.path) => {
                Content::File(tree.path_of(file))
            }
            entries => Content::Memory(
                pack::assemble(tree, entries).map_err(|why| Failure::new(exit::INVALID, why))?.into(),
            ),
        };
        let blob = ImageBlob { digest: digest.clone(), size_bytes: *size_bytes };
        send_blob(client, namespace, &blob, &content, &mut |sent| progress(done + sent, total)).await?;
        done += size_bytes;
    }
    Ok(())
}

async fn send_blob(
    client: &Client,
    namespace: &str,
    blob: &ImageBlob,
    content: &Content,
    progress: &mut (dyn FnMut(u64) + Send),
) -> Result<(), Failure> {
    let mut offset = 0;
    while offset < blob.size_bytes {
        let data = content.chunk(offset, blob.size_bytes)?;
        let request = UploadImageBlobRequest {
            namespace: namespace.to_owned(),
            blob: Some(blob.clone()),
            offset,
            data,
        };
        let received = client.upload_image_blob(request).await.map_err(|error| {
            let failure = Failure::from(error);
            // The leader verifies the blob, and a file may not be what it was when it was read.
            match content {
                Content::File(path) if failure.exit == exit::INVALID && !has_digest(path, &blob.digest) => {
                    Failure::new(exit::INVALID, changed(path))
                }
                _ => failure,
            }
        })?;
        offset = received.received_bytes.min(blob.size_bytes);
        progress(offset);
    }
    Ok(())
}
