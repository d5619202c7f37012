//! The uploads that a node has fetched from the managers.
//!
//! ```text
//! NAMESPACE/packs/DIGEST          shared by the uploads, so that a new one fetches only what has changed
//! NAMESPACE/uploads/NAME:TAG      the listing, written once all its packs are there
//! NAMESPACE/copies/NAME:TAG/…     what containers mount read-only
//! ```

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};

use futures::future::try_join_all;
use prost::Message as _;
use prost::bytes::Bytes;
use quorate_base::{Timestamp, durable};
use quorate_model::files::{self, FileListing, MAX_LISTING_BYTES};
use quorate_model::image::{PREFIX, namespace_of};
use quorate_model::quantity::memory;
use quorate_pki::Checksum;
use quorate_runtime::{Fault, Unit};
use quorate_wire::agent::{DescribeImageRequest, ReadImageRequest};
use quorate_wire::common::ImageBlob;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tonic::{Code, Status};

use super::failed;
use super::tree::Tree;
use super::upload::Source;
use crate::leader::storage::StorageClient;
use crate::volumes::{Turn, blocking};

/// Project files leave this much of a disk to others.
const RESERVE_BYTES: u64 = 32 << 20;
/// How many packs are fetched at a time.
const CONCURRENCY: usize = 8;
/// How long an upload stays after its last task. Its successor shares most of its packs.
const GRACE: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(super) struct Store {
    root: PathBuf,
    client: Arc<StorageClient>,
    /// Read-locked while packs exist that no listing names yet.
    fetching: tokio::sync::RwLock<()>,
}

fn free_bytes(path: &Path) -> Option<u64> {
    let space = path.ancestors().find_map(|dir| nix::sys::statvfs::statvfs(dir).ok())?;
    Some((space.blocks_available() * space.fragment_size()).saturating_sub(RESERVE_BYTES))
}

/// Fails unless the disk of `path` can take `bytes` more.
pub(super) fn require_room(path: &Path, bytes: u64) -> io::Result<()> {
    match free_bytes(path).filter(|free| *free < bytes) {
        Some(free) => Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!(
                "it needs {}, and the disk of {} has room for {}",
                memory(bytes),
                path.display(),
                memory(free)
            ),
        )),
        None => Ok(()),
    }
}

fn refused(status: &Status) -> Fault {
    let message = status.message();
    if status.code() == Code::NotFound { Fault::permanent(message) } else { Fault::unavailable(message) }
}

impl Store {
    pub(super) fn new(root: PathBuf, client: Arc<StorageClient>) -> Self {
        Self { root, client, fetching: tokio::sync::RwLock::default() }
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        free_bytes(&self.root)
    }

    /// The directory of an upload's namespace, and the upload's name in it. [`Self::fetch`] has checked `version`.
    fn locate<'a>(&self, version: &'a str) -> (PathBuf, &'a str) {
        let (namespace, name) = version.trim_start_matches(PREFIX).split_once('/').unwrap_or_default();
        (self.root.join(namespace), name)
    }

    pub(super) fn source(&self, version: &str) -> Source {
        let (namespace, name) = self.locate(version);
        Source { listing: namespace.join("uploads").join(name), packs: namespace.join("packs") }
    }

    /// The directory for the read-only copy of an upload whose secret has this digest.
    pub(super) fn copy_dir(&self, version: &str, sealed_digest: &str) -> PathBuf {
        let (namespace, name) = self.locate(version);
        // The engine's short syntax for mounts has no room for a colon.
        namespace
            .join("copies")
            .join(name.replace(':', "+"))
            .join(format!("{sealed_digest:.16}"))
            .join("data")
    }

    /// Fetches what the node lacks of an upload.
    pub(super) async fn fetch(&self, turn: &Turn, unit: &Unit, version: &str) -> Result<(), Fault> {
        if namespace_of(version).as_ref() != Some(&unit.namespace) {
            return Err(Fault::permanent(format!("{version} is no upload of namespace {}", unit.namespace)));
        }
        let _fetching = self.fetching.read().await;
        let Source { listing: file, packs } = self.source(version);
        if file.exists() {
            return Ok(());
        }
        let request = DescribeImageRequest {
            node: self.client.node.clone(),
            agent_id: self.client.agent_id.clone(),
            task_id: unit.task.0,
            reference: version.to_owned(),
        };
        let (whole, named) = self.listings(&request).await?;
        let directory = packs.clone();
        let missing = blocking(turn, move || {
            fs::create_dir_all(&directory)?;
            let mut seen = BTreeSet::new();
            let mut missing = named;
            missing.retain(|(_, pack)| {
                seen.insert(pack.digest.clone()) && !directory.join(&pack.digest).exists()
            });
            require_room(&directory, missing.iter().map(|(_, pack)| pack.size_bytes).sum()).map(|()| missing)
        });
        for some in missing.await?.chunks(CONCURRENCY) {
            let fetches: Vec<_> =
                some.iter().map(|(listing, pack)| self.fetch_pack(&request, listing, pack, &packs)).collect();
            try_join_all(fetches).await?;
        }
        blocking(turn, move || {
            Tree::open(&packs)?.sync()?;
            file.parent().map_or(Ok(()), fs::create_dir_all)?;
            durable::replace(&file, &whole.encode_to_vec())
        })
        .await
    }

    /// All listings as one, and the blob of each pack with the digest of its listing.
    async fn listings(
        &self,
        request: &DescribeImageRequest,
    ) -> Result<(FileListing, Vec<(String, ImageBlob)>), Fault> {
        let sent = request.clone();
        let described =
            self.client.call(|mut rpc| Box::pin(async move { rpc.describe_image(sent).await })).await;
        let blobs = described.map_err(|status| refused(&status))?.blobs;
        if blobs.iter().map(|blob| blob.size_bytes).sum::<u64>() > MAX_LISTING_BYTES {
            return Err(Fault::permanent("the upload is no list of files"));
        }
        let mut whole = FileListing::default();
        let mut named = Vec::new();
        for blob in blobs {
            let mut bytes = Vec::new();
            self.read(request, "", &blob, &mut bytes).await?;
            let listing = FileListing::decode(Bytes::from(bytes))
                .map_err(|error| Fault::permanent(error.to_string()))?;
            named.extend(
                listing.packs.iter().filter_map(|pack| Some((blob.digest.clone(), pack.blob.clone()?))),
            );
            whole.adds_only |= listing.adds_only;
            whole.origin = whole.origin.or(listing.origin);
            whole.packs.extend(listing.packs);
        }
        files::check(&whole.packs).map_err(Fault::permanent)?;
        Ok((whole, named))
    }

    async fn fetch_pack(
        &self,
        request: &DescribeImageRequest,
        listing: &str,
        pack: &ImageBlob,
        directory: &Path,
    ) -> Result<(), Fault> {
        // Another upload may be fetching the same pack.
        let partial =
            directory.join(format!("{}.{:08x}", pack.digest, crc32fast::hash(request.reference.as_bytes())));
        let mut file = tokio::fs::File::create(&partial).await.map_err(failed)?;
        self.read(request, listing, pack, &mut file).await?;
        // A pack that exists is never fetched again, so a power cut must not leave an incomplete one under its name.
        file.sync_data().await.map_err(failed)?;
        tokio::fs::rename(partial, directory.join(&pack.digest)).await.map_err(failed)
    }

    /// Copies a blob from the leader, and verifies it.
    async fn read(
        &self,
        request: &DescribeImageRequest,
        listing: &str,
        blob: &ImageBlob,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), Fault> {
        let mut checksum = Checksum::default();
        let mut offset = 0;
        while offset < blob.size_bytes {
            let image = Some(request.clone());
            let read =
                ReadImageRequest { image, digest: blob.digest.clone(), offset, listing: listing.to_owned() };
            let read = self.client.call(|mut rpc| Box::pin(async move { rpc.read_image(read).await })).await;
            let data = read.map_err(|status| refused(&status))?.data;
            if data.is_empty() {
                break;
            }
            checksum.update(&data);
            offset += data.len() as u64;
            to.write_all(&data).await.map_err(failed)?;
        }
        if checksum.hex() != blob.digest {
            let remedy = "delete that file from the leader's blobs directory";
            return Err(Fault::transient(format!("blob {:.12} is damaged: {remedy}", blob.digest)));
        }
        to.flush().await.map_err(failed)
    }

    /// Deletes the copies that are not `needed`, the uploads that have not been for a while, and the packs that none has.
    pub(super) async fn sweep(&self, needed: &(dyn Fn() -> BTreeSet<String> + Sync), now: Timestamp) {
        // The next sweep tries again.
        let Some(_idle) = self.fetching.try_write().ok().filter(|_| self.root.exists()) else { return };
        let needed = needed();
        let listings: BTreeSet<PathBuf> = needed.iter().map(|version| self.source(version).listing).collect();
        let copy_of = |version: &String| Some(self.copy_dir(version, "0").parent()?.parent()?.to_owned());
        let copies: BTreeSet<PathBuf> = needed.iter().filter_map(copy_of).collect();
        let root = self.root.clone();
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(now.as_millis());
        let sweep =
            move || list(&root).for_each(|namespace| sweep_namespace(&namespace, &listings, &copies, now));
        let _stopping = tokio::task::spawn_blocking(sweep).await;
    }
}

fn list(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Whatever fails here is tried again by the next sweep.
fn sweep_namespace(
    namespace: &Path,
    listings: &BTreeSet<PathBuf>,
    copies: &BTreeSet<PathBuf>,
    now: SystemTime,
) {
    for copy in list(&namespace.join("copies")).filter(|copy| !copies.contains(copy)) {
        // The record goes first, so that what remains of a copy is never taken for a whole one.
        let forgotten = list(&copy).try_for_each(|one| super::deliver::forget(&one.join("data")));
        let _swept_later = forgotten.and_then(|()| fs::remove_dir_all(copy));
    }
    let is_expired = |file: &Path| {
        let used = fs::metadata(file).and_then(|metadata| metadata.modified());
        used.is_ok_and(|used| now.duration_since(used).is_ok_and(|unused| unused > GRACE))
    };
    let mut has_removed = false;
    for file in list(&namespace.join("uploads")) {
        if listings.contains(&file) {
            let _swept_early = fs::File::open(&file).and_then(|file| file.set_modified(now));
        } else if is_expired(&file) {
            has_removed |= fs::remove_file(file).is_ok();
        }
    }
    if !has_removed {
        return;
    }
    let decode = |file: PathBuf| FileListing::decode(fs::read(file).ok()?.as_slice()).ok();
    let packs = list(&namespace.join("uploads")).filter_map(decode).flat_map(|listing| listing.packs);
    let directory = namespace.join("packs");
    let used: BTreeSet<PathBuf> = packs.filter_map(|pack| Some(directory.join(pack.blob?.digest))).collect();
    for pack in list(&directory).filter(|pack| !used.contains(pack)) {
        let _swept_later = fs::remove_file(pack);
    }
}
