//! Stored policies, and the settings that they and the jobs give a group of volumes.

use quorate_model::{
    options::{BackupOptions, StandbyOptions},
    protection::{check_policy, inherit_backup, inherit_standby, scope, secrets},
    proto::timestamp,
    secret::DataKind,
};
use quorate_proto::common::VolumePolicy;

use super::{groups::Group, wrong_state};
use crate::{ErrorKind, Rejection, Resource, State, apply::Transaction, secret::DataId};

const MAX_PER_NAMESPACE: usize = 1000;
const MAX_BYTES: usize = 4096;

impl Resource for VolumePolicy {
    const KIND: u32 = 54;

    fn key(&self) -> String {
        key(&self.namespace, &self.stack, &self.volume)
    }
}

fn key(namespace: &str, stack: &str, volume: &str) -> String {
    format!("{namespace}/{stack}/{volume}")
}

/// The policy of a whole namespace.
#[must_use]
pub fn of_namespace<'a>(state: &'a State, namespace: &str) -> Option<&'a VolumePolicy> {
    state.get(&key(namespace, "", ""))
}

/// The settings of one volume, job, stack or namespace.
type Settings<'a> = (Option<&'a BackupOptions>, Option<&'a StandbyOptions>);

/// The settings that apply to a group, the narrowest level first: its volumes, its jobs, their stacks and the namespace.
///
/// A level has an entry for each member, also for one without settings.
fn levels<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> [Vec<Settings<'a>>; 4] {
    let stored = |key: String| {
        state
            .get::<VolumePolicy>(&key)
            .map_or((None, None), |one| (one.backup.as_ref(), one.standby.as_ref()))
    };
    let options = || group.jobs.iter().filter_map(|job| Some(&job.spec()?.job_options));
    let stacks =
        group.volumes.iter().map(|record| &record.spec().stack).chain(options().map(|one| &one.stack));
    [
        group.names().map(|name| stored(key(namespace, "", name))).collect(),
        options().map(|one| (one.backup.as_deref(), one.standby.as_deref())).collect(),
        stacks.filter(|stack| !stack.is_empty()).map(|stack| stored(key(namespace, stack, ""))).collect(),
        vec![stored(key(namespace, "", ""))],
    ]
}

/// How a group is backed up, without the hooks. No member can exempt the others.
#[must_use]
pub fn backup<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> BackupOptions {
    let mut options = BackupOptions::default();
    for level in levels(state, namespace, group) {
        let disabled = level.iter().all(|(backup, _)| backup.is_some_and(|backup| backup.disabled));
        for wider in level.into_iter().filter_map(|(backup, _)| backup) {
            inherit_backup(&mut options, &BackupOptions { disabled, ..wider.clone() });
        }
    }
    options
}

/// How a group's standby copy is kept. No member can exempt the others.
#[must_use]
pub fn standby<'a>(state: &'a State, namespace: &str, group: &Group<'a>) -> StandbyOptions {
    let mut options = StandbyOptions::default();
    for level in levels(state, namespace, group) {
        let disabled = level.iter().all(|(_, standby)| standby.is_some_and(|standby| standby.disabled));
        for wider in level.into_iter().filter_map(|(_, standby)| standby) {
            inherit_standby(&mut options, &StandbyOptions { disabled, ..wider.clone() });
        }
    }
    options
}

/// # Errors
/// The options of the volume `name` have no target.
pub fn require_target(options: &BackupOptions, name: &str) -> Result<(), Rejection> {
    if options.target.is_empty() {
        let advice = "set one with quorate volume policy set, or as backup.target of its job";
        return Err(wrong_state(format!("volume {name} has no backup target: {advice}")));
    }
    Ok(())
}

pub(super) fn set(tx: &mut Transaction<'_>, policy: &VolumePolicy) -> Result<(), Rejection> {
    let state = &*tx.state;
    check_policy(policy).map_err(Rejection::Invalid)?;
    if prost::Message::encoded_len(policy) > MAX_BYTES {
        return Err(Rejection::new(
            ErrorKind::Invalid,
            format!("the policy is larger than {MAX_BYTES} bytes"),
        ));
    }
    for name in policy.backup.iter().flat_map(secrets) {
        DataId { kind: DataKind::Secret, namespace: &policy.namespace, name }.record(state)?;
    }
    let old = state.get::<VolumePolicy>(&policy.key());
    if old.is_none()
        && state.list::<VolumePolicy>(&format!("{}/", policy.namespace)).count() >= MAX_PER_NAMESPACE
    {
        return Err(wrong_state(format!(
            "a namespace may have {MAX_PER_NAMESPACE} policies: delete one first"
        )));
    }
    let cluster_state_status =
        old.and_then(|old| old.cluster_state_status.clone()).filter(|_| policy.cluster_state);
    let started = old.and_then(|old| old.cluster_state_start_time).unwrap_or_else(|| timestamp(state.now()));
    let cluster_state_start_time = policy.cluster_state.then_some(started);
    tx.put(VolumePolicy { cluster_state_status, cluster_state_start_time, ..policy.clone() });
    Ok(())
}

pub(super) fn delete(tx: &mut Transaction<'_>, policy: &VolumePolicy) -> Result<(), Rejection> {
    if tx.delete::<VolumePolicy>(&policy.key()) {
        return Ok(());
    }
    Err(Rejection::new(ErrorKind::NotFound, format!("{} has no policy", scope(policy))))
}
