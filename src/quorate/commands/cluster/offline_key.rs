//! The data key of a stopped manager: `cluster unlock --data-dir`, and the key of a restored one.

use std::path::Path;

use quorate_pki::keyring::{DataKey, KEY_FILE};
use quorate_raft::OfflineStore;
use serde_json::json;

use super::recover::{manager_dir, refused};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::{Printer, print};
use crate::commands::secret::input;

pub(super) fn unlock(global: &Global, file: Option<&Path>, dir: &Path) -> Result<(), Failure> {
    let dir = &manager_dir(dir);
    let store = OfflineStore::open(dir).map_err(refused)?;
    let state = store.state().map_err(refused)?;
    let keyring = state
        .keyring()
        .ok_or_else(|| Failure::new(exit::INVALID, "the cluster has no data key: nothing is locked"))?;
    store_key(&open_key(global, file, &keyring.wrapped)?, dir)?;
    if global.output().is_document() {
        return Printer::new(global).document(&json!({ "manager": store.manager }));
    }
    print(&format!("manager {} is unlocked for its next start", store.manager))
}

/// Reads the unlock key and decrypts the data key with it.
pub(crate) fn open_key(global: &Global, file: Option<&Path>, wrapped: &[u8]) -> Result<DataKey, Failure> {
    input::unlock_key(global, file)?
        .open(wrapped)
        .map_err(|error| Failure::new(exit::INVALID, error.to_string()))
}

/// Writes a stopped manager's key file. With autolock, the manager erases it after starting.
pub(crate) fn store_key(key: &DataKey, dir: &Path) -> Result<(), Failure> {
    key.store(dir).map_err(|error| {
        Failure::new(exit::ERROR, format!("cannot write {}: {error}", dir.join(KEY_FILE).display()))
    })
}
