//! The records of uploaded images. Their content never enters the log.

use std::collections::BTreeSet;

use crate::{
    ErrorKind, Rejection, Resource as _, State,
    apply::Transaction,
    pb::{ImageRecord, StackRevision},
};

/// The images and project files of every retained job version and stack revision, so that a rollback finds them.
#[must_use]
pub fn in_use(state: &State) -> BTreeSet<&str> {
    let specs = state.jobs().flat_map(|job| job.specs.values());
    let recorded = state.list::<StackRevision>("").flat_map(|revision| &revision.uploads).map(String::as_str);
    specs.flat_map(|spec| spec.uploads()).chain(recorded).collect()
}

pub(super) fn create(tx: &mut Transaction<'_>, image: &ImageRecord) -> Result<(), Rejection> {
    // The configuration lists the digests of the unpacked layers, so it alone identifies the content.
    let old = tx.state.get::<ImageRecord>(&image.reference);
    if old.is_some_and(|old| old.blobs.first() != image.blobs.first()) {
        let message = format!("image {} already exists with other content: use another tag", image.reference);
        return Err(Rejection::new(ErrorKind::AlreadyExists, message));
    }
    if let Some((namespace, usage)) = image.capped().filter(|_| old.is_none()) {
        tx.check_room(namespace, usage)?;
    }
    tx.put(ImageRecord { created_ms: tx.state.now().as_millis(), ..image.clone() });
    Ok(())
}

pub(super) fn delete(tx: &mut Transaction<'_>, reference: &str) -> Result<(), Rejection> {
    if in_use(tx.state).contains(reference) {
        return Err(Rejection::new(ErrorKind::InUse, format!("a job uses image {reference}")));
    }
    tx.delete::<ImageRecord>(reference);
    Ok(())
}
