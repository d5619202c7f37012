//! Decides which backup each volume of a stack is restored from.

use std::collections::{BTreeMap, BTreeSet};

use quorate_base::Timestamp;
use quorate_model::{JobSpec, volume::contains};
use quorate_state::{
    State,
    pb::{HeldVolume, StackTransfers, stack_operation::Action},
    volume::{groups::Group, locations::mounts},
};
use quorate_wire::{
    api::OmittedData,
    status::{ApiError, Reason},
};

use super::{
    listing::Repository,
    placeholders::placeholders,
    scope::{Scope, Uncovered},
    selection::{self, Candidate, Origin},
};
use crate::{
    api::{
        common::apply_to,
        volumes::backups::{
            catalog::Backup,
            choice::{History, Refusal, Wish},
        },
    },
    relay::copies::tags,
};

/// Volumes of one group that are restored from one backup.
pub(super) struct Part<'a> {
    pub(super) repository: &'a Repository,
    pub(super) backup: &'a Backup,
    pub(super) names: Vec<String>,
    pub(super) warnings: Vec<String>,
}

pub(super) struct Plan<'a> {
    /// The planned state, with a record for each of `placeholders`.
    pub(super) state: State,
    /// The volumes in the backups that the stack's jobs would mount, and that have no record. By name.
    pub(super) placeholders: BTreeMap<String, HeldVolume>,
    /// The parts of each group.
    pub(super) groups: Vec<Vec<Part<'a>>>,
    pub(super) omitted: Vec<OmittedData>,
}

/// The choices for the volumes of each group.
#[derive(Default)]
struct Choices<'a> {
    groups: Vec<(&'a Repository, Vec<Candidate>)>,
    omitted: Vec<OmittedData>,
}

pub(super) fn plan<'a>(
    scope: &Scope,
    repositories: &'a [Repository],
    wish: &Wish,
    now: Timestamp,
) -> Result<Plan<'a>, ApiError> {
    let placeholders = placeholders(scope, repositories)?;
    let mut state = scope.planned.clone();
    let records = StackTransfers {
        namespace: scope.namespace.to_string(),
        stack: scope.name.to_string(),
        holds: placeholders.values().cloned().collect(),
        ..Default::default()
    };
    apply_to(&mut state, now, Action::StartTransfers(records).into())?;

    let mut choices = choose(scope, &state, repositories, wish)?;
    if wish.cluster.is_empty() {
        match selection::origin(choices.groups.iter().flat_map(|(_, candidates)| candidates)) {
            Origin::Own => {}
            Origin::Foreign(cluster) => {
                choices = choose(scope, &state, repositories, &Wish { cluster, ..wish.clone() })?;
            }
            Origin::Ambiguous(clusters) => return Err(ambiguous(scope, repositories, clusters)),
        }
    }
    let mut groups = Vec::new();
    for (repository, candidates) in choices.groups {
        let part = |(chosen, names): (Candidate, Vec<String>)| {
            let backup = repository.backups.iter().find(|backup| backup.id == chosen.id)?;
            Some(Part { repository, backup, names, warnings: chosen.warnings })
        };
        groups.push(Vec::from_iter(selection::of_group(candidates).into_iter().filter_map(part)));
    }
    groups.retain(|parts| !parts.is_empty());
    if groups.is_empty() {
        return Err(scope.nothing_to_do(
            Reason::ResourceNotFound,
            "has no backup to restore",
            &choices.omitted,
        ));
    }
    Ok(Plan { state, placeholders, groups, omitted: choices.omitted })
}

/// Applies the rule for one volume to each that the stack mounts.
fn choose<'a>(
    scope: &Scope,
    state: &State,
    repositories: &'a [Repository],
    wish: &Wish,
) -> Result<Choices<'a>, ApiError> {
    let declared = scope.mounted(&scope.planned);
    let mounted = scope.mounted(state);
    let mut choices = Choices::default();
    for group in scope.groups(state) {
        let mut names = Vec::new();
        for name in group.names().filter(|name| mounted.contains(*name)) {
            match foreign_data(scope, state, &group, name) {
                Some(omitted) => choices.omitted.push(omitted),
                None => names.push(name),
            }
        }
        let options = match scope.options(state, &group) {
            Ok(options) => options,
            Err(Uncovered { reason, is_gap }) => {
                choices.omitted.extend(names.iter().map(|name| scope.omit(name, &reason, is_gap)));
                continue;
            }
        };
        let Some(repository) = repositories.iter().find(|repository| repository.serves(&options)) else {
            choices.omitted.extend(names.iter().map(|name| scope.omit(name, "it has no backup", true)));
            continue;
        };
        let mut candidates = Vec::new();
        for name in names {
            let is_declared = declared.contains(name);
            let history = History::of(&scope.stored, scope.namespace.as_str(), name, &repository.backups);
            match history.choose(wish) {
                Ok(choice) => candidates.push(Candidate {
                    volume: name.to_owned(),
                    is_declared,
                    is_empty: choice.backup.volume(name).is_some_and(|saved| saved.is_empty),
                    id: choice.backup.id.clone(),
                    time: choice.backup.time,
                    foreign_cluster: history
                        .describe(choice.backup)
                        .of_other_cluster
                        .then(|| choice.backup.cluster.clone()),
                    contents: choice.backup.volumes.iter().map(|saved| saved.name.clone()).collect(),
                    warnings: choice.warnings,
                }),
                Err(Refusal::OtherClusters { clusters, .. }) if wish.cluster.is_empty() => {
                    return Err(ambiguous(scope, repositories, clusters));
                }
                Err(Refusal::NoBackup | Refusal::NoneAtThatTime { .. } | Refusal::OtherClusters { .. })
                    if !is_declared => {}
                Err(refusal) => choices.omitted.push(do_without(scope, repository, name, wish, &refusal)?),
            }
        }
        choices.groups.push((repository, candidates));
    }
    Ok(choices)
}

/// Leaves out a volume whose restore would undo the writes of another stack.
fn foreign_data(scope: &Scope, state: &State, group: &Group<'_>, name: &str) -> Option<OmittedData> {
    let volume = state.volume(scope.namespace.as_str(), name)?.spec();
    if volume.location.is_empty() {
        let is_foreign = !volume.stack.is_empty() && volume.stack != scope.name.as_str();
        return is_foreign.then(|| scope.omit(name, &format!("it belongs to stack {}", volume.stack), false));
    }
    let written_inside = |spec: &JobSpec| {
        let locations = mounts::written(state, spec).into_iter().map(|mounted| mounted.location);
        Vec::from_iter(locations.filter(|location| contains(&volume.location, location)))
    };
    let specs = group.jobs.iter().filter_map(|job| job.spec());
    let (own, others): (Vec<_>, Vec<_>) =
        specs.partition(|spec| spec.job_options.stack == scope.name.as_str());
    let own_paths: BTreeSet<String> = own.iter().flat_map(|spec| written_inside(spec)).collect();
    if own_paths.is_empty() {
        return Some(scope.omit(name, "the stack only reads it", false));
    }
    // A path that both write is the stack's data as much as the other's.
    let other =
        others.iter().find(|spec| written_inside(spec).iter().any(|path| !own_paths.contains(path)))?;
    let reason = format!(
        "it also has the data of job {}; quorate volume restore {} restores all of it",
        other.name, volume.location
    );
    Some(scope.omit(name, &reason, true))
}

/// Leaves out a volume that has no backup to take.
///
/// # Errors
/// It has backups, so the stack would come back with only a part of what was saved.
fn do_without(
    scope: &Scope,
    repository: &Repository,
    name: &str,
    wish: &Wish,
    refusal: &Refusal,
) -> Result<OmittedData, ApiError> {
    let path = scope.path_of(name).filter(|_| scope.deployment.is_some() && *refusal == Refusal::NoBackup);
    let mut all = repository.backups.iter().flat_map(|backup| &backup.volumes).map(|saved| &saved.location);
    if let Some(path) = path
        && let Some(outer) = all.find(|outer| outer.starts_with('/') && contains(outer, path))
    {
        let text = format!("{path} was saved as a part of {outer}: first restore the stack that mounts that");
        return Err(ApiError::new(Reason::WrongState, text));
    }
    let mut saved = repository.backups.iter().filter_map(|backup| backup.volume(name));
    let existed = wish.at.is_none_or(|at| saved.any(|saved| saved.created_ms <= at.as_millis()));
    let (reason, advice) = match refusal {
        Refusal::NoBackup | Refusal::OtherClusters { .. } => {
            return Ok(scope.omit(name, &refusal.to_string(), true));
        }
        Refusal::NoneAtThatTime { .. } if !existed => {
            return Ok(scope.omit(name, &refusal.to_string(), false));
        }
        Refusal::OnlyUnverified { .. } => (Reason::WrongState, "pass --allow-unverified to take one anyway"),
        Refusal::NoneAtThatTime { .. } => (Reason::ResourceNotFound, "see quorate compose backups"),
        _ => (Reason::WrongState, "choose a time from quorate compose backups, and pass it with --at"),
    };
    Err(ApiError::new(reason, format!("cannot restore {}: {refusal}; {advice}", scope.shown(name))))
}

/// The refusal to choose between clusters. Its metadata lists those that have backups of the stack.
fn ambiguous(scope: &Scope, repositories: &[Repository], mut clusters: Vec<String>) -> ApiError {
    let backups = || repositories.iter().flat_map(|repository| &repository.backups);
    let own = tags::cluster_id(&scope.stored);
    clusters.retain(|cluster| *cluster != own);
    clusters.extend(backups().any(|backup| backup.cluster == own).then(|| own.clone()));
    let describe = |cluster: &String| {
        let newest = backups().filter(|backup| backup.cluster == *cluster).map(|backup| backup.time).max();
        let remark = if *cluster == own { "this one, " } else { "" };
        let name = if cluster.is_empty() { "an earlier release" } else { cluster };
        newest.map_or_else(|| name.to_owned(), |time| format!("{name} ({remark}last at {time})"))
    };
    let text = format!(
        "nothing was changed, because it is not clear whose data {scope} should get: choose with --from-cluster among the \
         backups of {}",
        Vec::from_iter(clusters.iter().map(describe)).join(" and ")
    );
    ApiError::new(Reason::WrongState, text).with("clusters", clusters.join(" "))
}
