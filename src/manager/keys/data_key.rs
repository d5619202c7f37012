//! This manager's copy of the data key: creating it, obtaining it, and keeping it on or off the disk.

use std::{
    convert::Infallible,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{
    sync::lock,
    tasks::{TaskGroup, TaskKind},
};
use quorate_pki::keyring::{DataKey, KEY_FILE};
use quorate_state::{
    Actor,
    pb::{SecretKeyring, SecretKeyringInit, secret_operation::Action},
};
use quorate_wire::status::{ApiError, Reason};
use tracing::{info, warn};

use super::{exchange, internal};
use crate::core::{Core, RETRY_AFTER};

/// The minimum time between checks of the key against the replicated keyring.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a failure to obtain, store or erase the key.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive failures before the first warning, and between warnings.
const WARN_AFTER: u32 = 6;
const WARN_EVERY: u32 = 600;
/// How long a write waits for other managers to obtain a new key.
const SHARE_TIMEOUT: Duration = Duration::from_secs(3);

/// A manager's copy of the data key. Clones share it. The default has no key file.
#[derive(Debug, Clone, Default)]
pub struct Keys(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    data_dir: Option<PathBuf>,
    key: Mutex<Option<DataKey>>,
    /// The ID of the key in the key file. The lock serializes changes of the file.
    stored: tokio::sync::Mutex<Option<String>>,
    /// The ID of the key that a majority of the voters was seen to have.
    shared: Mutex<String>,
}

impl Keys {
    /// Reads the key file, if there is one. A damaged one is replaced with another manager's copy.
    #[must_use]
    pub fn open(data_dir: &Path) -> Self {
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

    pub(super) fn get(&self, id: &str) -> Option<DataKey> {
        lock(&self.0.key).clone().filter(|key| key.id() == id)
    }

    pub(super) fn set(&self, key: DataKey) {
        *lock(&self.0.key) = Some(key);
    }

    /// Writes the key file, or erases it for `None`, and returns the ID that it now holds.
    async fn write_file(&self, key: Option<DataKey>) -> Result<Option<String>, ApiError> {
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

/// The cluster's data key, if this manager has it. Needs no quorum.
pub(crate) fn data_key(core: &Core) -> Result<DataKey, ApiError> {
    core.node.view().keyring().and_then(|keyring| core.keys.get(&keyring.key_id)).ok_or_else(|| locked(core))
}

fn locked(core: &Core) -> ApiError {
    let text = format!("manager {} is locked: run quorate cluster unlock", core.name);
    ApiError::new(Reason::KeyringLocked, text).with("manager", &core.name)
}

/// The key of `keyring`, from memory or from another manager.
pub(super) async fn obtain(core: &Core, keyring: &SecretKeyring) -> Result<DataKey, ApiError> {
    if let Some(key) = core.keys.get(&keyring.key_id) {
        return Ok(key);
    }
    let key = exchange::fetch(core, &keyring.key_id).await.ok_or_else(|| locked(core))?;
    info!(key = key.id(), "received the data key from another manager");
    core.keys.set(key.clone());
    Ok(key)
}

/// On the leader, the data key. Creates one if the cluster has none, or has lost one that protects nothing.
pub(crate) async fn ensure_key(core: &Core) -> Result<DataKey, ApiError> {
    if let Ok(key) = data_key(core) {
        return Ok(key);
    }
    let mut stored = core.keys.0.stored.lock().await;
    let term = core.node.leadership().borrow().term;
    let view = core.view(None).await?;
    if let Some(keyring) = view.keyring() {
        let found = obtain(core, keyring).await;
        if found.is_ok() || view.keyring_in_use() {
            return found;
        }
    }
    // An earlier proposal with an unknown outcome may still commit, so its key is used again.
    let earlier = lock(&core.keys.0.key).clone();
    let key = earlier.map_or_else(DataKey::generate, Ok).map_err(internal)?;
    core.keys.set(key.clone());
    *stored = core.keys.write_file(Some(key.clone())).await?;
    let init = Action::InitKeyring(SecretKeyringInit {
        key_id: key.id().to_owned(),
        wrapped: key.wrap(0).map_err(internal)?.into(),
        replaces: view.keyring().map(|lost| lost.key_id.clone()).unwrap_or_default(),
    });
    let written = core.proposer.submit_fenced(Actor::Manager(core.name.clone()), term, init.into()).await;
    written.map(|_| key).map_err(|error| core.write_failed(error))
}

/// Like [`ensure_key`], once a majority of the voters has the key: an acknowledged secret must outlive any minority.
pub(crate) async fn shared_key(core: &Core) -> Result<DataKey, ApiError> {
    let key = ensure_key(core).await?;
    if *lock(&core.keys.0.shared) == key.id() {
        return Ok(key);
    }
    let shared = async {
        while !exchange::majority_has(core, key.id()).await {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::time::timeout(core.at_most(SHARE_TIMEOUT), shared).await.map_err(|_| {
        ApiError::new(Reason::NoLeader, "a majority of the managers does not have the data key yet")
            .after(RETRY_AFTER)
    })?;
    *lock(&core.keys.0.shared) = key.id().to_owned();
    Ok(key)
}

/// Obtains the key, then stores or erases its file as the autolock setting requires.
async fn reconcile(core: &Core) -> Result<(), ApiError> {
    let mut stored = core.keys.0.stored.lock().await;
    let Some(keyring) = core.node.view().keyring().cloned() else { return Ok(()) };
    let wanted = Some(obtain(core, &keyring).await?).filter(|_| !keyring.autolock);
    // A manager that is catching up sees earlier settings, which must not reach the disk.
    if stored.as_deref() != wanted.as_ref().map(DataKey::id)
        && core.view(None).await?.keyring() == Some(&keyring)
    {
        *stored = core.keys.write_file(wanted).await?;
    }
    Ok(())
}

/// Spawns the task that runs [`reconcile`] when the state changes.
pub(crate) fn start(core: &Core, group: &TaskGroup) {
    let mut applied = core.node.applied();
    let core = core.clone();
    group.spawn(TaskKind::critical("keyring"), async move {
        let mut failures = 0_u32;
        loop {
            applied.mark_unchanged();
            if let Err(error) = reconcile(&core).await {
                failures = failures.wrapping_add(1);
                // The first attempts of a starting manager often fail.
                if failures % WARN_EVERY == WARN_AFTER {
                    warn!(%error, "the keyring is not ready; retrying");
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            failures = 0;
            tokio::time::sleep(CHECK_INTERVAL).await;
            if applied.changed().await.is_err() {
                return Ok::<(), Infallible>(());
            }
        }
    });
}
