//! Copies secrets and configs with `copy: true` into a container before it starts.
//!
//! A copy gets a modification time in the 1980s that follows from its content. Any write by the container sets the
//! current time, so the file itself shows whether it may be replaced, and the volume needs no marker file.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use bollard::Docker;
use bollard::query_parameters::{ContainerArchiveInfoOptionsBuilder, UploadToContainerOptionsBuilder};
use quorate_model::ContainerSpec;

use super::fault::{Operation, is_status};
use crate::runtime::Work;
use crate::step::Fault;

/// 1981 to 1988, in seconds since the epoch: within the decade in every time zone.
const COPY_TIMES: Range<u64> = 347_155_200..599_616_000;

/// Whether the file at `target` is copied instead of mounted.
pub(super) fn is_copied(spec: &ContainerSpec, target: &str) -> bool {
    spec.references().any(|one| {
        one.options.is_some_and(|options| options.copy) && one.mount_point().as_deref() == Some(target)
    })
}

/// Copies the files that are missing, or that the container has not changed.
pub(super) async fn copy(engine: &Docker, work: &Work) -> Result<(), Fault> {
    let (name, mut known) = (work.unit.to_string(), BTreeSet::new());
    for (source, target) in work.secrets.mounts.iter().filter(|(_, target)| is_copied(&work.spec, target)) {
        let target = Path::new(target);
        if modified(engine, &name, target).await?.is_some_and(|time| !time.starts_with("198")) {
            continue;
        }
        // The engine extracts only into a directory that exists and is writable.
        let mut base = Path::new("/");
        for parent in target.ancestors().skip(1) {
            if !known.insert(parent) || modified(engine, &name, parent).await?.is_some() {
                base = parent;
                break;
            }
        }
        let archive = archive(source, target.strip_prefix(base).unwrap_or(target))
            .map_err(|error| Fault::permanent(format!("cannot copy {}: {error}", target.display())))?;
        let options = UploadToContainerOptionsBuilder::new().path(&base.to_string_lossy()).build();
        engine
            .upload_to_container(&name, Some(options), bollard::body_full(archive.into()))
            .await
            .map_err(|error| Operation::Start.fault(&error))?;
    }
    Ok(())
}

/// The modification time of a path in the container, in RFC 3339 form; `None` if it does not exist.
pub(super) async fn modified(engine: &Docker, container: &str, path: &Path) -> Result<Option<String>, Fault> {
    let options = ContainerArchiveInfoOptionsBuilder::new().path(&path.to_string_lossy()).build();
    match engine.get_container_archive_info(container, Some(options)).await {
        Ok(found) => Ok(Some(found.modification_time.unwrap_or_default())),
        Err(error) if is_status(&error, 404) => Ok(None),
        Err(error) => Err(Operation::Start.fault(&error)),
    }
}

/// A tar archive with `source` at `path`. The directories above it get the file's owner.
fn archive(source: &Path, path: &Path) -> io::Result<Vec<u8>> {
    let (content, metadata) = (std::fs::read(source)?, std::fs::metadata(source)?);
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_uid(metadata.uid().into());
    header.set_gid(metadata.gid().into());
    header.set_mtime(
        COPY_TIMES.start + u64::from(crc32fast::hash(&content)) % (COPY_TIMES.end - COPY_TIMES.start),
    );
    header.set_entry_type(tar::EntryType::Directory);
    header.set_mode(0o755);
    header.set_size(0);
    let parents: Vec<&Path> =
        path.ancestors().skip(1).filter(|parent| parent.file_name().is_some()).collect();
    for parent in parents.into_iter().rev() {
        builder.append_data(&mut header.clone(), parent, io::empty())?;
    }
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(metadata.mode() & 0o777);
    header.set_size(content.len() as u64);
    builder.append_data(&mut header, path, content.as_slice())?;
    builder.into_inner()
}
