//! The project's files in `compose up`: reads them, names their uploads in the jobs, sends them and reports conflicts.

mod earlier;
mod encrypted;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use quorate_compose::{Data, Project, Upload};
use quorate_jobfile::document::Problem;
use quorate_model::image::PREFIX;
use quorate_model::options::{DataReference, FilesOptions};
use quorate_model::secret::DataKind;
use quorate_model::{JobSpec, quantity};
use quorate_wire::api::{CheckImageRequest, ListTasksRequest, TaskEventKind};
use quorate_wire::common::FileOrigin;

pub(super) use self::earlier::mounts_of;
use super::deployed::Deployed;
use super::plan;
use super::up::SourceRun;
use crate::cli::context::Context;
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::print::say;
use crate::cli::wait::display::Display;
use crate::commands::job::warn;
use crate::project_files::{self, Listing, Tree, has_same_content};
use crate::render::style::Tint;
use crate::render::words::printable;

/// Where a container would find the secrets with confidential files. The agent unpacks them instead.
const SEALED_DIR: &str = "/run/quorate/sealed";

/// A directory or file that was read.
pub(super) struct Read {
    pub(super) upload: Upload,
    pub(super) version: String,
    pub(super) tree: Tree,
    /// Whether a commit has no files for it, so that the read-only copies that were deployed by other means stay.
    keeps_copies: bool,
}

impl Read {
    pub(super) fn is_mounted_by(&self, spec: &JobSpec) -> bool {
        spec.project_files().any(|files| files.source == self.upload.source)
    }

    /// Identifies its files, the confidential ones too, whatever their times.
    pub(super) fn content(&self) -> String {
        let mut sealed = quorate_pki::Checksum::default();
        sealed.update(&self.tree.secret().unwrap_or_default());
        format!("{} {}", project_files::content_of(&self.version), sealed.hex())
    }
}

/// The directory in which this machine remembers what it has read.
pub(super) fn cache_dir() -> Option<PathBuf> {
    quorate_daemon_shared::user_files::user_dir("XDG_CACHE_HOME", ".cache")
        .map(|directory| directory.join("files"))
}

/// Reads what the project's jobs mount, except the paths in `data`.
pub(super) async fn read(
    context: &Context,
    project: &Project,
    data: BTreeSet<String>,
    deployed: &Deployed,
    run: Option<&SourceRun>,
) -> Result<Vec<Read>, Failure> {
    let mounted: BTreeSet<&str> = project
        .services
        .iter()
        .flat_map(|service| service.spec.project_files())
        .map(|files| files.source.as_str())
        .collect();
    let mut all = Vec::new();
    let mut problems = Vec::new();
    for upload in project.uploads.iter().filter(|upload| mounted.contains(upload.source.as_str())) {
        if data.contains(&upload.source) {
            all.push(Read::new(project, upload, Tree::nothing()));
            continue;
        }
        match Box::pin(read_one(context, project, upload, deployed, run)).await? {
            Ok(one) => {
                one.tree.warnings.iter().for_each(|warning| warn(&context.global, &printable(warning)));
                all.push(one);
            }
            Err(found) => problems.extend(found),
        }
    }
    plan::undeployable(project, exit::INVALID, problems).map(|()| all)
}

async fn read_one(
    context: &Context,
    project: &Project,
    upload: &Upload,
    deployed: &Deployed,
    run: Option<&SourceRun>,
) -> Result<Result<Read, Vec<Problem>>, Failure> {
    let now = context.now();
    let Upload { path, skipped, .. } = upload.clone();
    let mut tree =
        match blocking(move || project_files::scan(&path, &skipped, cache_dir().as_deref(), now)).await? {
            Ok(tree) => tree,
            Err(why) => return Ok(Err(vec![upload.origin.problem(why)])),
        };
    tree.origin = Some(FileOrigin { is_commit: run.is_some(), ..FileOrigin::default() });
    let mut known = None;
    if upload.decrypts != Some(false) && tree.has_encrypted_files() {
        let listed = earlier::list(context, project, deployed, &upload.source).await?;
        let project = project.clone();
        let upload = upload.clone();
        let decrypt = move || (encrypted::decrypt(&project, &upload, &mut tree, &listed), tree, listed);
        let (problems, decrypted, listed) = blocking(decrypt).await?;
        if !problems.is_empty() {
            return Ok(Err(problems));
        }
        tree = decrypted;
        known = Some(listed);
    }
    let Some(run) = run else { return Ok(Ok(Read::new(project, upload, tree))) };
    tree.create_if_missing(now);
    let mut one = Read::new(project, upload, tree);
    let specs = project.services.iter().map(|service| &service.spec).filter(|spec| one.is_mounted_by(spec));
    let users: Vec<_> = specs.map(|spec| (spec, deployed.spec(spec.name.as_str()))).collect();
    if users.iter().all(|(spec, stored)| one.alike(spec, *stored).is_some()) {
        return Ok(Ok(one));
    }
    let listed = match known {
        Some(listed) => listed,
        None => earlier::list(context, project, deployed, &upload.source).await?,
    };
    if !run.is_first {
        let unmarked = earlier::unmarked_commit(context, project, &listed).await?;
        one.tree.origin.get_or_insert_default().earlier_commit = unmarked;
    }
    let is_foreign = |listing: &Listing| !listing.is_commit();
    one.keeps_copies =
        one.tree.adds_only && listed.iter().any(|one| one.listing.as_ref().is_some_and(is_foreign));
    let needs_files = |(spec, stored): &(&JobSpec, Option<&JobSpec>)| {
        mounts_of(spec, &upload.source).any(|(_, is_volume)| !is_volume)
            && one.kept_copy(spec, *stored).is_none()
    };
    let source = &upload.source;
    if one.tree.is_missing && users.iter().any(needs_files) {
        return Ok(Err(vec![
            upload.origin.problem(format!("{source} does not exist: create it, or correct the path")),
        ]));
    }
    if users.iter().any(|(spec, stored)| one.kept_copy(spec, *stored).is_some()) {
        one.tree.warnings.push(format!("the commit has no files for {source}, so the deployed ones stay"));
    }
    Ok(Ok(one))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Failure::new(exit::ERROR, error.to_string()))
}

impl Read {
    fn new(project: &Project, upload: &Upload, tree: Tree) -> Self {
        let version = format!("{PREFIX}{}/{}:{}", project.namespace, upload.name, tree.tag());
        Self { upload: upload.clone(), version, tree, keeps_copies: false }
    }

    /// The upload of the `stored` job that differs from this one in its times at most.
    fn alike<'a>(&self, spec: &JobSpec, stored: Option<&'a JobSpec>) -> Option<&'a String> {
        let users = |spec: &JobSpec| spec.containers.values().map(|one| one.user.clone()).collect::<Vec<_>>();
        let is_commit = self.tree.origin.as_ref().is_some_and(|origin| origin.is_commit);
        // The job restarts anyway, and an upload of an earlier release would not follow the new user.
        let stored = stored.filter(|stored| !is_commit || users(stored) == users(spec))?;
        let own = stored.project_files().filter(|files| files.source == self.upload.source);
        let mut versions = own.map(|files| &files.version);
        versions
            .find(|version| has_same_content(version, &self.version) || self.tree.is_missing_as_in(version))
    }

    /// The read-only copy that the `stored` job keeps.
    fn kept_copy<'a>(&'a self, spec: &JobSpec, stored: Option<&'a JobSpec>) -> Option<&'a FilesOptions> {
        let is_copy = mounts_of(spec, &self.upload.source).all(|(_, is_volume)| !is_volume);
        let mut mounts = mounts_of(stored.filter(|_| self.keeps_copies && is_copy)?, &self.upload.source);
        mounts.find_map(|(files, is_volume)| (!is_volume).then_some(files))
    }
}

/// Makes the jobs refer to the uploads. A job that is not to be recreated keeps its upload if only times have changed.
pub(super) async fn apply(
    context: &Context,
    project: &mut Project,
    all: &[Read],
    deployed: &Deployed,
    recreate: &[String],
) -> Result<(), Failure> {
    for service in &mut project.services {
        let stored = deployed.spec(service.spec.name.as_str());
        let is_recreated = recreate.contains(&service.spec.name.to_string());
        for one in all {
            if !service.spec.project_files().any(|files| files.source == one.upload.source) {
                continue;
            }
            if let Some(kept) = one.kept_copy(&service.spec, stored) {
                let is_listed = project.data.iter().any(|data| data.name == kept.secret);
                if !kept.secret.is_empty() && !is_listed {
                    project.data.push(secret(&one.upload, None));
                }
                refer(&mut service.spec, &one.upload, kept);
                continue;
            }
            let alike =
                one.alike(&service.spec, stored).filter(|version| !is_recreated && **version != one.version);
            let version = match alike {
                Some(version) if is_uploaded(context, project.namespace.as_str(), version).await? => version,
                _ => &one.version,
            };
            let secret = one.tree.secret().map(|_| one.upload.secret.clone()).unwrap_or_default();
            let files = FilesOptions {
                version: version.clone(),
                size: one.tree.size(),
                secret,
                ..FilesOptions::default()
            };
            refer(&mut service.spec, &one.upload, &files);
        }
    }
    for Read { upload, tree, .. } in all {
        project.data.extend(tree.secret().map(|value| secret(upload, Some(value))));
    }
    Ok(())
}

/// The secret with an upload's confidential files. Without `content`, it stays as it is.
fn secret(upload: &Upload, content: Option<Vec<u8>>) -> Data {
    Data {
        kind: DataKind::Secret,
        name: upload.secret.clone(),
        external: content.is_none(),
        content,
        labels: BTreeMap::new(),
        origin: upload.origin.clone(),
    }
}

async fn is_uploaded(context: &Context, namespace: &str, version: &str) -> Result<bool, Failure> {
    let request = CheckImageRequest {
        namespace: namespace.to_owned(),
        reference: version.to_owned(),
        ..CheckImageRequest::default()
    };
    Ok(context.client.check_image(request).await?.present)
}

fn refer(spec: &mut JobSpec, upload: &Upload, FilesOptions { version, size, secret, .. }: &FilesOptions) {
    for options in spec.containers.values_mut().map(|container| &mut container.options) {
        let mut is_mounted = false;
        let mounted = options.mount_options.iter_mut().filter_map(|mount| mount.files.as_mut());
        for files in mounted.filter(|files| files.source == upload.source) {
            *files = FilesOptions {
                version: version.clone(),
                size: *size,
                secret: secret.clone(),
                ..files.clone()
            };
            is_mounted = true;
        }
        if is_mounted && !secret.is_empty() {
            let target = format!("{SEALED_DIR}/{}", upload.name);
            options.secrets.push(DataReference { name: secret.clone(), target, ..DataReference::default() });
        }
    }
}

/// Sends the uploads that the jobs use and the cluster lacks.
pub(super) async fn push(context: &Context, project: &Project, all: &[Read]) -> Result<(), Failure> {
    let used: BTreeSet<&str> = project.services.iter().flat_map(|service| service.spec.uploads()).collect();
    for Read { upload, version, tree, .. } in all.iter().filter(|one| used.contains(one.version.as_str())) {
        let source = printable(&upload.source);
        let mut display = Display::new(context);
        let mut progress = |sent: u64, total: u64| {
            let percent = sent * 10 / total.max(1) * 10;
            display.line(context, format!("sending {} of {source}: {percent}%", quantity::memory(total)));
        };
        let sent =
            project_files::send(&context.client, project.namespace.as_str(), version, tree, &mut progress)
                .await;
        display.frame(context, Vec::new());
        sent.map_err(|failure| failure.detail(format!("{source} was not sent, and nothing was deployed")))?;
    }
    Ok(())
}

/// Prints the files that the newest tasks did not get. No output format hides them.
pub(super) async fn report_conflicts(context: &Context, project: &Project) -> Result<(), Failure> {
    let mut conflicts = BTreeSet::new();
    let has_writable_files =
        |spec: &JobSpec| spec.project_files().next().is_some() && spec.has_local_volume();
    for service in project.services.iter().filter(|service| has_writable_files(&service.spec)) {
        let request = ListTasksRequest {
            namespace: project.namespace.to_string(),
            job: service.spec.name.to_string(),
            include_ended: service.spec.kind.is_batch(),
            ..ListTasksRequest::default()
        };
        let tasks = pages::tasks(context, request).await?.tasks;
        let newest = tasks.iter().map(|task| task.job_version).max();
        for task in tasks.iter().filter(|task| Some(task.job_version) == newest) {
            let events = task.events.iter().filter(|event| event.kind() == TaskEventKind::Conflict);
            conflicts.extend(events.map(|event| (event.detail.clone(), task.node.clone())));
        }
    }
    let level = context.global.style().tint(Tint::Warn, "warning:");
    for (path, node) in &conflicts {
        say(&format!("{level} conflict in {}: the version on {node} stays", printable(path)));
    }
    if !conflicts.is_empty() {
        say("  a container has changed these too. To deliver an ordinary file, move the container's aside,");
        say(
            "  then run quorate compose up --force-recreate SERVICE. Change a database only through its own tools",
        );
    }
    Ok(())
}
