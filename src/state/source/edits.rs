//! What users and webhooks do to a source.

use quorate_model::caps::{Cap, Usage};
use quorate_proto::api::SourceSettings;

use super::{is_paused, log, runs, settings};
use crate::{
    ErrorKind, Rejection, Resource as _, State,
    access::check_bindings,
    apply::Transaction,
    caps::Author,
    pb::{SourceCreate, SourceRecord, SourceUpdate},
    secret::keyring,
};

pub(super) fn create(
    tx: &mut Transaction<'_>,
    namespace: &str,
    name: &str,
    create: &SourceCreate,
) -> Result<(), Rejection> {
    if tx.state.source(namespace, name).is_some() {
        let message =
            format!("source {namespace}/{name} already exists: change it with quorate source update");
        return Err(Rejection::new(ErrorKind::AlreadyExists, message));
    }
    check_settings(tx.state, create.settings.as_ref())?;
    keyring::with_key(tx.state, create.keys.as_ref().map_or("", |keys| keys.key_id.as_str()))?;
    tx.check_room(namespace, Usage::of(Cap::Sources, 1))?;
    let source = SourceRecord {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        settings: create.settings.clone(),
        keys: create.keys.clone(),
        author: tx.edit.by.to_string(),
        has_confined_url: tx.edit.author == Author::Confined,
        created_ms: tx.state.now().as_millis(),
        ..SourceRecord::default()
    };
    if create.paused {
        pause(tx, source, "added it paused");
    } else {
        request_run(tx, source);
    }
    Ok(())
}

pub(super) fn update(
    tx: &mut Transaction<'_>,
    mut source: SourceRecord,
    update: &SourceUpdate,
) -> Result<(), Rejection> {
    let new = check_settings(tx.state, update.settings.as_ref())?;
    if update.credentials.is_some() || update.webhook_secret.is_some() {
        keyring::with_key(tx.state, &update.key_id)?;
    }
    let old = settings(&source);
    let is_same_server = new.url == old.url && new.host_keys == old.host_keys && new.ca_pem == old.ca_pem;
    let is_approved_url = new.url == old.url && !source.has_confined_url;
    source.has_confined_url = tx.edit.author == Author::Confined && !is_approved_url;
    let keys = source.keys.get_or_insert_default();
    if let Some(credentials) = &update.credentials {
        keys.credentials.clone_from(credentials);
        keys.credential_kind.clone_from(&update.credential_kind);
    } else if !is_same_server && !keys.credential_kind.is_empty() {
        // Whoever may edit a source could otherwise have its token sent to a server of their own.
        let message = "the stored credentials are not used with another URL, host key or CA: pass the credentials again";
        return Err(Rejection::new(ErrorKind::Invalid, message));
    }
    if let Some(secret) = &update.webhook_secret {
        keys.webhook_secret.clone_from(secret);
    }
    source.settings = Some(new.clone());
    source.author = tx.edit.by.to_string();
    runs::supersede(tx, &mut source, "the source's settings were changed");
    request_run(tx, source);
    Ok(())
}

pub(super) fn sync(tx: &mut Transaction<'_>, source: SourceRecord) -> Result<(), Rejection> {
    if is_paused(&source) {
        let message = format!("source {} is paused ({}): resume it", source.key(), source.pause_reason);
        return Err(Rejection::new(ErrorKind::WrongState, message));
    }
    request_run(tx, source);
    Ok(())
}

/// `action` says what the command's author did.
pub(super) fn pause(tx: &mut Transaction<'_>, mut source: SourceRecord, action: &str) {
    runs::supersede(tx, &mut source, "the source was paused");
    source.pause_reason = format!("{} {action}", tx.edit.by);
    source.generation = tx.edit.at.0;
    runs::clear_problem(&mut source);
    tx.put(source);
}

pub(super) fn resume(tx: &mut Transaction<'_>, mut source: SourceRecord) {
    source.pause_reason.clear();
    request_run(tx, source);
}

pub(super) fn delete(tx: &mut Transaction<'_>, mut source: SourceRecord) {
    runs::supersede(tx, &mut source, "the source was deleted");
    log::keep_runs(tx, &mut source, 0);
    tx.delete::<SourceRecord>(&source.key());
}

pub(super) fn prompt(tx: &mut Transaction<'_>, mut source: SourceRecord) {
    if !is_paused(&source) {
        source.prompts = source.prompts.wrapping_add(1);
        source.prompted_ms = tx.state.now().as_millis();
        tx.put(source);
    }
}

fn request_run(tx: &mut Transaction<'_>, mut source: SourceRecord) {
    source.generation = tx.edit.at.0;
    source.needs_run = true;
    source.interruptions = 0;
    // A client that waits must get the result of a new poll. `unavailable_since_ms` stays, and so does its alert.
    source.problem.clear();
    tx.put(source);
}

/// The API has validated the rest. Its rules may change between releases, so the outcome must not depend on them.
fn check_settings<'a>(
    state: &State,
    sent: Option<&'a SourceSettings>,
) -> Result<&'a SourceSettings, Rejection> {
    let sent = sent.ok_or_else(|| Rejection::new(ErrorKind::Invalid, "the source has no settings"))?;
    if !sent.policies.is_empty() {
        check_bindings(state, &sent.policies)?;
    }
    Ok(sent)
}
