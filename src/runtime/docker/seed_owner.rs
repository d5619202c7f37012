//! Gives a volume that is filled with copied files the owner of those files.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use bollard::Docker;
use bollard::query_parameters::{DownloadFromContainerOptionsBuilder, UploadToContainerOptionsBuilder};
use futures::StreamExt as _;
use quorate_model::Volume;

use super::seed::{is_copied, modified};
use crate::fault::Fault;
use crate::work::Work;

/// Enough of a tar archive for its first header, with extensions.
const HEADER_BYTES: usize = 4096;

/// Acts only before the first file is copied, and only with `noCopy`: otherwise the image decides the owner.
pub(super) async fn adopt_volumes(engine: &Docker, container: &str, work: &Work) -> Result<(), Fault> {
    'mounts: for mount in work.spec.mounts.iter().filter(|mount| !mount.read_only) {
        let no_copy =
            work.spec.options.mount_options.iter().any(|one| one.target == mount.target && one.no_copy);
        if !no_copy || !matches!(work.volumes.get(&mount.volume), Some(Volume::Named { .. })) {
            continue;
        }
        let directory = Path::new(&mount.target);
        let mut files = work.secrets.mounts.clone();
        files.retain(|(_, target)| Path::new(target).starts_with(directory) && is_copied(&work.spec, target));
        files.sort_by_key(|(_, target)| target.matches('/').count());
        for (_, target) in &files {
            if modified(engine, container, Path::new(target)).await?.is_some() {
                continue 'mounts;
            }
        }
        // The engine refuses this below a read-only root. The files are still usable then.
        if let Some((source, _)) = files.first()
            && let Err(error) = adopt(engine, container, directory, source).await
        {
            tracing::warn!(%container, directory = %mount.target, %error, "cannot set the owner of a volume");
        }
    }
    Ok(())
}

/// Gives a directory that belongs to root the owner of the local file `like`.
async fn adopt(engine: &Docker, container: &str, directory: &Path, like: &Path) -> io::Result<()> {
    let owner = std::fs::metadata(like)?;
    let (Some(parent), Some(name)) = (directory.parent(), directory.file_name()) else { return Ok(()) };
    if (owner.uid(), owner.gid()) == (0, 0) {
        return Ok(());
    }
    let old = header_of(engine, container, directory).await?;
    if old.uid()? != 0 || !old.entry_type().is_dir() {
        return Ok(());
    }
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_size(0);
    header.set_mode(old.mode()?);
    header.set_mtime(old.mtime()?);
    header.set_uid(owner.uid().into());
    header.set_gid(owner.gid().into());
    builder.append_data(&mut header, name, io::empty())?;
    // The engine ignores an entry for the directory that it extracts into.
    let options = UploadToContainerOptionsBuilder::new().path(&parent.to_string_lossy()).build();
    let body = bollard::body_full(builder.into_inner()?.into());
    engine.upload_to_container(container, Some(options), body).await.map_err(io::Error::other)
}

/// The engine reports the owner of a path only in an archive of it.
async fn header_of(engine: &Docker, container: &str, path: &Path) -> io::Result<tar::Header> {
    let options = DownloadFromContainerOptionsBuilder::new().path(&path.to_string_lossy()).build();
    let mut chunks = Box::pin(engine.download_from_container(container, Some(options)));
    let mut start = Vec::new();
    while start.len() < HEADER_BYTES
        && let Some(chunk) = chunks.next().await
    {
        start.extend_from_slice(&chunk.map_err(io::Error::other)?);
    }
    let mut archive = tar::Archive::new(start.as_slice());
    let first = archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    Ok(first.header().clone())
}
