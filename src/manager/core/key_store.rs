//! This manager's copy of the data key, in memory and on disk. `keys` decides what it holds.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use quorate_base::sync::lock;
use quorate_pki::keyring::{DataKey, KEY_FILE};
use quorate_wire::status::{ApiError, Reason};
use tracing::warn;

/// A manager's copy of the data key. Clones share it. The default has no key file.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyStore(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    data_dir: Option<PathBuf>,
    key: Mutex<Option<DataKey>>,
    /// The ID of the key in the key file. The lock serializes changes of the file.
    stored: tokio::sync::Mutex<Option<String>>,
    /// The ID of the key that a majority of the voters was seen to have.
    shared: Mutex<String>,
}

impl KeyStore {
    /// Reads the key file, if there is one. A damaged one is replaced with another manager's copy.
    #[must_use]
    pub(crate) fn open(data_dir: &Path) -> Self {
        let key = DataKey::load(data_dir).unwrap_or_else(|error| {
            warn!(%error, path = %data_dir.join(KEY_FILE).display(), "cannot read the key file");
            None
        });
        let stored = key.as_ref().map(|key| key.id().to_owned()).into();
        Self(Arc::new(Inner {
            data_dir: Some(data_dir.to_owned()),
            key: key.into(),
            stored,
            ..Inner::default()
        }))
    }

    pub(crate) fn get(&self, id: &str) -> Option<DataKey> {
        lock(&self.0.key).clone().filter(|key| key.id() == id)
    }

    pub(crate) fn set(&self, key: DataKey) {
        *lock(&self.0.key) = Some(key);
    }

    /// The key in memory, whether or not the keyring names it.
    pub(crate) fn latest(&self) -> Option<DataKey> {
        lock(&self.0.key).clone()
    }

    /// Whether a majority of the voters was seen to have this key.
    pub(crate) fn is_shared(&self, id: &str) -> bool {
        *lock(&self.0.shared) == id
    }

    pub(crate) fn mark_shared(&self, id: &str) {
        *lock(&self.0.shared) = id.to_owned();
    }

    /// Locks the key file. The guard holds the ID of the key in it.
    pub(crate) async fn lock_file(&self) -> tokio::sync::MutexGuard<'_, Option<String>> {
        self.0.stored.lock().await
    }

    /// Writes the key file, or erases it for `None`, and returns the ID that it now holds.
    pub(crate) async fn write_file(&self, key: Option<DataKey>) -> Result<Option<String>, ApiError> {
        let id = key.as_ref().map(|key| key.id().to_owned());
        let Some(dir) = self.0.data_dir.clone() else { return Ok(id) };
        let path = dir.join(KEY_FILE);
        let write = move || key.map_or_else(|| DataKey::erase(&dir), |key| key.store(&dir));
        match tokio::task::spawn_blocking(write).await.map_err(io::Error::other) {
            Ok(Ok(())) => Ok(id),
            Ok(Err(error)) | Err(error) => {
                Err(ApiError::new(Reason::Internal, format!("cannot update {}: {error}", path.display())))
            }
        }
    }
}
