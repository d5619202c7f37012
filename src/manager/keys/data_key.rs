//! Creates the data key, obtains it from other managers, and keeps it on or off the disk.

use std::{convert::Infallible, time::Duration};

use quorate_base::tasks::{TaskGroup, TaskKind};
use quorate_pki::keyring::DataKey;
use quorate_state::{
    Actor,
    pb::{SecretKeyring, SecretKeyringInit, secret_operation::Action},
};
use quorate_wire::status::{ApiError, Reason};
use tracing::{info, warn};

use super::{exchange, internal};
use crate::{core::Core, request::RETRY_AFTER};

/// The minimum time between checks of the key against the replicated keyring.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a failure to obtain, store or erase the key.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Consecutive failures before the first warning, and between warnings.
const WARN_AFTER: u32 = 6;
const WARN_EVERY: u32 = 600;
/// How long a write waits for other managers to obtain a new key.
const SHARE_TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster's data key, if this manager has it. Needs no quorum.
pub(crate) fn data_key(core: &Core) -> Result<DataKey, ApiError> {
    core.node.view().keyring().and_then(|keyring| core.keys.get(&keyring.key_id)).ok_or_else(|| locked(core))
}

fn locked(core: &Core) -> ApiError {
    let text = format!("manager {} is locked: run quorate cluster unlock", core.name);
    ApiError::new(Reason::KeyringLocked, text).with("manager", &core.name)
}

/// The key of `keyring`, from memory or from another manager.
pub(crate) async fn obtain(core: &Core, keyring: &SecretKeyring) -> Result<DataKey, ApiError> {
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
    let mut stored = core.keys.lock_file().await;
    let term = core.node.leadership().borrow().term;
    let view = core.view(None).await?;
    if let Some(keyring) = view.keyring() {
        let found = obtain(core, keyring).await;
        if found.is_ok() || view.keyring_in_use() {
            return found;
        }
    }
    // An earlier proposal with an unknown outcome may still commit, so its key is used again.
    let earlier = core.keys.latest();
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
    if core.keys.is_shared(key.id()) {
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
    core.keys.mark_shared(key.id());
    Ok(key)
}

/// Obtains the key, then stores or erases its file as the autolock setting requires.
async fn reconcile(core: &Core) -> Result<(), ApiError> {
    let mut stored = core.keys.lock_file().await;
    let Some(keyring) = core.node.view().keyring().cloned() else { return Ok(()) };
    let key = obtain(core, &keyring).await?;
    let wanted = (!keyring.autolock).then_some(key);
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
