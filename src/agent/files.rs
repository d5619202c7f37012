//! Delivers a Compose project's files to the containers that mount them.
//!
//! Files that no container writes become a copy on the node, one for each upload. Others are merged into a volume, by a record
//! of what was delivered before. Both go through [`deliver`].

mod commit;
mod database;
mod deliver;
mod merge;
mod record;
mod staging;
mod store;
#[cfg(test)]
mod tests;
mod tree;
mod upload;

use std::collections::BTreeSet;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_base::Timestamp;
use quorate_model::Volume;
use quorate_model::files::{SINGLE_FILE, is_file_name};
use quorate_model::options::{FilesOptions, MountOptions};
use quorate_pki::Checksum;
use quorate_runtime::docker::copied_paths;
use quorate_runtime::{Fault, Work};

use self::commit::Writer;
use self::deliver::{Conflict, Conflicts};
use self::record::Delivery;
pub(crate) use self::staging::{Staged, remove_unused_mount_points};
use self::store::Store;
use self::tree::Tree;
use crate::leader::storage::StorageClient;
use crate::volumes::{Turn, Volumes, blocking};

/// The project files of a node.
#[derive(Debug)]
pub(crate) struct Files {
    store: Store,
    /// Where the copies of secrets and configs are recorded. Release 0.2.0 delivered directories that way.
    earlier_records: PathBuf,
}

/// One mount of project files.
struct Wanted {
    /// Its position in the container's mounts.
    index: usize,
    files: FilesOptions,
    /// The engine's volume that holds the files. `None` for a read-only copy.
    volume: Option<String>,
}

fn wanted(work: &Work) -> Vec<Wanted> {
    let of_options = |options: &MountOptions| {
        let files = options.files.clone()?;
        let index = work.spec.mounts.iter().position(|mount| mount.target == options.target)?;
        let volume = match work.volumes.get(&work.spec.mounts[index].volume)? {
            Volume::Named { source, .. } => Some(format!("{source}{}", options.name_suffix)),
            Volume::Bind { .. } | Volume::Tmpfs { .. } => None,
        };
        Some(Wanted { index, files, volume })
    };
    work.spec.options.mount_options.iter().filter_map(of_options).collect()
}

fn about(files: &FilesOptions) -> impl Fn(Fault) -> Fault {
    |fault| Fault { message: format!("cannot deliver {}: {fault}", files.source), ..fault }
}

impl Files {
    pub(crate) fn new(root: PathBuf, earlier_records: PathBuf, client: Arc<StorageClient>) -> Self {
        Self { store: Store::new(std::path::absolute(&root).unwrap_or(root), client), earlier_records }
    }

    /// The room that is left for uploads.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.store.free_bytes()
    }

    /// Deletes what the uploads that are `needed` do not use.
    pub(crate) async fn sweep(&self, needed: &(dyn Fn() -> BTreeSet<String> + Sync), now: Timestamp) {
        self.store.sweep(needed, now).await;
    }

    /// Fetches the uploads that the container mounts, unless the node has them. Cancel safe.
    pub(crate) async fn fetch(&self, volumes: &Volumes, work: &Work) -> Result<(), Fault> {
        for Wanted { files, .. } in wanted(work).iter().filter(|one| !one.files.version.is_empty()) {
            let turn = volumes.turn(&files.version).await;
            Box::pin(self.store.fetch(&turn, &work.unit, &files.version)).await.map_err(about(files))?;
        }
        Ok(())
    }

    /// Delivers the container's files, and points its mounts at them. `report` gets the paths that are in conflict.
    pub(crate) async fn mount(
        &self,
        volumes: &Volumes,
        work: &mut Work,
        report: &(dyn Fn(&[String]) + Sync),
    ) -> Result<Vec<Staged>, Fault> {
        self.fetch(volumes, work).await?;
        let all = wanted(work);
        let mut delivered = Vec::new();
        for one in &all {
            let (data, conflicts) =
                Box::pin(self.deliver(volumes, work, one)).await.map_err(about(&one.files))?;
            let shown = conflicts.iter().map(|(path, why)| {
                let remark = match why {
                    Conflict::Changed => "",
                    Conflict::Database => " (part of a database)",
                    Conflict::Shared => " (another service uses newer files)",
                };
                shown_path(&one.files, path) + remark
            });
            report(&shown.collect::<Vec<_>>());
            delivered.push(data);
        }
        // The secrets with confidential files have done their job, and are not the container's.
        let sealed: Vec<PathBuf> = all.iter().filter_map(|one| sealed_file(work, &one.files)).collect();
        work.secrets.mounts.retain(|(source, _)| !sealed.contains(source));
        let mut staged = Vec::new();
        for (one, data) in all.iter().zip(&delivered) {
            let source = source_of(volumes, work, one, data, &mut staged)
                .map_err(failed)
                .map_err(about(&one.files))?;
            if let Some(source) = source {
                let key = work.unused_volume_key()?;
                work.volumes
                    .insert(key.clone(), Volume::Bind { source: source.to_string_lossy().into_owned() });
                work.spec.mounts[one.index].volume = key;
            }
        }
        for (one, data) in all.iter().zip(&delivered) {
            create_mount_points(work, one, data);
        }
        Ok(staged)
    }

    /// Returns the directory that has the files, and the paths in it that are in conflict.
    async fn deliver(
        &self,
        volumes: &Volumes,
        work: &Work,
        Wanted { index, files, volume }: &Wanted,
    ) -> Result<(PathBuf, Conflicts), Fault> {
        if files.version.is_empty() {
            let whole_volume = volume.as_ref().filter(|_| files.path.is_empty());
            let not_uploaded = || Fault::permanent("it was not uploaded: deploy with quorate compose up");
            return Ok((volumes.data_dir(whole_volume.ok_or_else(not_uploaded)?).await?, Conflicts::new()));
        }
        let sealed = match sealed_file(work, files) {
            Some(file) => tokio::fs::read(file).await.map_err(failed)?,
            None => Vec::new(),
        };
        let mut checksum = Checksum::default();
        checksum.update(&sealed);
        let sealed_digest = checksum.hex();
        let data = match volume {
            Some(volume) => volumes.data_dir(volume).await?,
            None => self.store.copy_dir(&files.version, &sealed_digest),
        };
        let turn: Turn = volumes.turn(volume.as_deref().unwrap_or(&files.version)).await;
        let delivery = Delivery::new(&work.unit, format!("{} {sealed_digest}", files.version));
        // A job that is gone a moment later must not count as another user of the files.
        let owner = work.options.one_off.as_ref().map_or(work.unit.job.as_str(), |one_off| &one_off.job);
        let job = format!("{}/{owner}", work.unit.namespace);
        // `compose run --user` must not take the files from the service.
        let may_own =
            volume.is_some() && !work.spec.mounts[*index].read_only && work.options.one_off.is_none();
        let mut writer = None;
        if may_own && self.brings_commit(&turn, &data, &job, &delivery, &files.version).await? {
            let name = format!("{job}/{}", work.unit.container);
            writer = volumes.unprivileged_user(work).await?.map(|owner| Writer { name, owner });
        }
        let inner = Some(files.path.clone()).filter(|path| path != SINGLE_FILE);
        let source = self.store.source(&files.version);
        let earlier_records = self.earlier_records.clone();
        let name = volume;
        let volume = volume.clone();
        let directory = data.clone();
        let conflicts = blocking(&turn, move || {
            if volume.is_none() {
                std::fs::create_dir_all(&directory)?;
            }
            let copied = volume.map(|volume| copied_paths(&earlier_records, &volume)).unwrap_or_default();
            let conflicts =
                deliver::once(&directory, &job, delivery, &copied, writer.as_ref(), || source.open(&sealed))?;
            if let Some((writer, path)) = writer.zip(inner) {
                writer.create_directory(&directory, path.as_bytes())?;
            }
            Ok(conflicts)
        });
        let conflicts = conflicts.await?;
        if let Some(name) = name {
            volumes.after_delivery(&turn, name);
        }
        Ok((data, conflicts))
    }

    /// Whether a delivery is due, and is a commit's. Only then is the engine asked for the container's user.
    async fn brings_commit(
        &self,
        turn: &Turn,
        data: &Path,
        job: &str,
        delivery: &Delivery,
        version: &str,
    ) -> Result<bool, Fault> {
        let source = self.store.source(version);
        let data = data.to_owned();
        let job = job.to_owned();
        let delivery = delivery.clone();
        blocking(turn, move || Ok(deliver::is_due(&data, &job, &delivery)? && source.is_commit()?)).await
    }
}

fn failed(error: io::Error) -> Fault {
    Fault::transient(quorate_base::durable::error_text(&error))
}

/// Where the node has the secret with an upload's confidential files.
fn sealed_file(work: &Work, files: &FilesOptions) -> Option<PathBuf> {
    let reference =
        work.spec.references().find(|one| !files.secret.is_empty() && one.source == files.secret)?;
    let target = reference.mount_point()?;
    let (source, _) = work.secrets.mounts.iter().find(|(_, mounted)| *mounted == target)?;
    Some(source.clone())
}

/// A path of an upload as the user knows it.
fn shown_path(files: &FilesOptions, path: &[u8]) -> String {
    let is_single_file = files.path == SINGLE_FILE && path == files.path.as_bytes();
    if is_single_file || path.is_empty() {
        return files.source.clone();
    }
    format!("{}/{}", files.source.trim_end_matches('/'), String::from_utf8_lossy(path))
}

/// The path of the node that the engine must mount. `None` if it mounts the whole volume.
fn source_of(
    volumes: &Volumes,
    work: &Work,
    one: &Wanted,
    data: &Path,
    staged: &mut Vec<Staged>,
) -> io::Result<Option<PathBuf>> {
    let path = one.files.path.as_bytes();
    if one.volume.is_some() && path.is_empty() {
        return Ok(None);
    }
    let tree = Tree::open(data)?;
    require_single_file(&tree, &one.files)?;
    // As Docker does for a missing source.
    tree.ensure(path, false)?;
    let handle = tree.handle(path)?;
    if one.volume.is_none() {
        // No container can change a copy, so the path stays what `handle` has checked.
        return Ok(Some(data.join(&one.files.path)));
    }
    if !handle.is_directory()? {
        deliver::keep_inode(data, &handle)?;
    }
    let mount = Staged::new(&volumes.staging_dir(), &work.unit, one.index, &handle)?;
    let source = mount.path().to_owned();
    staged.push(mount);
    Ok(Some(source))
}

/// Fails if neither the upload nor the volume has a file that is mounted on its own. The container would get an empty directory.
fn require_single_file(tree: &Tree, files: &FilesOptions) -> io::Result<()> {
    // A project's directory may also have an entry of that name.
    let is_single_file = files.path == SINGLE_FILE && is_file_name(Path::new(&files.source));
    if is_single_file && tree.entry(SINGLE_FILE.as_bytes())?.is_none() {
        return Err(io::Error::other(
            "neither the project nor its volume has this file: create it in the project, as a directory if it was one, \
             and run quorate compose up",
        ));
    }
    Ok(())
}

/// Creates the targets of the mounts that lie inside this one. The engine cannot, if this one is read-only.
fn create_mount_points(work: &Work, one: &Wanted, data: &Path) {
    let outer = &work.spec.mounts[one.index];
    let Some(tree) = outer.read_only.then(|| Tree::open(data).ok()).flatten() else { return };
    let is_file = |volume| matches!(work.volumes.get(volume), Some(Volume::Bind { source }) if Path::new(source).is_file());
    let mounts = work.spec.mounts.iter().map(|mount| (&mount.target, is_file(&mount.volume)));
    let secrets = work.secrets.mounts.iter().map(|(_, target)| (target, true));
    for (target, is_file) in mounts.chain(secrets).filter(|(target, _)| **target != outer.target) {
        if let Ok(inside) = Path::new(target).strip_prefix(&outer.target) {
            // The engine reports a target that it cannot use.
            let _reported =
                tree.ensure(Path::new(&one.files.path).join(inside).as_os_str().as_bytes(), is_file);
        }
    }
}
