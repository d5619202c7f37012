//! What users and webhooks do to a source.

use quorate_model::caps::{Cap, Usage};
use quorate_proto::api::SourceSettings;

use super::{is_paused, log, options, runs, settings, sharing};
use crate::{
    ErrorKind, Rejection, Resource as _, State,
    access::check_bindings,
    apply::Transaction,
    caps::Author,
    feature::Feature,
    pb::{SealedValue, SourceCreate, SourceRecord, SourceUpdate},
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
    let mut source = SourceRecord {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        settings: create.settings.clone(),
        options: create.options.clone(),
        keys: create.keys.clone(),
        author: tx.edit.by.to_string(),
        has_confined_url: tx.edit.author == Author::Confined,
        created_ms: tx.state.now().as_millis(),
        ..SourceRecord::default()
    };
    sharing::join(tx.state, &mut source)?;
    mark_configured(tx, &mut source);
    if create.paused {
        pause(tx, source, "added it paused");
    } else {
        request_sync(tx, source);
    }
    Ok(())
}

pub(super) fn update(
    tx: &mut Transaction<'_>,
    mut source: SourceRecord,
    update: &SourceUpdate,
) -> Result<(), Rejection> {
    let new = check_settings(tx.state, update.settings.as_ref())?;
    if update.expect.is_some_and(|expected| expected != source.configured) {
        let message =
            format!("{} has changed source {} meanwhile: read it again", source.author, source.key());
        return Err(Rejection::new(ErrorKind::Conflict, message));
    }
    let has_values = update.variables.is_some() || update.given_identities.is_some();
    if update.credentials.is_some() || update.webhook_secret.is_some() || has_values {
        keyring::with_key(tx.state, &update.key_id)?;
    }
    let old = settings(&source);
    let is_same_server = new.url == old.url && new.host_keys == old.host_keys && new.ca_pem == old.ca_pem;
    // The failed changes of a commit may only have needed more time.
    let has_new_timeout = new.timeout != old.timeout;
    let will_share = !update.options.as_ref().unwrap_or(options(&source)).shares_with.is_empty();
    let holder = tx.state.source_holder(&source);
    let has_login = holder.keys.as_ref().is_some_and(|keys| !keys.credential_kind.is_empty());
    let keeps_login = is_same_server && holder.name == source.name;
    let is_approved_url = new.url == old.url && !source.has_confined_url;
    source.has_confined_url = tx.edit.author == Author::Confined && !is_approved_url;
    let keys = source.keys.get_or_insert_default();
    if let Some(credentials) = &update.credentials {
        keys.credentials.clone_from(credentials);
        keys.credential_kind.clone_from(&update.credential_kind);
    } else if has_login && !keeps_login && !will_share {
        // Whoever may edit a source could otherwise have its token sent to a server of their own.
        let message = "the stored credentials are not used with another URL, host key or CA: pass the credentials again";
        return Err(Rejection::new(ErrorKind::Invalid, message));
    }
    if let Some(secret) = &update.webhook_secret {
        keys.webhook_secret.clone_from(secret);
    }
    replace(&mut keys.variables, update.variables.as_ref());
    replace(&mut keys.given_identities, update.given_identities.as_ref());
    source.settings = Some(new.clone());
    source.options = update.options.clone().or(source.options);
    sharing::join(tx.state, &mut source)?;
    source.author = tx.edit.by.to_string();
    mark_configured(tx, &mut source);
    if !is_same_server || update.credentials.is_some() || update.given_identities.is_some() {
        update_sharers(tx, &source);
    }
    runs::supersede(tx, &mut source, "the source's settings were changed");
    if has_new_timeout {
        request_sync(tx, source)
    } else {
        request_run(tx, source)
    }
    Ok(())
}

/// An unset value keeps the stored one, and one without names deletes it.
fn replace(stored: &mut Option<SealedValue>, sent: Option<&SealedValue>) {
    if let Some(sent) = sent {
        *stored = (!sent.names.is_empty()).then(|| sent.clone());
    }
}

fn mark_configured(tx: &Transaction<'_>, source: &mut SourceRecord) {
    if tx.state.has(Feature::SelectiveDeploys) {
        source.configured = tx.edit.at.0;
    }
}

fn update_sharers(tx: &mut Transaction<'_>, holder: &SourceRecord) {
    let sharers: Vec<SourceRecord> = tx.state.source_sharers(holder).cloned().collect();
    for mut sharer in sharers {
        // A new token or key must not cut a run short, but a run of another repository must end.
        if settings(&sharer).url != settings(holder).url {
            runs::supersede(tx, &mut sharer, "the source's settings were changed");
        }
        sharing::copy_server(holder, &mut sharer);
        request_run(tx, sharer);
    }
}

pub(super) fn approve(tx: &mut Transaction<'_>, mut source: SourceRecord, run: u64) -> Result<(), Rejection> {
    check_active(&source)?;
    let newest = source.runs.first().map_or(0, |newest| newest.number);
    let refuse = |message: String| Err(Rejection::new(ErrorKind::WrongState, message));
    let Some(approval) = source.approval.take() else {
        return refuse(format!("source {} has no commit that awaits approval", source.key()));
    };
    if run != newest {
        return refuse(format!("run {newest} has replaced run {run}: look at its plan, and approve that"));
    }
    source.approved = approval.dangers;
    source.approved_by = tx.edit.by.to_string();
    request_run(tx, source);
    Ok(())
}

pub(super) fn sync(tx: &mut Transaction<'_>, source: SourceRecord) -> Result<(), Rejection> {
    check_active(&source)?;
    request_sync(tx, source);
    Ok(())
}

fn check_active(source: &SourceRecord) -> Result<(), Rejection> {
    if is_paused(source) {
        let message = format!("source {} is paused ({}): resume it", source.key(), source.pause_reason);
        return Err(Rejection::new(ErrorKind::WrongState, message));
    }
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
    request_sync(tx, source);
}

pub(super) fn delete(tx: &mut Transaction<'_>, mut source: SourceRecord) -> Result<(), Rejection> {
    sharing::check_unshared(tx.state, &source)?;
    runs::supersede(tx, &mut source, "the source was deleted");
    log::keep_runs(tx, &mut source, 0);
    tx.delete::<SourceRecord>(&source.key());
    Ok(())
}

/// One webhook serves all sources that share a repository.
pub(super) fn prompt(tx: &mut Transaction<'_>, called: &SourceRecord) {
    let active = tx.state.source_group(called).filter(|source| !is_paused(source));
    for mut source in active.cloned().collect::<Vec<_>>() {
        source.prompts = source.prompts.wrapping_add(1);
        source.prompted_ms = tx.state.now().as_millis();
        tx.put(source);
    }
}

pub(super) fn record_refusal(tx: &mut Transaction<'_>, mut source: SourceRecord) {
    source.refused_webhook_ms = tx.state.now().as_millis();
    tx.put(source);
}

/// Requests a run of the whole commit, and not only of what has changed.
fn request_sync(tx: &mut Transaction<'_>, mut source: SourceRecord) {
    source.is_requested = tx.state.has(Feature::SelectiveDeploys);
    request_run(tx, source);
}

fn request_run(tx: &mut Transaction<'_>, mut source: SourceRecord) {
    source.generation = tx.edit.at.0;
    source.needs_run = true;
    source.interruptions = 0;
    source.retries = 0;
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
