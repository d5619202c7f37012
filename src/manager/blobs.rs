//! The blobs of uploaded images and project files, as files named `NAMESPACE/DIGEST`. A file gets that name only once it
//! is verified.

pub(crate) mod replication;
pub(crate) mod uploads;
pub(crate) mod verify;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read as _, Seek as _},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use prost::Message as _;
use quorate_base::{sync::lock, time::Timestamp};
use quorate_model::{
    Name,
    files::{FileListing, FilePack, MAX_LISTING_BYTES},
    image::{CHUNK_BYTES, is_digest},
};
use quorate_state::{ErrorKind, Rejection, pb::ImageRecord};
use quorate_wire::{common::ImageBlob, footprint, status::ApiError};
use tokio::runtime::Handle;

use self::uploads::{Allowance, Chunk, Exceeded, Uploads};

/// Enough for the largest listings with the most entries.
const MAX_LISTING_MEMORY: usize = 160 << 20;

/// The blobs of one manager.
pub(crate) struct Blobs {
    root: PathBuf,
    uploads: Mutex<Uploads>,
    /// Where files are read and written. Peers call on the consensus runtime, whose threads all have a raised priority.
    runtime: Handle,
}

pub(crate) fn digests(blobs: &[ImageBlob]) -> Vec<String> {
    blobs.iter().map(|blob| blob.digest.clone()).collect()
}

fn system_time(time: Timestamp) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(time.as_millis())
}

fn is_older(path: &Path, time: Timestamp) -> bool {
    fs::metadata(path).and_then(|meta| meta.modified()).map_or(true, |modified| modified < system_time(time))
}

impl Blobs {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root, uploads: Mutex::default(), runtime: Handle::current() }
    }

    /// Runs `work` on a blocking thread, with the blob's path.
    async fn with_file<T: Send + 'static>(
        &self,
        (namespace, digest): (&Name, &str),
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ApiError> {
        if !is_digest(digest) {
            return Err(Rejection::new(ErrorKind::Invalid, "the digest is malformed").into());
        }
        let path = self.root.join(namespace.as_str()).join(digest);
        let done =
            self.runtime.spawn_blocking(move || work(&path)).await.unwrap_or_else(|error| Err(error.into()));
        done.map_err(|error| {
            let (kind, why) = match error.kind() {
                io::ErrorKind::InvalidData => (ErrorKind::Invalid, error.to_string()),
                io::ErrorKind::NotFound => (
                    ErrorKind::WrongState,
                    "the manager has no copy; if that lasts, upload the image again".to_owned(),
                ),
                _ => (ErrorKind::WrongState, error.to_string()),
            };
            Rejection::new(kind, format!("blob {digest:.12}: {why}")).into()
        })
    }

    /// The size of a complete blob.
    pub(crate) async fn size(&self, namespace: &Name, digest: &str) -> Option<u64> {
        self.with_file((namespace, digest), |path| Ok(fs::metadata(path)?.len())).await.ok()
    }

    /// Marks blobs as wanted at `now`, and returns whether all exist.
    pub(crate) async fn touch(&self, namespace: &Name, digests: &[String], now: Timestamp) -> bool {
        self.missing(namespace, digests, Some(now)).await.is_empty()
    }

    /// The blobs that this manager lacks. The others are marked as wanted at `now`, if that is given.
    pub(crate) async fn missing(
        &self,
        namespace: &Name,
        digests: &[String],
        now: Option<Timestamp>,
    ) -> Vec<String> {
        let directory = self.root.join(namespace.as_str());
        let is_present = move |digest: &String| {
            let touch = |file: File| now.map_or(Ok(()), |now| file.set_modified(system_time(now)));
            is_digest(digest) && File::open(directory.join(digest)).and_then(touch).is_ok()
        };
        let all = digests.to_vec();
        let search = move || all.into_iter().filter(|digest| !is_present(digest)).collect();
        self.runtime.spawn_blocking(search).await.unwrap_or_else(|_| digests.to_vec())
    }

    /// The listings of project files, as one.
    pub(crate) async fn listing(
        &self,
        namespace: &Name,
        listings: &[ImageBlob],
    ) -> Result<FileListing, ApiError> {
        let mut whole = FileListing::default();
        let mut bytes_left = MAX_LISTING_BYTES;
        let mut memory_left = MAX_LISTING_MEMORY;
        for listing in listings {
            let read = move |path: &Path| {
                let too_large = |why| Err(io::Error::new(io::ErrorKind::InvalidData, why));
                let mut bytes = Vec::new();
                if File::open(path)?.take(bytes_left + 1).read_to_end(&mut bytes)? as u64 > bytes_left {
                    return too_large("the listings are larger than 64 MiB");
                }
                let shape = footprint::message("quorate.common.v1.FileListing");
                let memory = shape.map_or(usize::MAX, |shape| shape.of_protobuf(&bytes));
                if memory > memory_left {
                    return too_large("the listings are malformed, or have too many entries");
                }
                Ok((bytes.len() as u64, memory, FileListing::decode(Bytes::from(bytes))?))
            };
            let (bytes, memory, part) = self.with_file((namespace, &listing.digest), read).await?;
            bytes_left -= bytes;
            memory_left -= memory;
            whole.packs.extend(part.packs);
            whole.adds_only |= part.adds_only;
            whole.origin = whole.origin.or(part.origin);
        }
        Ok(whole)
    }

    /// The packs that listings of project files name.
    pub(crate) async fn packs(
        &self,
        namespace: &Name,
        listings: &[ImageBlob],
    ) -> Result<Vec<FilePack>, ApiError> {
        Ok(self.listing(namespace, listings).await?.packs)
    }

    /// All blobs of an upload. For project files, this needs their listings.
    pub(crate) async fn all_of(
        &self,
        namespace: &Name,
        upload: &ImageRecord,
    ) -> Result<Vec<ImageBlob>, ApiError> {
        let packs = if upload.files { self.packs(namespace, &upload.blobs).await? } else { Vec::new() };
        Ok(upload.blobs.iter().cloned().chain(packs.into_iter().filter_map(|pack| pack.blob)).collect())
    }

    /// Whether a blob was written or touched since `time`.
    pub(crate) async fn wanted_since(&self, namespace: &Name, digest: &str, time: Timestamp) -> bool {
        self.with_file((namespace, digest), move |path| Ok(!is_older(path, time))).await.unwrap_or(false)
    }

    /// One chunk of a complete blob.
    pub(crate) async fn read(&self, namespace: &Name, digest: &str, offset: u64) -> Result<Bytes, ApiError> {
        let read = move |path: &Path| {
            let mut file = File::open(path)?;
            let mut data = Vec::with_capacity(CHUNK_BYTES);
            file.seek(io::SeekFrom::Start(offset))?;
            file.take(CHUNK_BYTES as u64).read_to_end(&mut data)?;
            Ok(Bytes::from(data))
        };
        self.with_file((namespace, digest), read).await
    }

    /// Adds `data` if it continues the blob, and returns the offset at which to go on.
    pub(crate) async fn append(
        self: &Arc<Self>,
        namespace: &Name,
        chunk: Chunk,
        allowance: Allowance,
    ) -> Result<u64, ApiError> {
        let this = Arc::clone(self);
        let digest = chunk.blob.digest.clone();
        let append = move |path: &Path| lock(&this.uploads).append(path, &chunk, allowance);
        let appended = self.with_file((namespace, &digest), append).await?;
        appended.map_err(|Exceeded { cap, needed, limit }| {
            quorate_state::caps::refusal(cap, namespace.as_str(), needed, limit).into()
        })
    }

    /// The directory of a namespace's blobs.
    pub(crate) fn directory(&self, namespace: &Name) -> PathBuf {
        self.root.join(namespace.as_str())
    }

    /// Deletes the files that are older than `before`, except those that `keep` lists as `NAMESPACE/DIGEST`. Blocks.
    pub(crate) fn sweep(&self, keep: &BTreeSet<PathBuf>, before: Timestamp) {
        let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
        for path in list(self.root.clone()).flat_map(list) {
            if is_older(&path, before) && !path.strip_prefix(&self.root).is_ok_and(|name| keep.contains(name))
            {
                let mut uploads = lock(&self.uploads);
                uploads.discard(&path.with_extension(""));
                let _retried_later = fs::remove_file(&path);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ABC: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

    #[tokio::test]
    async fn a_blob_resumes_is_verified_and_is_swept_once_unwanted() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Arc::new(Blobs::new(dir.path().to_owned()));
        let shop = "shop".parse().unwrap();
        let blob = ImageBlob { digest: ABC.to_owned(), size_bytes: 3 };
        let append = async |offset, data: &'static str| {
            let chunk = Chunk { blob: blob.clone(), offset, data: data.into(), at: Timestamp::EPOCH };
            blobs.append(&shop, chunk, Allowance::default()).await
        };
        assert!(append(0, "abd").await.unwrap_err().message.contains("does not match"));
        for (offset, data, next) in [(0, "", 0), (0, "ab", 2), (0, "ab", 2), (0, "", 2)] {
            assert_eq!(append(offset, data).await.unwrap(), next);
            assert_eq!(blobs.size(&shop, ABC).await, None);
        }
        assert_eq!((append(2, "c").await.unwrap(), append(0, "xyz").await.unwrap()), (3, 3));
        assert_eq!(blobs.read(&shop, ABC, 1).await.unwrap(), "bc");
        assert_eq!(blobs.size(&"other".parse().unwrap(), ABC).await, None);
        assert!(blobs.read(&shop, &format!("../shop/{ABC}"), 0).await.is_err());

        assert!(blobs.touch(&shop, &[ABC.to_owned()], Timestamp::from_millis(5_000)).await);
        let listed = BTreeSet::from([Path::new("shop").join(ABC)]);
        for (keep, before, left) in
            [(BTreeSet::new(), 4_000, Some(3)), (listed, 6_000, Some(3)), (BTreeSet::new(), 6_000, None)]
        {
            blobs.sweep(&keep, Timestamp::from_millis(before));
            assert_eq!(blobs.size(&shop, ABC).await, left);
        }
    }
}
