//! Commands on managers and on the cluster as a whole.

use std::sync::Arc;

use quorate_base::id::ClusterId;
use quorate_model::{ClusterVersion, Epoch, Manager, RaftId, Revision, Settings};

use crate::{
    Change, Event, Object, Receipt, Rejection, State, apply::Transaction, feature::Feature, rollout,
    tables::event,
};

pub(super) fn upsert_manager(
    state: &mut State,
    at: Revision,
    sent: &Manager,
    events: &mut Vec<Event>,
) -> Receipt {
    let known = state.manager(sent.id).cloned();
    let record = Manager { changed: known.as_ref().map_or(at, |m| m.changed), ..sent.clone() };
    if known.as_deref() == Some(&record) {
        return Receipt::Done;
    }
    let change = if known.is_some() { Change::Updated } else { Change::Created };
    let manager = state.put_manager(Manager { changed: at, ..record });
    events.push(event(at, change, Object::Manager(manager)));
    rollout::refresh_roles(state, at, events);
    Receipt::Done
}

pub(super) fn remove_manager(
    state: &mut State,
    at: Revision,
    id: RaftId,
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    let Some(manager) = state.managers.remove(&id) else {
        return Err(Rejection::Gone { what: "manager", id: id.0 });
    };
    events.push(event(at, Change::Deleted, Object::Manager(manager)));
    rollout::refresh_roles(state, at, events);
    Ok(Receipt::Done)
}

pub(super) fn update_settings(
    state: &mut State,
    at: Revision,
    settings: &Settings,
    events: &mut Vec<Event>,
) -> Result<Receipt, Rejection> {
    settings.validate().map_err(Rejection::Invalid)?;
    put_settings(state, at, Settings { version: state.meta.settings.version, ..settings.clone() }, events);
    Ok(Receipt::Done)
}

fn put_settings(state: &mut State, at: Revision, settings: Settings, events: &mut Vec<Event>) {
    if *state.meta.settings != settings {
        state.meta.settings = Arc::new(settings);
        events.push(event(at, Change::Updated, Object::Settings(state.meta.settings.clone())));
    }
}

pub(super) fn raise_version(tx: &mut Transaction<'_>, version: ClusterVersion) -> Result<Receipt, Rejection> {
    if let Some(old) = tx.state.managers().find(|manager| manager.can_follow < version) {
        let manager = old.name.clone();
        let follows = old.can_follow;
        return Err(Rejection::ManagerTooOld { manager, follows, version });
    }
    let version = version.max(tx.state.meta.settings.version);
    let had_deployments = tx.state.has(Feature::Deployments);
    let had_stacks = tx.state.has(Feature::Stacks);
    put_settings(
        tx.state,
        tx.edit.at,
        Settings { version, ..Settings::clone(&tx.state.meta.settings) },
        tx.events,
    );
    if tx.state.has(Feature::Deployments) && !had_deployments {
        rollout::refresh_roles(tx.state, tx.edit.at, tx.events);
        rollout::deployment::adopt_rollouts(tx);
    }
    if tx.state.has(Feature::Stacks) && !had_stacks {
        crate::stack::adopt_all(tx);
    }
    Ok(Receipt::Done)
}

pub(super) fn init(state: &mut State, cluster: ClusterId, epoch: Epoch) -> Result<Receipt, Rejection> {
    match state.meta.cluster {
        Some(known) if known == cluster && state.meta.epoch == epoch => Ok(Receipt::Done),
        Some(_) => Err(Rejection::AlreadyInitialised),
        None => {
            state.meta.cluster = Some(cluster);
            state.meta.epoch = epoch;
            Ok(Receipt::Done)
        }
    }
}
