//! Secrets, configs and the wrapped data key. Secrets arrive sealed: this module never sees a value or a key.

pub(crate) mod keyring;
mod objects;
mod pins;
#[cfg(test)]
mod tests;

use quorate_model::{
    Name,
    caps::{Cap, Usage},
    secret::DataKind,
};

pub use self::pins::{check_pins, pin, users};
use crate::{
    Command, ErrorKind, Receipt, Rejection, Resource, State,
    apply::Transaction,
    pb::{SecretKeyring, SecretName, SecretOperation, SecretRecord, SecretVersion, secret_operation::Action},
    resource::Kind,
};

/// The stored kinds of this module.
pub(crate) const KINDS: &[Kind] =
    &[Kind::of::<SecretRecord>(), Kind::of::<SecretVersion>(), Kind::of::<SecretKeyring>()];

/// What a version counts against its cap apart from its value.
const VERSION_BYTES: u64 = 256;

/// Identifies a secret or config.
#[derive(Debug, Clone, Copy)]
pub struct DataId<'a> {
    /// Secret or config.
    pub kind: DataKind,
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
}

impl<'a> DataId<'a> {
    /// Reads the stored form.
    #[must_use]
    pub fn of(stored: Option<&'a SecretName>) -> Self {
        let kind = if stored.is_some_and(|id| id.config) { DataKind::Config } else { DataKind::Secret };
        let (namespace, name) = stored.map_or(("", ""), |id| (id.namespace.as_str(), id.name.as_str()));
        Self { kind, namespace, name }
    }

    /// The stored form.
    #[must_use]
    pub fn stored(self) -> SecretName {
        let namespace = self.namespace.to_owned();
        let name = self.name.to_owned();
        SecretName { config: self.kind == DataKind::Config, namespace, name }
    }

    /// The key of its record, which is also the context that a secret is sealed with.
    #[must_use]
    pub fn key(self) -> String {
        format!("{}/{}/{}", self.kind, self.namespace, self.name)
    }

    fn version_key(self, version: u32) -> String {
        format!("{}@{version:010}", self.key())
    }

    /// Its record.
    ///
    /// # Errors
    /// It does not exist.
    pub fn record(self, state: &State) -> Result<&SecretRecord, Rejection> {
        state
            .get(&self.key())
            .ok_or_else(|| Rejection::new(ErrorKind::NotFound, format!("there is no {self}")))
    }

    /// One of its versions, by default the latest.
    ///
    /// # Errors
    /// It does not exist, or that version is not retained.
    pub fn version(self, state: &State, version: Option<u32>) -> Result<&SecretVersion, Rejection> {
        let latest = self.record(state)?.version;
        let version = version.unwrap_or(latest);
        state.get(&self.version_key(version)).ok_or_else(|| {
            Rejection::new(
                ErrorKind::NotFound,
                format!("{self} has no version {version}; the latest is {latest}"),
            )
        })
    }

    /// Its retained versions, oldest first.
    #[must_use]
    pub fn versions(self, state: &State) -> Vec<&SecretVersion> {
        state.list(&format!("{}@", self.key())).collect()
    }

    fn size_cap(self) -> Cap {
        if self.kind == DataKind::Secret { Cap::SecretBytes } else { Cap::ConfigBytes }
    }

    fn parse_namespace(self) -> Result<Name, Rejection> {
        Name::parse("namespace", self.namespace).map_err(|invalid| Rejection::Invalid(invalid.into()))
    }
}

impl std::fmt::Display for DataId<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

impl Resource for SecretRecord {
    const KIND: u32 = 30;

    fn key(&self) -> String {
        DataId::of(self.id.as_ref()).key()
    }

    fn capped(&self) -> Option<(&str, Usage)> {
        let id = DataId::of(self.id.as_ref());
        let cap = if id.kind == DataKind::Secret { Cap::Secrets } else { Cap::Configs };
        let labels = self.labels.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        Some((id.namespace, Usage::of(cap, 1).plus(Usage::of(id.size_cap(), labels))))
    }
}

impl Resource for SecretVersion {
    const KIND: u32 = 31;

    fn key(&self) -> String {
        DataId::of(self.id.as_ref()).version_key(self.version)
    }

    fn capped(&self) -> Option<(&str, Usage)> {
        let id = DataId::of(self.id.as_ref());
        let size = self.content.as_ref().map_or(0, |content| content.size);
        Some((id.namespace, Usage::of(id.size_cap(), VERSION_BYTES + u64::from(size))))
    }
}

impl Resource for SecretKeyring {
    const KIND: u32 = 32;

    fn key(&self) -> String {
        String::new()
    }
}

impl From<Action> for Command {
    fn from(action: Action) -> Self {
        SecretOperation { action: Some(action) }.into()
    }
}

pub(crate) fn apply(tx: &mut Transaction<'_>, operation: &SecretOperation) -> Result<Receipt, Rejection> {
    match &operation.action {
        Some(Action::Create(write)) => objects::create(tx, write),
        Some(Action::Rotate(write)) => objects::rotate(tx, write),
        Some(Action::Delete(id)) => objects::delete(tx, DataId::of(Some(id))),
        Some(Action::InitKeyring(init)) => keyring::init(tx, init),
        Some(Action::UpdateKeyring(update)) => keyring::update(tx, update),
        None => Err(Rejection::new(ErrorKind::Invalid, "the operation has no action")),
    }
}

/// One line for log listings.
pub(crate) fn summary(operation: &SecretOperation) -> String {
    match &operation.action {
        Some(Action::Create(write)) => format!("create {}", DataId::of(write.id.as_ref())),
        Some(Action::Rotate(write)) => format!("rotate {}", DataId::of(write.id.as_ref())),
        Some(Action::Delete(id)) => format!("delete {}", DataId::of(Some(id))),
        Some(Action::InitKeyring(init)) => format!("create data key {}", init.key_id),
        Some(Action::UpdateKeyring(_)) => "update the keyring".to_owned(),
        None => String::new(),
    }
}
