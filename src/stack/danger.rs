//! Finds the changes of a commit that need approval, because they may cost a password, files or data.

use std::collections::BTreeSet;

use quorate_compose::{Project, SERVICE_LABEL};
use quorate_model::image::PREFIX;
use quorate_model::secret::DataKind;
use quorate_model::{ContainerSpec, JobSpec, Volume};
use quorate_wire::common::{Danger, DangerKind};

/// How many files a message names.
const NAMED_FILES: usize = 5;

/// The files that a change would remove from one directory that a service mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemovedFiles {
    /// The service.
    pub service: String,
    /// The directory, as the project names it.
    pub source: String,
    /// The files, relative to it.
    pub paths: Vec<String>,
}

/// A volume that a job has because its image declares one.
#[derive(Clone, Debug)]
pub struct ImageVolume {
    /// The job.
    pub job: String,
    /// Where it is mounted.
    pub target: String,
}

/// The stack before a change, and what the change is known to take away.
#[derive(Debug, Default)]
pub struct Before {
    /// The deployed jobs.
    pub jobs: Vec<JobSpec>,
    /// Those of them that were not deployed by the source.
    pub foreign_jobs: BTreeSet<String>,
    /// Those that the change removes.
    pub removed_jobs: BTreeSet<String>,
    /// Their image volumes.
    pub image_volumes: Vec<ImageVolume>,
    /// The variables that had a value.
    pub variables: BTreeSet<String>,
    /// The secrets that get another value.
    pub rotated_secrets: BTreeSet<String>,
    /// The files that go.
    pub removed_files: Vec<RemovedFiles>,
}

/// The dangers of applying the jobs of `project`. They name no value.
#[must_use]
pub fn dangers(project: &Project, before: &Before) -> Vec<Danger> {
    let empty = project.empty_variables();
    let mut found = Vec::new();
    for old in &before.jobs {
        if let Some(service) = crate::service_of(project, old.name.as_str()) {
            let is_foreign = before.foreign_jobs.contains(old.name.as_str());
            found.extend(emptied_variables(old, &service.spec, &empty, is_foreign));
            found.extend(dropped_data(old, &service.spec, before));
        } else if before.removed_jobs.contains(old.name.as_str()) {
            found.extend(of_removal(old, project, before));
        }
    }
    for name in empty.intersection(&before.variables) {
        if found.iter().all(|known| known.subject != *name) {
            found.push(danger(
                DangerKind::EmptiedVariable,
                "",
                name,
                format!("variable {name} would lose its value"),
            ));
        }
    }
    let emptied = project.data.iter().filter(|data| data.kind == DataKind::Secret).filter(|data| {
        before.rotated_secrets.contains(&data.name)
            && data.content.as_ref().is_some_and(|value| value.trim_ascii().is_empty())
    });
    for data in emptied {
        found.push(danger(
            DangerKind::EmptiedVariable,
            "",
            &data.name,
            format!("secret {} would be empty", data.name),
        ));
    }
    found.extend(before.removed_files.iter().filter(|files| !files.paths.is_empty()).map(of_files));
    found
}

fn danger(kind: DangerKind, service: &str, subject: &str, message: String) -> Danger {
    Danger { kind: kind.into(), service: service.to_owned(), subject: subject.to_owned(), message }
}

fn service_name(spec: &JobSpec) -> &str {
    spec.labels.get(SERVICE_LABEL).map_or(spec.name.as_str(), String::as_str)
}

/// Deleting a variable from the files is routine. It is not if they still ask for it, or if they never had it.
fn emptied_variables(
    old: &JobSpec,
    new: &JobSpec,
    empty: &BTreeSet<String>,
    is_foreign: bool,
) -> Vec<Danger> {
    let service = service_name(old);
    let mut names = BTreeSet::new();
    for (before, after) in
        old.containers.iter().filter_map(|(name, one)| Some((one, new.containers.get(name)?)))
    {
        let was_sealed = sealed_variables(before);
        let is_sealed = sealed_variables(after);
        let plain = before.env.iter().filter(|(_, value)| !value.is_empty()).map(|(name, _)| name.as_str());
        let loses_value = |name: &&str| match after.env.get(*name) {
            // The history lacks decrypted variables, so this is the only sign that a part of the value is gone.
            Some(value) => value.is_empty() || (was_sealed.contains(name) && !empty.is_empty()),
            None => !is_sealed.contains(name) && (is_foreign || empty.contains(*name)),
        };
        names.extend(plain.chain(was_sealed.iter().copied()).filter(loses_value));
    }
    let describe = |name| format!("variable {name} of service {service} would lose its value");
    names.into_iter().map(|name| danger(DangerKind::EmptiedVariable, service, name, describe(name))).collect()
}

fn sealed_variables(container: &ContainerSpec) -> BTreeSet<&str> {
    container.references().filter_map(|reference| reference.env()).collect()
}

/// Data that a job writes, and where it sees it.
#[derive(PartialEq)]
struct DataMount<'a> {
    source: &'a str,
    subpath: &'a str,
    name_suffix: &'a str,
    /// Set if the volumes are named after their job.
    owner: Option<&'a str>,
    target: &'a str,
}

/// Each mount that can hold data, and whether it is writable. The second part of an item names it for a user.
fn data_mounts(spec: &JobSpec) -> Vec<(DataMount<'_>, String, bool)> {
    let mut all = Vec::new();
    for container in spec.containers.values() {
        for mount in &container.mounts {
            let options = container.options.mount_options.iter().find(|one| one.target == mount.target);
            let (source, is_per_slot, noun) = match spec.volumes.get(&mount.volume) {
                Some(Volume::Named { source, options }) => (source, options.per_slot, "volume "),
                Some(Volume::Bind { source }) if options.is_some_and(|one| one.holds_data) => {
                    (source, false, "")
                }
                _ => continue,
            };
            let directory = options.and_then(|one| one.files.as_ref()).map(|files| files.source.clone());
            let data = DataMount {
                source,
                subpath: options.map_or("", |one| &one.subpath),
                name_suffix: options.map_or("", |one| &one.name_suffix),
                owner: is_per_slot.then_some(spec.name.as_str()),
                target: &mount.target,
            };
            all.push((data, directory.unwrap_or_else(|| format!("{noun}{source}")), !mount.read_only));
        }
    }
    all
}

/// The data of `old` that `new`, its next version or its successor, would not see in the same place.
fn dropped_data(old: &JobSpec, new: &JobSpec, before: &Before) -> Vec<Danger> {
    let service = service_name(new);
    let kept = data_mounts(new);
    let written = data_mounts(old).into_iter().filter(|(_, _, is_writable)| *is_writable);
    let dropped = written.filter(|(data, ..)| kept.iter().all(|(other, ..)| other != data));
    let mut lost: Vec<(String, &str)> = dropped.map(|(data, name, _)| (name, data.target)).collect();
    // An image volume belongs to its job, and any other mount hides it. Another image may not declare it.
    let changes_image = old.containers.iter().any(|(name, container)| {
        new.containers.get(name).is_some_and(|next| image_name(next) != image_name(container))
    });
    for volume in before.image_volumes.iter().filter(|volume| volume.job == old.name.as_str()) {
        let is_at = |spec: &JobSpec| data_mounts(spec).iter().any(|(data, ..)| data.target == volume.target);
        if !is_at(old) && (old.name != new.name || is_at(new) || changes_image) {
            lost.push((format!("the volume of the image of service {}", service_name(old)), &volume.target));
        }
    }
    let describe = |(name, target): (String, &str)| {
        let message = format!("service {service} would no longer have the data of {name} at {target}");
        danger(DangerKind::DroppedData, service, &name, message)
    };
    lost.into_iter().map(describe).collect()
}

/// A removed service keeps its volumes. The danger is a new one that takes its place, and starts without them.
fn of_removal(old: &JobSpec, project: &Project, before: &Before) -> Vec<Danger> {
    let is_new = |spec: &&JobSpec| before.jobs.iter().all(|deployed| deployed.name != spec.name);
    let created = project.services.iter().map(|service| &service.spec).filter(is_new);
    let successors = created.filter(|new| resembles(old, new));
    let least = successors.map(|new| dropped_data(old, new, before)).min_by_key(Vec::len);
    let mut found = least.unwrap_or_default();
    if before.foreign_jobs.contains(old.name.as_str()) {
        let service = service_name(old);
        let message = format!("service {service} is not in the repository, and would be removed");
        found.push(danger(DangerKind::RemovedService, service, service, message));
    }
    found
}

/// Whether they run the same program, or keep data in the same place.
fn resembles(old: &JobSpec, new: &JobSpec) -> bool {
    let programs =
        |spec: &JobSpec| -> BTreeSet<_> { spec.containers.values().map(|one| program(one)).collect() };
    let targets = |spec: &JobSpec| -> BTreeSet<String> {
        data_mounts(spec).iter().map(|(data, ..)| data.target.to_owned()).collect()
    };
    !programs(old).is_disjoint(&programs(new)) || !targets(old).is_disjoint(&targets(new))
}

/// Many services share an image, so the command counts too.
fn program(container: &ContainerSpec) -> (String, Vec<String>) {
    (image_name(container).to_owned(), [container.command.as_slice(), &container.args].concat())
}

/// Without registry and tag. A built image is named after its job, so all of those count as one.
fn image_name(container: &ContainerSpec) -> &str {
    let reference = container.image.as_deref().unwrap_or_default();
    if reference.starts_with(PREFIX) {
        return PREFIX;
    }
    let without_digest = reference.split('@').next().unwrap_or_default();
    let last_part = without_digest.rsplit('/').next().unwrap_or_default();
    last_part.split(':').next().unwrap_or_default()
}

fn of_files(RemovedFiles { service, source, paths }: &RemovedFiles) -> Danger {
    let named = paths[..paths.len().min(NAMED_FILES)].join(", ");
    let rest = paths.len().saturating_sub(NAMED_FILES);
    let others = if rest == 0 { String::new() } else { format!(" and {rest} more files") };
    let message = format!("service {service} would lose {named}{others} from {source}");
    danger(DangerKind::RemovedFiles, service, source, message)
}

#[cfg(test)]
mod tests;
