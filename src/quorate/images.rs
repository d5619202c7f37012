//! Uploads an image from the user's engine to the managers, from where nodes fetch it.

mod archive;
pub(crate) mod engine;

use std::io;
use std::time::Duration;

use quorate_client::Client;
use quorate_model::image::{PREFIX, check_blobs};
use quorate_wire::api::{CheckImageRequest, CreateImageRequest, UploadImageBlobRequest};

use self::archive::Archive;
use crate::cli::exit;
use crate::cli::failure::Failure;

/// A new leader lacks what the old one received, so an upload may have to start again.
pub(crate) const ATTEMPTS: usize = 3;
const POLL: Duration = Duration::from_millis(100);
/// How long the managers may take to copy an image among themselves.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// The cluster's name for the image whose configuration has this digest.
pub(crate) fn reference(namespace: &str, name: &str, digest: &str) -> String {
    format!("{PREFIX}{namespace}/{name}:{:.16}", digest.trim_start_matches("sha256:"))
}

/// An image of the user's engine that the cluster needs.
pub(crate) struct Upload {
    /// The job that runs it.
    pub(crate) name: String,
    /// The engine's ID for it.
    pub(crate) id: String,
    /// The cluster's name for it.
    pub(crate) reference: String,
}

/// Whether the cluster has an image of this name. Waits while the managers copy it.
pub(crate) async fn exists(client: &Client, namespace: &str, reference: &str) -> Result<bool, Failure> {
    let image = CheckImageRequest {
        namespace: namespace.to_owned(),
        reference: reference.to_owned(),
        ..CheckImageRequest::default()
    };
    Box::pin(is_stored(client, &image)).await
}

/// Sends the layers that the cluster lacks, and returns when a majority of the managers have the image. `progress` gets
/// the bytes done and the total.
pub(crate) async fn push(
    client: &Client,
    namespace: &str,
    image: &Upload,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<(), Failure> {
    if exists(client, namespace, &image.reference).await? {
        return Ok(());
    }
    let name = &image.name;
    let id = image.id.clone();
    let saved = tokio::task::spawn_blocking(move || engine::save(&id))
        .await
        .unwrap_or_else(|error| Err(error.into()));
    let archive = saved.map_err(|error| unreadable(&error))?;
    let blobs: Vec<_> = archive.blobs.iter().map(|(_, blob)| blob.clone()).collect();
    check_blobs(name, &blobs).map_err(|invalid| Failure::new(exit::INVALID, invalid.to_string()))?;
    if blobs.first().is_none_or(|first| reference(namespace, name, &first.digest) != image.reference) {
        return Err(Failure::new(
            exit::ERROR,
            format!("another build replaced the image of {name}: try again"),
        ));
    }
    let create = CreateImageRequest {
        namespace: namespace.to_owned(),
        reference: image.reference.clone(),
        blobs,
        request_id: String::new(),
        files: false,
    };
    let mut failure = Failure::new(
        exit::UNAVAILABLE,
        format!("the leader kept changing during the upload of {name}: try again"),
    );
    for _ in 0..ATTEMPTS {
        Box::pin(upload(client, namespace, &archive, progress)).await?;
        if let Err(error) = client.create_image(create.clone()).await {
            failure = error.into();
        } else if exists(client, namespace, &image.reference).await? {
            return Ok(());
        }
    }
    Err(failure)
}

/// Whether the cluster has the image. Waits while the managers copy it.
pub(crate) async fn is_stored(client: &Client, image: &CheckImageRequest) -> Result<bool, Failure> {
    let poll = async {
        loop {
            let found = client.check_image(image.clone()).await?;
            if found.replicated || !found.present {
                return Ok(found.present);
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(COPY_TIMEOUT, poll).await.map_err(|_| {
        Failure::new(
            exit::UNAVAILABLE,
            format!("a majority of the managers did not copy {} in time", image.reference),
        )
        .hint("check their free disk space and their logs, then try again")
    })?
}

async fn upload(
    client: &Client,
    namespace: &str,
    archive: &Archive,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<(), Failure> {
    let total = archive.blobs.iter().map(|(_, blob)| blob.size_bytes).sum();
    let mut done = 0;
    for (start, blob) in &archive.blobs {
        // The first request has no data, and asks where to continue.
        let mut offset = 0;
        let mut data = Vec::new();
        while offset < blob.size_bytes {
            let namespace = namespace.to_owned();
            let chunk = data.into();
            let request = UploadImageBlobRequest { namespace, blob: Some(blob.clone()), offset, data: chunk };
            offset = client.upload_image_blob(request).await?.received_bytes.min(blob.size_bytes);
            data = archive
                .chunk(start + offset, blob.size_bytes - offset)
                .map_err(|error| unreadable(&error))?;
            progress(done + offset, total);
        }
        done += blob.size_bytes;
    }
    Ok(())
}

fn unreadable(error: &io::Error) -> Failure {
    let failure =
        Failure::new(exit::ERROR, format!("cannot export the image with docker save: {error}")).local();
    if error.to_string().to_lowercase().contains("no space left") {
        failure.hint("the export needs room in TMPDIR, which defaults to /var/tmp")
    } else {
        failure
    }
}
