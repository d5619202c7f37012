//! Stored policies, and the settings that they and the jobs give a group of volumes.

use quorate_model::{
    options::{BackupOptions, StandbyOptions, if_set},
    protection::{check_policy, inherit_backup, inherit_standby, scope, secrets},
    proto::timestamp,
    secret::DataKind,
    survival::{complete_standby, complete_times},
};
use quorate_proto::common::{JobProtection, VolumePolicy};

use super::{backups::targets, groups::Group, reach, wrong_state};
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
    let find = |key: String| {
        let policy = state.get::<VolumePolicy>(&key).filter(|policy| reach::of_policy(policy, group))?;
        Some((policy.backup.as_ref(), policy.standby.as_ref()))
    };
    let stored = |key: String| find(key).unwrap_or_default();
    let of_members = group.names().map(|name| stored(key(namespace, "", name)));
    let of_covered = group.covered.iter().filter_map(|name| find(key(namespace, "", name)));
    let job_stacks = group.jobs.iter().filter_map(|job| Some(&job.spec()?.job_options.stack));
    let stacks = group.volumes.iter().map(|record| &record.spec().stack).chain(job_stacks);
    [
        of_members.chain(of_covered).collect(),
        if group.jobs.is_empty() { of_former_jobs(group) } else { of_jobs(state, group) },
        stacks.filter(|stack| !stack.is_empty()).map(|stack| stored(key(namespace, stack, ""))).collect(),
        vec![stored(key(namespace, "", ""))],
    ]
}

fn of_jobs<'a>(state: &'a State, group: &Group<'a>) -> Vec<Settings<'a>> {
    let mut all = Vec::new();
    for spec in group.jobs.iter().copied().filter_map(|job| job.spec()) {
        let options = &spec.job_options;
        let settings = (options.backup.as_deref(), options.standby.as_deref());
        all.push(if reach::of_job(state, spec, group) { settings } else { (None, None) });
    }
    all
}

fn of_former_jobs<'a>(group: &Group<'a>) -> Vec<Settings<'a>> {
    let kept = group.volumes.iter().copied().map(|record| record.backup.as_ref()?.job_settings.as_ref());
    kept.map(|kept| kept.map_or((None, None), |one| (one.backup.as_ref(), one.standby.as_ref()))).collect()
}

/// What must outlive the jobs of a group: without it, a wider policy would copy exempt data, or remove backups early.
/// `None` if the group has no job.
#[must_use]
pub fn job_protection<'a>(state: &'a State, group: &Group<'a>) -> Option<JobProtection> {
    let level = Some(of_jobs(state, group)).filter(|level| !level.is_empty())?;
    let backup = BackupOptions {
        disabled: level.iter().all(|(backup, _)| backup.is_some_and(|backup| backup.disabled)),
        keep: level.iter().find_map(|(backup, _)| backup.and_then(|backup| backup.keep)),
        ..BackupOptions::default()
    };
    let standby = StandbyOptions {
        disabled: level.iter().all(|(_, standby)| standby.is_some_and(|standby| standby.disabled)),
        ..StandbyOptions::default()
    };
    Some(JobProtection { backup: if_set(&backup), standby: if_set(&standby) })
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
    let levels = levels(state, namespace, group);
    let [of_volumes, ..] = &levels;
    let is_singled_out = of_volumes.iter().any(|(_, standby)| standby.is_some_and(|standby| standby.sync));
    for level in levels {
        let disabled = level.iter().all(|(_, standby)| standby.is_some_and(|standby| standby.disabled));
        for wider in level.into_iter().filter_map(|(_, standby)| standby) {
            inherit_standby(&mut options, &StandbyOptions { disabled, ..wider.clone() });
        }
    }
    if !options.disabled && is_promised(state, group) {
        complete_standby(&mut options);
    } else if options.sync && (is_singled_out || !options.every.is_empty() || !leaves_copy_to_survive(group))
    {
        complete_times(&mut options);
    }
    options
}

/// Whether `sync` only chooses the kind of a copy, because `survive` decides which data gets one.
fn leaves_copy_to_survive(group: &Group<'_>) -> bool {
    group.jobs.iter().filter_map(|job| job.spec()).any(|spec| !spec.job_options.survive.is_empty())
}

/// Whether `survive` asks for a standby copy of a group. Shared storage, and data that its application replicates, outlive a
/// node without one.
#[must_use]
pub fn is_promised(state: &State, group: &Group<'_>) -> bool {
    let mut specs = group.jobs.iter().filter_map(|job| job.spec());
    let is_promising = specs.any(|spec| {
        let has_other_replicas = || {
            (spec.kind.width() > 1 && super::replicated::covers(group))
                || super::members::covers(state, group)
        };
        let opts_out = spec.job_options.standby.as_ref().is_some_and(|own| own.disabled);
        spec.promises_data() && !opts_out && !has_other_replicas() && reach::of_job(state, spec, group)
    });
    is_promising && !group.is_shared()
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
    let new_target = targets::introduced(state, &policy.namespace, policy.backup.as_ref());
    tx.put(VolumePolicy { cluster_state_status, cluster_state_start_time, ..policy.clone() });
    if let Some(target) = new_target {
        targets::record(tx, &policy.namespace, target);
    }
    Ok(())
}

pub(super) fn delete(tx: &mut Transaction<'_>, policy: &VolumePolicy) -> Result<(), Rejection> {
    if tx.delete::<VolumePolicy>(&policy.key()) {
        return Ok(());
    }
    Err(Rejection::new(ErrorKind::NotFound, format!("{} has no policy", scope(policy))))
}
