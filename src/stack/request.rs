//! The stack request of a project, and the way back from its errors to the Compose file.

use quorate_compose::{Data, Network, Project, Service};
use quorate_jobfile::document::Problem;
use quorate_model::InvalidList;
use quorate_model::secret::{DataKind, MAX_VALUE_BYTES};
use quorate_wire::api::{self, ByteBudget, StackSpec};

/// The limit on all secrets and configs together, which leaves room for the jobs in one request.
const MAX_DATA_BYTES: usize = 3 << 20;
/// What a spec may take of a request of 4 MiB. The rest is for its etags.
const MAX_SPEC_BYTES: usize = (4 << 20) - (128 << 10);

fn own_networks(project: &Project) -> impl Iterator<Item = &Network> {
    project.networks.iter().filter(|network| !network.external)
}

fn own_data(project: &Project, kind: DataKind) -> impl Iterator<Item = &Data> {
    project.data.iter().filter(move |data| data.kind == kind && !data.external)
}

/// The service that has this job.
#[must_use]
pub fn service_of<'a>(project: &'a Project, job: &str) -> Option<&'a Service> {
    project.services.iter().find(|service| service.spec.name.as_str() == job)
}

/// The objects of the project, without any option of the request.
#[must_use]
pub fn stack_spec(project: &Project) -> StackSpec {
    let network = |network: &Network| api::CreateNetworkRequest {
        name: network.name.to_string(),
        internal: network.internal,
        labels: network.labels.clone(),
        ..Default::default()
    };
    let data = |data: &Data| api::StackData {
        name: data.name.clone(),
        value: data.content.clone().unwrap_or_default().into(),
        labels: data.labels.clone(),
    };
    StackSpec {
        namespace: project.namespace.to_string(),
        name: project.name.to_string(),
        jobs: project.services.iter().map(|service| (&service.spec).into()).collect(),
        networks: own_networks(project).map(network).collect(),
        secrets: own_data(project, DataKind::Secret).map(data).collect(),
        configs: own_data(project, DataKind::Config).map(data).collect(),
        other_jobs: project.inactive.iter().map(ToString::to_string).collect(),
        ..StackSpec::default()
    }
}

/// Adds the project's source files, for the stack's history. They are left out if the request would be refused for their size.
#[must_use]
pub fn with_sources(spec: StackSpec, project: &Project) -> StackSpec {
    let sources = project.sources().map(|sources| {
        let files = sources.files.iter();
        api::StackSources {
            files: files
                .map(|file| api::StackSourceFile { name: file.name.clone(), content: file.text.clone() })
                .collect(),
            variables: sources.stored_variables(),
            compose_files: sources.compose_files.clone(),
            profiles: sources.profiles.clone(),
        }
    });
    let fits = |sources: &api::StackSources| {
        let mut request = ByteBudget::new(MAX_SPEC_BYTES);
        let mut alone = ByteBudget::new(MAX_VALUE_BYTES);
        // A budget admits its first item at any size.
        request.admit(&spec) && request.admit(sources) && alone.admit(&()) && alone.admit(sources)
    };
    StackSpec { sources: sources.filter(fits), ..spec }
}

fn size(data: &Data) -> usize {
    data.content.as_ref().map_or(0, Vec::len)
}

/// An error at the largest secret or config, if together they do not fit in one request.
#[must_use]
pub fn oversized_data(project: &Project) -> Option<Problem> {
    if project.data.iter().map(size).sum::<usize>() <= MAX_DATA_BYTES {
        return None;
    }
    let message = format!(
        "the stack's secrets, configs and confidential files exceed {} MiB: move some into an image; this is the largest",
        MAX_DATA_BYTES >> 20
    );
    project.data.iter().max_by_key(|data| size(data)).map(|data| data.origin.problem(message))
}

/// Maps a manager's violations to lines of the Compose file.
#[must_use]
pub fn locate_violations(project: &Project, violations: &InvalidList) -> Vec<Problem> {
    let problems = violations.0.iter().map(|one| {
        locate(project, &one.path, &one.reason)
            .unwrap_or_else(|| Problem::of_file(&one.path, one.reason.as_str()))
    });
    problems.collect()
}

/// The position of a path such as `jobs[2].ports.http`.
fn locate(project: &Project, path: &str, reason: &str) -> Option<Problem> {
    let mut external = project.volumes.iter().filter(|volume| volume.external);
    if let Some(volume) =
        external.find(|volume| reason.ends_with(&crate::missing_volume_reason(&volume.name)))
    {
        return Some(crate::missing_volume(volume));
    }
    let (list, rest) = path.split_once('[')?;
    let (index, field) = rest.split_once(']')?;
    let index: usize = index.parse().ok()?;
    Some(match list {
        "jobs" => project.services.get(index)?.problem(field.trim_start_matches('.'), reason),
        "networks" => own_networks(project).nth(index)?.origin.problem(reason),
        "secrets" => own_data(project, DataKind::Secret).nth(index)?.origin.problem(reason),
        "configs" => own_data(project, DataKind::Config).nth(index)?.origin.problem(reason),
        _ => return None,
    })
}
