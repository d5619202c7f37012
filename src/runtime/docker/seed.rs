//! Copies secrets and configs with `copy: true` into a container before it starts.
//!
//! A copy gets a modification time in the 1980s that follows from its content. Any write by the container sets the
//! current time, so the file itself shows whether it may be replaced. Only `seed_record` can tell a deleted file from a new one.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bollard::Docker;
use bollard::query_parameters::{ContainerArchiveInfoOptionsBuilder, UploadToContainerOptionsBuilder};
use quorate_model::ContainerSpec;

use super::fault::{Operation, is_status};
use super::seed_record::{Location, Record, Records};
use crate::fault::Fault;
use crate::work::Work;

/// 1981 to 1988, in seconds since the epoch: within the decade in every time zone.
const COPY_TIMES: Range<u64> = 347_155_200..599_616_000;
const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";
/// The endings of the files that SQLite keeps beside a database.
pub const SQLITE_SUFFIXES: [&str; 3] = ["-wal", "-shm", "-journal"];

/// The modification time of a copy of `content`, in seconds since the epoch.
pub fn copy_time(content: &[u8]) -> u64 {
    COPY_TIMES.start + u64::from(crc32fast::hash(content)) % (COPY_TIMES.end - COPY_TIMES.start)
}

/// Whether the file at `target` is copied instead of mounted.
pub(super) fn is_copied(spec: &ContainerSpec, target: &str) -> bool {
    copy_targets(spec).any(|copied| copied == target)
}

fn copy_targets(spec: &ContainerSpec) -> impl Iterator<Item = String> + '_ {
    let copies = spec.references().filter(|one| one.options.is_some_and(|options| options.copy));
    copies.filter_map(|one| one.mount_point())
}

/// Copies the files that are new, or that the container has neither changed nor deleted.
pub(super) async fn copy(engine: &Docker, records: &Records, name: String, work: &Work) -> Result<(), Fault> {
    let copies: Vec<_> =
        work.secrets.mounts.iter().filter(|(_, target)| is_copied(&work.spec, target)).collect();
    if copies.is_empty() {
        return Ok(());
    }
    let mut container = Container { engine, name, directories: BTreeSet::new() };
    let mut updated: BTreeMap<String, Record> = BTreeMap::new();
    for (source, target) in copies {
        let target = Path::new(target);
        let content = std::fs::read(source).map_err(|error| unreadable(target, &error))?;
        let checksum = crc32fast::hash(&content);
        let mut was_copied = false;
        if let Some(Location { volume, path }) = Location::of(work, target) {
            let record = match updated.entry(volume) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let stored = records.lock().await.read(unknown.key()).await;
                    unknown.insert(stored)
                }
            };
            let earlier = record.insert(path, Some(checksum));
            was_copied = earlier.is_some_and(|earlier| earlier.is_none_or(|earlier| earlier == checksum));
        }
        let is_due = match container.state_of(target).await? {
            FileState::Missing => !was_copied,
            FileState::AsCopied => true,
            FileState::Written => false,
        };
        if is_due && !container.has_written_any(&database_files(target, &content)).await? {
            container.upload(source, &content, target).await?;
        }
    }
    // The lock is not held during the copies, because one slow container would delay every other start.
    let records = records.lock().await;
    for (volume, record) in updated {
        let stored = records.read(&volume).await;
        let merged: Record = stored.clone().into_iter().chain(record).collect();
        if merged != stored {
            records.write(&volume, merged).await;
        }
    }
    Ok(())
}

/// Records the files of a container that is already running. An agent without records may have copied them.
pub(super) async fn record_running(records: &Records, work: &Work) {
    for (volume, paths) in copied_into_volumes(work) {
        let records = records.lock().await;
        let mut record = records.read(&volume).await;
        let known = record.len();
        for path in paths {
            record.entry(path).or_default();
        }
        if record.len() > known {
            records.write(&volume, record).await;
        }
    }
}

/// Forgets the removed volumes that creating the container would bring back empty.
pub(super) async fn forget_removed_volumes(engine: &Docker, records: &Records, work: &Work) {
    for volume in copied_into_volumes(work).keys() {
        records.lock().await.forget_if_removed(engine, volume).await;
    }
}

/// The paths of the container's copies in each named volume.
fn copied_into_volumes(work: &Work) -> BTreeMap<String, Vec<PathBuf>> {
    let mut volumes: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    let locations = copy_targets(&work.spec).filter_map(|target| Location::of(work, Path::new(&target)));
    for Location { volume, path } in locations {
        volumes.entry(volume).or_default().push(path);
    }
    volumes
}

/// All files of the SQLite database that `target` belongs to, if any. They are only valid together: a log from another time
/// undoes or corrupts what was written since.
fn database_files(target: &Path, content: &[u8]) -> Vec<PathBuf> {
    let target = target.to_string_lossy();
    let beside = SQLITE_SUFFIXES.iter().find_map(|suffix| target.strip_suffix(suffix));
    let Some(main) = beside.or(content.starts_with(SQLITE_HEADER).then_some(&target)) else {
        return Vec::new();
    };
    [""].iter().chain(&SQLITE_SUFFIXES).map(|suffix| PathBuf::from(format!("{main}{suffix}"))).collect()
}

fn unreadable(target: &Path, error: &io::Error) -> Fault {
    Fault::permanent(format!("cannot copy {}: {error}", target.display()))
}

#[derive(Debug, PartialEq, Eq)]
enum FileState {
    Missing,
    AsCopied,
    /// A container has created or changed it.
    Written,
}

/// A container that has not started yet.
struct Container<'a> {
    engine: &'a Docker,
    name: String,
    /// The directories that are known to exist.
    directories: BTreeSet<&'a Path>,
}

impl<'a> Container<'a> {
    async fn state_of(&self, path: &Path) -> Result<FileState, Fault> {
        Ok(match modified(self.engine, &self.name, path).await? {
            None => FileState::Missing,
            Some(time) if time.starts_with("198") => FileState::AsCopied,
            Some(_) => FileState::Written,
        })
    }

    async fn has_written_any(&self, paths: &[PathBuf]) -> Result<bool, Fault> {
        for path in paths {
            if self.state_of(path).await? == FileState::Written {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Writes `content` to `target`, with the owner and mode of `source`.
    async fn upload(&mut self, source: &Path, content: &[u8], target: &'a Path) -> Result<(), Fault> {
        // The engine extracts only into a directory that exists and is writable.
        let mut base = Path::new("/");
        for parent in target.ancestors().skip(1) {
            if !self.directories.insert(parent) || self.state_of(parent).await? != FileState::Missing {
                base = parent;
                break;
            }
        }
        let archive = archive(source, content, target.strip_prefix(base).unwrap_or(target))
            .map_err(|error| unreadable(target, &error))?;
        let options = UploadToContainerOptionsBuilder::new().path(&base.to_string_lossy()).build();
        self.engine
            .upload_to_container(&self.name, Some(options), bollard::body_full(archive.into()))
            .await
            .map_err(|error| Operation::Start.fault(&error))
    }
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

/// A tar archive with the `content` of `source` at `path`. The directories above it get the file's owner.
fn archive(source: &Path, content: &[u8], path: &Path) -> io::Result<Vec<u8>> {
    let metadata = std::fs::metadata(source)?;
    let mut builder = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_uid(metadata.uid().into());
    header.set_gid(metadata.gid().into());
    header.set_mtime(copy_time(content));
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
    builder.append_data(&mut header, path, content)?;
    builder.into_inner()
}
