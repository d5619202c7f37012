//! The fingerprints of a project's jobs. What is attached to them here is part of their frozen definition.

use std::collections::{BTreeMap, BTreeSet};

use quorate_compose::{Build, Project, Service};
use quorate_model::image::PREFIX;
use quorate_stack::{Selection, fingerprint, salted};
use quorate_wire::common::JobFingerprint;

use super::deployed::Deployed;
use super::up::{Pull, SourceRun, UpArgs};
use super::{build, files};

fn contents(service: &Service, read: &[files::Read]) -> Vec<String> {
    let mounted = read.iter().filter(|one| one.is_mounted_by(&service.spec));
    let mut contents: Vec<String> = mounted.map(files::Read::content).collect();
    contents.sort();
    contents
}

/// Those of a request, whose jobs have their built images.
pub(super) fn of_request(
    project: &Project,
    read: &[files::Read],
    args: &UpArgs,
) -> BTreeMap<String, JobFingerprint> {
    let of_service = |service: &Service| {
        let mut attached = contents(service, read);
        let images: BTreeSet<&str> =
            service.spec.containers.values().filter_map(|one| one.image.as_deref()).collect();
        attached.extend(images.into_iter().filter(|image| image.starts_with(PREFIX)).map(str::to_owned));
        attached.extend(args.replicas_of(service).map(|count| format!("--scale={count}")));
        attached.extend((args.pull == Some(Pull::Never)).then(|| "--pull=never".to_owned()));
        attached.extend(args.attach.decides_exit_code(&service.name).then(|| "--exit-code-from".to_owned()));
        (service.spec.name.to_string(), fingerprint(project, service, &attached))
    };
    project.services.iter().map(of_service).collect()
}

/// What a run touches. It is decided before anything is built, so the inputs of a build stand for its image.
pub(super) async fn select(
    project: &Project,
    read: &[files::Read],
    deployed: &Deployed,
    run: &SourceRun,
) -> Selection {
    let mut fingerprints = BTreeMap::new();
    for service in &project.services {
        let builds: Vec<Build> =
            project.builds.iter().filter(|one| build::provides(one, &service.spec)).cloned().collect();
        let read_builds = move || builds.iter().map(build::inputs::digest).collect::<Result<Vec<_>, _>>();
        // Without a fingerprint the job counts as changed, and the builder says which file cannot be read.
        if let Ok(Ok(built)) = tokio::task::spawn_blocking(read_builds).await {
            let attached = [contents(service, read), built].concat();
            let found = salted(&fingerprint(project, service, &attached), &run.salt);
            fingerprints.insert(service.spec.name.to_string(), found);
        }
    }
    let wanted: Vec<_> = project.services.iter().map(|service| &service.spec).collect();
    quorate_stack::select(&wanted, fingerprints, &deployed.0, &run.basis)
}
