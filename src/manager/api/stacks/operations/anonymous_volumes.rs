//! Finds the volumes that `rm --volumes` and `up --renew-anon-volumes` delete.

use quorate_model::{JobSpec, Name, Slot};
use quorate_state::State;
use quorate_wire::api::Volume;

use crate::api::volumes;

/// The names of the anonymous volumes that only these jobs mount.
pub(in crate::api::stacks) fn of_jobs(
    view: &State,
    namespace: &Name,
    stack: &Name,
    jobs: &[Name],
) -> Vec<String> {
    if jobs.is_empty() {
        return Vec::new();
    }
    let versions = view.stack_jobs(namespace, stack.as_str()).flat_map(|job| view.runnable_specs(job));
    let specs: Vec<JobSpec> = versions.map(|(_, spec)| spec.clone()).collect();
    let found = only_anonymous(stack, &specs, jobs, volumes::of_stack(view, namespace, stack));
    found.into_iter().map(|volume| volume.name).collect()
}

/// Whether a job mounts an anonymous volume that exists, be it shared with another job.
pub(in crate::api::stacks) fn has_any(view: &State, namespace: &Name, stack: &Name, job: &Name) -> bool {
    let volumes = volumes::of_stack(view, namespace, stack);
    let mut versions = view.job_named(namespace, job).into_iter().flat_map(|job| view.runnable_specs(job));
    versions.any(|(_, spec)| volumes.iter().any(|volume| is_anonymous_of(stack, spec, volume)))
}

/// Keeps the anonymous volumes of `jobs`, apart from those that another of the `specs` mounts through `volumes_from`.
fn only_anonymous(stack: &Name, specs: &[JobSpec], jobs: &[Name], mut volumes: Vec<Volume>) -> Vec<Volume> {
    let (own, others): (Vec<&JobSpec>, Vec<&JobSpec>) =
        specs.iter().partition(|spec| jobs.contains(&spec.name));
    volumes.retain(|volume| {
        let is_of = |some: &[&JobSpec]| some.iter().any(|spec| is_anonymous_of(stack, spec, volume));
        is_of(&own)
            && !is_of(&others)
            && !own.iter().any(|spec| is_borrowed_from_absent(stack, spec, specs, volume))
    });
    volumes
}

/// A lender's volume outlives `down`, and `--no-deps` does not bring the lender back. Its key starts with the lender's name.
fn is_borrowed_from_absent(stack: &Name, spec: &JobSpec, deployed: &[JobSpec], volume: &Volume) -> bool {
    let dependencies = spec.job_options.depends_on.iter().map(|dependency| &dependency.job);
    let mut absent = dependencies.filter(|job| deployed.iter().all(|other| other.name.as_str() != *job));
    absent.any(|lender| {
        let mut lent =
            spec.volume_requests().filter(|one| format!("{stack}-{}", one.key).starts_with(lender));
        lent.any(|request| volume.name.contains(&quorate_compose::anonymous_volume(stack, request.key)))
    })
}

/// Whether the job mounts the volume without naming it, or because its image declares it.
fn is_anonymous_of(stack: &Name, spec: &JobSpec, volume: &Volume) -> bool {
    if volume.copy.is_some() {
        return false;
    }
    if !volume.image_path.is_empty() {
        return volume.name.starts_with(&format!("{}.image.", spec.name));
    }
    // The name of a replica's own volume ends with its slot.
    let slot = volume.name.rsplit('.').next().and_then(|slot| slot.parse().ok()).unwrap_or(0);
    spec.volume_requests().any(|request| {
        request.source == quorate_compose::anonymous_volume(stack, request.key)
            && request.name(spec, Slot(slot)) == volume.name
    })
}

#[cfg(test)]
mod tests {
    use quorate_compose::Options;
    use quorate_wire::common::CopyOf;

    use super::*;

    const FILE: &str = "
name: shop
services:
  db: {image: db, volumes: [/anonymous, 'data:/data']}
  lender: {image: app, volumes: [/shared]}
  borrower: {image: app, volumes_from: [lender]}
volumes: {data: {}}
";

    #[test]
    fn only_anonymous_volumes_that_no_other_service_mounts_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let options = Options { working_directory: directory.path().to_owned(), ..Options::default() };
        let project = quorate_compose::load_text("compose.yaml", FILE, &options).unwrap();
        let specs: Vec<JobSpec> = project.services.iter().map(|service| service.spec.clone()).collect();
        let anonymous = |job: &str| {
            let spec = specs.iter().find(|spec| spec.name.as_str() == job).unwrap();
            spec.volume_requests().find(|one| one.source != "shop_data").unwrap().name(spec, Slot(0))
        };
        let volume = |name: &str| Volume { name: name.to_owned(), ..Volume::default() };
        let of_image = |name: &str| Volume { image_path: "/image".to_owned(), ..volume(name) };
        let volumes = vec![
            volume("shop_data"),
            volume(&anonymous("shop-db")),
            volume(&anonymous("shop-lender")),
            of_image("shop-db.image.0.data"),
            of_image("shop-db-2.image.0.data"),
            Volume { copy: Some(CopyOf::default()), ..of_image("shop-db.image.0.data-kept") },
        ];
        let deleted = |jobs: &[&str]| -> Vec<String> {
            let jobs: Vec<Name> = jobs.iter().map(|job| job.parse().unwrap()).collect();
            let found = only_anonymous(&project.name, &specs, &jobs, volumes.clone());
            found.into_iter().map(|volume| volume.name).collect()
        };
        assert_eq!(deleted(&["shop-db"]), [anonymous("shop-db"), "shop-db.image.0.data".to_owned()]);
        assert!(deleted(&["shop-lender"]).is_empty());
        assert!(deleted(&["shop-borrower"]).is_empty());
        assert_eq!(deleted(&["shop-lender", "shop-borrower"]), [anonymous("shop-lender")]);
        let mut alone = specs.clone();
        alone.retain(|spec| spec.name.as_str() == "shop-borrower");
        assert_eq!(only_anonymous(&project.name, &alone, &[alone[0].name.clone()], volumes), []);
    }
}
