//! The uploads that deployed jobs have of a path, and what follows from them for a commit.

use quorate_compose::Project;
use quorate_model::options::FilesOptions;
use quorate_model::{JobSpec, Volume};
use quorate_wire::api::ListStackRevisionsRequest;

use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::compose::deployed::Deployed;
use crate::project_files::Listing;

pub(super) struct Earlier {
    pub(super) files: FilesOptions,
    pub(super) listing: Option<Listing>,
}

/// A job's mounts of the path `source`, each with whether it is in a volume and not a read-only copy.
pub(in crate::commands::compose) fn mounts_of<'a>(
    spec: &'a JobSpec,
    source: &'a str,
) -> impl Iterator<Item = (&'a FilesOptions, bool)> {
    spec.containers.values().flat_map(move |container| {
        container.options.mount_options.iter().filter_map(move |options| {
            let files = options.files.as_ref().filter(|files| files.source == source)?;
            let mount = container.mounts.iter().find(|mount| mount.target == options.target)?;
            Some((files, matches!(spec.volumes.get(&mount.volume), Some(Volume::Named { .. }))))
        })
    })
}

/// One for each upload of `source` that is deployed.
pub(super) async fn list(
    context: &Context,
    project: &Project,
    deployed: &Deployed,
    source: &str,
) -> Result<Vec<Earlier>, Failure> {
    let mounted = deployed.0.iter().flat_map(JobSpec::project_files);
    let mounted: Vec<&FilesOptions> =
        mounted.filter(|files| files.source == source && !files.version.is_empty()).collect();
    let mut all: Vec<Earlier> = Vec::new();
    for files in mounted {
        if all.iter().all(|known| known.files.version != files.version) {
            let listing = Listing::fetch(&context.client, project.namespace.as_str(), &files.version).await?;
            all.push(Earlier { files: files.clone(), listing });
        }
    }
    Ok(all)
}

/// The upload that has a commit's files without saying so, or nothing. Files that a commit lacks are removed only if they
/// came from one.
pub(super) async fn unmarked_commit(
    context: &Context,
    project: &Project,
    earlier: &[Earlier],
) -> Result<String, Failure> {
    let is_candidate = |listing: &Listing| !listing.is_commit() && listing.may_be_checkout();
    let Some(candidate) = earlier.iter().find(|one| one.listing.as_ref().is_some_and(is_candidate)) else {
        // A node may not have seen the upload that has named it.
        let mut origins = earlier.iter().filter_map(|one| one.listing.as_ref()?.origin.as_ref());
        return Ok(origins.next().map(|origin| origin.earlier_commit.clone()).unwrap_or_default());
    };
    let request = ListStackRevisionsRequest {
        namespace: project.namespace.to_string(),
        name: project.name.to_string(),
        read: None,
    };
    let revisions = context.client.list_stack_revisions(request).await?.revisions;
    let is_from_git = revisions.first().is_some_and(|newest| !newest.commit.is_empty());
    Ok(if is_from_git { candidate.files.version.clone() } else { String::new() })
}
