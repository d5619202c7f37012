//! Sources that use the repository, login, keys and webhook of another one, their holder.

use super::{options, settings};
use crate::{ErrorKind, Rejection, Resource as _, State, pb::SourceRecord};

impl State {
    /// The source whose login and keys `source` uses. Without sharing, that is itself.
    #[must_use]
    pub fn source_holder<'a>(&'a self, source: &'a SourceRecord) -> &'a SourceRecord {
        self.source(&source.namespace, &options(source).shares_with).unwrap_or(source)
    }

    /// The sources that share with `holder`.
    pub fn source_sharers<'a>(&'a self, holder: &'a SourceRecord) -> impl Iterator<Item = &'a SourceRecord> {
        self.sources(Some(&holder.namespace)).filter(|other| options(other).shares_with == holder.name)
    }

    /// The holder of `source`, and all that share with it.
    pub fn source_group<'a>(&'a self, source: &'a SourceRecord) -> impl Iterator<Item = &'a SourceRecord> {
        let holder = self.source_holder(source);
        std::iter::once(holder).chain(self.source_sharers(holder))
    }
}

/// Gives a source that shares the server of its holder. Its own credentials go, since they were for another.
pub(super) fn join(state: &State, source: &mut SourceRecord) -> Result<(), Rejection> {
    let name = &options(source).shares_with;
    if name.is_empty() {
        return Ok(());
    }
    let invalid = |message: String| Rejection::new(ErrorKind::Invalid, message);
    if *name == source.name {
        return Err(invalid(format!("source {name} cannot share with itself")));
    }
    let holder = super::find(state, &source.namespace, name)?;
    let root = &options(holder).shares_with;
    if !root.is_empty() {
        return Err(invalid(format!("source {name} shares with source {root}: share with that one")));
    }
    check_unshared(state, source)?;
    copy_server(holder, source);
    let keys = source.keys.get_or_insert_default();
    keys.credentials.clear();
    keys.credential_kind.clear();
    Ok(())
}

pub(super) fn copy_server(holder: &SourceRecord, sharer: &mut SourceRecord) {
    let theirs = settings(holder);
    let own = sharer.settings.get_or_insert_default();
    own.url.clone_from(&theirs.url);
    own.host_keys.clone_from(&theirs.host_keys);
    own.ca_pem.clone_from(&theirs.ca_pem);
    sharer.has_confined_url = holder.has_confined_url;
}

/// Fails if other sources depend on the login and keys of this one.
pub(super) fn check_unshared(state: &State, source: &SourceRecord) -> Result<(), Rejection> {
    let Some(sharer) = state.source_sharers(source).next() else { return Ok(()) };
    let message = format!(
        "source {} uses the login and keys of source {}: remove it first, or give it its own with quorate source update \
         {} --share-with ''",
        sharer.key(),
        source.key(),
        sharer.key()
    );
    Err(Rejection::new(ErrorKind::InUse, message))
}
