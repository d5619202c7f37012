//! The wrapped data key and the autolock setting.

use crate::{
    ErrorKind, Receipt, Rejection, State,
    apply::Transaction,
    pb::{SecretKeyring, SecretKeyringInit, SecretKeyringUpdate, SecretRecord},
};

impl State {
    /// The wrapped data key, once the cluster has one.
    #[must_use]
    pub fn keyring(&self) -> Option<&SecretKeyring> {
        self.get("")
    }

    /// Whether anything depends on the data key, so that it must not be replaced.
    #[must_use]
    pub fn keyring_in_use(&self) -> bool {
        self.keyring().is_some_and(|keyring| {
            keyring.autolock
                || self.authority().is_some()
                || self.count::<crate::pb::AcmeAccount>() > 0
                || self.count::<crate::pb::DnsZone>() > 0
                || self.count::<crate::pb::SourceRecord>() > 0
                || self.has_webhooks()
                || self.list::<SecretRecord>("secret/").next().is_some()
        })
    }
}

fn changed() -> Rejection {
    Rejection::new(ErrorKind::Conflict, "the keyring changed during the request: try again")
}

/// The keyring, if its key is still the one that the proposer used.
pub(crate) fn with_key<'a>(state: &'a State, key_id: &str) -> Result<&'a SecretKeyring, Rejection> {
    state.keyring().filter(|keyring| keyring.key_id == key_id).ok_or_else(changed)
}

pub(super) fn init(tx: &mut Transaction<'_>, init: &SecretKeyringInit) -> Result<Receipt, Rejection> {
    let current = tx.state.keyring().map_or("", |keyring| keyring.key_id.as_str());
    if current == init.key_id {
        return Ok(Receipt::Done);
    }
    if current != init.replaces || tx.state.keyring_in_use() {
        return Err(changed());
    }
    tx.put(SecretKeyring {
        key_id: init.key_id.clone(),
        wrapped: init.wrapped.clone(),
        ..SecretKeyring::default()
    });
    Ok(Receipt::Done)
}

pub(super) fn update(tx: &mut Transaction<'_>, update: &SecretKeyringUpdate) -> Result<Receipt, Rejection> {
    let mut keyring = with_key(tx.state, &update.key_id)?.clone();
    if !update.wrapped.is_empty() {
        if update.generation != keyring.generation + 1 {
            return Err(changed());
        }
        keyring.wrapped = update.wrapped.clone();
        keyring.generation = update.generation;
    }
    keyring.autolock = update.autolock.unwrap_or(keyring.autolock);
    tx.put(keyring);
    Ok(Receipt::Done)
}
