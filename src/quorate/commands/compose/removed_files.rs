//! Finds the delivered files that a deployment would remove.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_compose::{Project, is_placeholder};
use quorate_model::JobSpec;
use quorate_model::files::FileKind;
use quorate_stack::RemovedFiles;

use super::deployed::Deployed;
use super::files::{self, mounts_of};
use crate::cli::context::Context;
use crate::cli::failure::Failure;
use crate::commands::job::warn;
use crate::project_files::{Listing, Tree, has_same_content};
use crate::render::words::printable;

/// The files that each service would lose, by their paths within the mounted directory. The jobs of `project` must refer to
/// their uploads.
pub(super) async fn find(
    context: &Context,
    project: &Project,
    read: &[files::Read],
    deployed: &Deployed,
    is_first: bool,
) -> Result<Vec<RemovedFiles>, Failure> {
    let mut listings = BTreeMap::new();
    let mut all = Vec::new();
    for service in &project.services {
        for one in read {
            let source = one.upload.source.as_str();
            let Some((version, is_volume)) = replaced_upload(&service.spec, source, deployed) else {
                continue;
            };
            // A takeover removes nothing from a volume.
            if is_volume && (is_first || one.tree.adds_only) {
                continue;
            }
            if !listings.contains_key(version) {
                let listing = Listing::fetch(&context.client, project.namespace.as_str(), version).await?;
                if listing.is_none() {
                    let warning =
                        format!("the leader lacks the deployed files of {source}, so they are not compared");
                    warn(&context.global, &printable(&warning));
                }
                listings.insert(version, listing.unwrap_or_default());
            }
            let paths = removed(&listings[version], version, &one.tree, is_volume);
            if !paths.is_empty() {
                all.push(RemovedFiles { service: service.name.clone(), source: source.to_owned(), paths });
            }
        }
    }
    Ok(all)
}

/// The deployed upload of `source` that `spec` replaces by other content, and whether it does so in a volume.
fn replaced_upload<'a>(spec: &JobSpec, source: &'a str, deployed: &'a Deployed) -> Option<(&'a str, bool)> {
    let (new, is_volume) = mounts_of(spec, source).next()?;
    let own = deployed.spec(spec.name.as_str()).and_then(|stored| mounts_of(stored, source).next());
    // A new or renamed service delivers into the volume that others have filled.
    let mut shared = deployed.0.iter().flat_map(|stored| mounts_of(stored, source));
    let (old, was_volume) = own.or_else(|| shared.find(|(_, was_volume)| is_volume && *was_volume))?;
    let is_replaced = !old.version.is_empty() && !has_same_content(&old.version, &new.version);
    is_replaced.then_some((old.version.as_str(), is_volume && was_volume))
}

/// What `tree` removes of the upload `version`, which has this listing.
fn removed(listing: &Listing, version: &str, tree: &Tree, is_volume: bool) -> Vec<String> {
    let commit = tree.origin.as_ref().filter(|origin| origin.is_commit);
    let is_foreign = commit
        .is_some_and(|commit| !listing.is_commit() && !has_same_content(version, &commit.earlier_commit));
    if is_volume && is_foreign {
        return Vec::new();
    }
    let files = listing.entries.values().filter(|entry| entry.kind() != FileKind::Directory);
    let paths =
        files.filter(|entry| !tree.has(&entry.path)).map(|entry| String::from_utf8_lossy(&entry.path));
    paths.filter(|path| !is_placeholder(Path::new(path.as_ref()))).map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use quorate_base::Timestamp;
    use quorate_model::files::FileEntry;
    use quorate_wire::common::FileOrigin;

    use super::*;

    #[test]
    fn a_volume_loses_only_the_files_of_commits_and_a_copy_loses_any() {
        const VERSION: &str = "quorate.internal/default/site:0123456789abcdef0123456789abcdef";
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("kept"), "").unwrap();
        let mut tree = crate::project_files::scan(root.path(), &[], None, Timestamp::from_millis(0)).unwrap();
        let commit = |earlier: &str| {
            Some(FileOrigin { is_commit: true, earlier_commit: earlier.to_owned(), ..FileOrigin::default() })
        };
        let file = |path: &'static str| {
            (
                path.into(),
                FileEntry { path: path.into(), kind: FileKind::File.into(), ..FileEntry::default() },
            )
        };
        for (origin, earlier, is_volume, expected) in [
            (commit(""), "", true, &["gone"][..]),
            (None, "", true, &[]),
            (None, VERSION, true, &["gone"]),
            (None, "", false, &["gone"]),
        ] {
            let listing =
                Listing { entries: [".gitkeep", "gone", "kept"].map(file).into(), adds_only: false, origin };
            tree.origin = commit(earlier);
            assert_eq!(removed(&listing, VERSION, &tree, is_volume), expected);
        }
    }
}
